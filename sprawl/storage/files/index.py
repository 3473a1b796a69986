"""The index of a data directory's logs, in a single RocksDB store.

It holds positions by offset and by timestamp, the extents of closed segments, and checkpoints, all of which can be
rebuilt from the segment files. After a power failure its latest entries may be missing, so `log/recovery.py` reads the
files from the last checkpoint onward. A key is the log's ID (topic ID and partition, 20 bytes), a letter for the type,
and big-endian numbers:

    o segment, offset      -> position, largest timestamp before it     sparse, about one per index.interval.bytes
    t segment, timestamp, offset -> position                            the same positions, by timestamp
    q segment              -> producer states at the segment's start
    s segment              -> size, next offset, largest timestamp and the base offset of the batch that has it
    n segment              -> the same for the segment's replacement, while a swap is in progress
    d                      -> the offset up to which the log is compacted
    e                      -> the tombstones that compaction has kept and removed (`TombstoneSpan`)
    a marker's offset      -> an aborted transaction: producer ID, first offset, last stable offset
    h                      -> high watermark, and the leader epoch of the record before it
    v                      -> time of the last complete scrub, in milliseconds
    c                      -> JSON: checkpoint (see `Checkpoint`)
    p                      -> producer states as of the checkpoint
    q 2^63 - 1             -> JSON, a line feed and producer states: the written checkpoint (see `mark_written`)
"""

from __future__ import annotations

import asyncio
import json
import logging
import struct
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from dataclasses import astuple, dataclass, replace
from itertools import islice
from typing import Any, Final
from uuid import UUID

import msgspec

from sprawl.base.contract.unread import TombstoneSpan
from sprawl.base.runtime import KeyValueStore
from sprawl.base.runtime.interface import is_damage
from sprawl.base.runtime.tasks import shielded
from sprawl.storage.files.segment import Segment
from sprawl.storage.files.tombstones import TombstoneTally
from sprawl.storage.files.transactions import TransactionIndexEntry

log_ = logging.getLogger(__name__)

_LONG: Final = struct.Struct(">Q")
_TWO_LONGS: Final = struct.Struct(">QQ")
_THREE_LONGS: Final = struct.Struct(">QQQ")
_ENTRY: Final = struct.Struct(">Qq")
_SEGMENT: Final = struct.Struct(">QQqq")
_ABORTED: Final = struct.Struct(">qqq")
_TOMBSTONES: Final = struct.Struct(">qqq?")
_KEY_LIMIT: Final = 1 << 63
_WRITTEN_KEY: Final = b"q" + _LONG.pack(_KEY_LIMIT - 1)
"""Key of the written checkpoint. It is in a range that `truncate_from` deletes, even in releases that predate it."""
_SPARSE_BYTES: Final = 1 << 20
"""Distance between indexed positions while the store is lagging."""

Change = tuple[bytes, bytes | None]


def log_id(topic_id: UUID, partition: int) -> bytes:
    return topic_id.bytes + partition.to_bytes(4, "big")


@dataclass(frozen=True, slots=True)
class SegmentSummary:
    """The size, end offset and largest timestamp of a closed segment."""

    size: int
    next_offset: int
    max_timestamp: int
    max_timestamp_base: int
    """Base offset of the batch with the largest timestamp."""

    @classmethod
    def of(cls, segment: Segment) -> SegmentSummary:
        return cls(segment.size, segment.next_offset, segment.max_timestamp, segment.max_timestamp_base)


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A recovery point, up to which the log is on stable storage and its index is complete."""

    offset: int
    segment: int
    """Base offset of the segment that `offset` lies in."""
    position: int
    max_timestamp: int
    max_timestamp_base: int
    """Base offset of the batch with `max_timestamp`, the segment's largest timestamp up to `position`."""
    epochs: tuple[tuple[int, int], ...]


class IndexStore:
    """The RocksDB store for all logs.

    If it fails, usually on a full disk, the logs continue without it and lookups scan more of their files, until
    `reopen` restores it. A `damaged` store appears empty and ignores writes, until its owner replaces it.
    """

    def __init__(
        self,
        open_store: Callable[[], KeyValueStore],
        in_thread: Callable[[Callable[[], None]], Coroutine[Any, Any, None]],
    ) -> None:
        """Opens the store. Raises `OSError`."""
        self._open = open_store
        self._in_thread = in_thread
        self._store = open_store()
        self._flushing: asyncio.Future[None] | None = None
        self.broken: str | None = None
        self.damaged: str | None = None
        """The error that showed that the store is corrupt. It is then also `broken`."""
        self.is_behind = False
        """True if writes piled up in memory at the latest write, because the disk is slow."""
        self.open_count = 1
        """How often the store has been opened. Reopening a broken store may lose its latest changes."""

    @property
    def busy(self) -> bool:
        """True while a flush is running, during which the store must not be closed."""
        return self._flushing is not None and not self._flushing.done()

    def get(self, key: bytes) -> bytes | None:
        try:
            return None if self.damaged else self._store.get(key)
        except OSError as error:
            self._on_read_error(error)
            return None

    def write(self, changes: Sequence[Change]) -> None:
        if self.damaged:
            return
        try:
            self._store.write(changes)
            self.is_behind = self._store.is_behind
        except OSError as error:
            self._mark_broken(error)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._until_damage(self._store.scan, start, end)

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._until_damage(self._store.scan_back, start, end)

    def _until_damage(
        self, scan: Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]], start: bytes, end: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        try:
            yield from () if self.damaged else scan(start, end)
        except OSError as error:
            self._on_read_error(error)

    def _on_read_error(self, error: OSError) -> None:
        if not is_damage(error):
            raise error
        self._mark_broken(error)

    def delete_range(self, start: bytes, end: bytes) -> None:
        if self.damaged:
            return
        try:
            self._store.delete_range(start, end)
        except OSError as error:
            self._mark_broken(error)

    async def flush(self) -> None:
        """Makes all earlier writes durable, unless the store is `broken` afterward.

        One flush runs at a time and serves all callers. It continues even if they are cancelled.
        """
        if self.broken is None:
            await self.try_flush()

    async def try_flush(self) -> None:
        """Flushes even a `broken` store, to wait out any hanging fsync that would block `reopen`."""
        if self._flushing is not None and not self._flushing.done():
            await asyncio.wait({self._flushing})
        if self._flushing is None or self._flushing.done():
            self._flushing = asyncio.ensure_future(self._in_thread(self._flush))
        await shielded(self._flushing)

    def _flush(self) -> None:
        try:
            self._store.flush()
        except OSError as error:
            self._mark_broken(error)

    def reopen(self) -> None:
        """Closes and reopens a broken store. Raises `OSError`."""
        self._close()
        self._store = self._open()
        self.broken = None
        self.damaged = None
        self.is_behind = False
        self.open_count += 1

    async def close(self) -> None:
        if self._flushing is not None and not self._flushing.done():
            await asyncio.wait({self._flushing})
        await self._in_thread(self._close)

    def _close(self) -> None:
        """Closes the store, even if it reports again that it cannot write its last changes."""
        try:
            self._store.close()
        except OSError as error:
            log_.warning("log index: cannot write the last changes, so the next start takes longer: %s", error)

    def _mark_broken(self, error: OSError) -> None:
        if is_damage(error):
            self.damaged = str(error)
        elif self.broken is None:
            log_.error("log index: write failed, so lookups take longer until it is reopened: %s", error)
        self.broken = str(error)


class LogIndex:
    """One log's part of the store."""

    def __init__(self, store: IndexStore, id_: bytes) -> None:
        self._store = store
        self._id = id_
        self._last_checkpoint: tuple[int, Checkpoint] | None = None
        """The value of `IndexStore.open_count` when the last checkpoint was written, and that checkpoint."""
        self._aborted_open_count = store.open_count
        """The value of `IndexStore.open_count` when the store last had all checkpointed aborted transactions."""
        self._scrubbed_ms: int | None = None
        """Cached time of the last scrub, or None until it is read. The scrubber polls it every minute."""
        self._last_sparse_slot = (-1, 0)
        """Segment and MiB of the latest position that was indexed while the store was lagging."""

    @property
    def broken(self) -> bool:
        """Returns whether the store has lost a write."""
        return self._store.broken is not None

    def write(self, changes: list[Change]) -> None:
        self._store.write(changes)

    def position_changes(self, segment: int, offset: int, position: int, timestamp_before: int) -> list[Change]:
        """Returns the changes that index a position. `timestamp_before` is the segment's largest earlier timestamp.

        Most positions are skipped while the store is lagging, so lookups then scan more batch headers.
        """
        if self._store.is_behind:
            sparse_slot = segment, position // _SPARSE_BYTES
            if sparse_slot == self._last_sparse_slot:
                return []
            self._last_sparse_slot = sparse_slot

        key = self._id + b"o" + _TWO_LONGS.pack(segment, offset)
        changes: list[Change] = [(key, _ENTRY.pack(position, timestamp_before))]
        if timestamp_before >= 0:
            key = self._id + b"t" + _THREE_LONGS.pack(segment, timestamp_before, offset)
            changes.append((key, _LONG.pack(position)))
        return changes

    def position_of(self, segment: int, offset: int) -> tuple[int, int]:
        """Returns a position at or before the batch that contains `offset`, and the offset expected there."""
        start = self._id + b"o" + _TWO_LONGS.pack(segment, 0)
        for key, value in self._store.scan_back(start, self._id + b"o" + _TWO_LONGS.pack(segment, offset + 1)):
            return int(_ENTRY.unpack(value)[0]), int(_LONG.unpack(key[-_LONG.size :])[0])
        return 0, segment

    def position_before(self, segment: int, timestamp: int) -> tuple[int, int]:
        """Returns a position from which to search for `timestamp`, and its offset. All earlier records are older."""
        start = self._id + b"t" + _THREE_LONGS.pack(segment, 0, 0)
        end = self._id + b"t" + _THREE_LONGS.pack(segment, max(timestamp, 0), 0)
        for key, value in self._store.scan_back(start, end):
            return int(_LONG.unpack(value)[0]), int(_LONG.unpack(key[-_LONG.size :])[0])
        return 0, segment

    def closed(self, segment: int, summary: SegmentSummary) -> list[Change]:
        return [(self._id + b"s" + _LONG.pack(segment), _SEGMENT.pack(*astuple(summary)))]

    def segment_started(self, segment: int, producers: bytes) -> list[Change]:
        return [(self._id + b"q" + _LONG.pack(segment), producers)]

    def producers_at(self, segment: int) -> bytes | None:
        """Returns the producer states at the segment's start, or None if they were not stored."""
        return self._store.get(self._id + b"q" + _LONG.pack(segment))

    def summary(self, segment: int) -> SegmentSummary | None:
        packed = self._store.get(self._id + b"s" + _LONG.pack(segment))
        return None if packed is None else SegmentSummary(*_SEGMENT.unpack(packed))

    def summaries_before(self, segment: int) -> dict[int, SegmentSummary]:
        """Returns the earlier segments by base offset, in ascending order."""
        return _summaries(self._store.scan(self._id + b"s", self._id + b"s" + _LONG.pack(segment)))

    def forget_segment(self, segment: int) -> None:
        self._store.write([(self._id + kind + _LONG.pack(segment), None) for kind in (b"s", b"q", b"n")])
        self.forget_positions(segment)

    def forget_positions(self, segment: int) -> None:
        """Removes a segment's positions, so that lookups scan it from the start."""
        for kind, start, end in (
            (b"o", _TWO_LONGS.pack(segment, 0), _TWO_LONGS.pack(segment, _KEY_LIMIT)),
            (b"t", _THREE_LONGS.pack(segment, 0, 0), _THREE_LONGS.pack(segment, _KEY_LIMIT, 0)),
        ):
            self._store.delete_range(self._id + kind + start, self._id + kind + end)

    def swapping(self, segment: int, summary: SegmentSummary) -> None:
        """Records that another file is replacing the segment, or has replaced it."""
        self._store.write([(self._id + b"n" + _LONG.pack(segment), _SEGMENT.pack(*astuple(summary)))])

    def swapped(self, segment: int) -> list[Change]:
        """Returns the change that marks a segment's replacement as complete and indexed."""
        return [(self._id + b"n" + _LONG.pack(segment), None)]

    def swaps(self) -> dict[int, SegmentSummary]:
        """Returns unfinished replacements by segment."""
        return _summaries(self._store.scan_back(self._id + b"n", self._id + b"n" + _LONG.pack(_KEY_LIMIT)))

    def aborted(self, transaction: TransactionIndexEntry) -> Change:
        numbers = transaction.producer_id, transaction.first_offset, transaction.last_stable_offset
        return self._id + b"a" + _LONG.pack(transaction.last_offset), _ABORTED.pack(*numbers)

    def aborted_from(self, offset: int, until: int, count: int) -> list[TransactionIndexEntry]:
        """Returns the first `count` transactions whose abort markers are from `offset` up to `until`, exclusive."""
        found: list[TransactionIndexEntry] = []
        start = self._id + b"a" + _LONG.pack(offset)
        end = self._id + b"a" + _LONG.pack(until)
        for key, value in islice(self._store.scan(start, end), count):
            producer_id, first_offset, stable = _ABORTED.unpack(value)
            found.append(TransactionIndexEntry(producer_id, first_offset, _LONG.unpack(key[-_LONG.size :])[0], stable))
        return found

    def forget_aborted(self, markers: Iterable[int]) -> None:
        self._store.write([(self._id + b"a" + _LONG.pack(offset), None) for offset in markers])

    def forget_aborted_before(self, offset: int) -> None:
        self._store.delete_range(self._id + b"a" + _LONG.pack(0), self._id + b"a" + _LONG.pack(offset))

    def compacted_until(self) -> int:
        """Returns the offset up to which the log is compacted, or 0."""
        recorded = self._store.get(self._id + b"d")
        return 0 if recorded is None else int(_LONG.unpack(recorded)[0])

    def high_watermark(self) -> tuple[int, int]:
        """Returns the stored high watermark and the leader epoch of the record before it, or (0, -1)."""
        stored = self._store.get(self._id + b"h")
        return (0, -1) if stored is None else _ENTRY.unpack(stored)

    def committed(self, high_watermark: int, epoch: int) -> Change:
        return self._id + b"h", _ENTRY.pack(high_watermark, epoch)

    def scrubbed_ms(self) -> int:
        """Returns the time of the last complete scrub, or 0 if there has been none."""
        if self._scrubbed_ms is None:
            recorded = self._store.get(self._id + b"v")
            self._scrubbed_ms = 0 if recorded is None else int(_LONG.unpack(recorded)[0])
        return self._scrubbed_ms

    def mark_scrubbed(self, now_ms: int) -> None:
        self._scrubbed_ms = now_ms
        self._store.write([(self._id + b"v", _LONG.pack(now_ms))])

    def mark_compacted(self, until: int) -> None:
        self._store.write([(self._id + b"d", _LONG.pack(until))])

    def forget_compacted(self, offset: int) -> None:
        """Restarts compaction at `offset`, because later records may come from another replica."""
        if self.compacted_until() > offset:
            self.mark_compacted(offset)

    def tombstones(self) -> list[TombstoneSpan]:
        return [TombstoneSpan(*span) for span in _TOMBSTONES.iter_unpack(self._store.get(self._id + b"e") or b"")]

    def mark_tombstones(self, tally: TombstoneTally) -> None:
        spans = b"".join(_TOMBSTONES.pack(*astuple(span)) for span in tally.after(self.tombstones()))
        self._store.write([(self._id + b"e", spans or None)])

    def truncate_from(self, segment: int, offset: int) -> None:
        """Removes the entries from `offset` onward, which is in `segment`. The checkpoint is unchanged."""
        self._last_checkpoint = None

        start = self._id + b"o" + _TWO_LONGS.pack(segment, offset)
        end = self._id + b"o" + _TWO_LONGS.pack(segment, _KEY_LIMIT)
        by_time: list[Change] = []
        for key, value in self._store.scan_back(start, end):
            entry_offset = _TWO_LONGS.unpack_from(key, len(self._id) + 1)[1]
            timestamp = _ENTRY.unpack(value)[1]
            if timestamp >= 0:
                by_time.append((self._id + b"t" + _THREE_LONGS.pack(segment, timestamp, entry_offset), None))
        self._store.write(by_time)

        next_segment = _LONG.pack(segment + 1)
        for kind, first in (
            (b"o", _TWO_LONGS.pack(segment, offset)),
            (b"t", next_segment),
            (b"s", _LONG.pack(segment)),
            (b"n", next_segment),
            (b"q", next_segment),
            (b"a", _LONG.pack(offset)),
        ):
            self._store.delete_range(self._id + kind + first, self._id + kind + _LONG.pack(_KEY_LIMIT))

    def offset_at(self, segment: int, position: int) -> int:
        """Returns the offset of the nearest indexed batch at or before `position` in the segment."""
        start = self._id + b"o" + _TWO_LONGS.pack(segment, 0)
        end = self._id + b"o" + _TWO_LONGS.pack(segment, _KEY_LIMIT)
        for key, value in self._store.scan_back(start, end):
            if _ENTRY.unpack(value)[0] <= position:
                return int(_TWO_LONGS.unpack_from(key, len(self._id) + 1)[1])
        return segment

    async def flush(self) -> None:
        """Makes all writes durable, unless the store is `broken` afterward."""
        await self._store.flush()

    @property
    def has_checkpoint(self) -> bool:
        """Returns True if the store has the last checkpoint that was written."""
        return self._last_checkpoint is not None and self._last_checkpoint[0] == self._store.open_count

    def has(self, checkpoint: Checkpoint) -> bool:
        """Returns whether this is the last checkpoint that was written, so that the log has not changed since."""
        return self._last_checkpoint == (self._store.open_count, checkpoint)

    def confirm(self, checkpoint: Checkpoint) -> None:
        """Records that the previous process's last checkpoint is still valid, with no index entries after it."""
        self._last_checkpoint = (self._store.open_count, checkpoint)

    def checkpoint(self, checkpoint: Checkpoint, producers: bytes, aborted: Iterable[TransactionIndexEntry]) -> None:
        """Writes a checkpoint. `aborted` has all transactions up to it, which are rewritten if the store has failed."""
        open_count = self._store.open_count
        if self._aborted_open_count != open_count:
            self._store.write([self.aborted(transaction) for transaction in aborted])

        text = msgspec.json.encode(checkpoint)
        self._store.write([(self._id + b"c", text), (self._id + b"p", producers), (self._id + _WRITTEN_KEY, None)])
        if self.broken:
            self._last_checkpoint = None
        else:
            self._last_checkpoint = (open_count, checkpoint)
            self._aborted_open_count = open_count

    def last_checkpoint(self) -> tuple[Checkpoint, bytes] | None:
        text = self._store.get(self._id + b"c")
        producers = self._store.get(self._id + b"p")
        if text is None or producers is None:
            return None
        try:
            return _parse_checkpoint(json.loads(text)), producers
        except ValueError, TypeError, KeyError:
            return None  # damaged, or from another version: recovery derives it from the log

    def mark_written(self, checkpoint: Checkpoint, producers: bytes, page_cache_id: str) -> None:
        """Stores a checkpoint up to which the log is written but not fsynced.

        `page_cache_id` identifies the host's boot and the directory, because only that page cache has these bytes. The
        next checkpoint replaces it.
        """
        if self._aborted_open_count == self._store.open_count:
            text = msgspec.json.encode({"place": page_cache_id, **msgspec.to_builtins(checkpoint)})
            self._store.write([(self._id + _WRITTEN_KEY, text + b"\n" + producers)])

    def written_checkpoint(self, page_cache_id: str) -> tuple[Checkpoint, bytes] | None:
        """Returns the checkpoint and producer states of `mark_written`, or None if this page cache has none."""
        text, _, producers = (self._store.get(self._id + _WRITTEN_KEY) or b"").partition(b"\n")
        try:
            fields = json.loads(text)
            return (_parse_checkpoint(fields), producers) if fields.pop("place") == page_cache_id else None
        except ValueError, TypeError, KeyError:
            return None

    def forget_written(self) -> None:
        """Removes the written checkpoint after writes may have been lost, so that the next startup verifies them."""
        self._store.write([(self._id + _WRITTEN_KEY, None)])

    def invalidate_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Keeps the checkpoint only as evidence of the log's end. It gets a position that matches no file."""
        self._store.write([(self._id + b"c", msgspec.json.encode(replace(checkpoint, position=_KEY_LIMIT - 1)))])

    def forget_checkpoints(self) -> None:
        """Removes all checkpoints, so that the next startup reads the whole log."""
        self._last_checkpoint = None
        self._store.write([(self._id + key, None) for key in (b"c", b"p", _WRITTEN_KEY)])

    def forget(self) -> None:
        self._last_checkpoint = None
        self._store.delete_range(self._id, self._id + b"\xff")


def _summaries(entries: Iterable[tuple[bytes, bytes]]) -> dict[int, SegmentSummary]:
    return {_LONG.unpack(key[-_LONG.size :])[0]: SegmentSummary(*_SEGMENT.unpack(value)) for key, value in entries}


def _parse_checkpoint(fields: dict[str, Any]) -> Checkpoint:
    """Builds a checkpoint from its JSON fields. Raises `ValueError`, `TypeError` and `KeyError`."""
    fields["epochs"] = tuple((int(epoch), int(start)) for epoch, start in fields["epochs"])
    return Checkpoint(**fields)
