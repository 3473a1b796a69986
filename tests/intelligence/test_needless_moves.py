"""The balancer makes no move that cannot help."""

from __future__ import annotations

from typing import Any
from uuid import UUID

import numpy as np
import pytest

from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, PartitionImage, TopicImage
from sprawl.intelligence.balancer.cluster import ClusterArrays, disk_move
from sprawl.intelligence.balancer.move_history import BalancerMove, execute_move
from sprawl.intelligence.balancer.moves import Goal, MoveKind
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code

NOBODY: Any = None


def test_a_full_disk_is_not_relieved_by_empty_replicas() -> None:
    cluster = ClusterArrays(
        replicas=np.array([[0], [0]]),
        leader=np.array([0, 0]),
        in_sync=np.array([[True], [True]]),
        racks=np.array([0, 1]),
        alive=np.array([True, True]),
        capacity=np.ones(2),
        disk=np.array([90.0, 0.0]),
        disk_capacity=np.array([100.0, 50.0]),
    )
    assert disk_move(cluster, 0.85, np.zeros(2, dtype=np.bool_)) is None


@pytest.mark.parametrize("state", [{"fenced": True}, {"fenced": False, "shutting_down": True}])
async def test_nothing_is_moved_to_a_node_that_stops_or_has_stopped(state: dict[str, bool]) -> None:
    """A plan may be old when an operator approves it or takes it back."""
    stopping = BrokerImage(2, (), None, 1, incarnation=UUID(int=2), **state)
    topic = TopicImage("orders", UUID(int=7), (PartitionImage(0, 1, 0, 0, (1, 2), (1, 2)),), False)
    image = MetadataImage("cluster", brokers={2: stopping}, topics={"orders": topic})
    move = BalancerMove(
        "a-0", "a", 0, "orders", 0, MoveKind.LEADER, Goal.LEADERS, 1, 2, before=(1, 2), after=(2, 1), reason=""
    )
    with raises_code(ErrorCode.BROKER_NOT_AVAILABLE, "broker 2") as refusal:
        await execute_move(NOBODY, NOBODY, image, move)
    assert refusal.value.code is ErrorCode.BROKER_NOT_AVAILABLE
