"""Overload is attributed to the right clients, its fixes work, and healthy brokers report no cause."""

from __future__ import annotations

from itertools import product

import pytest

from sprawl.base.contract.loads import LoadCauseKind as Kind
from sprawl.base.contract.loads import LoadLimit, NodeLoad
from sprawl.base.reporting.consumer_traffic import ConsumerCounts
from sprawl.base.reporting.load_attribution import PartitionCounts, TrafficPeriod, attributing
from sprawl.base.reporting.load_causes import load_diagnosis, remedy
from sprawl.base.reporting.node_load import RELIEVED, LoopUse, disk_load, limiting_resource
from sprawl.base.reporting.producer_traffic import ProducerCounts
from sprawl.base.runtime.cooperative import finish
from sprawl.operations.cluster.loads import latency_caveat
from tests.base.reporting.modeled_broker import MB, ModeledBroker, Writer, scaled_to, skewed

SHAPES = list(product((1, 2, 3, 5), (1, 6, 200), ("even", "key", "partitioner")))
CLIENT_KINDS = (Kind.HEAVY_PRODUCER, Kind.SMALL_BATCHES, Kind.CATCH_UP_READER)


def workload(name: str, groups: int, partitions: int, skew: str) -> ModeledBroker:
    weights = skewed(partitions, skew)
    broker = ModeledBroker([Writer("mailer", "mail", 600, 200, [1, 1, 1])], groups)
    if "import" in name:
        broker.writers.append(Writer("uploader", "uploads", 200 * MB, MB, weights))
    if "small batches" in name:
        broker.writers.append(Writer("shop", "orders", 1.5 * MB, 300, weights))
    if "backfill" in name:
        broker.writers.append(Writer("tracker", "clicks", 2 * MB, 100_000, weights))
        broker.backfills["etl"] = "clicks", 900 * MB
    return broker


def kinds(load: NodeLoad) -> list[Kind]:
    return [cause.kind for cause in load.attribution.causes]


@pytest.mark.parametrize(
    ("name", "culprits"),
    [
        ("import", {(Kind.HEAVY_PRODUCER, "uploader")}),
        ("small batches", {(Kind.SMALL_BATCHES, "shop")}),
        ("backfill", {(Kind.CATCH_UP_READER, "etl")}),
        ("import, backfill", {(Kind.HEAVY_PRODUCER, "uploader"), (Kind.CATCH_UP_READER, "etl")}),
        ("import, small batches", {(Kind.HEAVY_PRODUCER, "uploader"), (Kind.SMALL_BATCHES, "shop")}),
    ],
)
def test_overload_blames_its_culprits_in_order_and_their_fixes_end_it(name: str, culprits: set) -> None:
    for shape, work in product(SHAPES, (1.0, 1.15)):
        broker = scaled_to(work, workload(name, *shape))
        attribution = broker.load().attribution
        *causes, capacity = attribution.causes
        blamed = {(cause.kind, cause.client_ids[0]) for cause in causes if cause.kind in CLIENT_KINDS}
        assert blamed == culprits, shape
        assert [cause.share for cause in causes] == sorted((cause.share for cause in causes), reverse=True)
        assert capacity.kind is Kind.CAPACITY
        assert "mail" not in (attribution.topics[0].topic, attribution.partitions[0].topic)
        for cause in causes:
            broker.follow(cause)
        assert 0.02 < broker.load().full < RELIEVED, shape


@pytest.mark.parametrize("name", ["import", "small batches", "backfill"])
def test_broker_with_spare_capacity_has_no_cause(name: str) -> None:
    for shape in SHAPES:
        load = scaled_to(0.6, workload(name, *shape)).load()
        assert (kinds(load), remedy([load])) == ([], "")
        assert sum(topic.share for topic in load.attribution.topics) == pytest.approx(1, abs=0.001)


def test_quota_of_a_backfill_lets_it_catch_up() -> None:
    broker = scaled_to(1.2, workload("backfill", 1, 6, "even"))
    assert broker.load().attribution.causes[0].value > 10 * broker.writers[-1].rate


def test_burst_that_is_read_in_the_next_period_is_no_backlog() -> None:
    name, consumer = ("orders", 0), ConsumerCounts("billing", "User:app", "", 50, {("orders", 0): 50 * MB})
    read, written = {name: PartitionCounts(bytes_out=50 * MB, reads=50)}, {name: PartitionCounts(50 * MB, 50)}
    for previous, blamed in ((written, []), ({}, ["billing"])):
        _, clients = finish(attributing(TrafficPeriod(10, read, (), [consumer], previous), LoadLimit.CPU, 0.01))
        assert [client.client_id for client in clients] == blamed


def test_even_load_of_many_clients_lists_its_topics_and_asks_for_capacity() -> None:
    writers = [Writer(f"app-{number}", f"topic-{number % 2}", 20 * MB, MB, [1] * 50) for number in range(20)]
    load = scaled_to(1.1, ModeledBroker(writers)).load()
    assert (kinds(load), remedy([load])) == ([Kind.CAPACITY], "")
    assert [topic.share for topic in load.attribution.topics] == [0.5, 0.5]
    assert load_diagnosis(2, load).command == "sprawl-admin balancer plan"


def test_light_client_is_not_blamed_for_other_work() -> None:
    load = ModeledBroker([Writer("mailer", "mail", 1200, 200, [1])], other_work=1.1).load()
    assert kinds(load) == [Kind.CAPACITY]
    assert load.attribution.unattributed > 0.95


def test_consumers_of_a_follower_replica_are_not_blamed_on_local_producers() -> None:
    """Consumers read from followers in their own rack, and can stay with the former leader after a move."""
    mailer = ProducerCounts("mailer", "User:ANONYMOUS", "127.0.0.1")
    mailer.size, mailer.batches, mailer.requests = 4000, 20, 20
    partitions = {
        ("mail", 0): PartitionCounts(bytes_in=4000, batches=20),
        ("pay", 0): PartitionCounts(bytes_out=208 * MB, reads=4000, replicated_bytes=26 * MB, replicated_batches=500),
    }
    attribution, (client,) = finish(attributing(TrafficPeriod(10, partitions, [mailer]), LoadLimit.CPU, 0.1))
    assert client.share == next(topic.share for topic in attribution.topics if topic.topic == "mail")


def test_follower_load_is_not_blamed_on_local_producers() -> None:
    load = ModeledBroker([Writer("shop", "orders", 5 * MB, MB, [1])], replicated=420 * MB).load()
    assert kinds(load) == [Kind.CAPACITY]
    assert load.attribution.replication > 0.95


@pytest.mark.parametrize(("brokers", "is_reported"), [(1, False), (3, True)])
def test_oversized_partition_is_a_cause_only_if_other_brokers_could_share_it(brokers: int, is_reported: bool) -> None:
    broker = scaled_to(1.1, workload("import", 1, 1, "key"))
    broker.brokers = brokers
    assert (Kind.OVERSIZED_PARTITION in kinds(broker.load())) == is_reported


@pytest.mark.parametrize(
    ("kind", "handicap"),
    [(Kind.DISK, {"disk_bytes": 45 * MB}), (Kind.CPU_LIMIT, {"cores": 0.15}), (Kind.NOT_COMPILED, {})],
)
def test_scarce_resource_comes_first_and_its_fix_ends_the_overload(kind: Kind, handicap: dict) -> None:
    writers = [Writer(f"app-{number}", "events", 5 * MB, MB, [1] * 6) for number in range(10)]
    broker = ModeledBroker(writers, compiled=kind is not Kind.NOT_COMPILED, **handicap)
    if kind is Kind.NOT_COMPILED:
        scaled_to(1.1, broker)
    load = broker.load()
    assert load.full >= 1
    assert kinds(load) == [kind, Kind.CAPACITY]
    assert (load.attribution.limit is LoadLimit.DISK) == (kind is Kind.DISK)
    broker.follow(load.attribution.causes[0])
    assert broker.load().full < RELIEVED


def test_saturated_disk_blames_bytes_rather_than_batches_or_the_cpu() -> None:
    writers = [Writer("uploader", "uploads", 60 * MB, MB, [1] * 3), Writer("shop", "orders", 0.5 * MB, 300, [1])]
    broker = ModeledBroker(writers, disk_bytes=60 * MB, compiled=False, brokers=1)
    disk, importer, _ = broker.load().attribution.causes
    assert (disk.kind, importer.client_ids) == (Kind.DISK, ("uploader",))
    broker.follow(importer)
    assert broker.load().disk_pressure == 0


def test_slow_disk_overloads_light_traffic_only_if_it_misses_the_latency_target() -> None:
    assert disk_load(0.9, 50_000, is_late=False) < 0.1
    assert disk_load(0.9, 50_000, is_late=True) > 1


@pytest.mark.parametrize(
    ("cores", "pressure", "is_late", "limit"),
    [
        (0.16, 0.22, True, LoadLimit.DISK),
        (0.16, 0.22, False, LoadLimit.CPU),
        (0.95, 0.22, True, LoadLimit.CPU),
        (0.02, 0.03, True, LoadLimit.CPU),
    ],
)
def test_late_responses_of_an_idle_broker_are_attributed_to_its_disk(cores, pressure, is_late, limit) -> None:
    assert limiting_resource(LoopUse(busy=cores, cores=cores), pressure, is_late=is_late) is limit


def test_load_command_names_a_saturated_disk() -> None:
    writers = [Writer("uploader", "uploads", 400 * MB, MB, [1] * 3)]
    assert "disk" in latency_caveat(ModeledBroker(writers, disk_bytes=60 * MB).load())
    assert "disk" not in latency_caveat(ModeledBroker(writers, disk_bytes=4000 * MB).load())


@pytest.mark.parametrize("client_id", ["", "*", "line\nbreak"])
def test_quota_command_is_omitted_if_it_would_match_other_clients(client_id: str) -> None:
    broker = ModeledBroker([Writer(client_id, "uploads", 400 * MB, MB, [1] * 6)])
    assert broker.load().attribution.causes[0].command is None


def test_wording_of_an_overload() -> None:
    load = ModeledBroker([Writer("bulk load", "uploads", 330 * MB, MB, [1] * 6)], brokers=1).load()
    diagnosis = load_diagnosis(2, load)
    assert diagnosis.evidence == (
        "Broker 2 is at 153% load, limited by CPU (100% busy). Client 'bulk load' at 10.0.0.5 writes 330 MB/s "
        "(100% of the load). Load by source: topic uploads 100% (fix: add 1 broker)."
    )
    assert diagnosis.step == "limit client 'bulk load' to 210 MB/s"
    command = "sprawl-admin quota alter --user=app '--client=bulk load' --set producer_byte_rate=210000000"
    assert diagnosis.command == command
    assert remedy([NodeLoad(full=0.3), load]) == f"limit client 'bulk load' to 210 MB/s: `{command}`"
