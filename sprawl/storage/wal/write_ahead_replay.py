"""Replays the write-ahead log after a crash, by writing each entry to its segment and fsyncing the segment.

The files are then as if each log had fsynced its own writes, and `log/recovery.py` derives all state from them as
usual. An entry always writes the same bytes to the same position, so an interrupted replay can be repeated.

The files may be left over from an earlier copy of the data directory, and the segments may have been compacted since.
A replay therefore never writes to a log that was closed cleanly, or below the records that a log had fsynced itself.

A log with corrupt entries gets a marker file in its directory, and counts as damaged until a repair truncates it.
So does a log with a segment that ends before its entries, until a repair or until the segment is put back.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from itertools import groupby
from typing import Final, NamedTuple
from uuid import UUID

from crc32c import crc32c

from sprawl.base.contract.diagnosis import counted
from sprawl.base.runtime import Buffer, File, FileSystem, Runtime
from sprawl.base.runtime.interface import is_damage
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.storage.files.damage_markers import MissingWrite, mark_lost_records
from sprawl.storage.files.directories import DELETED, PartitionDirectory, partition_directories
from sprawl.storage.files.index import log_id
from sprawl.storage.files.log_copies import create_former_copy
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.wal.generation import GENERATION_BYTES, remove_generations, stored_generations
from sprawl.storage.wal.write_ahead_frames import StoredEntry, WalSegmentContents, WalSegmentName, read_wal_segments
from sprawl_protocol.records import headers, read_header

log_ = logging.getLogger(__name__)

WAL_DIRECTORY: Final = "write-ahead"
RECEIPTS_DIRECTORY: Final = "write-ahead-receipts.do-not" + DELETED
"""Directory of the receipt files.

Its suffix makes release 0.2.0 remove it, which is necessary because that release replaces the WAL segments without
writing receipts.
"""
_PAGE_BYTES: Final = 4096
_MAX_CONCURRENCY: Final = 8
"""Logs to replay concurrently, because a disk fsyncs several files as fast as one."""


def boot_of(runtime: Runtime) -> int | None:
    """Returns the checksum of the boot ID, or None if the system has none."""
    return crc32c(runtime.boot_id.encode()) if runtime.boot_id else None


class _ReplayDamage(NamedTuple):
    description: str
    missing_write: MissingWrite | None = None


class Replay:
    def __init__(self, runtime: Runtime, directory: str) -> None:
        self._runtime = runtime
        self._files = runtime.files
        self._directory = directory
        self._contents = WalSegmentContents()
        self._pending: dict[str, PartitionDirectory] = {}
        """Logs that are not replayed yet, by path."""
        self._starts: Mapping[tuple[UUID, int], int | None] = {}

    @property
    def is_complete(self) -> bool:
        """Returns True if the previous process's files are no longer needed."""
        return not self._pending

    async def run(self, starts: Mapping[tuple[UUID, int], int | None]) -> None:
        """Replays all writable logs from their `BoundsFile.replay_starts`. Raises `OSError`.

        `finish` retries the others.
        """
        contents = await self._read()
        self._contents = contents
        for problem in contents.incomplete:
            log_.warning("write-ahead log: %s; looking for its records in the segments", problem)
        if not contents.entries and contents.unreadable is None:
            return

        self._starts = starts
        log_ids = {key[:-GENERATION_BYTES] for key in contents.entries}
        directories = await self._runtime.in_disk_thread(lambda: partition_directories(self._files, self._directory))
        self._pending = {
            directory.path: directory
            for directory in directories
            if contents.unreadable is not None or log_id(directory.topic_id, directory.partition) in log_ids
        }

        log_.info("replaying the write-ahead log into %s", counted(len(self._pending), "partition"))
        await for_each_concurrently(list(self._pending), self._try_to_finish, _MAX_CONCURRENCY)

    async def _read(self) -> WalSegmentContents:
        wal_segments = await self._read_files(WAL_DIRECTORY)
        receipts = await self._read_files(RECEIPTS_DIRECTORY)
        return await self._runtime.in_disk_thread(
            partial(read_wal_segments, wal_segments, boot_of(self._runtime), receipts)
        )

    async def _read_files(self, directory: str) -> list[tuple[WalSegmentName, bytes]]:
        path = f"{self._directory}/{directory}"
        names = self._files.list(path) if self._files.exists(path) else []
        wal_segments = [wal_segment for name in names if (wal_segment := WalSegmentName.parse(name)) is not None]
        return [(wal_segment, await self._read_file(f"{path}/{wal_segment}")) for wal_segment in wal_segments]

    async def _read_file(self, path: str) -> bytes:
        """Returns zeros for unreadable pages, so that they affect only the logs with entries there."""
        try:
            return await self._runtime.in_disk_thread(partial(self._files.read_bytes, path))
        except OSError as error:
            if not is_damage(error):
                raise
            log_.error("cannot read all of %s; looking for its records in the segments: %s", path, error)

        with closing(self._files.open(path)) as file:
            return b"".join([await _read_or_zeros(file, at, _PAGE_BYTES) for at in range(0, file.size, _PAGE_BYTES)])

    async def _try_to_finish(self, path: str) -> None:
        try:
            await self.finish(path)
        except OSError as error:
            log_.error(
                "%s: replay failed, so the partition's newest records stay in the write-ahead log until its log is "
                "opened: %s",
                path,
                error,
            )

    async def finish(self, path: str) -> None:
        """Replays the log in a directory, unless that is already done. Raises `OSError`."""
        directory = self._pending.get(path)
        if directory is None:
            return

        start = self._starts.get((directory.topic_id, directory.partition), 0)
        for generation in stored_generations(self._files, path):
            if start is None:
                break
            entries = self._contents.entries.get(log_id(directory.topic_id, directory.partition) + generation, [])
            synced = _count_below(entries, start)
            await self._save_differences(path, entries[:synced])
            damage = await self._write(path, entries[synced:])
            if self._contents.unreadable is not None:
                damage.insert(0, _ReplayDamage(self._contents.unreadable))
            for cause, write in damage:
                reason = f"acknowledged records may be missing, because the write-ahead log cannot be replayed: {cause}"
                await self._runtime.in_disk_thread(partial(mark_lost_records, self._files, path, reason, write))

        remove_generations(self._files, path)
        await self._runtime.in_disk_thread(lambda: self._files.sync_dir(path))
        self.forget(path)

    def forget(self, path: str) -> None:
        """Drops the entries of a log that has been replayed, or whose replica has left this broker."""
        self._pending.pop(path, None)
        if not self._pending:
            self._contents = WalSegmentContents()

    async def _save_differences(self, path: str, entries: Sequence[StoredEntry]) -> None:
        """Keeps the entries that their segments lack as a copy, which a repair uses if the log turns out damaged."""
        oldest = min(base_offsets_in(self._files, path), default=0)
        copy = ""
        for segment, segment_entries in groupby(entries, key=lambda entry: entry.segment):
            for position, run in _intact_runs(segment_entries) if segment >= oldest else ():
                if not await self._segment_has(f"{path}/{file_name(segment)}", position, run):
                    copy = copy or await self._runtime.in_disk_thread(partial(create_former_copy, self._files, path))
                    await self._save(copy, run)

    async def _segment_has(self, path: str, position: int, run: bytearray) -> bool:
        if not self._files.exists(path):
            return False
        with closing(self._files.open(path)) as file:
            return await _read_or_zeros(file, position, len(run)) == run

    async def _save(self, directory: str, run: bytearray) -> None:
        name = f"{directory}/{file_name(read_header(run).base_offset)}"
        await self._runtime.in_disk_thread(partial(self._files.write_atomic, name, run))

    async def _write(self, path: str, entries: Sequence[StoredEntry]) -> list[_ReplayDamage]:
        """Writes a log's WAL entries to its segments. Returns any unrecoverable damage."""
        oldest = min(base_offsets_in(self._files, path), default=0)
        damage = []
        for segment, segment_entries in groupby(entries, key=lambda entry: entry.segment):
            if segment < oldest:
                continue  # retention has deleted it
            if self._contents.has_all_writes or self._files.exists(f"{path}/{file_name(segment)}"):
                damage.append(await self._write_segment(path, segment, list(segment_entries)))
        return list(filter(None, damage))

    async def _write_segment(self, path: str, segment: int, entries: list[StoredEntry]) -> _ReplayDamage | None:
        """Writes one segment's entries. Returns any unrecoverable damage."""
        damage = None
        name = file_name(segment)
        with closing(self._files.open(f"{path}/{name}", create=True)) as file:
            for number, entry in enumerate(entries):
                if entry.position > file.size:
                    # After a power failure: earlier batches were not synced, so these were never acknowledged.
                    if self._contents.has_all_writes:
                        last = entries[-1]
                        write = MissingWrite(segment, last.position, last.size, last.checksum)
                        damage = _ReplayDamage(f"{name} has {file.size} of {entry.position} bytes", write)
                        for _, run in _intact_runs(entries[number:]):  # as segments of their own, for a repair
                            await self._save(path, run)
                    break

                data = await _intact_data(file, entry)
                if data is None:
                    damage = _ReplayDamage(f"{entry.size} bytes for position {entry.position} of {name} are damaged")
                file.write_at(entry.position, entry.data if data is None else data)
            await file.sync()
        return damage


def _count_below(entries: Sequence[StoredEntry], offset: int) -> int:
    """Returns the number of leading entries whose records are all below `offset`."""
    for number in reversed(range(len(entries))):
        entry = entries[number]
        if not entry.damaged and headers(entry.data)[-1][1].next_offset <= offset:
            return number + 1
    return 0


def _intact_runs(entries: Iterable[StoredEntry]) -> list[tuple[int, bytearray]]:
    """Joins the adjacent intact entries of one segment, and returns each result with its position."""
    runs: list[tuple[int, bytearray]] = []
    expected_position = -1
    for entry in entries:
        if not entry.damaged:
            if entry.position != expected_position:
                runs.append((entry.position, bytearray()))
            runs[-1][1].extend(entry.data)
            expected_position = entry.position + entry.size
    return runs


async def has_write(files: FileSystem, directory: str, write: MissingWrite) -> bool:
    """Returns True if a segment has a write that a replay could not apply, and then fsyncs it. Raises `OSError`."""
    path = f"{directory}/{file_name(write.segment)}"
    if not files.exists(path):
        return False
    with closing(files.open(path)) as file:
        if await _read_verified(file, write) is None:
            return False
        await file.sync()
    return True


async def _intact_data(file: File, entry: StoredEntry) -> Buffer | None:
    """Returns an entry's bytes, from the segment if the entry is corrupt, or None if both copies are."""
    return await _read_verified(file, entry) if entry.damaged else entry.data


async def _read_verified(file: File, write: StoredEntry | MissingWrite) -> Buffer | None:
    data = await _read_or_zeros(file, write.position, write.size)
    return data if len(data) == write.size and crc32c(data) == write.checksum else None


async def _read_or_zeros(file: File, position: int, size: int) -> bytes | bytearray:
    """Returns zeros for an unreadable range, which then fails its checksum. Raises `OSError`."""
    try:
        return await file.read(position, size)
    except OSError as error:
        if not is_damage(error):
            raise
        return bytes(size)
