"""A busy node is full only if its records are late, or if its producers cannot gather them."""

from __future__ import annotations

import pytest

from sprawl.base.reporting.fullness import UsedCapacity, fullness, highest_rate, record_latency, usual_delay
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.reporting.producer_traffic import ProducerCounts


def producer(requests, batches, records, *, record_bytes=1000, connections=8):
    """Counts of one second."""
    return ProducerCounts("shop", "", "", requests, batches, records, records * record_bytes, set(range(connections)))


def full(busy, latency, *producers, lone=0.0):
    return fullness(busy, latency, lone, producers, 1.0, 0.1)


LONE_RECORDS = producer(1200, 1300, 1330)


def test_a_busy_node_with_lone_records_has_room():
    assert full(0.97, 0.01, LONE_RECORDS) < 0.35


def test_a_busy_node_is_not_full_while_a_request_for_each_record_is_answered_in_time():
    assert full(1.0, 0.05, producer(109, 109, 109, record_bytes=20, connections=1)) == pytest.approx(0.71, abs=0.01)


def test_a_node_of_a_large_cluster_gets_fuller_with_its_traffic():
    """Its busy time hardly changes over sixteen times the traffic."""
    little = full(0.6, 0.005, producer(190, 205, 208))
    much = full(0.92, 0.035, producer(700, 2800, 3330))
    assert little < much / 2


@pytest.mark.parametrize(("latency", "expected"), [(0.025, 0.5), (0.1, 1), (0.15, 1.5), (30, 2)])
def test_a_busy_node_is_as_full_as_its_records_are_late(latency, expected):
    assert full(0.97, latency, LONE_RECORDS) == pytest.approx(expected)


@pytest.mark.parametrize(
    ("batches", "records", "lone", "expected"),
    [(12_400, 15_000, 0.31, 0.37), (18_500, 25_000, 0.4, 0.48), (20_000, 200_000, 0.9, 0.7)],
)
def test_requests_with_lone_batches_fill_a_node_before_a_delay_shows(batches, records, lone, expected):
    librdkafka = producer(batches, batches, records, record_bytes=100)
    assert full(0.99, 0.003, librdkafka, lone=lone) == pytest.approx(expected, abs=0.01)


def test_pauses_and_full_sockets_count_as_latency():
    assert record_latency(wait=0.001, answer=0.01, pause=0.08, in_sockets=0.2) == pytest.approx(0.253)


def test_a_slow_disk_does_not_fill_a_node_that_has_time():
    assert full(0.18, 0.5, LONE_RECORDS) == pytest.approx(0.2)


@pytest.mark.parametrize(
    "producers",
    [[producer(2000, 4000, 64_000)], [producer(3000, 3300, 3400, connections=3000)], []],
    ids=["full batches", "many slow producers", "no producers"],
)
def test_busy_time_counts_whole_if_nothing_can_be_gathered(producers):
    assert full(0.45, 0.001, *producers) == pytest.approx(0.5)


def test_a_cpu_limit_counts_before_the_node_has_to_wait_for_it():
    assert LoopUse(busy=0.2, cores=0.2, allowed_cores=0.25).used == pytest.approx(0.8)
    assert LoopUse(busy=0.9, cores=0.2).used == 0.9
    assert LoopUse().used is None


def test_the_highest_rate_needs_traffic():
    assert highest_rate(5000, 0.4, 0.2) == 12_500
    assert [highest_rate(0, 0.4, 0.2), highest_rate(14, 0.17, 0.2), highest_rate(3, 0.4, 0.9)] == [None] * 3


def test_one_stall_is_not_the_usual_delay():
    assert usual_delay([0.002] * 9 + [1.0]) == pytest.approx(0.002)
    assert usual_delay([]) is None


def test_the_balancer_gets_the_fullness_or_else_the_cpu_time():
    now = [0.0]
    capacity = UsedCapacity(lambda: 0.9 * now[0], lambda: now[0])
    totals = []
    for capacity.fullness in (None, None, 0.25):
        now[0] += 10
        totals.append(capacity.seconds())
    assert totals == pytest.approx([0, 9, 11.5])
    assert UsedCapacity(lambda: None, lambda: 0.0).seconds() is None
