"""Indexes the waiting records of one partition by due time, in a key-value store.

The store holds whole records, because records that are due together may be anywhere in the log, including the cloud
tier. Memory holds only counts per hour and per block of offsets. Each new leader rebuilds the index from the log.

Keys start with the topic ID and the partition, followed by a letter and big-endian numbers:

    d due time, order, offset  -> codec, record
    k digest of a record's key -> due time, order, offset of the waiting record with this key, if the topic is compacted
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.base.runtime import KeyValueStore
from sprawl.broker.partitions.delayed_records import first_refusal_ms
from sprawl_protocol.records import read_varint

_PLACE: Final = struct.Struct(">QQQ")
_BLOCK: Final = 4096
_HOUR_MS: Final = 3_600_000
_DIGEST_BYTES: Final = 16
_RECORD_OVERHEAD: Final = 16
"""Maximum size of a record's length, attributes, timestamp and offset within a batch."""

Change = tuple[bytes, bytes | None]


class DuePlace(NamedTuple):
    """A record's position in the delivery order."""

    due_ms: int
    order: int
    """Offset at which the record was written first."""


class DelayedRecord(NamedTuple):
    place: DuePlace
    offset: int
    codec: int
    """Codec of the record's batch."""
    rest: bytes
    """Key, value and headers, encoded as in a batch."""

    @property
    def size(self) -> int:
        """Returns an upper bound on the record's size in a batch."""
        return len(self.rest) + _RECORD_OVERHEAD

    @property
    def first_refusal_ms(self) -> int | None:
        """Returns the time at which the target first rejected the record; None if it never has."""
        return first_refusal_ms(self.rest)

    @property
    def key(self) -> bytes | None:
        size, at = read_varint(self.rest, 0)
        return None if size < 0 else self.rest[at : at + size]

    @property
    def has_value(self) -> bool:
        size, at = read_varint(self.rest, 0)
        return read_varint(self.rest, at + max(size, 0))[0] >= 0


class DelayIndex:
    def __init__(self, store: KeyValueStore, topic_id: UUID, partition: int, *, compacted: bool) -> None:
        """Creates an empty index. If `compacted`, a record replaces the waiting record with the same key."""
        self._store = store
        self._id = topic_id.bytes + partition.to_bytes(4, "big")
        self._compacted = compacted
        self._blocks: Counter[int] = Counter()
        """Number of waiting records by block of offsets."""
        self.hours: Final[Counter[int]] = Counter()
        """Number of waiting records by the start of the hour in which they are due."""
        self.postponed = 0
        """Number of waiting records that the target has rejected."""
        self.forget()

    def __len__(self) -> int:
        return self._blocks.total()

    def __contains__(self, record: DelayedRecord) -> bool:
        return self._store.get(self._id + b"d" + _PLACE.pack(*record.place, record.offset)) is not None

    @property
    def is_behind(self) -> bool:
        """True while added records pile up in memory, because the disk is slow."""
        return self._store.is_behind

    def forget(self) -> None:
        self._blocks.clear()
        self.hours.clear()
        self.postponed = 0
        self._store.delete_range(self._id, self._id + b"\xff")

    def add(self, records: Iterable[DelayedRecord]) -> None:
        changes: list[Change] = []
        for record in records:
            self._blocks[record.offset // _BLOCK] += 1
            self.hours[hour_of(record.place.due_ms)] += 1
            self.postponed += record.first_refusal_ms is not None
            place = _PLACE.pack(*record.place, record.offset)
            changes.append((self._id + b"d" + place, bytes((record.codec,)) + record.rest))
            if self._compacted and record.key is not None:
                changes.append((self._name_of(record.key), place))
        self._store.write(changes)

    def remove(self, records: Iterable[DelayedRecord]) -> None:
        changes: list[Change] = []
        for record in records:
            self.postponed -= record.first_refusal_ms is not None
            changes += self._without(_PLACE.pack(*record.place, record.offset))
            if self._compacted and record.key is not None:
                changes.append((self._name_of(record.key), None))
        self._store.write(changes)

    def cancel(self, key: bytes) -> None:
        """Removes the waiting record with this key, if there is one."""
        name = self._name_of(key)
        place = self._store.get(name)
        if place is not None:
            if self.postponed and (stored := self._store.get(self._id + b"d" + place)) is not None:
                self.postponed -= first_refusal_ms(stored[1:]) is not None
            self._store.write([*self._without(place), (name, None)])

    def due(self, after: DuePlace, until_ms: int) -> Iterator[DelayedRecord]:
        """Yields the due records after a position, in order.

        Starting there avoids RocksDB's slow scan over the deleted records before it.
        """
        kind = self._id + b"d"
        start, end = (_PLACE.pack(max(after.due_ms, 0), after.order + 1, 0), _PLACE.pack(until_ms + 1, 0, 0))
        for key, value in self._store.scan(kind + start, kind + end):
            due_ms, order, offset = _PLACE.unpack_from(key, len(kind))
            yield DelayedRecord(DuePlace(due_ms, order), offset, value[0], value[1:])

    def before(self, offset: int) -> int:
        """Returns the number of waiting records before an offset. It may include some after that offset."""
        return sum(count for block, count in self._blocks.items() if block * _BLOCK < offset)

    def first_offset(self) -> int | None:
        """Returns an offset before all waiting records, and close to the first; None if none waits."""
        return min(self._blocks) * _BLOCK if self._blocks else None

    def _name_of(self, key: bytes) -> bytes:
        return self._id + b"k" + blake2b(key, digest_size=_DIGEST_BYTES).digest()

    def _without(self, place: bytes) -> list[Change]:
        due_ms, _, offset = _PLACE.unpack(place)
        for counts, key in ((self._blocks, offset // _BLOCK), (self.hours, hour_of(due_ms))):
            counts[key] -= 1
            if not counts[key]:
                del counts[key]
        return [(self._id + b"d" + place, None)]


def hour_of(due_ms: int) -> int:
    return due_ms - due_ms % _HOUR_MS
