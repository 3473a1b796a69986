"""Opens, deletes and closes all logs of a broker.

It owns the partition directories, the write-ahead log, the index store, the log bounds and the memory budget.
`maintenance.py` does the periodic work. While the disk is full, logs reject records, and deletions skip their delay.
`failed` completes when a write or fsync has failed irrecoverably and the broker must stop.

After startup, nothing blocks on the disk in the event loop (`files/disk_work.py`).
"""

from __future__ import annotations

import asyncio
import errno
import logging
import posixpath
import shlex
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Final
from uuid import UUID

from msgspec.structs import replace

from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.base.contract.deleted_topics import KeptLog
from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.runtime import KeyValueStore, Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.interface import is_full, is_out_of_files
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, restarting
from sprawl.storage.cleanup.log_retention import LogRetention, RetentionLimits
from sprawl.storage.cleanup.scrubber import verify_suspects
from sprawl.storage.files.clean_shutdown import read_clean_shutdown, remove_clean_shutdown, write_clean_shutdown
from sprawl.storage.files.damage_markers import suspect_segments, was_damage_found
from sprawl.storage.files.directories import (
    DELETED,
    METADATA_FILE,
    STRAY,
    PartitionDirectory,
    claim,
    directory_name,
    partition_directories,
    read_metadata,
    repair_metadata,
    set_aside,
)
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.index import IndexStore, LogIndex, log_id
from sprawl.storage.files.kept_logs import KEPT, find_kept_logs, is_complete, remove_kept, restore_kept, write_marker
from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY, BoundsFile, LogBounds
from sprawl.storage.files.reserve import DiskReserve
from sprawl.storage.files.segments import Segments
from sprawl.storage.files.stray_copies import StrayCopies
from sprawl.storage.files.volume import Volume
from sprawl.storage.log.log import Log
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.missing_segments import discard_after_end
from sprawl.storage.log.opening import LogOpening, has_recorded_bounds
from sprawl.storage.log.rebuild import RebuildPlan, commit_rebuild
from sprawl.storage.log.recovery import Recovered
from sprawl.storage.log.tail import MemoryBudget
from sprawl.storage.log.write_ahead import WriteAheadLog
from sprawl.storage.maintenance import LogMaintenance
from sprawl.storage.wal.write_ahead_replay import RECEIPTS_DIRECTORY
from sprawl_protocol.errors import ApiError
from sprawl_protocol.framing import ReusedMemory

log_ = logging.getLogger(__name__)

INDEX_DIRECTORY: Final = "index.rocksdb"
_NOT_DELETED: Final = (RECEIPTS_DIRECTORY, BOUNDS_DIRECTORY)
"""Stored names that only look like those of deleted partitions."""
_DOWNGRADE_GUARD: Final = "needs-sprawl-0.2-or-later.do-not" + DELETED
"""A file that a crash of a release up to 0.10.0 leaves."""
_RECOVERY_ATTEMPTS: Final = 3
_DIRECTORY_REQUESTS: Final = 4
"""Disk requests for creating or removing a partition's files."""
_TOO_MANY_FILES: Final = (
    "too many open files: the broker reserves its remaining file descriptors for connections. Raise its limit "
    "(ulimit -n, LimitNOFILE), or spread the partitions over more brokers"
)
_LOW_SPACE_RATIO: Final = 0.05
"""Fraction of free disk space below which deletions skip their delay."""


@dataclass(frozen=True, slots=True)
class StorageSettings:
    """Storage settings, in bytes and milliseconds."""

    memory_bytes: int
    disk_reserve_bytes: int
    """Free space required before writes resume on a full disk."""
    retention_check_ms: int
    producer_expiration_ms: int
    tier_idle_ms: int = -1
    """Idle time after which the local copy of a tiered segment is deleted; -1 leaves that to retention."""
    wal_segment_bytes: int = 0
    """Size of a WAL segment. With 0, each log writes and fsyncs its own segments instead."""


class LogManager:
    def __init__(
        self,
        runtime: Runtime,
        directory: str,
        settings: StorageSettings,
        *,
        power_failed: bool | None = False,
        frames: ReusedMemory | None = None,
        keep_in_store: Callable[[Log], None] | None = None,
    ) -> None:
        """Creates the manager. `start` opens the directory.

        `power_failed` is True if the host has rebooted since this directory was last used, and None if that is unknown.
        `frames` receives the request buffers whose records are no longer held. `keep_in_store` is called with each of
        the broker's open internal logs, if those are kept in the object store.
        """
        self._runtime = runtime
        self._files = runtime.files
        self.directory = directory
        self._settings = settings
        self._power_failed = power_failed
        self.budget = MemoryBudget(settings.memory_bytes, frames)
        self._reserve = DiskReserve(runtime.files, directory)
        self.volume = Volume(runtime.clock.monotonic)
        self.repairs = FileRepairs()
        self._write_ahead = WriteAheadLog(
            runtime, directory, settings.wal_segment_bytes, self.budget, self.volume, self.repairs
        )
        self._keep_in_store = keep_in_store
        self._bounds = BoundsFile(runtime, directory, self._release_reserve)

        self._disk_full = asyncio.Event()
        self._low_space = asyncio.Event()
        """Set while the disk is full or nearly full."""
        self._store: IndexStore | None = None
        self._logs: dict[tuple[UUID, int], Log] = {}
        self._kept: dict[UUID, dict[int, tuple[str, KeptLog]]] = {}
        """Paths and descriptions of the logs of deleted topics, by topic and partition."""
        self._full: dict[Log, None] = {}
        """Logs that ran out of space."""
        self._maintenance: LogMaintenance
        """Created by `start`, together with the index store."""
        self._background: asyncio.Task[None] | None = None
        self._removals: set[asyncio.Task[None]] = set()
        self._boot_id = runtime.boot_id
        self._clean_ends: dict[str, int] = {}
        """End offsets of the cleanly closed logs that have not been reopened, by directory name."""
        self._sealed: set[tuple[UUID, int]] = set()
        """The logs whose bounds were sealed at startup, and that have not been reopened."""
        self._disk = DiskWork(runtime)

        self.failed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.retention = LogRetention(
            runtime.files,
            self._remove_later,
            settings.tier_idle_ms,
            RetentionLimits(
                producer_expiration_ms=lambda: settings.producer_expiration_ms,
                high_watermark_of=lambda log: 0,  # keeps all records until the node knows their readers (`limit`)
                tiered_until=lambda log: 0,
                unwritten=lambda log: None,
            ),
        )

    @property
    def full(self) -> bool:
        """True while logs reject records because the disk is full."""
        return self._disk_full.is_set()

    async def until_full(self) -> None:
        """Returns once the disk is full."""
        await self._disk_full.wait()

    @property
    def logs(self) -> list[Log]:
        return list(self._logs.values())

    @property
    def accept_loss_command(self) -> str:
        return f"sprawl accept-loss --data-dir {shlex.quote(self._files.absolute(self.directory))}"

    async def start(self) -> None:
        """Opens the data directory. Raises `OSError` if it is unusable."""
        self._files.make_dirs(self.directory)
        self._files.sync_dir(posixpath.dirname(self.directory.rstrip("/")) or ".")
        for name in self._files.list(self.directory):
            if name == _DOWNGRADE_GUARD:
                self._files.remove(f"{self.directory}/{name}")
            elif name.endswith(DELETED) and not name.endswith(KEPT) and name not in _NOT_DELETED:
                self._files.remove_tree(f"{self.directory}/{name}")

        self._find_kept()
        self._clean_ends = read_clean_shutdown(self._files, self.directory)
        self._load_bounds()
        replay_starts = self._bounds.replay_starts(self._clean_ends)
        await self._discard_after_clean_ends({key for key, start in replay_starts.items() if start is None})
        await self._write_ahead.start(replay_starts)

        # The proof of a clean stop goes last, so that a start that is interrupted before repeats these steps.
        remove_clean_shutdown(self._files, self.directory)
        self._files.sync_dir(self.directory)  # earlier releases also claimed a directory before it was durable
        self._sealed = self._bounds.unseal_all()
        await self._bounds.store()

        if not await self._hold_reserve() and self._reserve.is_released:
            self._reject_records()
        self._store = IndexStore(self._open_index, self._runtime.in_disk_thread)
        self._maintenance = LogMaintenance(
            self._runtime.clock,
            lambda: self.logs,
            store=self._store,
            bounds=self._bounds,
            volume=self.volume,
            retention=self.retention,
            retention_seconds=self._settings.retention_check_ms / 1000,
            low_space=self._low_space,
            check_free_space=self._check_free_space,
        )
        self._background = restarting(self._maintenance.run, "storage ticks")

    def _load_bounds(self) -> None:
        """Reads the log bounds, and corrects the topic IDs by which a WAL replay finds its logs. Raises `OSError`."""
        if not self._bounds.load() and self._clean_ends:  # a crash may have interrupted a write
            self._record_repair(BOUNDS_DIRECTORY, "a copy of the log bounds is damaged; writing it again")

        for bounds in self._bounds:
            if bounds.topic is not None:
                name = directory_name(bounds.topic, bounds.partition)
                if repair_metadata(self._files, f"{self.directory}/{name}", bounds.topic_id):
                    self._record_repair(f"{name}/{METADATA_FILE}", "the topic ID was damaged or missing; restored it")

    async def _discard_after_clean_ends(self, closed_logs: Collection[tuple[UUID, int]]) -> None:
        """Sets aside the segments that follow the end of cleanly closed logs. Raises `OSError`."""
        for bounds in self._bounds:
            if bounds.topic is not None and (bounds.topic_id, bounds.partition) in closed_logs:
                path = f"{self.directory}/{directory_name(bounds.topic, bounds.partition)}"
                directory = PartitionDirectory(bounds.topic_id, bounds.topic, bounds.partition, path)
                await discard_after_end(self._files, directory, bounds.end, self._strays_of(directory))

    def _strays_of(self, directory: PartitionDirectory) -> StrayCopies:
        return StrayCopies(self._files, self._disk, directory, self._runtime.clock.wall_ms())

    def _record_repair(self, name: str, reason: str) -> None:
        log_.warning("%s/%s: %s", self.directory, name, reason)
        self.repairs.record(name, reason)

    def _find_kept(self) -> None:
        """Keeps each partition's newest retained log. An older one is left from a failed removal. Raises `OSError`."""
        logs = find_kept_logs(self._files, self.directory, self.repairs)
        for path, kept in sorted(logs.items(), key=lambda item: item[1].end, reverse=True):
            if kept.partition in self.kept(kept.topic_id):
                remove_kept(self._files, path)
            else:
                self._kept.setdefault(kept.topic_id, {})[kept.partition] = path, kept

    def _open_index(self) -> KeyValueStore:
        """Opens the index, or an empty one in the place of a damaged one. Raises `OSError`."""
        path = f"{self.directory}/{INDEX_DIRECTORY}"
        damage = None if self._store is None else self._store.damaged
        if damage is None:
            try:
                return self._runtime.open_kv(path)
            except OSError as error:
                if is_full(error) or is_out_of_files(error):
                    raise
                damage = str(error)

        self._record_repair(INDEX_DIRECTORY, f"the index is damaged; rebuilding it from the logs: {damage}")
        if self._files.exists(path):
            self._files.remove_tree(path)
        self._files.sync_dir(self.directory)
        if self._power_failed:
            self._power_failed = None  # without checkpoints to bound the truncation, keep everything
        for log in self.logs:
            self._maintenance.reindex_later(log)
        return self._runtime.open_kv(path)

    async def _reopen_index(self) -> None:
        """Reopens the index if it is broken, unless a flush is hanging. Raises `OSError`."""
        assert self._store is not None, "started"
        if self._store.broken is not None and not self._store.busy:
            await self._store.try_flush()
        if self._store.broken is not None and not self._store.busy:
            self._store.reopen()
            log_.warning("log index: open again")

    # -- logs -----------------------------------------------------------------------------------------------

    async def open(
        self,
        topic_id: UUID,
        topic: str,
        partition: int,
        config: TopicConfig,
        may_use_reserve: Callable[[], bool] = lambda: False,
    ) -> Log:
        """Creates or recovers a log, including a retained one. See `Log` for `may_use_reserve`. Raises `OSError`."""
        assert self._store is not None, "started"
        key = (topic_id, partition)
        if key in self._logs:
            return self._logs[key]

        path = f"{self.directory}/{directory_name(topic, partition)}"
        if not self._files.has_spare_descriptors():
            raise OSError(errno.EMFILE, _TOO_MANY_FILES, path)

        if partition in self._kept.get(topic_id, ()):
            await self._restore_kept(topic_id, partition, path)
        await self._replay(path)
        is_recorded = has_recorded_bounds(topic, config)
        directory = PartitionDirectory(topic_id, topic, partition, path)
        await self._claim(directory, is_recorded=is_recorded)

        index = LogIndex(self._store, log_id(topic_id, partition))
        page_cache_id = f"{self._boot_id} {self._files.identity(f'{path}/{METADATA_FILE}')}" if self._boot_id else None
        high_watermark = index.high_watermark()  # first, because recovery may drop the log's index
        recovered, bounds = await self._recover(directory, index, config, page_cache_id)

        segments = Segments(self._files, path, recovered.segments)
        if not len(segments):
            async with self.volume.background(is_urgent=True):
                await self._disk.run(segments.add, bounds.local_start, self._runtime.clock.wall_ms())
                await self._disk.run(self._files.sync_dir, path)
        recovered.epochs.truncate_start(min(bounds.start, segments.active.next_offset))

        state = LogState(
            self._files,
            self._runtime.clock,
            self._runtime.in_thread,
            DiskWork(self._runtime),
            path,
            segments,
            index,
            recovered.epochs,
            recovered.producers,
            recovered.aborted,
        )
        log = Log(
            directory,
            config,
            state,
            bounds=bounds,
            bounds_file=self._bounds if is_recorded else None,
            damaged=recovered.damaged,
            budget=self.budget,
            roll_jitter_ms=self._runtime.rng.randint(0, min(config.segment_jitter_ms, config.segment_ms)),
            full=self._disk_full.is_set(),
            make_room=self._release_reserve,
            may_use_reserve=may_use_reserve,
            on_full_or_failed=self._on_full_or_failed,
            page_cache_id=page_cache_id,
            write_ahead=self._write_ahead,
        )

        log.checkpoints.restore_high_watermark(*high_watermark)
        log.damage.check_sizes()
        if (suspect := recovered.suspect_from) is not None:
            log.damage.distrust_from(suspect, f"offset {suspect} has a newer leader epoch than the batch after it")
        log.bounds.observe()
        if recovered.read_bytes:
            log.checkpoints.store(may_wait=True)  # otherwise, each restart in a crash loop would read more
        if log.damaged is not None or was_damage_found(self._files, path):
            await verify_suspects(log, suspect_segments(self._files, path))
            log.damage.update_markers()
            if log.damaged is None:  # if a power failure restored the marker, a torn write would count as damage
                await self._disk.run(self._files.sync_dir, path)

        self._logs[key] = log
        if log.full:
            self._full[log] = None
        if config.has_short_ages:
            self._maintenance.check_at_next_tick(log)
        if self._keep_in_store is not None and config.durability is Durability.STORE and not config.diskless_enable:
            self._keep_in_store(log)
        return log

    async def _claim(self, directory: PartitionDirectory, *, is_recorded: bool) -> None:
        """Creates a log's directory if necessary, and drops bounds that do not apply to it. Raises `OSError`."""
        is_new = not self._files.exists(directory.path)
        recorded = self._bounds.get(directory.topic_id, directory.partition)
        if recorded is not None:
            is_undeleted_without_files = is_new and recorded.topic != directory.topic  # it is not in the ISR then
            if is_undeleted_without_files or not is_recorded:
                await self._forget_bounds(directory.topic_id, directory.partition)
            elif read_metadata(self._files, directory.path) == directory.topic_id:  # cached by `_load_bounds`
                await sleep(0)
                return

        # Urgent, because leader changes wait until the partitions are open.
        async with self.volume.background(requests=_DIRECTORY_REQUESTS, is_urgent=True) if is_new else nullcontext():
            await self._disk.run(claim, self._files, directory.path, directory.topic_id)

    async def _replay(self, path: str) -> None:
        """Replays a log that was not writable at startup, using the reserve if necessary. Raises `OSError`."""
        try:
            await self._write_ahead.replay.finish(path)
        except OSError as error:
            if not is_full(error) or not self._release_reserve():
                raise
            await self._write_ahead.replay.finish(path)

    async def _recover(
        self, directory: PartitionDirectory, index: LogIndex, config: TopicConfig, page_cache_id: str | None
    ) -> tuple[Recovered, LogBounds]:
        """Recovers a log, and does so again if the index turns out to be damaged meanwhile. Raises `OSError`."""
        store = self._store
        assert store is not None, "started"
        clean_end = self._clean_ends.pop(posixpath.basename(directory.path), None)
        key = (directory.topic_id, directory.partition)
        was_sealed = key in self._sealed
        self._sealed.discard(key)
        for _ in range(_RECOVERY_ATTEMPTS):
            if store.damaged:
                await store.try_flush()  # waits for a flush that is running
                await self._reopen_index()

            open_count = store.open_count
            recovered, bounds = await LogOpening(
                self._files,
                self._disk,
                self._bounds,
                self.repairs,
                directory,
                index,
                config,
                power_failed=self._power_failed,
                clean_end=clean_end,
                page_cache_id=page_cache_id,
                strays=self._strays_of(directory),
                was_sealed=was_sealed,
            ).run()
            if not store.damaged and store.open_count == open_count:
                return recovered, bounds
            recovered.close()
        raise OSError(errno.EIO, f"the log index keeps failing: {store.damaged}")

    async def _forget_bounds(self, topic_id: UUID, partition: int) -> None:
        """Records that a log may be missing from now on. Raises `OSError`."""
        self._bounds.remove(topic_id, partition)
        await self._bounds.store()

    async def forget_unassigned(self, is_assigned: Callable[[UUID, int], bool]) -> None:
        """Drops the bounds of replicas that were deleted or moved while the broker was offline. Raises `OSError`."""
        async for bounds in cooperatively(self._bounds):
            if not is_assigned(bounds.topic_id, bounds.partition):
                self._bounds.remove(bounds.topic_id, bounds.partition)
        await self._bounds.store()

    async def rebuild(self, log: Log, plan: RebuildPlan, bounds: LogBounds) -> Log:
        """Closes a damaged log, and opens it with the segments of `plan`. Raises `OSError`."""
        planned_for = log.bounds.current
        await self._close_log(log)
        if log.bounds.current == planned_for:  # or else retention has deleted segments meanwhile
            await commit_rebuild(self._files, self._disk, self._bounds, log.directory, plan, bounds)
        return await self.open(log.topic_id, log.topic, log.partition, log.config, log.may_use_reserve)

    def apply_config(self, log: Log, config: TopicConfig) -> None:
        """Changes a log's settings. Segment age limits take effect within a second."""
        log.apply_config(config)
        self._maintenance.check_at_next_tick(log)

    async def delete(self, log: Log, *, may_return: bool = False) -> None:
        """Deletes the log of a deleted topic, or of a moved replica that `may_return`, after `file.delete.delay.ms`."""
        await self._close_log(log)
        log.index.forget()
        self._bounds.remove(log.topic_id, log.partition)
        if may_return:
            await self._bounds.store()
            await log.index.flush()  # or a power failure could leave its checkpoint for the next log of this name

        deleted_path = await self._disk.run(lambda: self._rename_deleted(log))
        if deleted_path is not None:
            self._remove_later(log.config.file_delete_delay_ms, lambda: self._files.remove_tree(deleted_path))

    async def _close_log(self, log: Log) -> None:
        self._logs.pop((log.topic_id, log.partition), None)
        log.close()
        await log.until_closed()

    def _rename_deleted(self, log: Log) -> str | None:
        """Renames the directory for deletion. Returns None if it is missing, or a new topic owns it by now."""
        if not self._files.exists(log.directory):
            return None
        if read_metadata(self._files, log.directory) not in (None, log.topic_id):
            return None
        return set_aside(self._files, log.directory, log.topic_id, DELETED)

    # -- logs of deleted topics -----------------------------------------------------------------------------

    async def keep(self, log: Log) -> None:
        """Closes and retains a deleted topic's log, so that `open` can restore it. Raises `OSError`.

        The log is deleted instead if its latest records cannot be written.
        """
        try:
            await log.checkpoints.sync_and_store()
            await log.generation.void()
            log.index.write(log.checkpoints.high_watermark_changes())
            kept = KeptLog(log.topic_id, log.partition, log.last_epoch, log.log_end_offset, log.size_bytes)
            await self._disk.run(lambda: write_marker(self._files, log.directory, kept))
        except (ApiError, OSError) as problem:
            log_.warning("%s: this replica of the deleted topic is not kept: %s", log, problem)
            await self.delete(log, may_return=True)
            return

        log.bounds.observe()
        await self._close_log(log)
        self._bounds.put(replace(log.bounds.current, topic=None))
        await self._bounds.store()
        path = await self._disk.run(lambda: set_aside(self._files, log.directory, log.topic_id, KEPT))
        self._kept.setdefault(log.topic_id, {})[log.partition] = path, kept

    def kept_topics(self) -> Collection[UUID]:
        return tuple(self._kept)

    def kept(self, topic_id: UUID) -> Mapping[int, KeptLog]:
        """Returns a topic's retained logs by partition."""
        return {partition: kept for partition, (_, kept) in self._kept.get(topic_id, {}).items()}

    async def confirm_kept(self, topic_id: UUID) -> list[KeptLog]:
        """Returns a topic's retained logs that are still on disk, because an operator may have removed some."""
        logs = list(self._kept.get(topic_id, {}).values())
        return await self._disk.run(lambda: [kept for path, kept in logs if is_complete(self._files, path)])

    async def _restore_kept(self, topic_id: UUID, partition: int, path: str) -> None:
        """Moves an undeleted topic's retained log back to `path`. Raises `OSError`."""
        kept_path, _ = self._kept[topic_id][partition]
        self._clean_ends.pop(posixpath.basename(path), None)  # both belong to a former log of this name
        self._write_ahead.replay.forget(path)
        await self._disk.run(lambda: restore_kept(self._files, kept_path, path, topic_id))
        self._forget_retained_log(topic_id, partition)

    def _forget_retained_log(self, topic_id: UUID, partition: int) -> None:
        self._kept.get(topic_id, {}).pop(partition, None)
        if not self._kept.get(topic_id):
            self._kept.pop(topic_id, None)

    async def free_kept(self, topic_id: UUID, partitions: Collection[int]) -> None:
        """Deletes retained logs. They disappear from `kept` before any other task runs."""
        assert self._store is not None, "started"
        paths = [self._kept[topic_id][partition][0] for partition in partitions]
        for partition in partitions:
            self._forget_retained_log(topic_id, partition)
            LogIndex(self._store, log_id(topic_id, partition)).forget()
            if (bounds := self._bounds.get(topic_id, partition)) is not None and bounds.topic is None:
                self._bounds.remove(topic_id, partition)

        for path in paths:
            try:
                async with self.volume.background(requests=_DIRECTORY_REQUESTS, is_urgent=self._low_space.is_set()):
                    await self._disk.run(partial(remove_kept, self._files, path))
            except OSError as error:
                log_.error("%s: cannot remove it, retrying at the next start: %s", path, error)
        if paths:
            await self._store.flush()  # the partition may return from other replicas, and must not find a checkpoint

    def has_room_for(self, size: int) -> bool:
        """Returns True if a further file of this size leaves other logs room to write."""
        return self._files.free_bytes(self.directory) - size > 2 * self._settings.disk_reserve_bytes

    def is_recorded_as_kept(self, topic_id: UUID, partition: int) -> bool:
        return (bounds := self._bounds.get(topic_id, partition)) is not None and bounds.topic is None

    def is_low_on_space(self) -> bool:
        """Returns True if the disk is so full that retained logs must be deleted."""
        minimum = max(_LOW_SPACE_RATIO * self._files.total_bytes(self.directory), 2 * self._settings.disk_reserve_bytes)
        return self._files.free_bytes(self.directory) < minimum

    # -- other directories ----------------------------------------------------------------------------------

    async def quarantine(self, log: Log, reason: str = "is damaged") -> Log:
        """Replaces a damaged log with an empty one, and keeps the damaged one for the operator. Raises `OSError`."""
        await self._close_log(log)
        stray_path = await self._disk.run(lambda: set_aside(self._files, log.directory, log.topic_id, STRAY))
        log_.warning("%s %s; renamed to %s", log, reason, stray_path)
        log.index.forget()
        await log.index.flush()
        await self._forget_bounds(log.topic_id, log.partition)
        return await self.open(log.topic_id, log.topic, log.partition, log.config, log.may_use_reserve)

    async def on_disk(self) -> list[PartitionDirectory]:
        """Returns all partition directories, open or not."""
        return await self._disk.run(lambda: partition_directories(self._files, self.directory))

    async def set_aside(self, directory: PartitionDirectory) -> None:
        """Renames the directory of a deleted or moved replica as a stray, for the operator to remove.

        No other state remains, so the replica starts empty if it returns to this broker.
        """
        await self._forget(directory)
        stray_path = await self._disk.run(lambda: set_aside(self._files, directory.path, directory.topic_id, STRAY))
        log_.warning(
            "%s: its replica was deleted or moved while the broker was offline; renamed to %s",
            directory.path,
            stray_path,
        )

    async def discard(self, directory: PartitionDirectory) -> None:
        """Deletes a directory whose records also exist elsewhere."""
        await self._forget(directory)
        await self._disk.run(lambda: self._files.remove_tree(directory.path))

    async def _forget(self, directory: PartitionDirectory) -> None:
        assert self._store is not None, "started"
        self._write_ahead.replay.forget(directory.path)
        if directory.partition in self.kept(directory.topic_id):
            return  # the index and the bounds are those of the retained log
        LogIndex(self._store, log_id(directory.topic_id, directory.partition)).forget()
        bounds = self._bounds.get(directory.topic_id, directory.partition)
        if bounds is not None and bounds.topic in (None, directory.topic):
            await self._forget_bounds(directory.topic_id, directory.partition)

    def _remove_later(self, delay_ms: int, work: Callable[[], None]) -> None:
        """Schedules work, or runs it immediately if the disk is full or nearly full."""

        async def remove() -> None:
            await wait_for_event(self._low_space, delay_ms / 1000)
            try:
                async with self.volume.background(requests=_DIRECTORY_REQUESTS, is_urgent=self._low_space.is_set()):
                    await self._runtime.in_disk_thread(work)
            except OSError as error:
                log_.error("cannot remove deleted files, retrying at the next start: %s", error)

        task = asyncio.create_task(remove(), name="remove deleted files")
        self._removals.add(task)
        task.add_done_callback(self._removals.discard)

    def _on_full_or_failed(self, log: Log) -> None:
        if log.failed is None:
            self._full[log] = None
        elif not self.failed.done():
            self.failed.set_result(f"{log}: {log.failed}")

    # -- disk space -----------------------------------------------------------------------------------------

    async def _check_free_space(self) -> None:
        assert self._store is not None
        free = self._files.free_bytes(self.directory)
        if any(log.full and not log.closed for log in self._full):
            self._reject_records()
        elif free >= _LOW_SPACE_RATIO * self._files.total_bytes(self.directory):
            self._low_space.clear()
        else:
            self._low_space.set()

        if self._store.broken is None and not self.full:
            return
        if free <= self._settings.disk_reserve_bytes or not await self._hold_reserve():
            return

        self._disk_full.clear()
        await self._reopen_index()

        full = [log for log in self._full if log.full and not log.closed]
        if full:
            log_.warning("the disk has free space again: %d logs accept records", len(full))
        self._full.clear()
        for log in full:
            log.flusher.resume_writes()

    def _reject_records(self) -> None:
        self._disk_full.set()
        self._low_space.set()

    async def _hold_reserve(self) -> bool:
        """Returns True if the reserve exists, or is disabled."""
        minimum = self._settings.disk_reserve_bytes
        try:
            return not minimum or await self._disk.run(self._reserve.hold, minimum)
        except OSError as error:
            log_.error("no disk space reserved; deleting records may fail on a full disk: %s", error)
            return not is_full(error)

    def _release_reserve(self) -> bool:
        """Releases the reserve for work that frees space, after which no log accepts records. Raises `OSError`."""
        if not any([self._write_ahead.release_standby_file(), self._reserve.release()]):
            return False

        minimum = self._settings.disk_reserve_bytes
        log_.error("the disk is full: all logs reject records until more than %d bytes are free", minimum)
        self._reject_records()
        for log in self.logs:
            log.mark_full()
        return True

    # -- checkpoints and shutdown ---------------------------------------------------------------------------

    async def checkpoint(self, *, in_background: bool = False) -> None:
        """Fsyncs all logs and writes their checkpoints (see `LogMaintenance.checkpoint`)."""
        assert self._store is not None, "started"
        await self._maintenance.checkpoint(in_background=in_background)

    async def overwrite_write_ahead(self) -> None:
        await self._write_ahead.overwrite()

    async def close(self) -> None:
        """Closes everything cleanly, so that the next startup has nothing to recover."""
        await cancel_all([self._background])
        await self._disk.ended()
        await self._write_ahead.close()
        if self._store is None:
            return

        await self.checkpoint()
        await cancel_all(self._removals)
        is_clean = self._store.broken is None
        ends = {posixpath.basename(log.directory): log.checkpoints.clean_end for log in self.logs}

        logs = self.logs
        for log in logs:
            if (end := ends[posixpath.basename(log.directory)]) is not None:
                log.bounds.seal(end)
            log.close()
        self._logs.clear()
        for log in logs:
            await log.until_closed()

        await self._maintenance.store_bounds()  # waits for any write of a cancelled task
        await self._store.close()
        self._store = None
        if is_clean:
            clean_ends = {name: end for name, end in ends.items() if end is not None}
            await self._disk.run(write_clean_shutdown, self._files, self.directory, clean_ends)


@asynccontextmanager
async def logs_to_restore(
    runtime: Runtime, directory: str, *, power_failed: bool | None = False
) -> AsyncIterator[LogManager]:
    """Opens the data directory of a broker that is not running yet, to write its logs."""
    logs = LogManager(runtime, directory, StorageSettings(64 * 1024 * 1024, 0, 2**31, 2**31), power_failed=power_failed)
    await logs.start()
    try:
        yield logs
        await logs.checkpoint()
    finally:
        await logs.close()
