"""Producers are ranked by their cost, and the overload alert does not flap."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from sprawl.base.contract.loads import NodeLoad
from sprawl.base.reporting.node_load import costliest
from sprawl.base.reporting.producer_traffic import MAX_PRODUCERS, ProducerCounts, ProducerTraffic
from sprawl.node.alerts.load import NodeOverloaded
from tests.node.alerts.staged import node_with

SINGLE = ProducerCounts("shop: eu", "User:app", "10.0.0.5", 90_000, 90_000, 90_000, 18_000_000)
BULK = ProducerCounts("backup", "User:app", "10.0.0.6", 1000, 1000, 1_000_000, 1_000_000_000)


def client(client_id, principal="User:app"):
    return SimpleNamespace(client_id=client_id, principal=principal, client_host="10.0.0.5", connection_id=1)


def test_small_batches_cost_more_than_many_bytes():
    first, second = costliest([BULK, SINGLE], 10.0)
    assert (first.client_id, first.batches_per_second, first.batch_bytes, first.batch_records) == (
        "shop: eu",
        9000,
        200,
        1,
    )
    assert (second.client_id, first.cost + second.cost) == ("backup", pytest.approx(1))


def test_clients_with_ever_new_ids_are_counted_together():
    traffic = ProducerTraffic()
    for number in range(3 * MAX_PRODUCERS):
        traffic.produced(client(f"{number}-" + "x" * 30_000), 2, 3, 100)
    counts = traffic.end_period()
    assert (len(counts), sum(producer.batches for producer in counts)) == (MAX_PRODUCERS + 1, 6 * MAX_PRODUCERS)
    assert max(len(producer.client_id or "") for producer in counts) < 1000
    assert traffic.end_period() == []


def test_users_with_one_client_id_are_told_apart():
    traffic = ProducerTraffic()
    for principal in ("User:a", "User:b", "User:a"):
        traffic.produced(client("rdkafka", principal), 1, 1, 100)
    assert [(producer.principal, producer.requests) for producer in traffic.end_period()] == [
        ("User:a", 2),
        ("User:b", 1),
    ]


def test_the_total_of_batches_is_current_within_a_period():
    traffic = ProducerTraffic()
    traffic.produced(client("a"), 3, 3, 300)
    traffic.end_period()
    traffic.produced(client("b"), 2, 2, 200)
    assert traffic.batches == 5


def test_the_alert_ignores_the_start_fires_at_once_and_does_not_flap():
    condition, holds = NodeOverloaded.new_condition(), []
    for poll, full in enumerate((2.0, 1.5, 0.95, 1.02, 0.85, 0.7)):
        load = SimpleNamespace(latest=NodeLoad(busy=1.0, cores=1.0, full=full))
        node = node_with(
            {"load": load, "services.runtime.clock.monotonic()": 10 * poll, "services.identity.node_id": 1}
        )
        holds.append(bool(list(condition(node))))
    assert (holds, NodeOverloaded.kind.after) == ([False, False, False, True, True, False], 0)
