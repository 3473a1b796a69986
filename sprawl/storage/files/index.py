"""The index beside the logs: what is looked up by key, in one RocksDB store for all logs of a data directory.

In and out: positions by offset and by time, facts about closed segments, checkpoints. All of it can be derived from the
segment files. After a power failure its newest part may be missing; `log/recovery.py` reads the files from the last
checkpoint on. Keys are the log's id (topic id and partition, 20 bytes), a letter for the kind, and big-endian numbers:

    o segment, offset      -> position, largest timestamp before it     sparse, about one each index.interval.bytes
    t segment, timestamp, offset -> position                            the same places, by time
    q segment              -> producer states where it begins
    s segment              -> size, next offset, largest timestamp and the base offset of the batch that has it
    n segment              -> the same of the file that takes the segment's place: a swap is under way
    d                      -> up to where the log is compacted
    e                      -> the tombstones that compaction has kept and removed (`TombstoneSpan`)
    a marker's offset      -> an aborted transaction: producer id, first offset, last stable offset
    h                      -> high watermark, and the leader epoch of the record before it
    v                      -> when all closed segments were last found sound, in milliseconds
    c                      -> JSON: checkpoint (see `Checkpoint`)
    p                      -> producer states as of the checkpoint
    q 2^63 - 1             -> JSON, a line feed and producer states: the written checkpoint (see `note_written`)
"""

from __future__ import annotations

import asyncio
import json
import logging
import struct
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from dataclasses import asdict, astuple, dataclass
from itertools import islice
from typing import Any, Final
from uuid import UUID

from sprawl.base.contract.unread import TombstoneSpan
from sprawl.base.runtime import KeyValueStore
from sprawl.storage.files.segment import Segment
from sprawl.storage.files.tombstones import TombstoneTally
from sprawl.storage.files.transactions import TransactionIndexEntry

log_ = logging.getLogger("sprawl.storage.index")

_LONG: Final = struct.Struct(">Q")
_TWO: Final = struct.Struct(">QQ")
_THREE: Final = struct.Struct(">QQQ")
_ENTRY: Final = struct.Struct(">Qq")
_SEGMENT: Final = struct.Struct(">QQqq")
_ABORTED: Final = struct.Struct(">qqq")
_TOMBSTONES: Final = struct.Struct(">qqq?")
_LIMIT: Final = 1 << 63
_WRITTEN: Final = b"q" + _LONG.pack(_LIMIT - 1)
"""Key of the written checkpoint. `forget_behind` deletes it, also that of releases that do not know it."""
_SPARSE_BYTES: Final = 1 << 20
"""Distance of positions while the store is behind."""

Change = tuple[bytes, bytes | None]


def log_id(topic_id: UUID, partition: int) -> bytes:
    return topic_id.bytes + partition.to_bytes(4, "big")


@dataclass(frozen=True, slots=True)
class SegmentFacts:
    """Extent of a closed segment."""

    size: int
    next_offset: int
    max_timestamp: int
    max_timestamp_base: int
    """Base offset of the batch with the largest timestamp."""

    @classmethod
    def of(cls, segment: Segment) -> SegmentFacts:
        return cls(segment.size, segment.next_offset, segment.max_timestamp, segment.max_timestamp_base)


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Up to where a log was known to be on stable storage and the index to be complete."""

    offset: int
    segment: int
    """Base offset of the segment that `offset` lies in."""
    position: int
    max_timestamp: int
    max_timestamp_base: int
    """Largest timestamp of that segment up to `position`, and its batch."""
    epochs: tuple[tuple[int, int], ...]


class IndexStore:
    """The store of all logs. It may fail, usually on a full disk. The logs then continue without it: look-ups become
    longer walks through the files. `reopen` mends it."""

    def __init__(
        self,
        open_store: Callable[[], KeyValueStore],
        in_thread: Callable[[Callable[[], None]], Coroutine[Any, Any, None]],
    ) -> None:
        """Raises `OSError`."""
        self._open = open_store
        self._in_thread = in_thread
        self._store = open_store()
        self._flushing: asyncio.Future[None] | None = None
        self.broken: str | None = None
        self.is_behind = False
        """True if writes piled up in memory at the latest write, because the disk is slow."""
        self.openings = 1
        """The last changes of a store that broke may be missing once it is open again."""

    @property
    def busy(self) -> bool:
        """A flush is under way: the store may not be closed under it."""
        return self._flushing is not None and not self._flushing.done()

    def get(self, key: bytes) -> bytes | None:
        return self._store.get(key)

    def write(self, changes: Sequence[Change]) -> None:
        try:
            self._store.write(changes)
            self.is_behind = self._store.is_behind
        except OSError as error:
            self._note(error)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._store.scan(start, end)

    def scan_back(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._store.scan_back(start, end)

    def delete_range(self, start: bytes, end: bytes) -> None:
        try:
            self._store.delete_range(start, end)
        except OSError as error:
            self._note(error)

    async def flush(self) -> None:
        """Everything written before this call survives a crash, unless the store is `broken` afterwards.

        Only one runs at a time, and serves all callers. It continues if they are cancelled.
        """
        if self.broken is None:
            await self.try_flush()

    async def try_flush(self) -> None:
        """Flushes also a store that is `broken`. This waits out hanging syncs, which would block `reopen`."""
        if self._flushing is not None and not self._flushing.done():
            await asyncio.wait({self._flushing})
        if self._flushing is None or self._flushing.done():
            self._flushing = asyncio.ensure_future(self._in_thread(self._flush))
        await asyncio.shield(self._flushing)

    def _flush(self) -> None:
        try:
            self._store.flush()
        except OSError as error:
            self._note(error)

    def reopen(self) -> None:
        """Raises `OSError`."""
        self._close()
        self._store = self._open()
        self.broken = None
        self.is_behind = False
        self.openings += 1

    async def close(self) -> None:
        if self._flushing is not None and not self._flushing.done():
            await asyncio.wait({self._flushing})
        await self._in_thread(self._close)

    def _close(self) -> None:
        """A store that cannot write its last changes reports this again, and is closed anyway."""
        try:
            self._store.close()
        except OSError as error:
            log_.warning("index of the logs: last changes not written, the next start takes longer: %s", error)

    def _note(self, error: OSError) -> None:
        if self.broken is None:
            log_.error("index of the logs: not written, lookups take longer until it is open again: %s", error)
        self.broken = str(error)


class LogIndex:
    """One log's part of the store."""

    def __init__(self, store: IndexStore, id_: bytes) -> None:
        self._store = store
        self._id = id_
        self._written: tuple[int, Checkpoint] | None = None
        """The last checkpoint, and in which opening of the store it was written."""
        self._complete_in = store.openings
        """Opening of the store in which it has all aborted transactions up to the last checkpoint."""
        self._scrubbed_ms: int | None = None
        """None until it was read: the scrubber asks each minute for each log."""
        self._sparse_place = (-1, 0)
        """Segment and MiB of the latest position that was noted while the store was behind."""

    @property
    def broken(self) -> bool:
        """Returns whether the store lacks something that was written."""
        return self._store.broken is not None

    def write(self, changes: list[Change]) -> None:
        self._store.write(changes)

    def place(self, segment: int, offset: int, position: int, timestamp_before: int) -> list[Change]:
        """`timestamp_before`: the largest timestamp in the segment before `position`.

        Leaves most positions out while the store is behind. Lookups then read more headers of the segment."""
        if self._store.is_behind:
            sparse_place = segment, position // _SPARSE_BYTES
            if sparse_place == self._sparse_place:
                return []
            self._sparse_place = sparse_place
        changes: list[Change] = [
            (self._id + b"o" + _TWO.pack(segment, offset), _ENTRY.pack(position, timestamp_before))
        ]
        if timestamp_before >= 0:
            changes.append((self._id + b"t" + _THREE.pack(segment, timestamp_before, offset), _LONG.pack(position)))
        return changes

    def place_of(self, segment: int, offset: int) -> tuple[int, int]:
        """A position in the segment at or before the batch that holds `offset`, and the offset that is due there."""
        start = self._id + b"o" + _TWO.pack(segment, 0)
        for key, value in self._store.scan_back(start, self._id + b"o" + _TWO.pack(segment, offset + 1)):
            return int(_ENTRY.unpack(value)[0]), int(_LONG.unpack(key[-_LONG.size :])[0])
        return 0, segment

    def place_before(self, segment: int, timestamp: int) -> tuple[int, int]:
        """Returns, as `place_of`, a position before which the segment has no record of `timestamp` or newer."""
        start = self._id + b"t" + _THREE.pack(segment, 0, 0)
        for key, value in self._store.scan_back(start, self._id + b"t" + _THREE.pack(segment, max(timestamp, 0), 0)):
            return int(_LONG.unpack(value)[0]), int(_LONG.unpack(key[-_LONG.size :])[0])
        return 0, segment

    def closed(self, segment: int, facts: SegmentFacts) -> list[Change]:
        return [(self._id + b"s" + _LONG.pack(segment), _SEGMENT.pack(*astuple(facts)))]

    def began(self, segment: int, producers: bytes) -> list[Change]:
        return [(self._id + b"q" + _LONG.pack(segment), producers)]

    def producers_at(self, segment: int) -> bytes | None:
        """Returns the producer states at the beginning of the segment; None if they were not noted."""
        return self._store.get(self._id + b"q" + _LONG.pack(segment))

    def facts(self, segment: int) -> SegmentFacts | None:
        packed = self._store.get(self._id + b"s" + _LONG.pack(segment))
        return None if packed is None else SegmentFacts(*_SEGMENT.unpack(packed))

    def closed_before(self, segment: int) -> list[int]:
        """Returns the base offsets of earlier segments, in ascending order."""
        found = self._store.scan(self._id + b"s", self._id + b"s" + _LONG.pack(segment))
        return [_LONG.unpack(key[-_LONG.size :])[0] for key, _ in found]

    def forget_segment(self, segment: int) -> None:
        self._store.write([(self._id + kind + _LONG.pack(segment), None) for kind in (b"s", b"q", b"n")])
        self.forget_places(segment)

    def forget_places(self, segment: int) -> None:
        """Look-ups in the segment begin at its beginning."""
        for kind, start, end in (
            (b"o", _TWO.pack(segment, 0), _TWO.pack(segment, _LIMIT)),
            (b"t", _THREE.pack(segment, 0, 0), _THREE.pack(segment, _LIMIT, 0)),
        ):
            self._store.delete_range(self._id + kind + start, self._id + kind + end)

    def swapping(self, segment: int, facts: SegmentFacts) -> None:
        """Another file takes the segment's place, or has taken it."""
        self._store.write([(self._id + b"n" + _LONG.pack(segment), _SEGMENT.pack(*astuple(facts)))])

    def swapped(self, segment: int) -> list[Change]:
        """The segment's places are complete again."""
        return [(self._id + b"n" + _LONG.pack(segment), None)]

    def swaps(self) -> dict[int, SegmentFacts]:
        """Returns unfinished replacements by segment."""
        found = self._store.scan_back(self._id + b"n", self._id + b"n" + _LONG.pack(_LIMIT))
        return {_LONG.unpack(key[-_LONG.size :])[0]: SegmentFacts(*_SEGMENT.unpack(value)) for key, value in found}

    def aborted(self, transaction: TransactionIndexEntry) -> Change:
        numbers = transaction.producer_id, transaction.first_offset, transaction.last_stable_offset
        return self._id + b"a" + _LONG.pack(transaction.last_offset), _ABORTED.pack(*numbers)

    def aborted_from(self, offset: int, until: int, count: int) -> list[TransactionIndexEntry]:
        """Returns the first `count` transactions whose abort markers are from `offset` up to `until`, exclusive."""
        found: list[TransactionIndexEntry] = []
        start, end = self._id + b"a" + _LONG.pack(offset), self._id + b"a" + _LONG.pack(until)
        for key, value in islice(self._store.scan(start, end), count):
            producer_id, first_offset, stable = _ABORTED.unpack(value)
            found.append(TransactionIndexEntry(producer_id, first_offset, _LONG.unpack(key[-_LONG.size :])[0], stable))
        return found

    def forget_aborted(self, markers: Iterable[int]) -> None:
        self._store.write([(self._id + b"a" + _LONG.pack(offset), None) for offset in markers])

    def forget_aborted_before(self, offset: int) -> None:
        self._store.delete_range(self._id + b"a" + _LONG.pack(0), self._id + b"a" + _LONG.pack(offset))

    def compacted_until(self) -> int:
        """0 where nothing is noted."""
        noted = self._store.get(self._id + b"d")
        return 0 if noted is None else int(_LONG.unpack(noted)[0])

    def high_watermark(self) -> tuple[int, int]:
        """Returns the stored high watermark, and the leader epoch of the record before it; (0, -1) if there is none."""
        stored = self._store.get(self._id + b"h")
        return (0, -1) if stored is None else _ENTRY.unpack(stored)

    def committed(self, high_watermark: int, epoch: int) -> Change:
        return self._id + b"h", _ENTRY.pack(high_watermark, epoch)

    def scrubbed_ms(self) -> int:
        """0: never."""
        if self._scrubbed_ms is None:
            noted = self._store.get(self._id + b"v")
            self._scrubbed_ms = 0 if noted is None else int(_LONG.unpack(noted)[0])
        return self._scrubbed_ms

    def note_scrubbed(self, now_ms: int) -> None:
        self._scrubbed_ms = now_ms
        self._store.write([(self._id + b"v", _LONG.pack(now_ms))])

    def note_compacted(self, until: int) -> None:
        self._store.write([(self._id + b"d", _LONG.pack(until))])

    def forget_compacted(self, offset: int) -> None:
        """Lets compaction begin at `offset` again, because records from there on may come from another replica."""
        if self.compacted_until() > offset:
            self.note_compacted(offset)

    def tombstones(self) -> list[TombstoneSpan]:
        return [TombstoneSpan(*span) for span in _TOMBSTONES.iter_unpack(self._store.get(self._id + b"e") or b"")]

    def note_tombstones(self, tally: TombstoneTally) -> None:
        spans = b"".join(_TOMBSTONES.pack(*astuple(span)) for span in tally.after(self.tombstones()))
        self._store.write([(self._id + b"e", spans or None)])

    def forget_behind(self, segment: int, offset: int) -> None:
        """Forgets the log from `offset` on, which `segment` holds. The checkpoint stays as it is."""
        self._written = None
        start, end = self._id + b"o" + _TWO.pack(segment, offset), self._id + b"o" + _TWO.pack(segment, _LIMIT)
        by_time: list[Change] = []
        for key, value in self._store.scan_back(start, end):
            at = _TWO.unpack_from(key, len(self._id) + 1)[1]
            timestamp = _ENTRY.unpack(value)[1]
            if timestamp >= 0:
                by_time.append((self._id + b"t" + _THREE.pack(segment, timestamp, at), None))
        self._store.write(by_time)
        following = _LONG.pack(segment + 1)
        for kind, first in (
            (b"o", _TWO.pack(segment, offset)),
            (b"t", following),
            (b"s", _LONG.pack(segment)),
            (b"n", following),
            (b"q", following),
            (b"a", _LONG.pack(offset)),
        ):
            self._store.delete_range(self._id + kind + first, self._id + kind + _LONG.pack(_LIMIT))

    def offset_at(self, segment: int, position: int) -> int:
        """The offset of a batch of the segment that lies at `position` or before; the nearest that is known."""
        start, end = self._id + b"o" + _TWO.pack(segment, 0), self._id + b"o" + _TWO.pack(segment, _LIMIT)
        for key, value in self._store.scan_back(start, end):
            if _ENTRY.unpack(value)[0] <= position:
                return int(_TWO.unpack_from(key, len(self._id) + 1)[1])
        return segment

    async def flush(self) -> None:
        """Makes everything written survive a crash, unless the store is `broken` then."""
        await self._store.flush()

    @property
    def has_checkpoint(self) -> bool:
        """Returns True if the store has the last checkpoint that was written."""
        return self._written is not None and self._written[0] == self._store.openings

    def has(self, checkpoint: Checkpoint) -> bool:
        """Returns whether this checkpoint is the last that was written. The log has not changed since then."""
        return self._written == (self._store.openings, checkpoint)

    def confirm(self, checkpoint: Checkpoint) -> None:
        """The last checkpoint of the former process is still true, and nothing in the index lies behind it."""
        self._written = (self._store.openings, checkpoint)

    def checkpoint(self, checkpoint: Checkpoint, producers: bytes, aborted: Iterable[TransactionIndexEntry]) -> None:
        """`aborted`: all up to the checkpoint. They are written again if the store has broken since the last one."""
        openings = self._store.openings
        if self._complete_in != openings:
            self._store.write([self.aborted(each) for each in aborted])
        text = json.dumps(asdict(checkpoint), separators=(",", ":")).encode()
        self._store.write([(self._id + b"c", text), (self._id + b"p", producers), (self._id + _WRITTEN, None)])
        if self.broken:
            self._written = None
        else:
            self._written, self._complete_in = (openings, checkpoint), openings

    def last_checkpoint(self) -> tuple[Checkpoint, bytes] | None:
        text, producers = self._store.get(self._id + b"c"), self._store.get(self._id + b"p")
        if text is None or producers is None:
            return None
        try:
            return _checkpoint(json.loads(text)), producers
        except (ValueError, TypeError, KeyError):
            return None  # damaged, or from another version: recovery derives it from the log

    def note_written(self, checkpoint: Checkpoint, producers: bytes, place: str) -> None:
        """Notes a checkpoint up to which the log is written, but not synced.

        `place` names the run of the machine and the directory: only there does the page cache have these bytes. The
        next checkpoint replaces it.
        """
        if self._complete_in == self._store.openings:
            text = json.dumps({"place": place, **asdict(checkpoint)}, separators=(",", ":")).encode()
            self._store.write([(self._id + _WRITTEN, text + b"\n" + producers)])

    def written_checkpoint(self, place: str) -> tuple[Checkpoint, bytes] | None:
        """Returns the checkpoint of `note_written`, and the producer states; None if there is none for `place`."""
        text, _, producers = (self._store.get(self._id + _WRITTEN) or b"").partition(b"\n")
        try:
            fields = json.loads(text)
            return (_checkpoint(fields), producers) if fields.pop("place") == place else None
        except (ValueError, TypeError, KeyError):
            return None

    def forget_written(self) -> None:
        """The files may not have what was written: the next start verifies everything behind the last checkpoint."""
        self._store.write([(self._id + _WRITTEN, None)])

    def forget_checkpoints(self) -> None:
        """Lets the next start read the whole log."""
        self._written = None
        self._store.write([(self._id + key, None) for key in (b"c", b"p", _WRITTEN)])

    def forget(self) -> None:
        self._written = None
        self._store.delete_range(self._id, self._id + b"\xff")


def _checkpoint(fields: dict[str, Any]) -> Checkpoint:
    """Raises `ValueError`, `TypeError` and `KeyError`."""
    fields["epochs"] = tuple((int(epoch), int(start)) for epoch, start in fields["epochs"])
    return Checkpoint(**fields)
