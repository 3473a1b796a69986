"""Accepts the loss of the records that no copy of a damaged log has, so that it is usable again. The broker is down.

While it ran, the broker collected the surviving records of other replicas and the cloud tier in the log's directory
(`broker/partitions/copy_collector.py`). This module lists what is still missing (`survey.py`), and rebuilds the log
without it (`rebuilder.py`).
"""

from __future__ import annotations

import errno
import logging
import posixpath
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field
from operator import attrgetter

from msgspec.structs import replace

from sprawl.base.contract.replica_copies import ReplicaOutcomes
from sprawl.base.runtime import FileSystem, Runtime
from sprawl.base.runtime.interface import is_full, is_out_of_files
from sprawl.storage.files.clean_shutdown import read_clean_shutdown
from sprawl.storage.files.damage_markers import sole_replica_epoch
from sprawl.storage.files.directories import PartitionDirectory, partition_directories
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.index import Checkpoint, IndexStore, LogIndex, log_id
from sprawl.storage.files.log_bounds import BoundsFile, LogBounds
from sprawl.storage.files.log_copies import CopySources, load_sources
from sprawl.storage.files.log_start_file import saved_start, saved_tier_start
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.files.stray_copies import StrayCopies
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl.storage.log.rebuild import commit_rebuild, finish_rebuild
from sprawl.storage.lost_markers import IndexedOutcomes, LostMarkers, MarkerPlan, TransactionSpan
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl.storage.merge import RunPiece
from sprawl.storage.rebuilder import LogRebuilder
from sprawl.storage.survey import LogSurvey, LogSurveyor, batches_in
from sprawl.storage.wal.write_ahead_replay import Replay

log_ = logging.getLogger(__name__)


@dataclass(slots=True)
class LogLoss:
    directory: PartitionDirectory
    lost: list[range]
    """The offset ranges whose records are lost."""
    end_offset: int
    may_lack_end: bool
    """True if records from `end_offset` onward may also be lost, in which case new records reuse their offsets."""
    new_start: int | None
    """The log start offset, if it advances."""
    in_doubt: list[TransactionSpan]
    """Intact records that are aborted, because the outcome of their transaction is unknown."""
    unasked: tuple[int, ...] | None
    """The brokers that may have lost records, but could not be read. None if it is unknown which ones were read."""
    is_bucket_unread: bool
    is_skipped: bool = False
    """True if this loss is not accepted, because the operator may have meant only the others."""
    set_aside: list[str] = field(default_factory=list, compare=False)
    """The directories with the removed files."""


async def salvage_logs(runtime: Runtime, directory: str, *, dry_run: bool) -> list[LogLoss]:
    """Salvages the logs that the broker could not repair from any copy. Raises `OSError`.

    A log for which some copy could not be read is salvaged only if that applies to all of them. The doctor advises this
    command for the other logs, and that advice must not cost records that still exist.
    """
    files = runtime.files
    epochs = {
        log: epoch
        for log in partition_directories(files, directory)
        if (epoch := sole_replica_epoch(files, log.path)) is not None
    }
    if not epochs:
        return []

    bounds_file = BoundsFile(runtime, directory)
    bounds_file.load()
    replay = Replay(runtime, directory)
    await replay.run(bounds_file.replay_starts(read_clean_shutdown(files, directory)))
    for log in epochs:
        await replay.finish(log.path)  # or the next start would write to old positions

    index = _SalvageIndex(runtime, f"{directory}/{INDEX_DIRECTORY}")
    indexed = await index.read(epochs)
    salvages = [_LogSalvage(runtime, bounds_file, index, log) for log in epochs]
    planned = [
        (salvage, await salvage.plan(epochs[salvage.log], indexed.get(salvage.log, _IndexedLog())))
        for salvage in salvages
        if not await salvage.finish_interrupted()
    ]

    has_certain_loss = any(not loss.unasked and not loss.is_bucket_unread for _, (loss, _) in planned)
    for salvage, (loss, rebuilder) in planned:
        loss.is_skipped = has_certain_loss and bool(loss.unasked or loss.is_bucket_unread)
        if not dry_run and not loss.is_skipped:
            loss.set_aside = await salvage.apply(rebuilder)
    return [loss for _, (loss, _) in planned]


@dataclass(frozen=True, slots=True)
class _IndexedLog:
    stable_end: int = 0
    """Offset of the last checkpoint."""
    outcomes: IndexedOutcomes = field(default_factory=IndexedOutcomes)


class _SalvageIndex:
    """The data directory's index, which may be missing or damaged too. The methods raise other `OSError`s."""

    def __init__(self, runtime: Runtime, path: str) -> None:
        self._runtime = runtime
        self._files = runtime.files
        self._path = path
        self._is_damaged = False

    async def read(self, logs: Collection[PartitionDirectory]) -> dict[PartitionDirectory, _IndexedLog]:
        try:
            if self._files.exists(self._path):
                async with self._opened() as store:
                    return {log: self._read_log(store, log) for log in logs}
        except OSError as error:
            self._on_error(error)
        return {}

    async def forget(self, log: PartitionDirectory) -> None:
        """Durably removes a log's entries, or the whole index if it is damaged. The next start rebuilds them."""
        if not self._files.exists(self._path):
            return

        try:
            if not self._is_damaged:
                async with self._opened() as store:
                    LogIndex(store, log_id(log.topic_id, log.partition)).forget()
                    await store.flush()
        except OSError as error:
            self._on_error(error)

        if self._is_damaged:
            self._files.remove_tree(self._path)
            self._files.sync_dir(posixpath.dirname(self._path))

    @asynccontextmanager
    async def _opened(self) -> AsyncIterator[IndexStore]:
        store = IndexStore(lambda: self._runtime.open_kv(self._path), self._runtime.in_disk_thread)
        try:
            yield store
            if store.broken is not None:
                raise OSError(store.broken)
        finally:
            await store.close()

    def _on_error(self, error: OSError) -> None:
        if is_full(error) or is_out_of_files(error):
            raise error
        log_.warning("%s is damaged; continuing without it: %s", self._path, error)
        self._is_damaged = True

    def _read_log(self, store: IndexStore, log: PartitionDirectory) -> _IndexedLog:
        index = LogIndex(store, log_id(log.topic_id, log.partition))
        stored = index.last_checkpoint()
        if stored is None:
            return _IndexedLog()

        end, snapshot = self._complete_until(index, log.path, *stored)
        try:
            producers = ProducerStates.load(snapshot)
        except ValueError as error:
            raise OSError(errno.EBADMSG, str(error)) from error
        aborted = AbortedBatches(index.aborted_from(0, end, count=end))
        return _IndexedLog(stored[0].offset, IndexedOutcomes(end, aborted, producers.unstable.open))

    def _complete_until(
        self, index: LogIndex, directory: str, checkpoint: Checkpoint, producers: bytes
    ) -> tuple[int, bytes]:
        """Returns the offset below which the index lists every abort, and the producer states at that offset.

        If the checkpoint does not match its segment, recovery keeps it, but rebuilds the other entries only up to the
        damage. The states at the start of each segment are removed and rebuilt together with the aborts.
        """
        bases = base_offsets_in(self._files, directory)
        if bases[-1:] == [checkpoint.segment] and (len(bases) == 1 or index.producers_at(bases[-1]) is not None):
            with closing(self._files.open(f"{directory}/{file_name(checkpoint.segment)}")) as file:
                if file.size >= checkpoint.position:
                    return checkpoint.offset, producers

        for base in reversed(bases):
            if base <= checkpoint.segment and (snapshot := index.producers_at(base)) is not None:
                return base, snapshot
        return 0, b""


class _LogSalvage:
    """Salvages one log. The methods raise `OSError`."""

    def __init__(
        self, runtime: Runtime, bounds_file: BoundsFile, index: _SalvageIndex, log: PartitionDirectory
    ) -> None:
        self.log = log
        self._runtime = runtime
        self._files = runtime.files
        self._disk = DiskWork(runtime)
        self._bounds_file = bounds_file
        self._index = index
        self._recorded = bounds_file.get(log.topic_id, log.partition)

    async def finish_interrupted(self) -> bool:
        """Returns True if an earlier run has already decided this log's loss, and completes that run."""
        if self._recorded is None or not self._recorded.is_rebuilding:
            return False
        await self._finish(self._recorded)
        return True

    async def plan(self, newest_epoch: int, indexed: _IndexedLog) -> tuple[LogLoss, LogRebuilder]:
        bounds = self._recorded or _bounds_in_files(self._files, self.log, indexed.stable_end)
        bounds = replace(bounds, end=max(bounds.end, indexed.stable_end))
        sources = load_sources(self._files, self.log.path)
        survey = await LogSurveyor(self._runtime, self.log.path).survey(bounds, sources or CopySources(), newest_epoch)
        markers = await self._plan_markers(survey, indexed.outcomes)
        rebuilder = LogRebuilder(self._files, self._disk, survey, markers)

        loss = LogLoss(
            directory=self.log,
            lost=survey.lost,
            end_offset=survey.offsets.stop,
            may_lack_end=not survey.is_end_known,
            new_start=rebuilder.bounds.start if rebuilder.bounds.start > bounds.start else None,
            in_doubt=markers.in_doubt,
            unasked=None if sources is None else survey.loss.unasked,
            is_bucket_unread=survey.loss.is_bucket_unread,
        )
        return loss, rebuilder

    async def _plan_markers(self, survey: LogSurvey, outcomes: IndexedOutcomes) -> MarkerPlan:
        # The index forgets an abort once this replica has compacted its records, which another copy may still have.
        has_other_copies = any(posixpath.dirname(piece.run.path) != self.log.path for piece in survey.pieces)
        indexes = [] if survey.is_compacted and has_other_copies else [outcomes]
        reports = survey.sources.outcomes.values()
        indexes += [_as_indexed(reported) for reported in reports if _covers(reported, survey.missing)]

        transactions = LostMarkers(indexes)
        parts: list[range | RunPiece] = [piece for piece in survey.pieces if piece.run.has_transactions]
        for part in sorted([*parts, *survey.missing], key=attrgetter("start")):
            if isinstance(part, range):
                transactions.observe_gap(part)
            else:
                async for header, batch in batches_in(self._files, part):
                    transactions.observe_batch(header, batch)
        return transactions.plan()

    async def apply(self, rebuilder: LogRebuilder) -> list[str]:
        """Returns the directories in which it has set files aside."""
        plan = await rebuilder.write()
        bounds = await commit_rebuild(self._files, self._disk, self._bounds_file, self.log.path, plan, rebuilder.bounds)
        return await self._finish(bounds)

    async def _finish(self, bounds: LogBounds) -> list[str]:
        await self._index.forget(self.log)
        strays = StrayCopies(self._files, self._disk, self.log, self._runtime.clock.wall_ms())
        await finish_rebuild(self._files, self._disk, self._bounds_file, self.log.path, bounds, strays)
        return strays.paths


def _covers(reported: ReplicaOutcomes, missing: list[range]) -> bool:
    """Returns False if the report may omit aborts, because further records have been lost since."""
    return all(any(start <= gap.start and gap.stop <= stop for start, stop in reported.offsets) for gap in missing)


def _as_indexed(reported: ReplicaOutcomes) -> IndexedOutcomes:
    aborted = (TransactionIndexEntry(producer, first, last, first) for producer, first, last in reported.aborted)
    return IndexedOutcomes(reported.end, AbortedBatches(aborted), reported.open, start=reported.start)


def _bounds_in_files(files: FileSystem, log: PartitionDirectory, stable_end: int) -> LogBounds:
    """Derives the bounds of a log that has no recorded ones."""
    bases = base_offsets_in(files, log.path)
    start = saved_start(files, log.path)
    tier_start = saved_tier_start(files, log.path)
    first_segment = min(bases, default=0 if tier_start is None else stable_end)
    start = max(start, first_segment if tier_start is None else min(tier_start, first_segment))
    return LogBounds(log.topic_id, log.partition, log.topic, start=start, first_segment=first_segment, end=stable_end)
