"""Finds which offsets each replica of a partition has on its disk.

Replicas differ, because each applies local retention itself, and a new one starts at the tier's end.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from sprawl.base.contract.tiers import LOCAL_RANGES, LocalRange, LocalRangesQuery
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition

_PARTITIONS_PER_CALL: Final = 500


@dataclass(slots=True)
class PartitionCopies:
    """The local logs of one partition."""

    replicas: tuple[int, ...]
    by_broker: dict[int, LocalRange] = field(default_factory=dict)

    @property
    def unknown(self) -> list[int]:
        """The replicas that are offline or damaged, or have not responded."""
        return sorted(broker for broker in self.replicas if broker not in self.by_broker)

    def holders(self, offsets: range) -> list[int]:
        """Returns the brokers that have some of these offsets."""
        return sorted(
            broker
            for broker, local in self.by_broker.items()
            if max(local.start, offsets.start) < min(local.end, offsets.stop)
        )

    def contiguous_start(self, end: int) -> int:
        """Returns the lowest offset from which the replicas together have all committed records below `end`."""
        start = end
        for local in sorted(self.by_broker.values(), key=lambda local: -local.committed):
            if local.committed >= start:
                start = min(start, local.start)
        return start


class ReplicaRanges:
    def __init__(
        self, calls: NodeCalls, image: Callable[[], MetadataImage], partitions: Callable[[], PartitionManager]
    ) -> None:
        self._calls = calls
        self._image = image
        self._partitions = partitions

    async def answer(self, query: LocalRangesQuery) -> list[LocalRange | None]:
        return [_local_range(self._partitions().find_by_id(*key)) async for key in cooperatively(query.partitions)]

    async def collect(self, keys: Iterable[TopicIdPartition]) -> dict[TopicIdPartition, PartitionCopies]:
        """Queries all online replicas of these partitions. Raises `ApiError`."""
        image = self._image()
        copies: dict[TopicIdPartition, PartitionCopies] = {}
        hosted = defaultdict[int, list[TopicIdPartition]](list)
        async for key in cooperatively(keys):
            state = image.partition(*key)
            copies[key] = PartitionCopies(() if state is None else state.replicas)
            for broker in copies[key].replicas:
                hosted[broker].append(key)

        async def query(broker: int) -> None:
            for first in range(0, len(hosted[broker]), _PARTITIONS_PER_CALL):
                batch = hosted[broker][first : first + _PARTITIONS_PER_CALL]
                answers = await self._calls.ask(LOCAL_RANGES, LocalRangesQuery(batch), nodes=[broker])
                if answers.silent:
                    return
                for key, local in zip(batch, answers.by_node[broker], strict=True):
                    if local is not None:
                        copies[key].by_broker[broker] = local

        online = [broker for broker in hosted if broker in image.brokers and not image.brokers[broker].fenced]
        await asyncio.gather(*map(query, online))
        return copies


def _local_range(partition: Partition | None) -> LocalRange | None:
    if partition is None or partition.log.closed or partition.log.damaged is not None:
        return None

    log = partition.log
    return LocalRange(
        log_start=log.log_start_offset,
        start=log.local_start_offset,
        committed=partition.high_watermark,
        end=log.log_end_offset,
        size=log.size_bytes,
        is_leader=partition.leading,
        is_tiered=partition.config.remote_storage_enable,
        uploads=partition.config.remote_storage_enable and not partition.config.remote_log_copy_disable,
    )
