"""Hotspots list what fills a broker, blame the right clients and keys, and present harmless traffic as harmless."""

from __future__ import annotations

from itertools import product

import pytest

from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.hotspots import HotKey, Hotspot, LoadMeasure, NodePeak, PartitionSample
from sprawl.base.contract.loads import LoadCauseKind as Kind
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.partitions.client_tally import PartitionClientCounters
from sprawl.intelligence.hotspots.hotspot_causes import explain
from sprawl.intelligence.hotspots.hotspot_loads import steady_traffic, with_loads
from sprawl.intelligence.hotspots.hotspot_ranking import skewed_partitions
from sprawl.intelligence.hotspots.hotspot_texts import diagnosis_of
from tests.base.reporting.modeled_broker import MB, SECONDS, ModeledBroker, Writer, scaled_to, skewed
from tests.intelligence.load_reports import image

SHAPES = list(product((1, 2, 3, 5), (1, 6, 200), ("even", "key", "partitioner")))
TOPIC = "orders"


def hotspots(broker: ModeledBroker, skew: str, *, is_compacted: bool = False) -> list[Hotspot]:
    """Returns the explained hotspots of `TOPIC`, which the broker's first writer writes."""
    period, load, writer = broker.period(), broker.load(), broker.writers[0]
    rates = {name: (c.bytes_in + c.bytes_out) / SECONDS for name, c in period.partitions.items() if name[0] == TOPIC}
    ranking = [
        Hotspot(
            *name, *steady_traffic(LoadMeasure.BYTES, rates[name], 0, None), 1, NodePeak(), "", "", topic_share=part
        )
        for name, part in skewed_partitions(rates, minimum=1)
    ]
    listed = with_loads(ranking, {1: load}, image(*[1] * len(writer.weights)), {}, 0)[:5]
    for hotspot in listed:
        name, tally = (TOPIC, hotspot.partition), PartitionClientCounters()
        tally.add(context(writer.client_id, 0), period.partitions[name].bytes_in, writes=True)
        for connection, consumer in enumerate(period.consumers, 1):
            tally.add(context(consumer.client_id, connection), consumer.sizes.get(name, 0), writes=False)
        sample = PartitionSample(SECONDS, tally.largest(), tally.written, tally.read, [])
        keys = [HotKey("tenant-42", 0.9)] if skew == "key" else []
        hotspot.cause = explain(
            hotspot, sample, keys, load.attribution.causes, len(writer.weights), is_compacted=is_compacted
        )
        hotspot.diagnosis = diagnosis_of(hotspot, 0)
    return listed


def context(client_id: str, connection: int) -> RequestContext:
    return RequestContext(9, client_id, "10.0.0.1", ANONYMOUS, "", connection)


def importing(work: float, groups: int, partitions: int, skew: str) -> ModeledBroker:
    return scaled_to(work, ModeledBroker([Writer("uploader", TOPIC, 100 * MB, MB, skewed(partitions, skew))], groups))


def test_overloaded_broker_always_lists_its_partitions_and_blames_the_writes() -> None:
    for groups, partitions, skew in SHAPES:
        first = hotspots(importing(1.1, groups, partitions, skew), skew)[0]
        kinds = {cause.kind for cause in first.cause.causes}
        assert (first.fills_leader, first.diagnosis.level, first.cause.made_by) == (True, Level.WARNING, "writes")
        assert {Kind.HEAVY_PRODUCER, Kind.CAPACITY} <= kinds
        assert Kind.CATCH_UP_READER not in kinds
        assert (Kind.HOT_KEY in kinds) == (skew == "key")
        assert (Kind.UNEVEN_PARTITIONER in kinds) == (skew == "partitioner" and partitions > 1)
        assert first.leader_peak.full == pytest.approx(first.leader_load, abs=0.005)
        assert all(cause.step in first.diagnosis.cause + first.diagnosis.step for cause in first.cause.causes)
        assert "tenant-42" not in str(first.diagnosis)


def test_broker_with_spare_capacity_has_only_harmless_hotspots() -> None:
    for groups, partitions, skew in SHAPES:
        listed = hotspots(importing(0.5, groups, partitions, skew), skew)
        assert bool(listed) == (partitions == 1 or skew != "even")
        for hotspot in listed:
            assert (hotspot.diagnosis.level, hotspot.diagnosis.step, hotspot.cause.causes) == (Level.OK, None, [])
            assert hotspot.cause.made_by == "writes"


def test_backfill_is_blamed_instead_of_the_key_or_the_groups_that_keep_up() -> None:
    for groups, partitions, skew in SHAPES:
        writer = Writer("tracker", TOPIC, MB, 100_000, skewed(partitions, skew))
        first = hotspots(scaled_to(1.1, ModeledBroker([writer], groups, {"etl": (TOPIC, 900 * MB)})), skew)[0]
        assert first.cause.made_by == "reads"
        assert [(cause.kind, cause.client_ids) for cause in first.cause.causes] == [
            (Kind.CATCH_UP_READER, ("etl",)),
            (Kind.CAPACITY, ()),
        ]


def test_small_hot_key_is_harmless_on_a_broker_that_other_traffic_fills() -> None:
    writers = [Writer("mailer", TOPIC, 1200, 200, skewed(3, "key")), Writer("uploader", "other", 400 * MB, MB, [1] * 3)]
    (hotspot,) = hotspots(ModeledBroker(writers), "key")
    assert hotspot.leader_load > 1
    assert (hotspot.diagnosis.level, hotspot.diagnosis.step) == (Level.OK, None)


@pytest.mark.parametrize(("skew", "kind"), [("key", Kind.HOT_KEY), ("even", Kind.OVERSIZED_PARTITION)])
def test_only_partition_of_a_topic_is_told_to_grow_until_it_fits(skew: str, kind: Kind) -> None:
    (hotspot,) = hotspots(importing(1.1, 1, 1, skew), skew)
    (cause,) = (cause for cause in hotspot.cause.causes if cause.kind is kind)
    assert cause.command == "sprawl-admin topic alter orders --partitions 4"

    (compacted,) = hotspots(importing(1.1, 1, 1, skew), skew, is_compacted=True)
    assert [cause.command for cause in compacted.cause.causes if cause.kind is kind] == [None]


def test_light_topic_with_one_partition_is_not_listed() -> None:
    assert hotspots(ModeledBroker([Writer("mailer", TOPIC, 1200, 200, [1])]), "key") == []
