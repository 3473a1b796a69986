"""Restores the damaged segments of an open log from other replicas, without truncating it."""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Collection
from typing import Final

from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica_reader import ReplicaReader
from sprawl.storage.cleanup.scrubber import verify_segment
from sprawl.storage.files.segment import DamagedError, Segment
from sprawl.storage.log.log import Log
from sprawl.storage.log.reading import ReadInvalidatedError
from sprawl_protocol.errors import ApiError, ProtocolError
from sprawl_protocol.records import BatchHeader, headers

log_ = logging.getLogger(__name__)

_MIN_FETCH_BYTES: Final = 1
"""Initial fetch size, which returns one batch of any size. It doubles while the next batch is also damaged."""
_MAX_FETCH_BYTES: Final = 1024 * 1024

_Batches = tuple[memoryview, list[tuple[int, BatchHeader]]]
"""A buffer, and the position and header of each batch in it."""


class SegmentRepair:
    """Repairs closed segments by fetching only their damaged batches from other replicas.

    Intact batches are kept, so two replicas that are damaged in different places can repair each other. A fetched batch
    must have the leader epoch that this log has at its offset, and the segment must regain its original size. If it
    does not, the replicas were compacted differently, and mixing them could separate records from their markers.
    """

    def __init__(self, reader: ReplicaReader) -> None:
        self._reader = reader
        self._running: set[Log] = set()

    async def patch(self, partition: Partition) -> bool:
        """Repairs the damaged batches. Returns True if the log is now intact."""
        log = partition.log
        if log.damaged is None:
            return True
        if log.was_opened_damaged or log in self._running:
            return False

        self._running.add(log)
        try:
            for base in sorted(log.damaged_segments):
                segment = log.segments[log.segments.index_for_offset(base)]
                if segment.base_offset != base:
                    return False
                if segment is log.segments.active:
                    await _verify_again(log, segment)
                elif not await self._patch(partition, segment):
                    return False
        except (ApiError, ProtocolError, DamagedError, OSError, ValueError, ReadInvalidatedError) as problem:
            # A segment that was closed meanwhile raises `ValueError`.
            log_.warning("%s: cannot repair segments from other replicas: %s", partition, str(problem) or repr(problem))
            return False
        finally:
            self._running.remove(log)
        return log.damaged is None

    async def _patch(self, partition: Partition, segment: Segment) -> bool:
        log = partition.log
        new = log.replacement.begin([segment])
        try:
            async for data, batches in self._intact_batches(partition, segment):
                for _, header in batches:
                    new.record_batch(header, log.index, log.config.index_interval_bytes)
                await log.replacement.write(new, [data[at : at + header.size] for at, header in batches])
                await sleep(0)  # yield to other tasks
            await new.segment.file.sync()
            _check_markers(log, segment, new.markers)
            if new.segment.size != segment.size:
                raise ProtocolError(f"other replicas have compacted the segment at {segment.base_offset} differently")
        except BaseException:
            log.replacement.drop(new)
            raise
        return await log.replacement.swap([segment], new, is_repair=True)

    async def _intact_batches(self, partition: Partition, segment: Segment) -> AsyncIterator[_Batches]:
        """Yields all batches of the segment. After a fetched batch, reading resumes at the position that follows it."""
        position = 0
        due = segment.base_offset
        fetch_bytes = _MIN_FETCH_BYTES
        while due < segment.next_offset:
            try:
                data, batches = await partition.log.reader.batches_for_repair(segment, position, due)
                fetch_bytes = _MIN_FETCH_BYTES
            except DamagedError:
                data, batches = await self._fetched(partition, segment, due, fetch_bytes)
                fetch_bytes = min(2 * max(fetch_bytes, len(data)), _MAX_FETCH_BYTES)
            yield data, batches
            position += sum(header.size for _, header in batches)
            due = batches[-1][1].next_offset

    async def _fetched(self, partition: Partition, segment: Segment, due: int, size: int) -> _Batches:
        """Fetches one batch.

        Raises `ApiError` if no replica has it, and `ProtocolError` if it does not fit this log.
        """
        read = await self._reader.read(partition, due, size)
        data = memoryview(read.buffers[0])
        batches = [(at, header) for at, header in headers(data) if header.base_offset < segment.next_offset]

        for _, header in batches:
            epoch = partition.log.epochs.epoch_of(header.base_offset)
            fits = due <= header.base_offset and header.next_offset <= segment.next_offset
            if not fits or epoch not in (-1, header.partition_leader_epoch):
                raise ProtocolError(f"other replicas have a different batch at offset {header.base_offset}")
        if not batches:
            raise ProtocolError(f"no other replica has offsets {due} to {segment.next_offset}")

        log_.debug("%s: offsets %d to %d repaired from another replica", partition, due, batches[-1][1].last_offset)
        return data, batches


async def _verify_again(log: Log, segment: Segment) -> None:
    """Clears the damage of a segment that cannot be replaced, if its read errors have ended. Raises `ApiError`."""
    await verify_segment(log, segment)
    if not log.damage.lacks_files:
        await log.damage.mark_repaired(segment.base_offset)


def _check_markers(log: Log, segment: Segment, markers: Collection[int]) -> None:
    """Raises `ProtocolError` if the repaired segment lacks the abort marker of a transaction that has records here.

    Another replica may have removed the marker, because its compaction is further ahead.
    """
    for aborted in log.aborted_transactions(segment.base_offset, segment.next_offset):
        if segment.base_offset <= aborted.last_offset < segment.next_offset and aborted.last_offset not in markers:
            raise ProtocolError(f"no other replica has the transaction marker at offset {aborted.last_offset}")
