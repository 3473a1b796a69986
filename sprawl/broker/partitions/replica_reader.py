"""Reads a partition's committed records from its other replicas, to repair damaged or missing local records.

It returns whole batches with valid checksums, from the first replica that has them on disk or in its cloud tier cache.
It fetches as a consumer, because a damaged replica rejects follower fetches.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from sprawl_protocol.records import check_crc, headers

log = logging.getLogger(__name__)

_CHANNEL: Final = "mending"
_WAIT_MS: Final = 1000
_TIMEOUT_MARGIN: Final = 5.0


class ReplicaReader:
    def __init__(self, node_id: int, peers: PeerConnections, image: Callable[[], MetadataImage]) -> None:
        self._node_id = node_id
        self._peers = peers
        self._image = image

    async def read(self, partition: Partition, offset: int, max_bytes: int, *, brokers: Sequence[int] = ()) -> LogRead:
        """Returns batches starting with the one that contains `offset`, or otherwise the next one.

        `brokers` selects the replicas to try. Raises `ApiError` if no replica has the records.
        """
        image = self._image()
        known = image.partition(partition.topic_id, partition.index)
        others = [] if known is None else [replica for replica in known.replicas if replica != self._node_id]

        for node_id in brokers or others:
            broker = image.brokers.get(node_id)
            if broker is None or not broker.active:
                continue
            try:
                found = await self._fetch(node_id, partition, offset, max_bytes)
            except (ApiError, ClientError, ProtocolError) as problem:
                log.info(
                    "%s: the replica on broker %d could not serve offset %d: %s", partition, node_id, offset, problem
                )
                continue
            if found.size:
                return found
        raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{partition}: no other replica has offset {offset}")

    async def _fetch(self, node_id: int, partition: Partition, offset: int, max_bytes: int) -> LogRead:
        position = FetchPartition(
            partition=partition.index,
            fetch_offset=offset,
            current_leader_epoch=-1,
            last_fetched_epoch=-1,
            partition_max_bytes=max_bytes,
        )
        request = FetchRequest(
            max_wait_ms=_WAIT_MS,
            min_bytes=1,
            max_bytes=max_bytes,
            session_id=0,
            session_epoch=-1,
            topics=[FetchTopic(topic_id=partition.topic_id, partitions=[position])],
        )
        timeout = _WAIT_MS / 1000 + _TIMEOUT_MARGIN
        answer = await self._peers.request(node_id, request, expect=FetchResponse, timeout=timeout, channel=_CHANNEL)

        data = answer.responses[0].partitions[0] if answer.responses else None
        code = ErrorCode(answer.error_code if data is None else data.error_code or answer.error_code)
        if data is None or code is not ErrorCode.NONE:
            raise ApiError(code, f"broker {node_id} returned {code.name}")

        return _checked(bytes(data.records or b""), offset)


def _checked(records: bytes, offset: int) -> LogRead:
    """Verifies the checksums and order of fetched batches, and skips those below `offset`. Raises `ProtocolError`."""
    begin = len(records)
    next_offset = offset
    for position, header in headers(records):
        if not check_crc(records, position, header):
            raise ProtocolError(f"the batch at offset {header.base_offset} has a wrong checksum")
        if header.next_offset <= offset:
            continue
        if header.next_offset <= next_offset:
            raise ProtocolError(f"a batch starts at offset {header.base_offset} instead of {next_offset}")
        begin = min(begin, position)
        next_offset = header.next_offset

    data = memoryview(records)[begin:]
    return LogRead([data] if len(data) else [], len(data), next_offset)
