"""A data directory's write-ahead log (WAL): one write and one fsync for the small batches of all partitions.

A log keeps its logged batches in memory, and writes them to its segment later, in large chunks. Whenever the WAL cannot
accept batches, the log writes and fsyncs its segment directly, which is slower but equally safe.

Two files alternate as WAL segments. While one receives frames (`wal/write_ahead_frames.py`), the logs with entries in
the other fsync their segments. That file is then renamed to become a new WAL segment and overwritten in place, so that
an fsync changes no file metadata. Bytes that the new WAL segment does not overwrite are zeroed when it ends, so that no
deleted record remains. Each WAL segment has a second file with its frames' receipts, whose fsync no producer waits for.

If producers outpace that rotation, frames wait for its progress, so that overload slows producers gradually.

`docs/inside/storage-design.md` has the invariants, and `wal/write_ahead_replay.py` reads the files after a crash.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import Final
from uuid import UUID

from sprawl.base.config.topics import Durability
from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import File, Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.interface import is_full
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, for_each_concurrently, restarting
from sprawl.storage.files.directories import DELETED, PartitionDirectory
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.index import log_id
from sprawl.storage.files.volume import REQUEST_BYTES, SLICE_BYTES, Volume
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.gathering import MEDIUM_BATCH, Gathering
from sprawl.storage.log.round import Round
from sprawl.storage.log.tail import MemoryBudget
from sprawl.storage.wal.generation import LogGeneration
from sprawl.storage.wal.write_ahead_frames import (
    SALT_BYTES,
    LoggedBatches,
    Synced,
    WalSegmentName,
    pack_frame,
    pack_receipt,
)
from sprawl.storage.wal.write_ahead_replay import RECEIPTS_DIRECTORY, WAL_DIRECTORY, Replay, boot_of
from sprawl_protocol.errors import ApiError

log_ = logging.getLogger(__name__)

WAL_SEGMENT_BYTES: Final = 64 * 1024 * 1024
"""Size at which the WAL rotates. Replay after a crash reads up to three times as much."""
SYNCS_AT_STOP: Final = 64
"""Logs to fsync concurrently at shutdown, so that one disk flush serves many."""
_WAL_SEGMENT_SECONDS: Final = 30.0
"""Age at which the WAL rotates, so that an idle broker's files stay small."""
_WRITEBACK_SECONDS: Final = 1.0
"""Interval at which logged batches are written to their log segments."""
_LOGS_PER_WRITEBACK: Final = 128
"""Maximum logs per writeback; the rest wait for a later one. Writing 1,000 logs per second took 10% of a core."""
_FREE_SPACE_TTL_SECONDS: Final = 0.05
"""How long a successful free-space check is cached. A check per frame took 3% of a single record's latency."""
_LOGS_PER_ITERATION: Final = 16
"""Logs to write per event loop iteration, which takes about a millisecond."""
_WAL_SEGMENTS_TO_OVERWRITE: Final = 4
"""Rotations after which a record is certain to be overwritten.

Its own WAL segment must end, and then the next one in each file. One more rotation may already be in progress.
"""
_PAGE_BYTES: Final = 4096
_ZERO_PAGE: Final = bytes(_PAGE_BYTES)
_ROTATION_CONCURRENCY: Final = SLICE_BYTES // REQUEST_BYTES
"""Logs that a rotation fsyncs concurrently, so that one commit of the file system's journal serves many."""


class RotationProgress:
    """Applies backpressure during a rotation: the new WAL segment may grow only as fast as the old one is flushed."""

    def __init__(self, wal_segment_bytes: int) -> None:
        self._wal_segment_bytes = wal_segment_bytes
        self._total = 0
        self._done = 0

    def begin(self, cost: int) -> None:
        self._total = cost
        self._done = 0

    def advance(self, cost: int) -> None:
        self._done = min(self._done + cost, self._total)

    @property
    def scheduled_bytes(self) -> int:
        """The size that the current WAL segment may have, for the rotation to finish before the next one is
        due.
        """
        return self._wal_segment_bytes * self._done // self._total if self._total else self._wal_segment_bytes

    @property
    def allowed_bytes(self) -> int:
        return self.scheduled_bytes + self._wal_segment_bytes // 2


@dataclass(slots=True)
class _WalSegment:
    name: WalSegmentName
    file: File
    receipts: File | None
    """The receipts file, or None once the WAL segment is no longer needed."""
    stale_end: int = 0
    """End position of the stale records from the file's earlier use. Only zeros follow them."""
    synced_receipts: int = 0
    size: int = 0
    """Bytes of this WAL segment's frames. The file may be longer."""
    logs: dict[LogFlusher, None] = field(default_factory=dict)
    """Logs with entries in this WAL segment."""
    has_ended: bool = False
    """True if the WAL segment takes no more frames."""

    def write(self, frame: bytes) -> None:
        """Writes a frame at `size`. Raises `OSError`.

        A page that the frame overwrites in part is first overwritten as a whole. If it has left the page cache, the
        kernel would otherwise read its stale bytes from the disk, which blocks the event loop.
        """
        last_page = (self.size + len(frame)) // _PAGE_BYTES * _PAGE_BYTES
        if self.size <= last_page < self.file.size:
            self.file.write_at(last_page, _ZERO_PAGE)
        self.file.write_at(self.size, frame)

    def close_receipts(self) -> None:
        if self.receipts is not None:
            self.receipts.close()
            self.receipts = None


class _FrameEntry:
    """One log's entry, from the write of its frame until the fsync."""

    __slots__ = ("batches", "end_offset", "flusher")

    def __init__(self, flusher: LogFlusher, batches: LoggedBatches) -> None:
        self.flusher = flusher
        self.batches = batches
        self.end_offset = flusher.log.log_end_offset


class WriteAheadLog:
    def __init__(
        self,
        runtime: Runtime,
        directory: str,
        wal_segment_bytes: int,
        budget: MemoryBudget,
        volume: Volume,
        repairs: FileRepairs | None = None,
    ) -> None:
        """Creates the WAL without opening its files.

        If `wal_segment_bytes` is 0, the WAL only replays a previous process's files, and removes them when it is
        closed.
        """
        self._runtime = runtime
        self._files = runtime.files
        self._directory = directory
        self._wal_directory = f"{directory}/{WAL_DIRECTORY}"
        self._receipts_directory = f"{directory}/{RECEIPTS_DIRECTORY}"
        self._wal_segment_bytes = wal_segment_bytes
        self._budget = budget
        self._repairs = repairs or FileRepairs()
        self.volume = volume
        self.round = Round()

        self._gathering = Gathering(volume, runtime.clock.monotonic, self._enqueue)
        self._rotation = RotationProgress(wal_segment_bytes)
        self._rotation_fails = False
        self._held_since: float | None = None
        """When `_sync_queue` started to wait for the rotation, or None if it is not waiting."""
        self.replay = Replay(runtime, directory)
        self._has_replayed = False

        self._wal_segment: _WalSegment | None = None
        """The active WAL segment, or None until the files are created."""
        self._standby: _WalSegment | None = None
        """The next WAL segment, or the previous one until its file is recycled."""
        self._wal_segment_number = 0
        self._rotation_requested = asyncio.Event()
        self._rotation_count = 0
        self._rotation_completed = asyncio.Event()
        self._synced = Synced(0, 0)
        self._failed = False
        self._next_space_check = -inf

        self._sync_queue: list[LogFlusher] = []
        """Logs with `fsync` durability that have batches for the next frame."""
        self._write_queue: list[LogFlusher] = []
        """Queued logs with `disk` durability. They get separate frames, and never wait for an fsync."""
        self._syncing: asyncio.Future[None] | None = None
        self._task: asyncio.Task[None] | None = None
        self._disk = DiskWork(runtime)

    async def start(self, replay_starts: Mapping[tuple[UUID, int], int | None]) -> None:
        """Opens the WAL after `Replay.run`. Raises `OSError` if the previous process's files cannot be read."""
        await self.replay.run(replay_starts)
        self._has_replayed = True
        if self._wal_segment_bytes:
            self._task = restarting(self._run, "write-ahead log")

    def generation_of(
        self, directory: PartitionDirectory, disk: DiskWork, sync_entries: Callable[[], Awaitable[None]]
    ) -> LogGeneration:
        return LogGeneration(
            self._runtime,
            self.volume,
            disk,
            directory.path,
            log_id(directory.topic_id, directory.partition),
            sync_entries,
        )

    # -- frames ---------------------------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Returns True if the WAL accepts frames, which requires disk space for all the writes that they may cause."""
        wal_segment = self._wal_segment
        if wal_segment is None or wal_segment.has_ended or self._failed:
            return False
        if self._rotation_fails and self._is_ahead_of_rotation:
            return False

        now = self._runtime.clock.monotonic()
        if now >= self._next_space_check:
            try:
                if self._files.free_bytes(self._directory) <= 4 * self._wal_segment_bytes:
                    return False
            except OSError:
                return False  # the logs report what their own writes find
            self._next_space_check = now + _FREE_SPACE_TTL_SECONDS
        return True

    @property
    def _is_ahead_of_rotation(self) -> bool:
        return self._wal_segment is not None and self._wal_segment.size >= self._rotation.allowed_bytes

    def add(self, flusher: LogFlusher, batch_size: int) -> None:
        """Collects a log's new batches at the end of this iteration, or once the running fsync has finished."""
        if batch_size < MEDIUM_BATCH or flusher.durability is not Durability.FSYNC or not self._gathering.take(flusher):
            self._enqueue(flusher)

    def _enqueue(self, flusher: LogFlusher) -> None:
        queue = self._sync_queue if flusher.durability is Durability.FSYNC else self._write_queue
        if not queue and (self._syncing is None or queue is self._write_queue):
            asyncio.get_running_loop().call_soon(self._write, queue, flusher.durability)
        queue.append(flusher)

    def _write(self, waiting: list[LogFlusher], durability: Durability) -> None:
        """Writes one frame for all waiting logs. A log that gets no entry writes to its segment instead."""
        is_ahead = self._is_ahead_of_rotation
        if is_ahead and durability is Durability.FSYNC and self.is_open:
            self._held_since = self._runtime.clock.monotonic()
            return

        entries: list[_FrameEntry] = []
        direct: list[LogFlusher] = []
        for flusher in waiting:
            if is_ahead or (batches := flusher.new_entry(durability)) is None:
                direct.append(flusher)
            else:
                entries.append(_FrameEntry(flusher, batches))
        waiting.clear()

        with self.round:
            if entries and self._log_entries(entries, needs_sync=durability is Durability.FSYNC):
                for entry in entries:
                    entry.flusher.announce_entry()
            else:
                direct += _logs_of(entries)
            for flusher in direct:
                flusher.write_scheduled()
            self._budget.shrink()

    def _resume_frames(self) -> None:
        """Retries the frame that waits for the rotation, if there is one."""
        if self._held_since is not None:
            self.volume.record_rotation_wait(self._held_since)
            self._held_since = None
            asyncio.get_running_loop().call_soon(self._write, self._sync_queue, Durability.FSYNC)

    def _log_entries(self, entries: list[_FrameEntry], *, needs_sync: bool) -> bool:
        """Writes a frame and starts its fsync. Returns False if it was not written."""
        frame = self._write_frame(entries)
        wal_segment = self._wal_segment
        if frame is None or wal_segment is None:
            return False

        for entry in entries:
            entry.flusher.entry_written()
            wal_segment.logs[entry.flusher] = None

        receipt = pack_receipt(frame, wal_segment.size - len(frame), is_synced=needs_sync)
        if needs_sync:
            self.volume.record_sync(self._sync(wal_segment, receipt, entries), len(frame))
        else:
            self._write_receipt(wal_segment, receipt)
        return True

    def _write_frame(self, entries: list[_FrameEntry]) -> bytes | None:
        """Writes a frame and returns it, or returns None if it was not written."""
        wal_segment = self._wal_segment
        if wal_segment is None:
            return None
        if not self.is_open:
            if wal_segment.logs:
                self._rotation_requested.set()  # so that the segments get their batches while there is room
            return None

        frame = pack_frame(wal_segment.name.salt, self._synced, [entry.batches for entry in entries])
        try:
            wal_segment.write(frame)
        except OSError as error:
            self._on_write_error(wal_segment, _logs_of(entries), error)
            return None

        wal_segment.size += len(frame)
        if wal_segment.size >= self._wal_segment_bytes:
            self._rotation_requested.set()
        return frame

    def _write_receipt(self, wal_segment: _WalSegment, receipt: list[bytes]) -> None:
        try:
            if wal_segment.receipts is not None:
                wal_segment.receipts.append(receipt)
        except OSError as error:
            self._on_write_error(wal_segment, list(wal_segment.logs), error)

    def _on_write_error(self, wal_segment: _WalSegment, logs: list[LogFlusher], error: OSError) -> None:
        """Ends the WAL segment, because a power failure could splice a partial frame with the end of the next one."""
        wal_segment.has_ended = True
        self._rotation_requested.set()
        wal_segment.stale_end = wal_segment.file.size
        if not is_full(error):
            self._fail(logs, f"cannot write to the write-ahead log: {error}")

    def _sync(self, wal_segment: _WalSegment, receipt: list[bytes], entries: list[_FrameEntry]) -> asyncio.Future[None]:
        synced = Synced(wal_segment.name.number, wal_segment.size)

        def on_synced(sync: asyncio.Future[None]) -> None:
            if sync.cancelled():
                return

            self._syncing = None
            if self._sync_queue:
                asyncio.get_running_loop().call_soon(self._write, self._sync_queue, Durability.FSYNC)
            if (error := sync.exception()) is not None:
                self._fail(_logs_of(entries), f"sync of the write-ahead log failed: {error}")
                return

            self._synced = synced
            self._write_receipt(wal_segment, receipt)
            with self.round:
                for entry in entries:
                    entry.flusher.entry_synced(entry.batches.key, entry.end_offset)

        started = wal_segment.file.sync()
        self._syncing = started if isinstance(started, asyncio.Future) else asyncio.ensure_future(started)
        self._syncing.add_done_callback(on_synced)
        return self._syncing

    def _fail(self, logs: list[LogFlusher], reason: str) -> None:
        self._failed = True
        for flusher in logs:
            flusher.log.fail(reason)

    # -- WAL segments ---------------------------------------------------------------------------------------

    async def _run(self) -> None:
        clock = self._runtime.clock
        rotated_at = clock.monotonic()
        while True:
            try:
                if self._wal_segment is None:
                    await self._create_files()
                elif (missing := self._missing_file()) is not None:
                    await self._replace_files(missing)
                else:
                    await _write_segments(self._wal_segment)
                    if (
                        self._rotation_requested.is_set()
                        or self._rotation_fails
                        or clock.monotonic() - rotated_at >= _WAL_SEGMENT_SECONDS
                    ):
                        await self._rotate()
                        self._rotation_count += 1
                        self._rotation_completed.set()
                        rotated_at = clock.monotonic()
                    await self._sync_receipts(self._wal_segment)
                self._rotation_fails = False
                await wait_for_event(self._rotation_requested, _WRITEBACK_SECONDS)
            except (ApiError, OSError) as error:
                if not self._rotation_fails:
                    log_.error("cannot rotate the write-ahead log, so produce latency may rise; retrying: %s", error)
                self._rotation_fails = True
                self._resume_frames()
            if self._rotation_fails:
                await sleep(_WRITEBACK_SECONDS)

    async def overwrite(self) -> None:
        """Rotates the WAL until all its current records are overwritten. The caller sets the timeout."""
        target_count = self._rotation_count + _WAL_SEGMENTS_TO_OVERWRITE
        while self._wal_segment_bytes and self._rotation_count < target_count:
            self._rotation_completed.clear()
            self._rotation_requested.set()
            await self._rotation_completed.wait()

    def _missing_file(self) -> str | None:
        """Returns a file that another program has deleted, relative to the data directory."""
        assert self._wal_segment is not None and self._standby is not None, "the files are made"
        names = [
            f"{WAL_DIRECTORY}/{self._wal_segment.name}",
            f"{WAL_DIRECTORY}/{self._standby.name}",
            f"{RECEIPTS_DIRECTORY}/{self._wal_segment.name}",
        ]
        return next((name for name in names if not self._files.exists(f"{self._directory}/{name}")), None)

    async def _replace_files(self, missing: str) -> None:
        """Fsyncs all entries in their segments, and continues with new files. Raises `ApiError`, `OSError`."""
        assert self._wal_segment is not None and self._standby is not None, "the files are made"
        wal_segments = [self._wal_segment, self._standby]
        self._wal_segment.has_ended = True
        self._resume_frames()
        if self._syncing is not None:
            await asyncio.wait({self._syncing})
        for wal_segment in wal_segments:
            await for_each_concurrently(list(wal_segment.logs), _sync_logged, SYNCS_AT_STOP)

        self._wal_segment = None
        self._standby = None
        self._rotation.begin(0)
        for wal_segment in wal_segments:
            wal_segment.file.close()
            wal_segment.close_receipts()

        reason = "deleted while in use; synced all records in their segments, and started a new write-ahead log"
        log_.warning("%s/%s: %s", self._directory, missing, reason)
        self._repairs.record(missing, reason)
        await self._create_files()

    async def _create_files(self) -> None:
        """Replaces the previous process's files, once all their entries are replayed. Raises `OSError`."""
        if not self.replay.is_complete:
            return
        names = [self._new_name(), self._new_name()]

        def make() -> None:
            self._remove_files()
            staging = self._wal_directory + DELETED
            self._create(staging, names)
            self._files.rename(staging, self._wal_directory)  # in one step, because a single file counts as damage
            self._files.sync_dir(self._directory)
            self._create(self._receipts_directory, names)
            self._files.sync_dir(self._directory)

        await self._disk.run(make)
        self._wal_segment, self._standby = [self._open(name) for name in names]

    def _create(self, directory: str, names: list[WalSegmentName]) -> None:
        self._files.make_dirs(directory)
        for name in names:
            self._files.open(f"{directory}/{name}", create=True).close()
        self._files.sync_dir(directory)

    def _open(self, name: WalSegmentName, stale_end: int = 0) -> _WalSegment:
        file = self._files.open(f"{self._wal_directory}/{name}")
        return _WalSegment(name, file, self._files.open(f"{self._receipts_directory}/{name}"), stale_end)

    async def _rotate(self) -> None:
        """Switches to the other file, and frees the current one. Raises `ApiError`, `OSError`."""
        assert self._wal_segment is not None and self._standby is not None, "the files are made"
        if not self._standby.has_ended:
            self._rotation_requested.clear()
            has_records = self._wal_segment.size or self._wal_segment.stale_end or self._standby.stale_end
            if not has_records and not self._wal_segment.has_ended:
                return
            self._wal_segment.has_ended = True
            self._wal_segment, self._standby = self._standby, self._wal_segment

        ended = self._standby
        costs = {flusher: flusher.unsynced_bytes + REQUEST_BYTES for flusher in ended.logs}
        self._rotation.begin(sum(costs.values()) + max(ended.stale_end - ended.size, 0) + SLICE_BYTES)

        async def sync(flusher: LogFlusher) -> None:
            async with self.volume.background(flusher.unsynced_bytes, is_urgent=self._rotation_is_late):
                await _sync_logged(flusher)
            self._advance_rotation(costs[flusher])

        await for_each_concurrently(costs, sync, min(len(costs), _ROTATION_CONCURRENCY))

        ended.close_receipts()
        await self._disk.run(self._recycle, ended, self._new_name())
        await self._zero_stale_bytes(ended)
        self._standby = self._open(ended.name, stale_end=ended.size)
        ended.file.close()

        self._rotation.begin(0)
        self._resume_frames()

    @property
    def _rotation_is_late(self) -> bool:
        return self._wal_segment is not None and self._wal_segment.size > self._rotation.scheduled_bytes

    def _advance_rotation(self, cost: int) -> None:
        self._rotation.advance(cost)
        self._resume_frames()

    async def _zero_stale_bytes(self, wal_segment: _WalSegment) -> None:
        """Zeroes the records that a freed WAL segment did not overwrite. Raises `OSError`.

        A steady load leaves almost nothing to wipe. Truncating the file instead would make later fsyncs change its
        metadata.
        """
        end = min(wal_segment.stale_end, wal_segment.file.size)
        for position in range(wal_segment.size, end, SLICE_BYTES):
            size = min(SLICE_BYTES, end - position)
            async with self.volume.background(size, is_urgent=self._rotation_is_late):
                await self._disk.run(wal_segment.file.write_at, position, bytes(size))
                await wal_segment.file.sync()
            self._advance_rotation(size)

    def _recycle(self, wal_segment: _WalSegment, name: WalSegmentName) -> None:
        """Renames the file of a finished WAL segment.

        Receipts without their segment count as damage. Raises `OSError`.
        """
        if self._files.exists(receipts := f"{self._receipts_directory}/{wal_segment.name}"):
            self._files.remove(receipts)
        self._files.sync_dir(self._receipts_directory)
        self._files.rename(f"{self._wal_directory}/{wal_segment.name}", f"{self._wal_directory}/{name}")
        wal_segment.name = name
        self._files.sync_dir(self._wal_directory)
        self._create(self._receipts_directory, [name])

    async def _sync_receipts(self, wal_segment: _WalSegment) -> None:
        if wal_segment.receipts is not None and wal_segment.synced_receipts < wal_segment.receipts.size:
            wal_segment.synced_receipts = wal_segment.receipts.size
            try:
                await wal_segment.receipts.sync()
            except OSError as error:
                self._fail(list(wal_segment.logs), f"sync of the write-ahead log failed: {error}")

    def _new_name(self) -> WalSegmentName:
        self._wal_segment_number += 1
        salt = self._runtime.token_bytes(SALT_BYTES)
        return WalSegmentName(self._wal_segment_number, salt, boot_of(self._runtime) or 0)

    def release_standby_file(self) -> bool:
        """Releases the disk space of the next WAL segment. Returns False if there is none. Raises `OSError`."""
        if self._standby is None or self._standby.has_ended or not self._standby.file.size:
            return False
        self._standby.file.truncate(0)
        return True

    async def close(self) -> None:
        """Removes the files if all entries are in fsynced segments. Call it while the logs are still open."""
        await cancel_all([self._task])
        await self._disk.ended()
        if self._syncing is not None:
            await asyncio.wait({self._syncing})

        wal_segments = [wal_segment for wal_segment in (self._wal_segment, self._standby) if wal_segment is not None]
        self._wal_segment = None
        self._standby = None
        self._resume_frames()

        try:
            for wal_segment in wal_segments:
                await for_each_concurrently(list(wal_segment.logs), _sync_logged, SYNCS_AT_STOP)
                wal_segment.close_receipts()
            if self._has_replayed and self.replay.is_complete:
                await self._disk.run(self._remove_files)
        except (ApiError, OSError) as error:
            log_.error(
                "the write-ahead log still has records, so the next start must use the same Sprawl version: %s", error
            )
        finally:
            for wal_segment in wal_segments:
                wal_segment.file.close()
                wal_segment.close_receipts()

    def _remove_files(self) -> None:
        """Removes the receipts, the WAL segments and the guard file. Raises `OSError`."""
        files = self._files
        trash = self._wal_directory + DELETED
        for directory in (self._receipts_directory, trash):
            if files.exists(directory):
                files.remove_tree(directory)
                files.sync_dir(self._directory)

        if files.exists(self._wal_directory):
            files.rename(self._wal_directory, trash)  # in one step, because a single file counts as damage
            files.sync_dir(self._directory)
            files.remove_tree(trash)


def _logs_of(entries: list[_FrameEntry]) -> list[LogFlusher]:
    return [entry.flusher for entry in entries]


async def _write_segments(wal_segment: _WalSegment) -> None:
    """Writes the logged batches of the logs that have waited longest. The end of a WAL segment writes all of them."""
    waiting = [flusher for flusher in wal_segment.logs if flusher.log.tail.logged_bytes]
    async for flusher in cooperatively(waiting[:_LOGS_PER_WRITEBACK], _LOGS_PER_ITERATION):
        wal_segment.logs[flusher] = wal_segment.logs.pop(flusher)  # to the end of the line
        flusher.write_logged()


async def _sync_logged(flusher: LogFlusher) -> None:
    """Fsyncs a log's logged batches in its segments, unless the log was deleted. Raises `ApiError`."""
    try:
        await flusher.sync_logged()
    except ApiError:
        if not flusher.log.closed:  # or else it was deleted
            raise
