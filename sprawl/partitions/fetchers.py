"""The replica fetchers of a node: one for each other node that leads a partition which is replicated here.

In: partitions as their leaders change. Out: fetchers started, fed and stopped. Owns their tasks.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from sprawl.partitions.fetcher import FetchPace, ReplicaFetcher
from sprawl.partitions.partition import Partition
from sprawl.partitions.replica import NO_LEADER, Replica
from sprawl.partitions.throttle import ReplicationThrottle
from sprawl.runtime import Clock
from sprawl.runtime.tasks import cancel_all
from sprawl.wire.peers import PeerLinks

log = logging.getLogger(__name__)


class ReplicaFetchers:
    def __init__(
        self,
        node_id: int,
        peers: PeerLinks,
        clock: Clock,
        broker_epoch: Callable[[], int],
        throttle: ReplicationThrottle,
        pace: FetchPace,
    ) -> None:
        self._node_id = node_id
        self._peers = peers
        self._clock = clock
        self._broker_epoch = broker_epoch
        self._throttle = throttle
        self._pace = pace
        self._running: dict[int, tuple[ReplicaFetcher, asyncio.Task[None]]] = {}
        self._leader_of: dict[Partition, int] = {}

    def update(self, partition: Partition) -> None:
        """Follows the present leader, if it is another node."""
        replica = partition.replica
        leader = NO_LEADER if partition.leading or replica.leader == self._node_id else replica.leader
        before = self._leader_of.get(partition, NO_LEADER)
        if before not in (NO_LEADER, leader):
            self.remove(partition)
        if leader != NO_LEADER:
            self._leader_of[partition] = leader
            self._fetcher(leader).add(partition)

    def remove(self, partition: Partition) -> None:
        """Stops fetching a partition that this node no longer has."""
        leader = self._leader_of.pop(partition, NO_LEADER)
        if leader != NO_LEADER and leader in self._running:
            self._running[leader][0].remove(partition)

    def log_changed(self, replica: Replica) -> None:
        """Tells the leader of a change that did not come from it, with the next fetch."""
        running = self._running.get(replica.leader)
        if running is not None:
            running[0].log_changed((replica.log.topic_id, replica.log.partition))

    def _fetcher(self, leader: int) -> ReplicaFetcher:
        running = self._running.get(leader)
        if running is None:
            fetcher = ReplicaFetcher(
                self._node_id, leader, self._peers, self._clock, self._broker_epoch, self._throttle, self._pace
            )
            task = asyncio.create_task(fetcher.run(), name=f"follow node {leader}")
            task.add_done_callback(_report)
            running = self._running[leader] = (fetcher, task)
        return running[0]

    async def stop(self) -> None:
        tasks = [task for _, task in self._running.values()]
        self._running.clear()
        await cancel_all(tasks)


def _report(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and task.exception() is not None:
        log.critical("following a leader broke; this is a bug", exc_info=task.exception())
