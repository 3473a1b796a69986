"""Reports the offsets and the damage of this broker's replicas, for unclean elections and the doctor."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from sprawl.base.contract.replica_status import REPLICA_STATUS, ReplicaExtent, ReplicaStatus, ReplicaStatusQuery
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import TopicIdPartition

_METADATA_WAIT_SECONDS: Final = 1.0


class ReplicaStatusReporter:
    def __init__(self, calls: NodeCalls, partitions: PartitionManager, authorizer: Authorizer) -> None:
        self._partitions = partitions
        self._authorizer = authorizer
        calls.serve(REPLICA_STATUS, self._answer)

    async def _answer(self, requester: Requester, query: ReplicaStatusQuery) -> list[ReplicaStatus]:
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        with suppress(TimeoutError):  # the response then shows which replicas are not open, or have an old epoch
            async with asyncio.timeout(_METADATA_WAIT_SECONDS):
                await self._partitions.settled(query.metadata_offset)

        keys = dict.fromkeys(query.partitions)
        if query.with_damaged:
            damaged = (partition for partition in self._partitions if partition.log.damaged is not None)
            keys |= dict.fromkeys((partition.topic_id, partition.index) for partition in damaged)
            keys |= dict.fromkeys(self._partitions.unopenable)
        return [self._status(key) async for key in cooperatively(list(keys))]

    def _status(self, key: TopicIdPartition) -> ReplicaStatus:
        topic_id, index = key
        partition = self._partitions.find_by_id(topic_id, index)
        if partition is None:
            error = self._partitions.open_error(topic_id, index)
            return ReplicaStatus(topic_id=topic_id, partition=index, open_error="" if error is None else error.message)

        log = partition.log
        return ReplicaStatus(
            topic_id=topic_id,
            partition=index,
            extent=_extent_of(partition),
            is_damaged=log.damaged is not None,
            loss=log.damage.loss,
            repair_error=log.damage.repair_error,
        )


def _extent_of(partition: Partition) -> ReplicaExtent:
    log = partition.log
    return ReplicaExtent(
        start=log.log_start_offset,
        end=log.log_end_offset if log.damaged is None else max(log.log_end_offset, log.bounds.current.end),
        # Not the latest epoch, because a leader starts one before it has any records.
        last_epoch=partition.unified_log.epoch_of(log.log_end_offset - 1),
        leader_epoch=partition.leader_epoch,
    )
