"""Finds the offset below which no replica's disk has a superseded record. Only tombstones below it may expire.

Once that is true for an offset, it stays true for the rest of the leader epoch, because a new replica copies the
leader's log.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable
from typing import Final

from sprawl.base.contract.tiers import COMPACTED_UNTIL, CompactedQuery
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage

_MIN_POLL_SECONDS: Final = 0.25
_MAX_POLL_SECONDS: Final = 60.0


def _compacted_until(partition: Partition) -> int:
    log = partition.log
    return 0 if log.closed else max(min(log.index.compacted_until(), partition.high_watermark), log.local_start_offset)


class CompactedReplicas:
    def __init__(
        self, calls: NodeCalls, image: Callable[[], MetadataImage], partitions: Callable[[], PartitionManager]
    ) -> None:
        self._calls = calls
        self._image = image
        self._partitions = partitions
        self._until: dict[tuple[Partition, int], int] = {}
        """The offset below which all replicas are compacted, by led partition and leader epoch."""

    def until(self, partition: Partition) -> int:
        """Returns the offset below which all replicas are compacted."""
        return max(self._until.get((partition, partition.leader_epoch), 0), partition.replica.lowest_local_start)

    async def answer(self, query: CompactedQuery) -> list[int]:
        offsets = []
        async for topic_id, index, epoch in cooperatively(query.partitions):
            partition = self._partitions().find_by_id(topic_id, index)
            offsets.append(0 if partition is None or partition.leader_epoch != epoch else _compacted_until(partition))
        return offsets

    async def run(self, interval: Callable[[], float]) -> None:
        """Polls the replicas periodically, until the broker stops."""
        while True:
            await sleep(min(max(interval(), _MIN_POLL_SECONDS), _MAX_POLL_SECONDS))
            await self._scan()

    async def _scan(self) -> None:
        """Updates the offsets by querying all replicas.

        The leader's offset is read first, so that a follower that loses its disk after responding copies a clean log.
        """
        leader_offsets = {
            (partition, partition.leader_epoch): _compacted_until(partition)
            async for partition in cooperatively(self._partitions())
            if partition.leading and partition.config.compacts and partition.config.remote_storage_enable
        }
        self._until = {leadership: self._until.get(leadership, 0) for leadership in leader_offsets}
        replicas = {
            (partition, epoch): state.replicas
            for (partition, epoch), offset in leader_offsets.items()
            if offset > self._until[partition, epoch]
            and (state := self._image().partition(partition.topic_id, partition.index))
        }
        query = CompactedQuery([(partition.topic_id, partition.index, epoch) for partition, epoch in replicas])
        nodes = sorted({node for holders in replicas.values() for node in holders})
        responses = (await self._calls.ask(COMPACTED_UNTIL, query, nodes=nodes)).by_node
        for index, (leadership, holders) in enumerate(replicas.items()):
            lowest = min(responses[node][index] if node in responses else 0 for node in holders)
            self._until[leadership] = max(self._until[leadership], min(leader_offsets[leadership], lowest))
