"""Repairs a broker's damaged replicas from other replicas.

It first reports them to the controller (`DirectoryReports`), so that other replicas lead meanwhile. It then fetches the
damaged batches from other replicas (`SegmentRepair`). If that fails, it truncates the log at the damage, and the
fetcher replicates the rest. The order matters, because a truncated replica that still counted as in sync could be
elected, which would truncate the other replicas too.

A leader that is the last in-sync replica is repaired first, because the partition would otherwise go offline. A sole
replica cannot be repaired. It is served up to the damage, and rejects writes until an operator accepts the loss
(`storage/salvage.py`).
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator
from typing import Final
from uuid import UUID

from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica import NO_LEADER
from sprawl.broker.partitions.replica_reader import ReplicaReader
from sprawl.cluster.metadata.image import LOST, OFFLINE, TopicIdPartition
from sprawl.storage.files.segment import DamagedError, Segment
from sprawl.storage.log.log import Log
from sprawl.storage.log.reading import ReadInvalidatedError
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.messages import (
    AssignReplicasToDirsRequest,
    AssignReplicasToDirsRequestDirectoryData,
    AssignReplicasToDirsRequestTopicData,
    AssignReplicasToDirsResponse,
    PartitionIndex,
)
from sprawl_protocol.records import BatchHeader, headers

log_ = logging.getLogger("sprawl.partitions.repair")

_RETRY_SECONDS: Final = 1.0
"""Seconds until a failed report or repair is tried again."""


class Repair:
    def __init__(
        self,
        partitions: Callable[[], Iterable[Partition]],
        report: Callable[[], Awaitable[bool]],
        patching: SegmentRepair,
    ) -> None:
        """Creates the repair service.

        `report` sends the state of this broker's replicas to the controller, and returns False on failure.
        """
        self._partitions = partitions
        self._report = report
        self._patching = patching
        self._due = asyncio.Event()

    def due(self) -> None:
        """Schedules a repair, because damage was found or the controller's view of a replica has changed."""
        self._due.set()

    async def run(self) -> None:
        """Reports and repairs damaged replicas, until the broker stops."""
        while True:
            self._due.clear()
            for partition in self._partitions():
                if partition.log.damaged is not None and partition.replica.is_sole_replica:
                    partition.log.damage.update_markers(sole_replica_epoch=partition.leader_epoch)
            for last in [partition for partition in self._partitions() if _is_last_in_sync(partition)]:
                await self._patching.patch(last)
            done = await self._report() and await self._repair_all()
            await wait_for_event(self._due, None if done else _RETRY_SECONDS)

    async def _repair_all(self) -> bool:
        """Truncates the damaged replicas that can no longer be elected. Returns False if any must be retried."""
        succeeded = True
        for partition in self._partitions():
            if not _may_truncate(partition) or await self._patching.patch(partition):
                continue
            try:
                async with partition.replica.lock:
                    if _may_truncate(partition):
                        await self._truncate(partition)
            except (ApiError, OSError) as problem:
                log_.error("%s: repair failed, retrying: %s", partition, problem)
                succeeded = False
        return succeeded

    async def _truncate(self, partition: Partition) -> None:
        start = partition.log.damaged_from
        log_.warning(
            "%s: truncated at offset %d because of damage; fetching later records from broker %d",
            partition,
            start,
            partition.replica.leader,
        )
        await partition.replica.truncate_to(start)


def _is_last_in_sync(partition: Partition) -> bool:
    """Returns True for a damaged leader without another in-sync replica that could lead."""
    insync = partition.replica.insync
    return is_unreported_damage(partition) and insync is not None and len(insync.isr) == 1


def _may_truncate(partition: Partition) -> bool:
    replica = partition.replica
    return partition.log.damaged is not None and replica.lost and not partition.leading and replica.leader != NO_LEADER


_STATE_MESSAGES: Final = {
    LOST: "damaged replicas, excluded until they are repaired: %s",
    OFFLINE: "replicas that cannot be opened, excluded until they recover: %s",
}
_OPEN_AGAIN: Final = "replicas that are open again: %s"

AskController = Callable[[AssignReplicasToDirsRequest], Awaitable[AssignReplicasToDirsResponse]]


class DirectoryReports:
    """Reports to the controller which of this broker's replicas are usable (AssignReplicasToDirs, KIP-858).

    A replica is either damaged (LOST), cannot be opened (OFFLINE), or is in the broker's directory.
    `cluster/controller/isr_changes.py` decides the consequences.
    """

    def __init__(
        self,
        node_id: int,
        directory: UUID,
        partitions: Callable[[], Iterable[Partition]],
        unopenable: Callable[[], Iterable[TopicIdPartition]],
        ask: AskController,
        broker_epoch: Callable[[], int],
    ) -> None:
        """Creates a broker's reporter.

        `directory` is the ID of this broker's data directory. `unopenable` returns the replicas that cannot be opened,
        have other copies, and that the controller may still rely on.
        """
        self._node_id = node_id
        self._directory = directory
        self._partitions = partitions
        self._unopenable = unopenable
        self._ask = ask
        self._broker_epoch = broker_epoch
        self._offline_directory = OFFLINE

    async def send(self) -> bool:
        """Reports the replica states that the controller does not have yet. Returns False on failure."""
        changes: dict[UUID, dict[TopicIdPartition, str]] = {}
        for key, name, directory in self._states():
            changes.setdefault(directory, {}).setdefault(key, name)
        if not changes:
            return True

        for directory, replicas in changes.items():
            log_.warning(_STATE_MESSAGES.get(directory, _OPEN_AGAIN), ", ".join(sorted(replicas.values())))
        request = AssignReplicasToDirsRequest(
            broker_id=self._node_id,
            broker_epoch=self._broker_epoch(),
            directories=[_in_directory(directory, replicas) for directory, replicas in changes.items()],
        )

        try:
            response = await self._ask(request)
        except (ApiError, ClientError) as problem:
            log_.warning("cannot report the replica state to the controller, retrying: %s", problem)
            return False
        return self._accepted(response)

    def _states(self) -> Iterator[tuple[TopicIdPartition, str, UUID]]:
        for partition in self._partitions():
            replica = partition.replica
            key = (partition.topic_id, partition.index)
            if is_unreported_damage(partition):
                yield key, str(partition), LOST
            elif replica.offline and partition.log.damaged is None:
                yield key, str(partition), self._directory
        for topic_id, index in self._unopenable():
            yield (topic_id, index), f"{topic_id}-{index}", self._offline_directory

    def _accepted(self, response: AssignReplicasToDirsResponse) -> bool:
        errors = [(LOST, response.error_code)] if response.error_code else []
        errors += [
            (at.id, partition.error_code)
            for at in response.directories
            for topic in at.topics
            for partition in topic.partitions
            if partition.error_code
        ]

        if (OFFLINE, ErrorCode.LOG_DIR_NOT_FOUND) in errors:
            self._offline_directory = LOST  # a controller of an earlier release does not know the state OFFLINE
        if errors:
            names = ", ".join(sorted({ErrorCode(code).name for _, code in errors}))
            log_.warning("the controller rejected the replica state report, retrying: %s", names)
        return not errors


def is_unreported_damage(partition: Partition) -> bool:
    """Returns True if the controller still relies on a damaged replica, and another replica exists."""
    replica = partition.replica
    return partition.log.damaged is not None and not replica.lost and not replica.is_sole_replica


def _in_directory(directory: UUID, replicas: Iterable[TopicIdPartition]) -> AssignReplicasToDirsRequestDirectoryData:
    topics: dict[UUID, AssignReplicasToDirsRequestTopicData] = {}
    for topic_id, index in replicas:
        topic = topics.setdefault(topic_id, AssignReplicasToDirsRequestTopicData(topic_id=topic_id))
        topic.partitions.append(PartitionIndex(partition_index=index))
    return AssignReplicasToDirsRequestDirectoryData(id=directory, topics=list(topics.values()))


_MIN_FETCH_BYTES: Final = 1
"""Initial fetch size, which returns one batch of any size. It doubles while the next batch is also damaged."""
_MAX_FETCH_BYTES: Final = 1024 * 1024

_Batches = tuple[memoryview, list[tuple[int, BatchHeader]]]
"""A buffer, and the position and header of each batch in it."""


class SegmentRepair:
    """Repairs closed segments by fetching only their damaged batches from other replicas.

    Intact batches are kept, so two replicas that are damaged in different places can repair each other. A fetched batch
    must have the leader epoch that this log has at its offset.
    """

    def __init__(self, reader: ReplicaReader) -> None:
        self._reader = reader

    async def patch(self, partition: Partition) -> bool:
        """Repairs the damaged batches. Returns True if the log is now intact."""
        log = partition.log
        if log.damaged is None:
            return True
        if log.was_opened_damaged:
            return False

        try:
            for base in sorted(log.damaged_segments):
                segment = log.segments[log.segments.index_for_offset(base)]
                if (
                    segment.base_offset != base
                    or segment is log.segments.active
                    or not await self._patch(partition, segment)
                ):
                    return False
        except (ApiError, ProtocolError, DamagedError, OSError, ValueError, ReadInvalidatedError) as problem:
            log_.warning("%s: cannot repair segments from other replicas: %s", partition, str(problem) or repr(problem))
            return False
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
        # Compaction may have removed the markers of aborted transactions here, whose records another replica still has.
        read = await self._reader.read(partition, due, size, committed=_may_be_compacted(partition.log, due))
        data = memoryview(read.buffers[0])
        batches = [(at, header) for at, header in headers(data) if header.base_offset < segment.next_offset]

        for _, header in batches:
            epoch = partition.log.epochs.epoch_of(header.base_offset)
            fits = due <= header.base_offset and header.next_offset <= segment.next_offset
            if not fits or epoch not in (-1, header.partition_leader_epoch):
                raise ProtocolError(f"other replicas have a different batch at offset {header.base_offset}")
        if not batches:
            raise ProtocolError(f"no other replica has offsets {due} to {segment.next_offset}")

        log_.warning("%s: offsets %d to %d repaired from another replica", partition, due, batches[-1][1].last_offset)
        return data, batches


def _may_be_compacted(log: Log, offset: int) -> bool:
    """Returns True if compaction may have reached `offset`. It never passes an open transaction.

    The index has only a lower bound: a crash can lose it, a repair lowers it, and a follower can fetch compacted data.
    """
    first_open = min(log.producers.unstable.open.values(), default=log.log_end_offset)
    return offset < (first_open if log.config.compacts else log.index.compacted_until())


def _check_markers(log: Log, segment: Segment, markers: Collection[int]) -> None:
    """Raises `ProtocolError` if the repaired segment lacks the abort marker of a transaction that has records here.

    Another replica may have removed the marker, because its compaction is further ahead.
    """
    for aborted in log.aborted_transactions(segment.base_offset, segment.next_offset):
        if segment.base_offset <= aborted.last_offset < segment.next_offset and aborted.last_offset not in markers:
            raise ProtocolError(f"no other replica has the transaction marker at offset {aborted.last_offset}")
