"""Drains a leader's partitions before a planned transfer, so that every appended batch is also acknowledged.

Elections, reassignments and clean stops all use this procedure:

1. Mark the partitions, so that new requests take a route that can forward them (`any_node/former_leader.py`), and let
   the earlier requests reach the log.
2. Hold new batches, and stop using the leader lease.
3. Wait until the appended batches are committed. The caller then transfers the leadership.

The hold ends when the role changes, when the drain times out, or after `HOLD_SECONDS`. A broker that still leads then
appends the held batches in their original order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Set
from typing import Final
from uuid import UUID

from sprawl.base.contract.nodes import DRAIN_SECONDS, HOLD_SECONDS
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all
from sprawl.broker.partitions.leader_moves import LeaderMoves, partition_key
from sprawl.broker.partitions.replica import Replica
from sprawl.broker.partitions.waiting import Commit, Waiter

_QUEUED_APPENDS_SECONDS: Final = 0.25


class LeaderHandover:
    def __init__(
        self, moves: LeaderMoves, queued_appends: Set[asyncio.Future[None]], isr_due: Callable[[Replica], None]
    ) -> None:
        """Creates a broker's handover service.

        `queued_appends` has the broker's produce requests that have started, but are not appended yet.
        """
        self._moves = moves
        self._queued_appends = queued_appends
        self._isr_due = isr_due
        self._reassigned: dict[Replica, asyncio.Task[None]] = {}

    async def drain(self, replicas: Iterable[Replica]) -> list[Replica]:
        """Drains the leaders among `replicas`. Returns those that timed out, which accept batches again."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + DRAIN_SECONDS
        leaders = [replica for replica in replicas if replica.insync is not None]

        async for replica in cooperatively(leaders):
            self._moves.handing_over.add(replica.log.topic, replica.log.topic_id, replica.log.partition, loop.time())
        if leaders and self._queued_appends:
            await asyncio.wait(self._queued_appends, timeout=_QUEUED_APPENDS_SECONDS)

        commits = {replica: replica.hand_over(HOLD_SECONDS) async for replica in cooperatively(leaders)}
        await _until_settled(commits.values(), deadline - loop.time())

        undrained = [replica for replica, commit in commits.items() if not commit.settled]
        for replica in undrained:
            replica.end_hold()
        return undrained

    def defer_handover(self, topic: str, topic_id: UUID, index: int) -> None:
        """Prepares the transfer of a partition that this broker is still taking over after an earlier move."""
        now = asyncio.get_running_loop().time()
        self._moves.handing_over.add(topic, topic_id, index, now)
        self._moves.deferred_holds.add(topic, topic_id, index, now)

    def role_changed(self, replica: Replica) -> None:
        """Starts the hold that `defer_handover` has requested, before the new leader appends anything."""
        log = replica.log
        key = partition_key(log.topic, log.topic_id, log.partition)
        if replica.insync is not None and self._moves.deferred_holds.contains(key, asyncio.get_running_loop().time()):
            self._moves.deferred_holds.discard(log.topic, log.topic_id, log.partition)
            replica.hand_over(HOLD_SECONDS)

    def drain_for_reassignment(self, replica: Replica) -> None:
        """Drains a leader whose next ISR change may complete a reassignment, and then schedules that change."""
        if replica not in self._reassigned:
            self._reassigned[replica] = asyncio.create_task(self._drain_reassigned(replica), name=f"drain {replica}")

    async def _drain_reassigned(self, replica: Replica) -> None:
        try:
            await self.drain([replica])
        finally:
            del self._reassigned[replica]
        self._isr_due(replica)

    async def stop(self) -> None:
        await cancel_all(self._reassigned.values())


async def _until_settled(commits: Iterable[Commit], seconds: float) -> None:
    all_settled = asyncio.Event()
    waiter = Waiter(all_settled.set)
    for commit in commits:
        if not commit.settled:
            waiter.expect(commit)

    if waiter.open_commits:
        await wait_for_event(all_settled, seconds)
