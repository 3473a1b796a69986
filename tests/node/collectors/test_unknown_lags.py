"""Metrics of groups while the leader of a partition does not answer."""

from __future__ import annotations

from typing import cast

from sprawl.base.reporting.history import NodeHistory
from sprawl.base.reporting.metrics import Registry
from sprawl.broker.groups.health.consumer_lag import ConsumerLag, LagMeasurement, NextRead
from sprawl.node.collectors.groups import GroupLagMetrics
from sprawl.node.collectors.unread_records import UnreadRecords


class HalfAnswered:
    """Knows the lag of one of two partitions."""

    async def measure_changes(self) -> LagMeasurement:
        read = NextRead("billing", "orders", 0, 4)
        return LagMeasurement(1.0, [("billing", 1)], [read], {read.key: 10}, {"billing": {("orders", 1)}})


class NothingRead:
    async def facts(self, *_: object, **__: object) -> dict[object, object]:
        return {}


async def test_a_sum_with_an_unknown_part_is_left_out() -> None:
    registry = Registry()
    lag = GroupLagMetrics(registry, cast(ConsumerLag, HalfAnswered()), cast(UnreadRecords, NothingRead()), lambda: 0)
    await lag.measure()
    told = registry.render()
    assert 'kafka_consumergroup_lag{consumergroup="billing",topic="orders",partition="0"} 6' in told
    assert "kafka_consumergroup_lag_sum{" not in told


def test_history_has_a_gap_where_a_part_is_unknown() -> None:
    history = NodeHistory()
    both = [("billing", "orders", 0, 5, 1.0), ("billing", "orders", 1, 90, 2.0)]
    history.observe_lags(1000, both, {})
    history.observe_lags(2000, both[:1], {"billing": 1})
    assert history.lag_of("billing") == [(1000, 95, 2.0)]
    assert (history.lags["billing"].records, history.lags["billing"].unknown) == (5, 1)
    history.observe_lags(3000, [], {"billing": 2})
    history.observe_lags(4000, both, {})
    assert history.lag_of("billing") == [(1000, 95, 2.0), (4000, 95, 2.0)]
