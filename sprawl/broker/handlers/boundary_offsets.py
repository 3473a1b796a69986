"""Answers ListOffsets for the start or end of a healthy partition, without a coroutine or a proof object.

Lag monitors ask for thousands of such offsets in one request, and the general lookup takes three times as long.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.client.topic_client import EARLIEST, LATEST
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import ListOffsetsPartition, ListOffsetsPartitionResponse

LEADER_EPOCH_SINCE: Final = 4


def boundary_offset(
    partitions: dict[int, Partition],
    wanted: ListOffsetsPartition,
    isolation_level: int,
    arrived: float,
    context: RequestContext,
) -> ListOffsetsPartitionResponse | None:
    """Returns None if the partition needs the general lookup, which also reports all errors."""
    index = wanted.partition_index
    timestamp = wanted.timestamp
    partition = partitions.get(index)
    if partition is None or (timestamp != LATEST and timestamp != EARLIEST):
        return None

    replica = partition.replica
    if not replica.established or not replica.was_leader_at(arrived):
        return None
    try:
        partition.check_epoch(wanted.current_leader_epoch)
        replica.reject_unless_leading()
    except ApiError:
        return None

    offset = partition.readable_until(isolation_level) if timestamp == LATEST else partition.log.log_start_offset
    leader_epoch = partition.epoch_at(offset) if context.api_version >= LEADER_EPOCH_SINCE else -1
    partition.readers.record_offset_lookup(context.client_id, context.client_host, offset)
    return ListOffsetsPartitionResponse(partition_index=index, offset=offset, leader_epoch=leader_epoch)
