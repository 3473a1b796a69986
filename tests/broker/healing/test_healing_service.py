"""The healing loop looks at disks before it copies replicas to them."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from sprawl.broker.healing.healing import MovePartition
from sprawl.broker.healing.healing_service import HealingService
from sprawl.cluster.controller.brokers import WEIGHT
from sprawl_protocol.messages import (
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from tests.broker.healing.world import World

GB = 10**9


async def test_a_node_whose_disk_would_be_filled_gets_no_replicas() -> None:
    world = World(5, [(1, 2, 3)])
    world.set(3, WEIGHT, "0")
    (first,) = world.healing.actions(world.image, 0.0)
    assert isinstance(first, MovePartition)
    (chosen,) = set(first.reassignment.target or ()) - {1, 2, 3}

    async def ask(node: int, request: DescribeLogDirsRequest, *_: Any) -> DescribeLogDirsResponse:
        assert request.topics is not None
        held = DescribeLogDirsTopic(name="orders", partitions=[DescribeLogDirsPartition(partition_size=50 * GB)])
        free = 20 * GB if node == chosen else 900 * GB
        topics = [held] if node <= 3 else []
        return DescribeLogDirsResponse(
            results=[DescribeLogDirsResult(topics=topics, usable_bytes=free, total_bytes=1000 * GB)]
        )

    async def in_thread(work: Callable[[], Any]) -> Any:
        return work()

    runtime: Any = SimpleNamespace(clock=SimpleNamespace(monotonic=lambda: 0.0), in_thread=in_thread)
    dependencies: Any = SimpleNamespace(quorum=SimpleNamespace(image=world.image), ask=ask)
    nothing: Any = None
    service = HealingService(dependencies, nothing, nothing, nothing, runtime)
    assert await service._decide(world.healing) == []
    (second,) = await service._decide(world.healing)
    assert isinstance(second, MovePartition)
    assert set(second.reassignment.target or ()) == {1, 2, 9 - chosen}
