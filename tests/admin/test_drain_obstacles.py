"""A drain that waits says why, and what to do."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any
from uuid import UUID

import pytest

from sprawl.operations.cluster import brokers, drain_obstacles
from sprawl.operations.cluster.drain_obstacles import obstacle
from sprawl.operations.disks import Disk, Held
from sprawl.operations.layout import Placed
from sprawl_protocol.messages import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsResponse,
)

MB = 1_000_000


def placed(*replicas: int) -> Placed:
    return Placed("orders", UUID(int=1), 0, replicas[0], 1, replicas, replicas)


def disk(usable: int, *held: int) -> list[Disk]:
    return [Disk("/data", 1000 * MB, usable * MB, False, tuple(Held("orders", 0, size * MB, 0) for size in held))]


def test_a_drain_waits_for_disk_space() -> None:
    disks = {1: disk(900), 2: disk(130), 3: disk(500, 100)}
    told = obstacle([placed(3, 1)], 3, [1, 2], disks)
    assert told.startswith(
        "orders-0 has 100 MB, and the disk of broker 2 has no room for it (5% of each disk is kept free)"
    )
    assert "free up or add disk space, or add a broker" in told
    assert not obstacle([placed(3, 1)], 3, [1, 2], {**disks, 2: disk(151)}), "it fits"
    assert not obstacle([placed(3, 1)], 3, [1, 2], {**disks, 2: disk(-1)}), "the free space is unknown"


def test_a_drain_waits_for_another_broker() -> None:
    told = obstacle([placed(3, 1)], 3, [1], {1: disk(900)})
    assert told == "orders-0 has 2 replicas, and no other active broker can take one: add a broker"


def test_a_drain_waits_for_the_only_copy() -> None:
    behind = replace(placed(3, 2), in_sync=(2,))
    told = obstacle([behind], 3, [1], {1: disk(900), 3: disk(900)})
    assert told.endswith("no active broker has all of the partition's records: start broker 2")


async def test_the_reason_is_looked_for_when_no_replica_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    class Stalled:
        async def ask(self, *_: Any) -> IncrementalAlterConfigsResponse:
            return IncrementalAlterConfigsResponse(responses=[AlterConfigsResourceResponse()])

        async def with_retries[T](self, work: Callable[[], Awaitable[T]], **_: Any) -> T:
            return await work()

    async def layout(*_: Any) -> list[Placed]:
        return next(places)

    async def obstacle_of(*_: Any) -> str:
        return "no room"

    places = iter([[placed(3)], [placed(3)], [placed(3)], [placed(1)]])
    monkeypatch.setattr(brokers, "check_drain", layout)
    monkeypatch.setattr(brokers, "layout", layout)
    monkeypatch.setattr(brokers, "_POLL_SECONDS", 0)
    monkeypatch.setattr(brokers, "_STALLED_POLLS", 2)
    monkeypatch.setattr(drain_obstacles, "obstacle_of", obstacle_of)
    seen: list[tuple[int, int, str]] = []
    await brokers.drain(Stalled(), [3], lambda *poll: seen.append(poll))  # type: ignore[arg-type]
    assert seen == [(1, 1, ""), (1, 1, ""), (1, 1, "no room"), (0, 0, "")]
