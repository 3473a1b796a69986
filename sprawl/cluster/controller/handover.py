"""Makes a live leader release its lease before the controller moves its partitions to other replicas.

A leader that has not seen the change yet would acknowledge acks=1 records that its successor lacks, and its
coordinators would return stale results. The controller therefore:

1. stops renewing the leader's lease until the leader has seen the outcome;
2. asks the leader to hand over, upon which it replicates what it has acknowledged and stops using the lease for those
   partitions;
3. waits for the lease to expire if the leader does not respond.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Set
from contextlib import asynccontextmanager

from sprawl.base.contract.nodes import HANDOVER_SECONDS
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.cluster_control import Heartbeats
from sprawl.cluster.controller.elections import HANDED_OVER_SECONDS
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.records import NO_CHANGE, MetadataRecord, PartitionChangeRecord
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError

log = logging.getLogger("sprawl.quorum.handover")

StepDown = Callable[[int, list[TopicIdPartition]], Awaitable[None]]
"""Asks a broker to hand over partitions that it leads. Raises `ApiError`, `ClientError`."""
Decide = Callable[[MetadataImage], list[MetadataRecord]]


class Handovers:
    def __init__(self, quorum: MetadataQuorum, heartbeats: Heartbeats, step_down: StepDown) -> None:
        self._quorum = quorum
        self._heartbeats = heartbeats
        self._step_down = step_down

    async def commit(self, decide: Decide) -> int:
        """Commits records that replace live leaders. Returns their number. Raises `ApiError`."""

        async def plan() -> list[MetadataRecord]:
            return decide(self._quorum.proposed)

        async with self.before(plan) as records:
            if records:
                await self._quorum.propose(records)
        return len(records)

    @asynccontextmanager
    async def before(self, plan: Callable[[], Awaitable[list[MetadataRecord]]]) -> AsyncIterator[list[MetadataRecord]]:
        """Yields the latest plan once all leaders that it replaces have handed over. The block proposes the change."""
        withheld: list[int] = []
        handed_over: set[tuple[int, TopicIdPartition]] = set()
        try:
            while led := _replaced_leaders(records := await plan(), self._quorum.proposed, handed_over):
                for broker, partitions in led.items():
                    self._heartbeats.withhold_lease(broker)
                    withheld.append(broker)
                    handed_over.update((broker, partition) for partition in partitions)
                await asyncio.gather(*(self._ask(*leader) for leader in led.items()))
            yield records
        finally:
            for broker in withheld:
                self._heartbeats.allow_lease(broker, self._quorum.proposed.offset)

    async def _ask(self, broker: int, partitions: list[TopicIdPartition]) -> None:
        times, loop = self._heartbeats.times, asyncio.get_running_loop()
        lease_ends = loop.time() + times.death
        try:
            async with asyncio.timeout(2 * HANDOVER_SECONDS):
                await self._step_down(broker, partitions)
        except (ApiError, ClientError, TimeoutError) as problem:
            reason = str(problem) or repr(problem)
            log.info(
                "broker %d could not gracefully transfer the leadership of %d partitions: %s",
                broker,
                len(partitions),
                reason,
            )
        else:
            if times.death <= HANDED_OVER_SECONDS:
                return
        await sleep(max(lease_ends - loop.time(), 0.0))


def _replaced_leaders(
    records: Iterable[MetadataRecord], image: MetadataImage, but: Set[tuple[int, TopicIdPartition]]
) -> dict[int, list[TopicIdPartition]]:
    """Returns the partitions that the records take from each active broker."""
    led: defaultdict[int, list[TopicIdPartition]] = defaultdict(list)
    for record in records:
        if isinstance(record, PartitionChangeRecord) and record.leader != NO_CHANGE:
            key = record.topic_id, record.partition_id
            before = image.partition(*key)
            old = None if before is None else image.brokers.get(before.leader)
            if old is not None and old.active and old.id != record.leader and (old.id, key) not in but:
                led[old.id].append(key)
    return led
