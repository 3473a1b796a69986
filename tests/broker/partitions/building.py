"""Builds a partition with its metadata, and appends batches to it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from sprawl.base.runtime.clock import Clock
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica import Replica, ReplicaEvents
from sprawl.broker.partitions.waiting import Appended, Commit
from sprawl.cluster.metadata.image import PartitionImage
from sprawl_protocol.records import Record, build_batch, read_header
from tests import unguarded
from tests.storage.conftest import Disk


class TestClock(Clock):
    """Stands at 5,000 ms; the monotonic time is the test's."""

    __test__ = False

    def __init__(self, now: Callable[[], float] = lambda: 0.0) -> None:
        self._now = now

    def monotonic(self) -> float:
        return self._now()

    def wall_ms(self) -> int:
        return 5_000


def image(
    leader_epoch: int, replicas: tuple[int, ...] = (1,), isr: tuple[int, ...] = (1,), epoch: int = 0, leader: int = 1
) -> PartitionImage:
    return PartitionImage(0, leader, leader_epoch, epoch, replicas, isr)


@asynccontextmanager
async def partition(
    tmp_path: Path,
    replicas: tuple[int, ...] = (1,),
    isr: tuple[int, ...] = (1,),
    now: Callable[[], float] = lambda: 0.0,
    events: ReplicaEvents | None = None,
    **configs: str,
) -> AsyncIterator[Partition]:
    """Led by node 1 in epoch 3."""
    async with Disk(tmp_path / "data").log(**configs) as log:
        clock = TestClock(now)
        found = Partition(unguarded.replica(log, node_id=1, clock=clock, events=events), clock)
        found.lead(image(3, replicas, isr))
        yield found


def send(led: Partition, *, all_replicas: bool = True, **batch: Any) -> Commit:
    return append(led, all_replicas=all_replicas, **batch)


def append(led: Partition, *, all_replicas: bool = True, **batch: Any) -> Appended:
    view = memoryview(build_batch([Record(0, 1_000, b"key", b"value")], **batch))
    return led.append(view, read_header(view), all_replicas=all_replicas)


class Lease:
    """The node's lease as a leader, and the partitions that wait for it."""

    def __init__(self) -> None:
        self.sure = False
        self.waiting: list[Replica] = []

    def renew(self) -> None:
        self.sure = True
        for each in self.waiting:
            each.leadership_confirmed()


@asynccontextmanager
async def woken(
    tmp_path: Path, replicas: tuple[int, ...] = (1, 2), **configs: str
) -> AsyncIterator[tuple[Partition, Lease]]:
    """Led by node 1, which was paused and does not know whether it has a successor."""
    lease = Lease()
    async with Disk(tmp_path / "data").log(**configs) as log:
        clock = TestClock()
        events = ReplicaEvents(unconfirmed=lease.waiting.append)
        replica = unguarded.replica(log, node_id=1, clock=clock, holds_lease=lambda: lease.sure, events=events)
        led = Partition(replica, clock)
        led.lead(image(3, replicas, replicas))
        yield led, lease
