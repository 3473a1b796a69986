"""The metadata log on one broker's disk: partition 0 of `__cluster_metadata`, with its snapshots.

It stores the batches and images that it is given, loads them at startup (`load`), and reports its durable offset. It is
independent of the quorum's roles and decisions.

It keeps two snapshots, and the log from the older one onward, so that the state can be rebuilt if the newer one is
unreadable. A snapshot is valid only with its footer, and the log is trimmed only after the file is durable.

A running broker has all metadata in memory, so it replaces a damaged snapshot or log without help from other brokers.
"""

from __future__ import annotations

import asyncio
import logging
import posixpath
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import Buffer, File, FileSystem, Runtime
from sprawl.base.runtime.checksums import read_if_readable
from sprawl.base.runtime.interface import is_damage
from sprawl.cluster.metadata.delta import DeltaError
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.log_batches import read_batches
from sprawl.cluster.metadata.records import (
    MetadataBatch,
    NewerRecordError,
    UnreadableRecordError,
    control_batch,
    data_batch,
)
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot, read_snapshot, write_snapshot
from sprawl.cluster.metadata.voters import Voters
from sprawl.storage.cleanup.scrubber import verify_suspects
from sprawl.storage.log.log import Log, LogCallbacks
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import crc32c, headers

log = logging.getLogger(__name__)

_READ_BYTES: Final = 4 * 1024 * 1024
_DAMAGED_SUFFIX: Final = ".damaged"
_ACKNOWLEDGED_FILE: Final = "acknowledged"
_MAX_ACKNOWLEDGED_BYTES: Final = 64 * 1024


class MetadataLogError(OSError):
    """The metadata on this disk is unusable, so the broker must not start. The message has the operator's next step."""


class DamagedMetadataError(MetadataLogError):
    """Part of the metadata log is corrupt or missing. Any other voters have a copy."""


def metadata_topic_config(config: BrokerConfig) -> TopicConfig:
    """Returns the metadata log's settings: always fsynced, and never expired."""
    return replace(
        TopicConfig(),
        segment_bytes=config.metadata_log_segment_bytes,
        retention_ms=-1,
        retention_bytes=-1,
        segment_ms=2**63 - 1,
        max_message_bytes=2**31 - 1,
        sprawl_durability=Durability.STORE if config.sprawl_diskless_node else Durability.FSYNC,
    )


@dataclass(frozen=True, slots=True)
class LoadedMetadata:
    """The state that startup finds on disk."""

    image: MetadataImage
    """Image of the newest snapshot; empty if there is none."""
    voters: Voters
    """The voters in the newest snapshot; empty if there is none."""
    batches: list[MetadataBatch]
    """All batches after the snapshot. Only the quorum's leader can determine whether they are committed."""
    bytes_replayed: int


class MetadataLog:
    def __init__(
        self,
        replica: Log,
        directory: str,
        runtime: Runtime,
        cluster_id: str,
        quarantine: Callable[[Log], Awaitable[Log]] | None = None,
        repairs: FileRepairs | None = None,
    ) -> None:
        """Wraps the partition's log.

        `directory` contains the segments. `quarantine` replaces a damaged log with an empty one.
        """
        self._replica = replica
        self._directory = directory
        self._runtime = runtime
        self._cluster_id = cluster_id
        self._base_snapshot: MetadataSnapshotId | None = None
        """The snapshot that ends at the log start offset."""
        self._bytes_appended = 0
        self._quarantine = quarantine
        self._acknowledged = AcknowledgedOffset(runtime.files, f"{directory}/{_ACKNOWLEDGED_FILE}")
        self._repairs = repairs or FileRepairs()
        self._snapshot_lock = asyncio.Lock()
        """Held while a snapshot is being written or installed."""
        self.needs_snapshot = False
        """True from the loss of a snapshot until the next one is stored."""

    @property
    def start_offset(self) -> int:
        return self._replica.log_start_offset

    @property
    def end_offset(self) -> int:
        return self._replica.log_end_offset

    @property
    def written_offset(self) -> int:
        """The exclusive end of the written records, which are never rolled back unless the whole log fails."""
        return self._replica.written_offset

    @property
    def durable_offset(self) -> int:
        """The exclusive end of the records on stable storage."""
        return self._replica.durable_offset

    @property
    def failure(self) -> str | None:
        """The reason for a failed write or fsync, after which the broker must stop."""
        if self._replica.config.durability is Durability.STORE:  # a restart restores the log from the object store
            return self._replica.failed or self._replica.damaged
        return self._replica.failed

    @property
    def damage(self) -> str | None:
        """A description of corrupt or missing records. The log rejects appends until `rebuild` has replaced it."""
        return self._replica.damaged

    @property
    def writable(self) -> bool:
        """False from the first append that finds the disk full until there is space again."""
        return self.failure is None and self.damage is None and not self._replica.full

    @property
    def last_epoch(self) -> int:
        """Returns the epoch of the last batch or of the preceding snapshot, or 0 if there is neither."""
        latest = self._replica.epochs.latest
        return latest if latest >= 0 else 0 if self._base_snapshot is None else self._base_snapshot.epoch

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """Returns the largest epoch not above `epoch`, and its end offset. See `RaftLog.end_of_epoch`."""
        entries = self._replica.epochs.entries
        if not entries or epoch < entries[0][0]:
            if self.start_offset == 0 and (not entries or entries[0][1] == 0):
                return epoch, 0
            base = self._base_snapshot
            is_in_base = base is not None and base.end_offset == self.start_offset and epoch >= base.epoch
            return (base.epoch, self.start_offset) if is_in_base and base is not None else (-1, -1)

        return self._replica.epochs.end_offset_for(min(epoch, entries[-1][0]), self.end_offset)

    def follow(self, advanced: Callable[[], None], rejected: Callable[[int, ApiError], None]) -> None:
        """Registers callbacks. `advanced` is called when `durable_offset` or `failure` changes, and `rejected` with the
        first offset of batches that could not be written and were rolled back."""

        def on_durable() -> None:
            self._acknowledged.store(self.durable_offset)
            advanced()

        self._acknowledged.store(self.durable_offset)
        self._replica.owner = LogCallbacks(advanced=on_durable, rejected=rejected)

    def append(self, batch: bytearray, epoch: int) -> int:
        """Appends a batch as the leader, and returns its base offset. Raises `ApiError` if nothing was appended."""
        offset = self._replica.log_end_offset
        self._replica.append(memoryview(batch), headers(batch), epoch, self._runtime.clock.wall_ms())
        self._bytes_appended += len(batch)
        return offset

    def take_bytes_appended(self) -> int:
        """Returns the bytes appended since the last call."""
        size = self._bytes_appended
        self._bytes_appended = 0
        return size

    # Following

    def append_replicated(self, buffer: Buffer) -> None:
        """Appends the leader's batches, which the caller has verified. Raises `ApiError` if nothing was appended."""
        batches = bytearray(buffer)
        self._bytes_appended += len(batches)
        self._replica.append_replicated(memoryview(batches), headers(batches))

    async def make_durable(self) -> None:
        """Waits until all appended records are on stable storage. Raises `ApiError`."""
        await self._replica.make_stable()

    async def truncate(self, offset: int) -> None:
        """Removes everything at and after `offset`. Raises `ApiError`, `OSError`."""
        self._acknowledged.lower(offset)
        await self._replica.truncation.truncate_to(offset)

    async def read(self, offset: int, max_bytes: int) -> list[Buffer]:
        """Returns the batches from `offset` onward that cannot be rolled back. Raises `ApiError`."""
        return list((await self._replica.reader.read(offset, max_bytes, self._replica.written_offset)).buffers)

    # Repairing

    async def check_files(self) -> None:
        """Sets `damage` or `needs_snapshot` if another program has deleted files. Raises `OSError`."""
        if not all(self._runtime.files.exists(segment.file.path) for segment in self._replica.segments):
            await self._replica.damage.check_files()
        if self.start_offset > 0 and self.latest_snapshot() is None and not (self.damage or self.needs_snapshot):
            self.needs_snapshot = True
            self._report_repair("the snapshots are missing; writing a new one")
        if not self._runtime.files.exists(self._acknowledged.path):
            self._acknowledged.reopen()

    async def verify_tail(self) -> None:
        """Reads the segments that the next start must replay, and sets `damage` if it finds any. Raises `OSError`."""
        snapshot = self.latest_snapshot()
        start = 0 if snapshot is None else snapshot.end_offset
        needed = [segment.base_offset for segment in self._replica.segments if segment.next_offset > start]
        await verify_suspects(self._replica, needed)

    async def rebuild(self, committed: Snapshot, uncommitted: Sequence[MetadataBatch]) -> None:
        """Replaces a damaged log with the same metadata from memory. Raises `OSError`, `ApiError`."""
        damage = self.damage
        await self.check_files()  # restores a deleted directory

        now_ms = self._runtime.clock.wall_ms()
        data = await self._runtime.in_thread(lambda: write_snapshot(committed, now_ms))
        await self._replace_with(data, MetadataSnapshotId(committed.image.offset + 1, committed.image.epoch))
        for batch in uncommitted:
            position = batch.base_offset, batch.epoch, batch.timestamp_ms
            self.append_replicated(
                control_batch(batch.controls, *position) if batch.controls else data_batch(batch.records, *position)
            )
        await self.make_durable()
        self._report_repair(f"rebuilt from memory: {damage}")

    def record_repair(self, reason: str) -> None:
        self._repairs.record(posixpath.basename(self._directory), reason)

    def _report_repair(self, reason: str) -> None:
        log.warning("%s: %s", self._directory, reason)
        self.record_repair(reason)

    def _discard_snapshot(self, snapshot: MetadataSnapshotId, error: Exception) -> None:
        """Renames a damaged snapshot, unless it is gone by now. Raises `OSError`."""
        path = self._path(snapshot)
        if self._runtime.files.exists(path):
            log.error("metadata snapshot %s: damaged and renamed; a new one will replace it: %s", path, error)
            self._runtime.files.rename(path, path + _DAMAGED_SUFFIX)
            self.needs_snapshot = True
            self.record_repair(f"replacing the damaged snapshot {snapshot.file_name}: {error}")

    # Reading at start

    async def quarantine(self) -> None:
        """Starts with an empty log, and keeps the damaged one for an operator. Raises `OSError`."""
        assert self._quarantine is not None, "other voters have the records"
        self._acknowledged.close()
        self._replica = await self._quarantine(self._replica)

    async def reset_if_covered(self) -> None:
        """Replaces a damaged log with its snapshot, if that has all acknowledged records. Raises `OSError`, `ApiError`.

        Call it only if the host has not rebooted, because the acknowledged offset may otherwise be too low.
        """
        if (damage := self.damage) is None:
            return
        snapshot = self._newest_snapshot(0)
        if snapshot is not None and (end := snapshot.image.offset + 1) == self._acknowledged.last():
            await self._replica.truncation.reset_to(end)
            self._report_repair(f"{damage}; the log now starts at its snapshot at offset {end}")

    async def load(self) -> LoadedMetadata:
        """Validates the log, and reads the latest snapshot and the batches after it. Raises `MetadataLogError`."""
        if reason := self.failure or self.damage:
            raise DamagedMetadataError(
                f"the metadata log in {self._directory} is damaged: {reason}. Restore the directory from a copy"
            )

        acknowledged = self._acknowledged.last()
        if self.end_offset < acknowledged:
            raise DamagedMetadataError(
                f"the metadata log in {self._directory} ends at offset {self.end_offset}, but this broker "
                f"acknowledged all records before offset {acknowledged}: the end of the log is lost. Restore the "
                f"directory from a copy. To continue without these records, remove {self._acknowledged.path}"
            )

        start = self._replica.log_start_offset
        snapshot = self._newest_snapshot(start)
        image = MetadataImage(self._cluster_id) if snapshot is None else snapshot.image
        if start > image.offset + 1:
            raise DamagedMetadataError(
                f"the metadata log in {self._directory} begins at offset {start}, and there is no readable "
                "snapshot of the earlier records. Restore a snapshot or the directory from a copy"
            )

        if image.offset + 1 > self.end_offset:
            if not self._runtime.files.exists(self._install_marker):
                raise DamagedMetadataError(
                    f"the metadata log in {self._directory} ends at offset {self.end_offset}, before its snapshot at "
                    f"{image.offset + 1}: segments are missing. Restore the directory from a copy"
                )
            await self._replica.truncation.reset_to(image.offset + 1)
        if self._runtime.files.exists(self._install_marker):
            self._runtime.files.remove(self._install_marker)

        bases = (stored_id for stored_id in self._snapshots() if stored_id.end_offset == self.start_offset)
        self._base_snapshot = next(bases, None)
        return await self._replay(image, Voters({}) if snapshot is None else Voters.of_record(snapshot.voters))

    async def _replay(self, image: MetadataImage, voters: Voters) -> LoadedMetadata:
        offset = image.offset + 1
        size = 0
        end = self.end_offset
        batches: list[MetadataBatch] = []
        while offset < end:
            try:
                read = await self._replica.reader.read(offset, _READ_BYTES, end)
            except ApiError as error:
                raise DamagedMetadataError(f"the metadata log in {self._directory}: {error.message}") from error

            try:
                for buffer in read.buffers:
                    size += len(buffer)
                    batches += [batch for batch in read_batches(buffer) if batch.last_offset >= offset]
            except (UnreadableRecordError, DeltaError) as error:
                raise MetadataLogError(f"the metadata log in {self._directory} cannot be used: {error}") from error

            assert read.next_offset > offset, "a read below the log's end makes progress"
            offset = read.next_offset

        if batches and batches[0].base_offset <= image.offset:
            raise DamagedMetadataError(
                f"the metadata snapshot at offset {image.offset + 1} in {self._directory} ends inside a batch of the "
                f"log. Append {_DAMAGED_SUFFIX} to its file name, so that the broker starts from the previous snapshot"
            )
        return LoadedMetadata(image, voters, batches, size)

    # Snapshots

    def _newest_snapshot(self, log_start: int) -> Snapshot | None:
        """Returns the latest readable snapshot, or None if there is none and the log is complete from offset 0."""
        unreadable = ""
        for snapshot in reversed(self._snapshots()):
            path = self._path(snapshot)
            try:
                return read_snapshot(self._runtime.files.read_bytes(path), snapshot, self._cluster_id)
            except NewerRecordError as error:
                raise MetadataLogError(f"the metadata snapshot {path} cannot be used: {error}") from error
            except (UnreadableRecordError, OSError) as error:
                self._discard_snapshot(snapshot, error)
                unreadable = f"{path}: {error}"

        if unreadable and log_start > 0:
            raise DamagedMetadataError(
                f"no metadata snapshot can be read; the oldest is {unreadable}. Restore the directory from a copy"
            )
        return None

    def _snapshots(self) -> list[MetadataSnapshotId]:
        return snapshots_in(self._runtime.files, self._directory)

    async def write_snapshot(self, snapshot: Snapshot) -> int:
        """Stores a snapshot, deletes older snapshots and obsolete segments, and returns the snapshot's size.

        After `OSError` or `ApiError`, the log keeps all segments.
        """
        async with self._snapshot_lock:
            is_outdated = snapshot.image.offset + 1 < self.start_offset
            return 0 if is_outdated else await self._write_snapshot(snapshot)

    async def _write_snapshot(self, snapshot: Snapshot) -> int:
        image = snapshot.image
        snapshot_id = MetadataSnapshotId(image.offset + 1, image.epoch)
        now_ms = self._runtime.clock.wall_ms()
        files = self._runtime.files
        path = self._path(snapshot_id)

        def write() -> int:
            data = write_snapshot(snapshot, now_ms)
            files.write_atomic(path, data)
            return len(data)

        # Committed records may be on other disks only. A log that ends before its snapshot has lost segments.
        await self._replica.make_stable()
        size = await self._runtime.in_disk_thread(write)
        self.needs_snapshot = False
        self._replica.roll()
        # The checkpoint records that a segment follows the snapshot.
        await self._replica.checkpoints.sync_and_store()

        *dropped, older, _ = [None, None, *self._snapshots()]
        if older is not None and older.end_offset >= self.start_offset:
            self._replica.start.advance(older.end_offset)
            self._base_snapshot = older
            await self._replica.start.until_stored()

        for stored_id in dropped:
            if stored_id is not None:
                files.remove(self._path(stored_id))
        return size

    def latest_snapshot(self) -> MetadataSnapshotId | None:
        """Returns the newest snapshot, unless there is a gap between it and the log."""
        return max(
            (snapshot for snapshot in self._snapshots() if snapshot.end_offset >= self.start_offset), default=None
        )

    async def snapshot_bytes(self, snapshot: MetadataSnapshotId, *, verify: bool) -> bytes:
        """Returns a snapshot's bytes, or discards it if it is damaged. Raises `OSError`, `UnreadableRecordError`."""

        def read() -> bytes:
            data = self._runtime.files.read_bytes(self._path(snapshot))
            if verify:
                read_snapshot(data, snapshot, self._cluster_id)
            return data

        try:
            return await self._runtime.in_disk_thread(read)
        except (OSError, UnreadableRecordError) as error:
            if isinstance(error, UnreadableRecordError) or is_damage(error):
                self._discard_snapshot(snapshot, error)
            raise

    async def install(self, data: bytes, snapshot_id: MetadataSnapshotId) -> Snapshot:
        """Replaces this log with the leader's snapshot. After a crash, startup finds either the old or the new state.

        Raises `UnreadableRecordError`, `OSError`, `ApiError`.
        """
        snapshot = await self._runtime.in_thread(lambda: read_snapshot(data, snapshot_id, self._cluster_id))
        await self._replace_with(data, snapshot_id)
        return snapshot

    async def _replace_with(self, data: bytes, snapshot_id: MetadataSnapshotId) -> None:
        files = self._runtime.files
        async with self._snapshot_lock:
            await self._runtime.in_disk_thread(lambda: files.write_atomic(self._install_marker, b""))
            await self._runtime.in_disk_thread(lambda: files.write_atomic(self._path(snapshot_id), data))
            self._acknowledged.lower(snapshot_id.end_offset)
            await self._replica.truncation.reset_to(snapshot_id.end_offset)
            files.remove(self._install_marker)

            for stored_id in self._snapshots():
                if stored_id != snapshot_id:
                    files.remove(self._path(stored_id))
            self._base_snapshot = snapshot_id
            self.needs_snapshot = False

    @property
    def _install_marker(self) -> str:
        """The path of the marker that exists while a snapshot is replacing the log, and may be ahead of it."""
        return f"{self._directory}/snapshot-under-installation"

    def _path(self, snapshot: MetadataSnapshotId) -> str:
        return f"{self._directory}/{snapshot.file_name}"


def snapshots_in(files: FileSystem, directory: str) -> list[MetadataSnapshotId]:
    """Returns the stored snapshots, oldest first. Raises `OSError`."""
    names = files.list(directory) if files.exists(directory) else []
    return sorted(snapshot for name in names if (snapshot := MetadataSnapshotId.of_file(name)) is not None)


class AcknowledgedOffset:
    """Stores the offset up to which a voter has acknowledged the metadata log, in a file next to the log.

    After a restart, a log that ends before this offset has lost records that a leader relies on. The voter must detect
    that locally, because with the leader offline it could otherwise elect one that lacks the same records.

    Each offset is appended with one short write and no fsync, so the file survives a process crash. After a power
    failure its offset may be too low, but never too high.
    """

    def __init__(self, files: FileSystem, path: str) -> None:
        self.path = path
        self._files = files
        self._file: File | None = None
        self._stored_offset = -1

    def last(self) -> int:
        """Returns the offset that a previous process stored, or 0. Raises `OSError`."""
        lines = read_if_readable(self._files, self.path).splitlines(keepends=True)
        if self._files.exists(self.path) and not lines:
            self._files.remove(self.path)  # or it would stay unreadable
        return next((int(line[:20]) for line in reversed(lines) if line == _checksummed_line(line[:20])), 0)

    def store(self, offset: int) -> None:
        """Stores an offset. A lower one than before means that the log is about to be truncated there."""
        if offset == self._stored_offset:
            return

        try:
            if self._file is None:
                self._file = self._files.open(self.path, create=True)
            if self._file.size > _MAX_ACKNOWLEDGED_BYTES:
                self._file.truncate(0)
            self._file.append([_checksummed_line(b"%020d" % offset)])
            self._stored_offset = offset
        except OSError as error:
            log.warning(
                "%s: write failed, so the next start may not detect a truncated metadata log: %s", self.path, error
            )

    def lower(self, offset: int) -> None:
        """Lowers the stored offset before the log is truncated to `offset`."""
        if offset < self._stored_offset:
            self.store(offset)

    def reopen(self) -> None:
        """Stores the offset again, because the file may have been deleted."""
        offset = self._stored_offset
        self.close()
        self.store(offset)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
        self._file = None
        self._stored_offset = -1


def _checksummed_line(digits: bytes) -> bytes:
    return b"%b %08x\n" % (digits, crc32c(digits))
