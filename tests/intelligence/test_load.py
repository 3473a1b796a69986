"""Counts become rates, rates a report, reports of all nodes one picture; unknown stays unknown."""

from __future__ import annotations

import math
import struct
from dataclasses import dataclass
from itertools import permutations
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import numpy as np
import pytest

from sprawl.base.runtime.cooperative import finish
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.load.meter import PartitionTraffic, Span, TrafficMeter
from sprawl.intelligence.load.present import CurrentLoad
from sprawl.intelligence.load.report import LoadReporter, pack, parse
from tests.intelligence.load_reports import MINUTE, ORDERS, USERS, busy, image, told


@dataclass
class Partition:
    index: int = 0
    topic_id: UUID = ORDERS
    leading: bool = True
    appends: int = 0
    bytes_in: int = 0
    reads: int = 0
    bytes_out: int = 0


def sampled(reporter: LoadReporter, *measurement: Any) -> bytes | None:
    minute = finish(reporter.sampling(*measurement))
    return None if minute is None else reporter.close(minute)


def test_traffic_before_first_measurement_is_not_reported() -> None:
    meter, partition = TrafficMeter(), Partition(appends=5, bytes_in=5000)
    finish(meter.sampling(100, [partition], 1.0, {}))
    assert meter.close_minute() == Span(0, None, {(ORDERS, 0): PartitionTraffic()})
    partition.appends, partition.bytes_in, partition.bytes_out = 7, 6000, 300
    finish(meter.sampling(110, [partition], 3.5, {}))
    assert meter.close_minute() == Span(10, 2.5, {(ORDERS, 0): PartitionTraffic(1000, 300, 2, 0)})


def test_a_partition_without_traffic_costs_nothing() -> None:
    meter, idle = TrafficMeter(), Partition()
    for now in range(0, 60, 10):
        finish(meter.sampling(now, [idle], None, {}))
    assert meter.close_minute() == Span(50, None, {(ORDERS, 0): PartitionTraffic()}), "that it is led is told once"
    finish(meter.sampling(60, [idle], None, {}))
    assert not meter.close_minute().partitions


def test_a_partition_that_is_led_elsewhere_by_now_is_told_to_the_end() -> None:
    meter, partition = TrafficMeter(), Partition()
    finish(meter.sampling(0, [partition], None, {}))
    partition.bytes_in, partition.appends, partition.leading = 400, 1, False
    finish(meter.sampling(10, [partition], None, {}))
    assert meter.close_minute().partitions == {(ORDERS, 0): PartitionTraffic(400, 0, 1, 0, leads=False)}
    partition.reads, partition.bytes_out = 3, 900
    finish(meter.sampling(20, [partition], None, {}))
    assert not meter.close_minute().partitions, "what followers give is not what leading costs"


def test_a_partition_that_is_gone_is_led_no_more() -> None:
    meter = TrafficMeter()
    finish(meter.sampling(0, [Partition()], None, {}))
    finish(meter.sampling(10, [], None, {}))
    assert meter.close_minute().partitions == {(ORDERS, 0): PartitionTraffic(leads=False)}


def test_a_report_tells_a_minute_as_it_was() -> None:
    span = Span(
        60,
        15.0,
        {
            (USERS, 3): PartitionTraffic(60_000, 6_000_000_000, 120, 6),
            (ORDERS, 70_000): PartitionTraffic(60, 0, 1, 0, False),
        },
    )
    found = parse(pack(3, MINUTE, span))
    assert (found.node, found.minute, found.cpu) == (3, MINUTE, 0.25)
    assert [(found.topics[topic], index) for topic, index in zip(found.topic, found.partition, strict=True)] == [
        (ORDERS, 70_000),
        (USERS, 3),
    ]
    assert found.leads.tolist() == [False, True]
    np.testing.assert_allclose(found.load.T, [[1, 0, 1 / 60, 0], [1000, 1e8, 2, 0.1]], rtol=1e-3)


def test_load_report_without_cpu_time_has_unknown_cpu() -> None:
    assert math.isnan(parse(pack(1, MINUTE, Span(60, None, {}))).cpu)


GOOD = pack(1, MINUTE, Span(60, 1.0, {(ORDERS, 0): PartitionTraffic(60, 60, 60, 60)}))
BEHIND = pack(1, MINUTE, Span(60, 1.0, {}, {(ORDERS, 0): 5}))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x01",
        b"\x01" + GOOD[1:],
        GOOD[:-1],
        GOOD + b"\x00",
        GOOD[:13] + struct.pack("<HI", 1, 2**31) + GOOD[19:],
        GOOD[:39] + b"\x01\x00" + GOOD[41:],
        GOOD[:-2] + struct.pack("<e", math.nan),
        GOOD[:-2] + struct.pack("<e", -1.0),
        GOOD[:-2] + struct.pack("<e", math.inf),
        BEHIND[:-8] + b"\x01\x00" + BEHIND[-6:],
        BEHIND[:-2] + struct.pack("<e", -1.0),
        BEHIND[:19] + struct.pack("<I", 2**31) + BEHIND[23:],
    ],
    ids=[
        *("empty", "cut", "version", "short", "long", "count", "topic", "nan", "negative", "infinite"),
        *("lag's topic", "negative lag", "lags"),
    ],
)
def test_invalid_load_report_is_refused(data: bytes) -> None:
    parse(GOOD), parse(BEHIND)
    with pytest.raises(ValueError, match="report"):
        parse(data)


def test_an_idle_node_says_so_once_and_then_once_an_hour() -> None:
    telling, partition, told = LoadReporter(node_id=1), Partition(), []
    for second in range(0, 4 * 3600, 10):
        if second == 600:
            partition.bytes_in, partition.appends = 60_000, 60
        report = sampled(telling, second, second * 1000, [partition], None, {})
        if report is not None:
            told.append(parse(report))
    assert [each.minute for each in told] == [0, 1, 9, 10, 61, 121, 181]
    assert [len(each.partition) for each in told] == [1, 1, 1, 0, 1, 1, 1], "once an hour all that it leads is named"


def test_lags_are_told_when_they_change_and_once_an_hour() -> None:
    telling, told = LoadReporter(node_id=1), []
    for second in range(0, 3 * 3600, 10):
        lags = {(ORDERS, 0): 7 if second < 600 else 3} | ({(USERS, 1): 0} if second < 1200 else {})
        report = sampled(telling, second, second * 1000, [], None, lags)
        if report is not None:
            found = parse(report)
            told.append((found.minute, dict(zip(found.lag_partition.tolist(), found.lag.tolist(), strict=True))))
    assert told[:2] == [(0, {0: 7, 1: 0}), (1, {0: 7, 1: 0})], "minute 1 is this node's turn to tell everything"
    assert told[2] == (9, {0: 3})
    assert told[3][0] == 19
    assert math.isnan(told[3][1][1]), "nobody reads it any more, which is not nought"
    assert told[4:] == [(61, {0: 3}), (121, {0: 3})]


def test_a_lag_of_any_length_is_told_in_two_bytes() -> None:
    lags = {(ORDERS, 0): 0, (ORDERS, 1): 1, (ORDERS, 2): 2047, (USERS, 0): 123_456_789, (USERS, 1): 10**15}
    found = parse(pack(1, MINUTE, Span(60, None, {}, lags)))
    assert found.lag[:3].tolist() == [0, 1, 2047]
    np.testing.assert_allclose(found.lag[3:], [123_456_789, 1.1e12], rtol=1e-2)
    assert [found.topics[topic] for topic in found.lag_topic] == [ORDERS] * 3 + [USERS] * 2


def test_the_latest_reports_make_the_picture() -> None:
    present = CurrentLoad()
    assert present.outlook(0, image(1, 2)) is None
    present.take(parse(told(1, MINUTE, {0: busy(1000)})))
    present.take(parse(told(2, MINUTE, {1: busy(500)})))
    present.take(parse(told(2, MINUTE + 1, {})))
    found = present.outlook((MINUTE + 2) * 60_000, image(1, 2))
    assert found is not None
    assert found.partitions == ((ORDERS, 0), (ORDERS, 1))
    np.testing.assert_allclose(found.load[Goal.NETWORK], [1000, 0], rtol=1e-3)
    assert np.isnan(found.load[Goal.CPU][0])
    assert found.foreseen_by == "now"
    assert found.expected[Goal.NETWORK].upper.shape == (3, 2)


def test_a_partition_lags_as_its_slowest_group_does_and_unknown_is_not_nought() -> None:
    present = CurrentLoad()
    present.take(parse(told(1, MINUTE, {0: busy(1), 1: busy(1)})))
    for node, minute, lag in ((1, MINUTE, 40), (2, MINUTE, 900), (1, MINUTE + 1, 30), (9, MINUTE, 10**6)):
        present.take(parse(pack(node, minute, Span(60, None, {}, {(ORDERS, 0): lag}))))

    def lags(minute: int) -> list[float]:
        present.take(parse(told(1, minute, {0: busy(1)})))
        found = present.outlook((minute + 1) * 60_000, image(1, 1))
        assert found is not None
        assert found.lag is not None
        return found.lag.tolist()

    first, second = lags(MINUTE + 1)
    assert first == 900, "node 9 is gone, and so is what it told"
    assert math.isnan(second), "nobody reads it"
    present.take(parse(pack(2, MINUTE + 2, Span(60, None, {}, {(ORDERS, 0): None}))))
    assert lags(MINUTE + 2)[0] == 30
    assert math.isnan(lags(MINUTE + 90)[0]), "nobody has told of it for longer than an hour"


def test_a_busy_node_that_is_silent_is_unknown_and_an_idle_one_is_idle() -> None:
    present = CurrentLoad()
    present.take(parse(told(1, MINUTE, {0: busy(1000)})))
    present.take(parse(told(2, MINUTE, {1: busy(0)})))
    found = present.outlook((MINUTE + 30) * 60_000, image(1, 2))
    assert found is not None
    assert found.partitions == ((ORDERS, 1),)


def test_load_of_moved_partition_comes_from_current_leader_in_any_report_order() -> None:
    """In the minute of a move both leaders carried a part, and one of them reports that minute late."""
    given = busy(100)._replace(leads=False)
    reports = told(1, MINUTE, {0: given}), told(2, MINUTE, {0: busy(900)}), told(1, MINUTE - 1, {0: busy(1000)})
    for order in permutations(reports):
        present = CurrentLoad()
        for each in order:
            present.take(parse(each))
        found = present.outlook((MINUTE + 1) * 60_000, image(2))
        assert found is not None
        np.testing.assert_allclose(found.load[Goal.NETWORK], [1000], rtol=1e-3)


def test_recent_reports_replace_the_last_minute_only_in_their_view() -> None:
    present, now_ms = CurrentLoad(), (MINUTE + 1) * 60_000
    present.take(parse(told(2, MINUTE, {0: busy(1000), 1: busy(70)})))
    recent = [parse(told(1, MINUTE, {0: busy(9000)})), parse(told(2, MINUTE, {1: busy(50)}))]
    for view, loads in ((present.with_recent(recent, now_ms), [9000, 50]), (present, [1000, 70])):
        found = view.outlook(now_ms, image(1, 2))
        assert found is not None
        np.testing.assert_allclose(found.load[Goal.NETWORK], loads, rtol=1e-3)


@pytest.mark.parametrize(("full", "minutes"), [(0.02, [0, 1]), (0.6, list(range(9)))])
def test_follower_that_leads_nothing_reports_while_it_has_work(full: float, minutes: list[int]) -> None:
    reporter = LoadReporter(node_id=1)
    followed = SimpleNamespace(topic_id=ORDERS, index=0, appends=0, bytes_in=0, reads=0, bytes_out=0, leading=False)
    reports = [sampled(reporter, second, second * 1000, [followed], full * second, {}) for second in range(0, 600, 10)]
    assert [parse(report).minute for report in reports if report is not None] == minutes


def test_recent_report_has_the_last_twenty_seconds() -> None:
    reporter = LoadReporter(node_id=1)
    led = SimpleNamespace(topic_id=ORDERS, index=0, appends=0, bytes_in=0, reads=0, bytes_out=0, leading=True)
    assert reporter.recent() is None
    for second in range(0, 80, 10):
        led.bytes_in += 10 * (9000 if second > 50 else 100)
        sampled(reporter, second, second * 1000, [led], None, {})
    assert parse(reporter.recent() or b"").load[0].tolist() == [pytest.approx(9000, rel=1e-3)]


def test_recent_report_ignores_load_that_was_measured_before_its_traffic() -> None:
    reporter, used_seconds = LoadReporter(node_id=1), 0.0
    for second, load in ((0, 0.3), (10, 0.3), (20, 0.55), (30, 0.8)):
        used_seconds += 10 * load
        sampled(reporter, second, second * 1000, [], used_seconds, {})
    assert parse(reporter.recent() or b"").cpu == pytest.approx(0.8, abs=0.01)


def test_cluster_load_omits_deleted_and_unknown_partitions() -> None:
    present = CurrentLoad()
    present.take(parse(told(1, MINUTE, {0: busy(1000), 9: busy(1)})))
    present.take(parse(told(3, MINUTE, {1: busy(1000)})))
    found = present.outlook((MINUTE + 1) * 60_000, image(1, 2))
    assert found is not None
    assert found.partitions == ((ORDERS, 0),)
    assert present.outlook((MINUTE + 1) * 60_000, MetadataImage("a", brokers=image(1).brokers)) is None
