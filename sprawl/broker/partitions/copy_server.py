"""Lets a damaged replica on another broker read this broker's segment files of the same partition.

It serves files instead of records, because this replica may be damaged too, or may not open at all. The reader finds
the intact batches itself (`storage/survey.py`).
"""

from __future__ import annotations

import posixpath
from contextlib import closing
from functools import partial
from typing import Final
from uuid import UUID

from msgspec.structs import replace

from sprawl.base.contract.replica_copies import (
    LIST_COPIES,
    READ_COPY,
    TRANSACTION_OUTCOMES,
    CopiesQuery,
    CopyListing,
    OutcomesQuery,
    ReplicaOutcomes,
    SegmentQuery,
    SegmentVersion,
)
from sprawl.base.runtime import File, Runtime
from sprawl.base.security.access import NODE, Requester
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.storage.files.directories import read_metadata
from sprawl.storage.files.intact_runs import read_with_zeros
from sprawl.storage.files.log_copies import former_copies
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.merge import committed_end
from sprawl_protocol.errors import ApiError, ErrorCode

UNLINKED: Final = "unlinked"
"""Identity of a segment that another program has deleted while the broker has it open."""
_READ_BYTES: Final = 256 * 1024
"""Small, because the response is encoded on the event loop."""


class CopyServer:
    def __init__(self, runtime: Runtime, calls: NodeCalls, partitions: PartitionManager) -> None:
        self._runtime = runtime
        self._files = runtime.files
        self._partitions = partitions
        calls.serve(LIST_COPIES, self._list)
        calls.serve(READ_COPY, self._read)
        calls.serve(TRANSACTION_OUTCOMES, self._outcomes)

    async def _list(self, user: Requester, query: CopiesQuery) -> list[CopyListing]:
        directory = self._directory(user, query.topic_id, query.partition)
        partition = self._partitions.find_by_id(query.topic_id, query.partition)
        try:
            if partition is not None:
                partition.log.write_pending()
            own, *former = await self._runtime.in_disk_thread(partial(self._listings, directory, query.topic_id))
        except OSError as error:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"cannot list {directory}: {error}") from error
        if partition is None:
            return [own, *former]

        unlinked = partition.log.damage.unlinked_segments()
        versions = [SegmentVersion(segment.base_offset, segment.file.size, UNLINKED) for segment in unlinked]
        segments = sorted([*own.segments, *versions], key=lambda segment: segment.base)
        return [replace(partition.log.damage.listing(), segments=tuple(segments)), *former]

    def _listings(self, directory: str, topic_id: UUID) -> list[CopyListing]:
        if read_metadata(self._files, directory) != topic_id:
            return [CopyListing()]
        return [
            CopyListing(name, tuple(self._version(path, base) for base in base_offsets_in(self._files, path)))
            for name in ("", *former_copies(self._files, directory))
            if (path := posixpath.join(directory, name))
        ]

    def _version(self, directory: str, base: int) -> SegmentVersion:
        path = posixpath.join(directory, file_name(base))
        with closing(self._files.open(path)) as file:
            return SegmentVersion(base, file.size, self._files.identity(path))

    async def _read(self, user: Requester, query: SegmentQuery) -> bytes:
        directory = self._directory(user, query.topic_id, query.partition)
        size = min(_READ_BYTES, query.segment.size - query.position)
        try:
            if query.segment.identity == UNLINKED:
                return bytes((await read_with_zeros(self._unlinked_file(query), query.position, size))[0])

            path = posixpath.join(directory, query.name, file_name(query.segment.base))
            is_listed = not query.name or query.name in former_copies(self._files, directory)
            if not is_listed or self._files.identity(path) != query.segment.identity:
                raise OSError(f"{path} has changed")
            with closing(self._files.open(path)) as file:
                return bytes((await read_with_zeros(file, query.position, size))[0])
        except (OSError, ValueError) as error:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"cannot read a segment of {directory}: {error}") from error

    def _unlinked_file(self, query: SegmentQuery) -> File:
        partition = self._partitions.find_by_id(query.topic_id, query.partition)
        for segment in () if partition is None else partition.log.damage.unlinked_segments():
            if segment.base_offset == query.segment.base:
                return segment.file
        raise OSError(f"the deleted segment {query.segment.base} is no longer open")

    async def _outcomes(self, user: Requester, query: OutcomesQuery) -> ReplicaOutcomes | None:
        """Returns None if compaction may have dropped aborts. Another replica reports only its committed history."""
        self._directory(user, query.topic_id, query.partition)
        partition = self._partitions.find_by_id(query.topic_id, query.partition)
        if partition is None or partition.log.bounds.current.was_compacted:
            return None

        log = partition.log
        replica = partition.replica
        if replica.is_sole_replica or replica.is_awaited:
            end = log.log_end_offset
        else:
            committed = committed_end(log.damage.listing(), replica.unclean_epoch)
            end = min(log.last_stable_offset(committed), log.log_end_offset)
        aborted = (entry for start, stop in query.offsets for entry in log.aborted_transactions(start, stop))
        return ReplicaOutcomes(
            start=log.local_start_offset,
            end=end,
            offsets=query.offsets,
            aborted=[(entry.producer_id, entry.first_offset, entry.last_offset) for entry in aborted],
            open={producer: first for producer, first in log.producers.unstable.open.items() if first < end},
        )

    def _directory(self, user: Requester, topic_id: UUID, index: int) -> str:
        """Raises `ApiError` for a client, and while the broker is still recovering the replica."""
        if user.principal.kind != NODE:
            raise ApiError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Only brokers may read the files of a replica.")
        directory = self._partitions.directory_of(topic_id, index)
        if directory is None:
            raise ApiError(ErrorCode.REPLICA_NOT_AVAILABLE, "The broker has not opened this replica yet: retry.")
        return directory
