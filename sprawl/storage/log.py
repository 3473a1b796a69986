"""The log of one partition replica. Its offsets:

    log_start_offset <= local_start_offset <= durable_offset <= servable_offset <= log_end_offset
      first record kept   first one on disk     may count towards  in a segment, or     next record
                                                the high watermark in the write-ahead log

Records below `local_start_offset` are in the cloud tier. Without a tier there are none.

`Log` appends, writes (`writing.py`) and syncs (`syncing.py`). A leader appends with `append`, a follower with
`append_replicated`. All else is done by its parts: `reader` (`log_reader.py`), `truncation` (`truncation.py`) and
`replacement` of segments (`segment_replacement.py`).

Appended batches are in memory, and in a file at the end of the event loop's turn. Small ones are *logged*: they go to
the node's write-ahead log (`write_ahead.py`), and to their segment within a second. Large ones go straight to their
segment. `written_offset` is the end of the segments.

The topic's `sprawl.durability` says when batches are durable: `disk` when they are in a file, `fsync` when they and all
earlier ones are on stable storage, `memory` at once. In that case they are written when enough has gathered. Records of
diskless topics are durable when they are in the object store: the journal tells the log (`stored`). `LogEvents` tell
the log's owner of each such step.

On a full disk the log refuses appends, takes back the records that it could not write, and resumes by itself once there
is room. After a failed fsync the log fails for good, because it is unknown which records are on stable storage.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Final

from sprawl.config.topics import FOREVER, Durability, TopicConfig
from sprawl.runtime import FileSystem
from sprawl.runtime.interface import is_full
from sprawl.storage.damage_notes import forget_damage, note_damage_found, note_no_other_replica
from sprawl.storage.directories import PartitionDirectory
from sprawl.storage.index import Change, Checkpoint
from sprawl.storage.log_reader import LogReader
from sprawl.storage.log_start_file import note_start, note_tier_start
from sprawl.storage.log_state import LogState
from sprawl.storage.producers import ProducerStates
from sprawl.storage.reading import LogFiles
from sprawl.storage.segment import DamagedError, Segment
from sprawl.storage.segment_replacement import SegmentReplacement
from sprawl.storage.syncing import LogSync
from sprawl.storage.tail import MemoryBudget, Tail
from sprawl.storage.transactions import TransactionIndexEntry
from sprawl.storage.truncation import Truncation
from sprawl.storage.write_ahead import WriteAheadLog
from sprawl.storage.write_ahead_frames import Entry
from sprawl.storage.writing import LARGE_RUN, LogWriter
from sprawl_protocol.batches import CONTROL
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader, newest_timestamp, stamp, stamp_log_append_time
from sprawl_protocol.transaction_markers import read_marker

log_ = logging.getLogger(__name__)

_NO_TIME: Final = -1
_METADATA_TOPIC: Final = "__cluster_metadata"
_NOT_BY_SYNC: Final = (Durability.MEMORY, Durability.STORE)
"""Durabilities for which a sync of the files means nothing."""
_MEMORY_THRESHOLD: Final = 4 * 1024 * 1024
"""Bytes that a log of durability `memory` gathers before it writes them."""
_NOTE_BYTES: Final = 16 * 1024 * 1024
"""Bytes between two written checkpoints. A start after `kill -9` reads no more of a log: 10 ms."""
_NOTE_BYTES_PER_PRODUCER: Final = 64 * 1024
"""Added for each producer, because a checkpoint has all of their states."""
_FEW_PRODUCERS: Final = 1000
_READ_PER_PRODUCER: Final = 1024
"""Bytes that a start reads in the time in which a checkpoint notes one producer: 1 µs."""
_DISK_FULL: Final = "the disk is full: delete records or add disk space; then the node accepts records again"


def _may_log(topic: str, config: TopicConfig) -> bool:
    """Returns True if the log's batches may go to the write-ahead log.

    The metadata log has its own syncs, so that the quorum never waits behind records. So does a topic whose
    `flush.*` settings ask for syncs of its segments."""
    if topic == _METADATA_TOPIC:
        return False
    if config.durability is Durability.DISK:
        return config.flush_ms == config.flush_messages == FOREVER
    return config.durability is Durability.FSYNC


def _ignore(*_: object) -> None:
    pass


@dataclass(frozen=True, slots=True)
class LogEvents:
    """The calls that a log makes to its owner, each in the turn of the event loop in which the event happened."""

    advanced: Callable[[], None] = _ignore
    """`Log.durable_offset` moved, or the log failed."""
    written: Callable[[], None] = _ignore
    """Records were written that are not durable yet. Followers may have them."""
    rejected: Callable[[int, ApiError], None] = _ignore
    """The log took back all records from this offset on, because the disk is full."""
    damaged: Callable[[], None] = _ignore
    """A read found damage, or more of it."""
    changed: Callable[[], None] = _ignore
    """Something else changed that leaders and followers tell each other: the log's start, its end without an append,
    its soundness, or the room on the disk."""


@dataclass(slots=True)
class AppendInfo:
    base_offset: int
    last_offset: int
    log_append_time_ms: int
    """-1 where the producer's own times are kept."""


class Log:
    """Built by `LogManager.open`, which has recovered what it is made of."""

    __slots__ = (
        "__weakref__",
        "_budget",
        "_changed",
        "_checkpoint_is_wanted",
        "_clock",
        "_direct_offset",
        "_events",
        "_in_trouble",
        "_logged_durable",
        "_logged_offset",
        "_make_room",
        "_may_log",
        "_place",
        "_reading",
        "_refused_by_disk",
        "_state",
        "_stored_high_watermark",
        "_storing_start",
        "_sync",
        "_write_ahead",
        "_write_scheduled",
        "_writer",
        "_writes_directly",
        "aborted",
        "closed",
        "config",
        "damaged",
        "damaged_from",
        "damaged_segments",
        "directory",
        "durable_offset",
        "epochs",
        "failed",
        "full",
        "generation",
        "high_watermark",
        "index",
        "is_cut_short",
        "log_end_offset",
        "log_start_offset",
        "may_use_reserve",
        "partition",
        "producers",
        "reader",
        "replacement",
        "round",
        "segments",
        "stored_start_offset",
        "tail",
        "topic",
        "topic_id",
        "truncation",
        "unstored",
        "waits_from",
        "was_full",
        "written_offset",
    )

    def __init__(
        self,
        at: PartitionDirectory,
        config: TopicConfig,
        state: LogState,
        *,
        log_start_offset: int,
        damaged: str | None,
        budget: MemoryBudget,
        roll_jitter_ms: int,
        full: bool,
        make_room: Callable[[], bool],
        may_use_reserve: Callable[[], bool],
        in_trouble: Callable[[Log], None],
        place: str | None,
        write_ahead: WriteAheadLog,
    ) -> None:
        """`make_room` gives up the space that is kept in reserve for a full disk; it returns False if there is none.
        `may_use_reserve` returns True if this log may write to a full disk, because some of its records make room.
        `in_trouble` is called when this log is `full`, or `failed`. `place`: see `LogIndex.note_written`;
        None if the system cannot tell."""
        self.topic_id = at.topic_id
        self.topic = at.topic
        self.partition = at.partition
        self.directory = at.path
        self.config = config
        self.segments = segments = state.segments
        self.index = state.index
        self.epochs = state.epochs
        self.waits_from: int | None = 0
        """First offset that a group of `sprawl.retention.wait.groups` has not read; None while the disk fills."""
        self.producers = state.producers
        self.aborted = state.aborted
        self.log_start_offset = log_start_offset
        self.stored_start_offset = log_start_offset
        """The start that a restart would find. It follows `log_start_offset` within a sync."""
        self._storing_start: asyncio.Task[OSError | None] | None = None
        self.damaged = damaged
        """Description of the damage; None for a sound log. A damaged log takes no records."""
        self.damaged_from = segments.active.next_offset if damaged is not None else -1
        """First damaged offset; -1 for an undamaged log."""
        self.damaged_segments: set[int] = set()
        """Base offsets of the segments in which damage was found since the log was opened."""
        self.is_cut_short = damaged is not None
        """True if the log was damaged when it was opened. The segments behind the damage are not open then, or the last
        batches have an impossible leader epoch."""
        self.failed: str | None = None
        """Reason for which the log cannot be used until the node restarts; None for a working log."""
        self.full = full
        """True while the disk has no room. Only a log that `may_use_reserve` takes records then."""
        self.was_full = False
        """True if the log took back records since it was opened. The truncated bytes may return after a power
        failure."""
        self.closed = False
        end = segments.active.next_offset
        self.log_end_offset = end
        self.written_offset = end
        self.durable_offset = end
        self.high_watermark = 0
        """End of the records that are known to be committed. The log's replica raises it, and the log stores it."""
        self._stored_high_watermark = 0
        self.generation = write_ahead.generation_of(at, self.sync_logged)
        self._write_ahead = write_ahead
        self.round = write_ahead.round
        self._logged_offset = 0
        """End of the records that were logged last. It means nothing once `written_offset` has passed it."""
        self._logged_durable = 0
        """End of the logged records that are as safe in the write-ahead log as the durability asks."""
        self._direct_offset = 0
        """End of the records that only a sync of the segments makes durable. Later logged ones wait for this sync."""
        self._may_log = _may_log(at.topic, config)
        self._writes_directly = False
        """True if the next batches must go straight to their segment, because earlier ones need its sync."""
        self.unstored: Callable[[], None] = lambda: None
        """Called when records were written that the object store lacks. It has them when `stored` is called."""
        self.may_use_reserve = may_use_reserve
        self._make_room = make_room
        self._in_trouble = in_trouble
        self._place = place
        self._events = LogEvents()
        self._state = state
        self._clock = state.clock
        self._budget = budget
        self.tail = Tail(budget, self.write_logged)
        self._reading = LogFiles(segments, state.index, state.epochs, state.in_thread)
        self.reader = LogReader(self, state, self.tail, self._reading)
        self._sync = LogSync(state, self._checkpoint_if_due, self._became_stable, self._cannot_sync)
        self._writer = LogWriter(state, self.tail, self._sync, roll_jitter_ms, self._reading.recent)
        self.truncation = Truncation(self, state, self._reading, self._sync, self._writer)
        self.replacement = SegmentReplacement(self, state, self._reading, self.tail, self._sync)
        self._checkpoint_is_wanted = False
        """True if the next sync must store a checkpoint."""
        self._changed = True
        """False while the last checkpoint is still true."""
        self._write_scheduled = False
        self._refused_by_disk = False
        """True if the last write found no room."""

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"

    def subscribe(self, events: LogEvents) -> None:
        """Replaces the former subscriber, because a log has one owner."""
        self._events = events

    @property
    def size_bytes(self) -> int:
        return self.segments.size_bytes + self._writer.logged_bytes

    @property
    def local_start_offset(self) -> int:
        """Returns the offset of the first record that is on this node, not only in the cloud tier."""
        return max(self.log_start_offset, self.segments.all[0].base_offset)

    @property
    def servable_offset(self) -> int:
        """Exclusive. Records below it are not removed when the disk is full, because followers may have them."""
        if self.config.durability is Durability.MEMORY:
            return self.log_end_offset
        return self._logged_offset if self._logged_offset > self.written_offset else self.written_offset

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last record; -1 if there is none, or if that is not known."""
        return self.epochs.epoch_of(self.log_end_offset - 1) if self.log_end_offset > self.log_start_offset else -1

    def _is_steady(self) -> bool:
        """Returns True if the log has not failed, is not damaged, and is not being truncated."""
        return self.failed is None and self.damaged is None and self.truncation.running is None

    def restore_high_watermark(self, offset: int, epoch: int) -> None:
        """Takes a stored high watermark, unless the records before it are no longer those that were committed."""
        offset = min(offset, self.log_end_offset)
        if self.config.durability is not Durability.STORE and self.epochs.epoch_of(offset - 1) == epoch >= 0:
            self.high_watermark = offset

    def high_watermark_changes(self) -> list[Change]:
        """Returns the changes of the index that store the high watermark. The caller writes them."""
        if self.high_watermark == self._stored_high_watermark or self.closed:
            return []
        self._stored_high_watermark = self.high_watermark
        return [self.index.committed(self.high_watermark, self.epochs.epoch_of(self.high_watermark - 1))]

    def last_stable_offset(self, high_watermark: int) -> int:
        """Returns the offset below which every record is committed, and its transaction decided. Exclusive (KIP-98)."""
        unstable = self.producers.unstable.first_offset
        if unstable is None or unstable >= high_watermark:
            return high_watermark
        return max(unstable, self.log_start_offset)

    def transactions_replicated(self, high_watermark: int) -> None:
        """Transactions whose markers are below `high_watermark` are decided for good."""
        self.producers.unstable.replicated(high_watermark)

    def aborted_transactions(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """Returns the aborted transactions that have offsets from `start` up to `end`, exclusive."""
        return self.aborted.overlapping(start, end)

    def forget_aborted(self, transactions: Iterable[TransactionIndexEntry]) -> None:
        """Compaction has removed all records of these transactions. They come in the order of their markers."""
        # The log may have been cut since they were found, and have others at these offsets.
        markers = [each.last_offset for each in transactions if self.aborted.ended_at(each.last_offset) == each]
        self.aborted.forget(markers)
        self.index.forget_aborted(markers)

    # -- appending ------------------------------------------------------------------------------------------

    def append(
        self, buffer: memoryview, batches: list[tuple[int, BatchHeader]], leader_epoch: int, now_ms: int
    ) -> AppendInfo:
        """Appends several batches, as `append_batch` does."""
        first = self.log_end_offset
        for pos, header in batches:
            self.append_batch(buffer[pos : pos + header.size], header, leader_epoch, now_ms)
        return AppendInfo(first, self.log_end_offset - 1, now_ms if self.config.log_append_time else _NO_TIME)

    def append_batch(self, batch: memoryview, header: BatchHeader, leader_epoch: int, now_ms: int) -> None:
        """Assigns offsets to a validated batch, in place and in `header`. May keep a reference to `batch`.

        `now_ms` is needed for topics with the time of the append.

        Raises `ApiError` KAFKA_STORAGE_ERROR without any change if the log accepts nothing now. The same error is
        raised if the log has records of a newer epoch: either they are damaged, or the leader of this epoch has a
        successor.
        """
        self.refuse_if_unfit()
        offset = self.log_end_offset
        if leader_epoch != (latest := self.epochs.latest):
            if leader_epoch < latest:
                newer = f"{self} has records of leader epoch {latest}, and refuses records of epoch {leader_epoch}"
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, newer)
            self.epochs.assign(leader_epoch, offset)
        if self.config.log_append_time:
            stamp_log_append_time(batch, 0, header, now_ms)
        stamp(batch, 0, offset, leader_epoch)
        header.base_offset = offset
        header.partition_leader_epoch = leader_epoch
        self._take(batch, header)

    def append_replicated(
        self, buffer: memoryview, batches: list[tuple[int, BatchHeader]], *, after_gap: bool = False
    ) -> None:
        """Take batches as a leader has them, checked by the caller; offsets, epochs and times stay. Keeps `buffer`.

        The first begins at the log's end, the others where the one before ends or behind: compaction leaves gaps.
        `after_gap`: the first, too, may begin behind the log's end, for the leader has nothing in between.
        Raises `ValueError` if they do not fit, `ProtocolError` for an unreadable transaction marker, `ApiError` as
        `append_batch`; then nothing was changed.
        """
        self.refuse_if_unfit()
        due, epoch = self.log_end_offset, self.last_epoch
        gap = after_gap
        for pos, header in batches:
            if header.max_timestamp < header.base_timestamp:
                header.max_timestamp = newest_timestamp(buffer, pos, header)
            if header.partition_leader_epoch < epoch:
                reason = f"a batch of leader epoch {header.partition_leader_epoch} cannot follow one of {epoch}"
                raise ValueError(f"{self}: {reason}")
            if header.base_offset != due and not (gap and header.base_offset > due):
                raise ValueError(
                    f"{self}: a batch at offset {header.base_offset} cannot follow; the next offset is {due}"
                )
            if header.attributes & CONTROL and header.producer_id >= 0:
                read_marker(buffer, pos, header)
            due, epoch = header.next_offset, header.partition_leader_epoch
            gap = True
        for pos, header in batches:
            if header.base_offset != self.log_end_offset:
                self._writes_directly = True  # only a checkpoint confirms a gap (`syncing.py`)
            self.epochs.assign(header.partition_leader_epoch, header.base_offset)
            self._take(buffer[pos : pos + header.size], header)

    def _take(self, batch: memoryview, header: BatchHeader) -> None:
        self._changed = True
        end = self.log_end_offset = header.base_offset + header.last_offset_delta + 1
        self._writer.add(header, batch, end)
        if header.producer_id >= 0:
            # A right clock would expire at once a producer that a wrong one dated.
            heard_ms = self._clock.expiry_ms()
            if not header.attributes & CONTROL:
                self.producers.update(header, heard_ms)
            elif (aborted := self.producers.note(header, batch, 0, heard_ms)) is not None:
                self.aborted.add(aborted)
        if not self._write_scheduled:
            self._write_scheduled = True
            if self.generation.key is not None and header.size < LARGE_RUN and self._may_log:
                self._write_ahead.add(self, self.config.durability)
            else:
                asyncio.get_running_loop().call_soon(self.end_turn)

    def refuse_if_unfit(self) -> None:
        """Raises `ApiError` if nothing can be appended now."""
        if self.failed is not None or self.closed:
            self.refuse_if_beyond_use()
        if self.damaged is not None:
            raise ApiError(
                ErrorCode.KAFKA_STORAGE_ERROR,
                f"{self} is damaged and refuses records until it is repaired: {self.damaged}",
            )
        if self.truncation.running is not None:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} is being truncated: retry")
        if self.full and not self.may_use_reserve():
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {_DISK_FULL}")

    # -- writing --------------------------------------------------------------------------------------------

    def end_turn(self) -> None:
        """Writes everything appended in this turn of the loop straight to the segments."""
        self._write_scheduled = False
        if self.closed:
            return
        if self.config.durability is Durability.MEMORY:
            self.durable_offset = self.log_end_offset
            if self._writer.pending_bytes >= _MEMORY_THRESHOLD:
                self.write_pending()
            self._events.advanced()
            return
        is_small = 0 < self._writer.pending_bytes < LARGE_RUN
        self.write_pending()
        if is_small and self.generation.key is None and self._may_log and self._write_ahead.is_open:
            self.generation.begin_soon()

    def write_pending(self) -> None:
        """Writes all records that the segments lack."""
        writer = self._writer
        if writer.pending_bytes == writer.logged_bytes:
            self.write_logged()
        elif self._write(all_pending=True):
            self._settle()
            self._budget.shrink()

    def write_logged(self) -> None:
        """Writes the records that the write-ahead log has and the segments lack."""
        if self._writer.logged_bytes:
            self._write(all_pending=False)

    def _write(self, *, all_pending: bool) -> bool:
        """Returns False if the log writes nothing now."""
        writer = self._writer
        if self.closed or self.failed is not None or self.truncation.running is not None:
            return False
        try:
            while writer.pending_bytes if all_pending else writer.logged_bytes:
                try:
                    writer.write_run(self.config)
                except OSError as error:
                    may_use_reserve = writer.logged_bytes > 0 or self.may_use_reserve()
                    if not is_full(error) or not may_use_reserve or not self._make_room():
                        raise
            self._refused_by_disk = False
            if not writer.pending_bytes:
                self.producers.commit()
        except OSError as error:
            self._cannot_write(error)
        writer.write_index_if_due()
        if writer.unnoted_bytes >= _NOTE_BYTES:
            self._note_written()
        self.written_offset = self.segments.active.next_offset
        return True

    def _cannot_write(self, error: OSError) -> None:
        """Removes records that did not reach a file. If the disk is not full, the log fails.

        Records that are logged, or were acknowledged from memory, stay in memory until the disk has room.
        """
        if not is_full(error):
            self.fail(f"cannot write: {error}")
            return
        writer, is_news = self._writer, not self._refused_by_disk
        self.was_full = self._refused_by_disk = self._writes_directly = True
        self.no_room()
        kept = writer.pending_bytes if self.config.durability is Durability.MEMORY else writer.logged_bytes
        if kept and is_news:
            log_.error("%s: %s; %d bytes wait in memory until there is room", self, _DISK_FULL, kept)
        if kept == writer.pending_bytes:
            return
        first = writer.first_unlogged
        log_.error(
            "%s: %s; %d bytes are removed from the log, and their producers get an error",
            self,
            _DISK_FULL,
            writer.pending_bytes - kept,
        )
        self.drop_unwritten(-1)
        self._events.rejected(first, ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {_DISK_FULL}"))

    def drop_unwritten(self, offset: int) -> None:
        """Drops the batches that are only in memory, from the first one on that ends behind `offset`."""
        end = self._writer.drop_behind(offset)
        if end is not None:
            self.epochs.truncate_end(end)
            self.producers.roll_back(end)
            self.aborted.truncate(end)
            self.log_end_offset = end
            self.durable_offset = min(self.durable_offset, end)

    def no_room(self) -> None:
        """The disk is full."""
        self.full = True
        self._in_trouble(self)
        self._events.changed()

    def room_again(self) -> None:
        """The manager found room on the disk."""
        self.full = self._refused_by_disk = False
        self._events.changed()
        self.write_pending()

    def _settle(self) -> None:
        """Notes the durable end after a write, and schedules a sync if one is needed."""
        if self.failed is not None:
            return
        self._writes_directly = self._refused_by_disk
        match self.config.durability:
            case Durability.MEMORY:
                self.durable_offset = self.log_end_offset
            case Durability.DISK if not self.segments.active.ends_after_gap:
                self.durable_offset = self.servable_offset
            case Durability.STORE:
                self._written_to_cache()
                return
            case _:  # recovery does not believe a last batch after a gap without the checkpoint that a sync stores
                self._direct_offset = self.written_offset
                self._sync.soon()
                self._events.written()
                return
        self._events.advanced()
        if self._sync.records >= self.config.flush_messages:
            self._sync.soon()

    def _written_to_cache(self) -> None:
        """The records count once the object store has them, too."""
        self._events.written()
        self.unstored()

    def fail(self, reason: str) -> None:
        """The log is beyond use, because nothing is known of its files any more."""
        self.failed = reason
        self.index.forget_written()
        log_.critical("%s: %s", self, reason)
        self._events.advanced()
        self._in_trouble(self)

    # -- the write-ahead log's side ---------------------------------------------------------------------------

    def new_entry(self, durability: Durability) -> Entry | None:
        """Returns the new batches for a frame of this durability; None if `end_turn` must write them."""
        key, config = self.generation.key, self.config
        if key is None or self._writes_directly or config.durability is not durability or not self._is_steady():
            return None
        return self._writer.new_entry(key, config)

    def entry_written(self) -> int:
        """Notes that the batches of `new_entry` are logged, and returns the offset behind them."""
        self._write_scheduled = False
        self._writer.note_logged()
        self.generation.has_entries = True
        self._logged_offset = self.log_end_offset
        return self._logged_offset

    def announce_entry(self) -> None:
        """Tells the owner of the logged batches. This is a step of its own, so that the sync need not wait for it."""
        if self.config.durability is Durability.DISK:
            self._logged_durable = self._logged_offset
            self._advance_by_logged()
        else:
            self._events.written()
        if self._writer.logged_bytes >= LARGE_RUN:
            self.write_logged()

    def entry_synced(self, key: bytes, offset: int) -> None:
        """Takes the end of an entry that is on stable storage. The segments have the entries of a void key."""
        if key is self.generation.key:
            self._logged_durable = offset
            self._advance_by_logged()

    def _advance_by_logged(self) -> None:
        if self._logged_durable > self.durable_offset and self._sync.stable_offset >= self._direct_offset:
            self.durable_offset = self._logged_durable
            self._events.advanced()

    async def sync_logged(self) -> None:
        """Returns once synced segments have all records that are logged by now. Raises `ApiError`."""
        end = self._logged_offset
        self.write_logged()
        while self._sync.stable_offset < min(end, self._logged_offset):
            self.refuse_if_beyond_use()
            if self.written_offset < end:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {_DISK_FULL}")
            await self._sync.until_synced()
        self.refuse_if_beyond_use()

    # -- syncing --------------------------------------------------------------------------------------------

    def sync_if_due(self, now_ms: int) -> None:
        """flush.ms: bounds for how long what is written may stay unsynced, where durability does not ask for more."""
        if self.truncation.running is None and self._sync.is_due(now_ms, self.config.flush_ms):
            self._sync.soon()

    def _became_stable(self, offset: int) -> None:
        if self.config.durability not in _NOT_BY_SYNC and not self.closed:
            self.durable_offset = max(self.durable_offset, min(offset, self.written_offset))
            self._events.advanced()
            self._advance_by_logged()

    def stored(self, offset: int) -> None:
        """The object store has all records below `offset`."""
        if offset > self.durable_offset and not self.closed:
            self.durable_offset = offset
            self._events.advanced()

    def _cannot_sync(self, error: BaseException) -> None:
        if not self.closed:
            self.fail(f"sync failed, so the disk may lack any unsynced record: {error}")

    async def make_stable(self) -> None:
        """Everything appended so far is on stable storage when this returns. Raises `ApiError`.

        If the disk was full, the last appended records may have been removed.
        """
        self.write_pending()
        self._refuse_if_unwritten()
        await self._sync.until_synced()
        self._refuse_if_unwritten()

    def _refuse_if_unwritten(self) -> None:
        if self.closed:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} was closed meanwhile")
        if self.failed is not None or self._refused_by_disk:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {self.failed or _DISK_FULL}")

    # -- damage ---------------------------------------------------------------------------------------------

    def note_damage(self, error: DamagedError) -> ApiError:
        """Takes no more records from now on. Returns the error for the reader that found the damage."""
        self._writer.write_index()
        found = max(self.index.offset_at(error.segment, error.position), self.log_start_offset)
        if self.damaged is None:
            self.damaged = str(error)
            self.damaged_from = found
            self.index.forget_written()
            self.update_damage_notes()
            log_.error(
                "%s is damaged from offset %d on; refusing new records until it is repaired: %s", self, found, error
            )
        self.damaged_from = min(self.damaged_from, found)
        self.damaged_segments.add(error.segment)
        self._events.damaged()
        return ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} is damaged: {error}")

    def check_epochs(self, newest: int) -> None:
        """Notes damage where batches have a later leader epoch than `newest`, the present one of the partition.

        Checksums do not cover the epoch. A batch vouches for the epoch of the one before it, but none for the last one.
        Call this once the log is open, before the replica has a role. Later records may be ahead of `newest`.
        """
        if self.epochs.latest <= newest or self.damaged is not None:
            return
        epoch, start = next(entry for entry in self.epochs.entries if entry[0] > newest)
        self.damaged = f"offset {start} has leader epoch {epoch}, but the partition's newest one is {newest}"
        self.damaged_from = max(start, self.log_start_offset)
        self.is_cut_short = True
        self.update_damage_notes()
        log_.error("%s is damaged; refusing new records until it is repaired: %s", self, self.damaged)

    def _is_sound(self) -> None:
        self.damaged = None
        self.damaged_from = -1
        self.is_cut_short = False
        self.damaged_segments.clear()
        self.update_damage_notes()
        self._events.changed()

    def update_damage_notes(self, *, only_replica_in: int | None = None) -> None:
        """Lets the next start know whether the log is damaged. `only_replica_in` is the partition's leader epoch, if
        the partition has no other replica."""
        if self.closed:
            return
        files = self._state.files
        try:
            if self.damaged is None:
                forget_damage(files, self.directory)
            else:
                note_damage_found(files, self.directory)
                if only_replica_in is not None:
                    note_no_other_replica(files, self.directory, only_replica_in)
        except OSError as error:
            log_.error("%s: the next start may not know whether the log is damaged: %s", self, error)
        self._sync.names_changed()

    # -- truncation and replacement of segments ------------------------------------------------------------

    def end_at(self, offset: int, producers: ProducerStates) -> None:
        """Takes the new end of the files, with the producer states that belong to it."""
        self.epochs.truncate_end(offset)
        self.producers.restore(producers)
        self.aborted.truncate(offset)
        self.tail.truncate(offset)
        self._sync.cut(offset)
        self._ends(offset)

    def begin_at(self, offset: int, start: int) -> None:
        """Takes the one empty segment that is left. The log's first record is `start`, in the cloud tier."""
        self.epochs.truncate_end(0)
        self.producers.clear()
        self.aborted.clear()
        self.tail.clear()
        self._sync.begin_anew(offset)
        self.log_start_offset = self.stored_start_offset = start
        if self.damaged is not None:
            self.damaged_from = max(self.damaged_from, offset)
        self._ends(offset)
        self.durable_offset = offset

    def _ends(self, offset: int) -> None:
        self._changed = True
        self.log_end_offset = self.written_offset = offset
        self._logged_offset = self._logged_durable = self._direct_offset = 0
        self.durable_offset = min(self.durable_offset, offset)
        self.high_watermark = min(self.high_watermark, offset)
        if self.damaged is not None and offset <= self.damaged_from:
            log_.warning("%s: damaged part truncated; accepting records again from offset %d on", self, offset)
            self._is_sound()

    def truncated(self) -> None:
        self._events.changed()
        self._events.advanced()

    def refuse_if_beyond_use(self) -> None:
        """Raises `ApiError` if the log has failed or is closed."""
        if self.failed is not None or self.closed:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {self.failed or 'the log is closed'}")

    def may_replace(self, *, heals: bool) -> bool:
        """Returns whether segments may be replaced now. A damaged log allows only what heals it."""
        if self.closed or self.failed is not None or self.truncation.running is not None:
            return False
        return self.damaged is None or heals

    async def healed(self, base_offset: int) -> None:
        """Notes that the damaged segment with this base offset was replaced by a sound one. Raises `OSError`."""
        self.damaged_segments.discard(base_offset)
        if self.damaged_segments or self.is_cut_short:
            return
        # If a power failure brought the note back, a torn write behind the repair would count as damage.
        forget_damage(self._state.files, self.directory)
        await self._state.sync_directory()
        if self.damaged_segments:
            self.update_damage_notes()  # a reader has found more meanwhile
        else:
            log_.warning("%s: damaged segment replaced; accepting records again", self)
            self._is_sound()

    def write_index(self) -> None:
        self._writer.write_index()

    # -- shape ----------------------------------------------------------------------------------------------

    def roll(self) -> None:
        """Begin a new segment, unless the active one is empty, or cannot be written to now. Raises `ApiError`."""
        self.write_pending()
        if self._is_steady() and not self.segments.active.is_empty and not self._writer.logged_bytes:
            self._changed = True
            try:
                self._writer.roll()
                self._writer.write_index()  # an upload of the closed segment needs the producer states at its end
            except OSError as error:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: cannot create a new segment: {error}") from None

    def apply_config(self, config: TopicConfig) -> None:
        self._writes_directly = self._writes_directly or config.durability is not self.config.durability
        self.config = config
        self._may_log = _may_log(self.topic, config)
        if self._writer.pending_bytes and config.durability is not Durability.MEMORY:
            self.write_pending()

    def advance_log_start(self, offset: int) -> None:
        """Records below `offset` are gone. `until_start_is_stored` waits until that is durable. Raises `ApiError`."""
        if offset > self.log_start_offset:
            if self.truncation.running is not None:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} is being truncated")
            self.log_start_offset = offset
            self.epochs.truncate_start(offset)
            self._changed = True
            self._events.changed()
        last = self._storing_start
        if self.stored_start_offset < self.log_start_offset and not self.closed and (last is None or last.done()):
            is_retry = last is not None and not last.cancelled() and last.result() is not None
            self._storing_start = asyncio.create_task(self._store_start(is_retry=is_retry), name="store a log's start")

    async def until_start_is_stored(self) -> None:
        """Waits until a restart would find the present start. Raises `ApiError`."""
        start = self.log_start_offset
        while self.stored_start_offset < min(start, self.log_start_offset):
            self.refuse_if_beyond_use()
            self.advance_log_start(self.log_start_offset)
            storing = self._storing_start
            assert storing is not None, "it has just begun, or runs"
            await asyncio.wait({storing})
            if not storing.cancelled() and (error := storing.result()) is not None:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: cannot store its new start offset: {error}")

    async def _store_start(self, *, is_retry: bool) -> OSError | None:
        """Returns the error of a failed write."""
        while self.stored_start_offset < self.log_start_offset:
            async with self._state.lock:
                start = self.log_start_offset
                try:
                    await self._write_start(note_start, start)
                except OSError as error:
                    if not is_retry:
                        log_.error("%s: new start not stored, so a restart brings records back: %s", self, error)
                    return error
                self.stored_start_offset = start
            self._events.changed()
        return None

    async def _write_start(self, note: Callable[[FileSystem, str, int], None], start: int) -> None:
        """May use the reserve of a full disk, because a new start frees space. Raises `OSError`."""
        try:
            await self._state.disk.run(note, self._state.files, self.directory, start)
        except OSError as error:
            if not is_full(error) or not self._make_room():
                raise
            await self._state.disk.run(note, self._state.files, self.directory, start)

    async def drop_segments(self, count: int, *, tiered: bool = False) -> list[Segment]:
        """Takes the oldest `count` segments out of the log, unless they change meanwhile. Their files are the caller's
        to remove.

        `tiered`: their records are in the cloud tier, and stay in the log. Raises `ApiError`, `OSError`.
        """
        if count >= len(self.segments):
            self.roll()
        doomed = self.segments.all[: min(count, len(self.segments) - 1)]
        if not doomed or self.truncation.running is not None:
            return []
        end = doomed[-1].next_offset
        if not tiered and self.log_start_offset < doomed[0].base_offset:
            self.advance_log_start(end)  # records in the tier are older than the segments, so they expire with them
            await self.until_start_is_stored()
        if not self._sync.is_done_with(doomed[-1]):
            await self._sync.until_synced()
        async with self._state.lock:
            if tiered and not self.closed:
                await self._write_start(note_tier_start, self.log_start_offset)
            is_unchanged = self.segments.has(doomed) and doomed[-1].next_offset == end
            if not (is_unchanged and self.may_replace(heals=True) and self._sync.is_done_with(doomed[-1])):
                return []
            self.segments.take_first(len(doomed))
        self._changed = True
        for segment in doomed:
            self.index.forget_segment(segment.base_offset)
        self._reading.cut()
        self.tail.forget_before(end)
        if self.aborted.forget_before(end):
            self.index.forget_aborted_before(end)
        if end > self.log_start_offset and not tiered:
            self.log_start_offset = self.stored_start_offset = end
            self.epochs.truncate_start(end)
        self._events.changed()
        return doomed

    @property
    def has_checkpoint(self) -> bool:
        """Returns True if `store_checkpoint` has nothing to do."""
        return not self._changed and self.index.has_checkpoint and self.stored_start_offset == self.log_start_offset

    async def store_checkpoint(self, *, may_wait: bool = False) -> None:
        """Syncs the log and stores a checkpoint, also while further records arrive. `may_wait`: see `checkpoint`.

        Raises `ApiError`."""
        self._checkpoint_is_wanted = not (may_wait and self._may_put_off_checkpoint())
        try:
            await self.make_stable()
        finally:
            self._checkpoint_is_wanted = False
        self.checkpoint(may_wait=may_wait)
        await self.until_start_is_stored()

    def checkpoint(self, *, may_wait: bool = False) -> None:
        """Stores a checkpoint if the whole log is stable, so that a restart reads only later records.

        With `may_wait`, a log of many producers waits until a restart would read for as long as the checkpoint takes.
        """
        if not self._is_steady() or not self._sync.is_complete:
            return
        self._writer.write_index()
        if self.index.broken:
            return
        checkpoint = self._newest_checkpoint()
        if not self.index.has(checkpoint):
            if may_wait and self._may_put_off_checkpoint():
                return
            self.index.checkpoint(checkpoint, self.producers.as_of(checkpoint.offset).dump(), self.aborted)
            self._writer.unnoted_bytes = 0
        self._changed = self._writer.pending_bytes > 0

    def _may_put_off_checkpoint(self) -> bool:
        return self._writer.unnoted_bytes < (len(self.producers) - _FEW_PRODUCERS) * _READ_PER_PRODUCER

    def _checkpoint_if_due(self) -> Callable[[], Awaitable[None]] | None:
        """For `LogSync`: after a gap, after many bytes, or for `store_checkpoint`."""
        after_gap = self.segments.active.ends_after_gap
        if not (after_gap or self._checkpoint_is_wanted or self._is_note_due()):
            return None
        if self.truncation.running is not None and self._sync.stable_offset >= self.segments.active.next_offset:
            return None  # the truncation may have lowered the checkpoint already
        self._writer.write_index()
        self._writer.unnoted_bytes = 0
        self._checkpoint_is_wanted = False
        checkpoint = self._newest_checkpoint()
        producers = self.producers.as_of(checkpoint.offset).dump()

        async def store() -> None:
            if not self.index.broken and (after_gap or self.damaged is None):
                self.index.checkpoint(checkpoint, producers, self.aborted)
                if after_gap:
                    await self.index.flush()

        return store

    def _note_written(self) -> None:
        """Notes how far the log is written, so that a start after `kill -9` reads little."""
        if self._place is None or self.config.durability is Durability.FSYNC or not self._is_note_due():
            return
        if self.failed is None and self.damaged is None and not self.segments.active.ends_after_gap:
            self._writer.write_index()
            checkpoint = self._newest_checkpoint()
            self.index.note_written(checkpoint, self.producers.as_of(checkpoint.offset).dump(), self._place)
            self._writer.unnoted_bytes = 0

    def _is_note_due(self) -> bool:
        return self._writer.unnoted_bytes >= _NOTE_BYTES + len(self.producers) * _NOTE_BYTES_PER_PRODUCER

    def _newest_checkpoint(self) -> Checkpoint:
        active = self.segments.active
        return Checkpoint(
            active.next_offset,
            active.base_offset,
            active.size,
            active.max_timestamp,
            active.max_timestamp_base,
            self.epochs.before(active.next_offset),
        )

    @property
    def clean_end(self) -> int | None:
        """Returns the end of the log if its files and its part of the index are complete and on stable storage."""
        active = self.segments.active
        unfit = not self._is_steady() or self.was_full
        if unfit or self._writer.pending_bytes or not self._sync.is_complete or active.synced < active.size:
            return None
        return active.next_offset if self.index.has(self._newest_checkpoint()) else None

    def close(self) -> None:
        """Free everything. `store_checkpoint` first, for a restart without reading."""
        self.closed = True
        self._events = LogEvents()
        self._sync.close()
        self.truncation.close()
        self.generation.close()
        if self._storing_start is not None:
            self._storing_start.cancel()
        self.tail.clear()
        self.segments.close()

    async def until_closed(self) -> None:
        """Waits until no thread works in the directory of the closed log."""
        await self._state.disk.ended()
