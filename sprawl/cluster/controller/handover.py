"""Makes a live leader release its lease before the controller moves its partitions to other replicas.

A leader that has not seen the change yet would acknowledge acks=1 records that its successor lacks, and its
coordinators would return stale results. The controller therefore:

1. stops renewing the leader's lease until the leader has seen the outcome;
2. asks the leader to hand over, upon which it drains those partitions and stops using the lease for them
   (`broker/partitions/handover.py`);
3. waits for the lease to expire if the leader does not respond.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Set
from contextlib import asynccontextmanager
from dataclasses import dataclass

from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.nodes import HANDOVER_SECONDS
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.cluster_control import Heartbeats
from sprawl.cluster.controller.elections import HANDED_OVER_SECONDS
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.records import NO_CHANGE, MetadataRecord, PartitionChangeRecord
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

StepDown = Callable[[int, list[TopicIdPartition]], Awaitable[list[TopicIdPartition]]]
"""Asks a leader to drain partitions, and returns those that it could not drain. Raises `ApiError`, `ClientError`."""
Decide = Callable[[MetadataImage], list[MetadataRecord]]


@dataclass(frozen=True, slots=True)
class HandedOver:
    """A plan whose leaders have released their leases."""

    records: list[MetadataRecord]
    undrained: Set[TopicIdPartition]
    """Partitions whose leader has resumed with uncommitted batches, so that a transfer would resemble a failover."""

    def is_drained(self, record: MetadataRecord) -> bool:
        return (
            not isinstance(record, PartitionChangeRecord)
            or (record.topic_id, record.partition_id) not in self.undrained
        )


class Handovers:
    def __init__(self, quorum: MetadataQuorum, heartbeats: Heartbeats, step_down: StepDown) -> None:
        self._quorum = quorum
        self._heartbeats = heartbeats
        self._step_down = step_down

    async def commit(self, decide: Decide, *, only_drained: bool = False) -> int:
        """Commits records that replace live leaders. Returns their number. Raises `ApiError`."""

        async def plan() -> list[MetadataRecord]:
            return decide(self._quorum.proposed)

        async with self.before(plan) as handed_over:
            records = [record for record in handed_over.records if not only_drained or handed_over.is_drained(record)]
            if records:
                await self._quorum.propose(records)
        return len(records)

    @asynccontextmanager
    async def before(self, plan: Callable[[], Awaitable[list[MetadataRecord]]]) -> AsyncIterator[HandedOver]:
        """Yields the latest plan once all leaders that it replaces have handed over. The block proposes the change."""
        withheld: list[int] = []
        requested: set[tuple[int, TopicIdPartition]] = set()
        undrained: set[TopicIdPartition] = set()
        try:
            while by_leader := _replaced_leaders(records := await plan(), self._quorum.proposed, requested):
                for broker, partitions in by_leader.items():
                    self._heartbeats.withhold_lease(broker)
                    withheld.append(broker)
                    requested.update((broker, partition) for partition in partitions)
                handovers = (self._request_handover(*leader) for leader in by_leader.items())
                undrained.update(*await asyncio.gather(*handovers))
            yield HandedOver(records, undrained)
        finally:
            for broker in withheld:
                self._heartbeats.allow_lease(broker, self._quorum.proposed.offset)

    async def _request_handover(self, broker: int, partitions: list[TopicIdPartition]) -> list[TopicIdPartition]:
        """Waits until the broker has released its lease. Returns the partitions that it reports as undrained."""
        times = self._heartbeats.times
        loop = asyncio.get_running_loop()
        lease_ends = loop.time() + times.failover_delay
        if times.failover_delay > HANDED_OVER_SECONDS:
            await sleep(times.failover_delay)  # such a long lease would outlast its suspension

        try:
            async with asyncio.timeout(HANDOVER_SECONDS):
                return await self._step_down(broker, partitions)
        except (ApiError, ClientError, TimeoutError) as problem:
            log.info(
                "broker %d could not gracefully transfer the leadership of %s: %s",
                broker,
                counted(len(partitions), "partition"),
                str(problem) or repr(problem),
            )

        await sleep(max(lease_ends - loop.time(), 0.0))
        return []


def _replaced_leaders(
    records: Iterable[MetadataRecord], image: MetadataImage, excluded: Set[tuple[int, TopicIdPartition]]
) -> dict[int, list[TopicIdPartition]]:
    """Returns the partitions that the records take from each active broker."""
    by_leader: defaultdict[int, list[TopicIdPartition]] = defaultdict(list)
    for record in records:
        if isinstance(record, PartitionChangeRecord) and record.leader != NO_CHANGE:
            key = record.topic_id, record.partition_id
            before = image.partition(*key)
            leader = None if before is None else image.brokers.get(before.leader)
            if leader is not None and leader.active and leader.id != record.leader and (leader.id, key) not in excluded:
                by_leader[leader.id].append(key)
    return by_leader
