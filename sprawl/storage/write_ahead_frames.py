"""The format of the write-ahead log: frames in lap files, and the rule that tells a torn end from damage. No I/O.

A lap is one use of a file, from its first byte on. The file's name has the lap's number and its random salt. A frame is
one write:

    salt, checksum, number of entries, synced lap, synced size      the head
    key, segment, position, size, checksum                          one row for each entry
    the bytes of all entries
    salt

The head's checksum covers the rest of the head and the rows. Frames of earlier laps have another salt, and producers
cannot know the salt. So a search for the salt finds all frames of the lap, also behind damage, and nothing else.

Wrong bytes are damage if they are proven to have been whole. A later frame proves that with the size that was synced
when it was written. Without a power failure, any later salt proves it. All other wrong bytes are a torn end.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from crc32c import crc32c

from sprawl.runtime import Buffer

SALT_BYTES: Final = 8
_CHECKSUM: Final = struct.Struct(">I")
_COUNTS: Final = struct.Struct(">IQQ")
_HEAD_BYTES: Final = SALT_BYTES + _CHECKSUM.size + _COUNTS.size
_ROW: Final = struct.Struct(">28sqqII")
_NAME: Final = re.compile(r"(\d{10,})-([0-9a-f]{16})-([0-9a-f]{8})\.wal")

Entry = tuple[bytes, int, int, Buffer]
"""Batches of one log: its key (log id and generation), the base offset of their segment, their position, their bytes.
A plain tuple, because a node makes one for nearly each batch."""


class LapName(NamedTuple):
    number: int
    salt: bytes
    boot: int
    """Checksum of the boot id of the machine that writes the lap."""

    def __str__(self) -> str:
        return f"{self.number:010d}-{self.salt.hex()}-{self.boot:08x}.wal"

    @classmethod
    def parse(cls, name: str) -> LapName | None:
        match = _NAME.fullmatch(name)
        return None if match is None else cls(int(match[1]), bytes.fromhex(match[2]), int(match[3], 16))


class Synced(NamedTuple):
    """The first `size` bytes of a lap are on stable storage."""

    lap: int
    size: int


def pack_frame(salt: bytes, synced: Synced, entries: Collection[Entry]) -> bytes:
    rows = [_ROW.pack(key, segment, position, len(data), crc32c(data)) for key, segment, position, data in entries]
    table = _COUNTS.pack(len(rows), *synced) + b"".join(rows)
    return b"".join([salt, _CHECKSUM.pack(crc32c(table)), table, *[entry[3] for entry in entries], salt])


@dataclass(frozen=True, slots=True)
class StoredEntry:
    segment: int
    position: int
    size: int
    checksum: int
    data: Buffer
    damaged: bool
    """True if `data` does not match the checksum."""


@dataclass(slots=True)
class LapContents:
    entries: dict[bytes, list[StoredEntry]] = field(default_factory=dict)
    """Entries by key, oldest first. Torn ones are left out."""
    unreadable: str | None = None
    """Description of damage that hides which logs had entries there; None if there is none."""


@dataclass(frozen=True, slots=True)
class _Frame:
    start: int
    end: int
    synced: Synced
    entries: list[tuple[bytes, StoredEntry]]


def read_laps(laps: Sequence[tuple[LapName, bytes]], boot: int | None) -> LapContents:
    """Reads the files of all laps, oldest first. `boot` is that of the present machine; None if it is not known."""
    frames = {name: list(_frames(data, name.salt)) for name, data in laps}
    marks = [frame.synced for lap_frames in frames.values() for frame in lap_frames]
    contents = LapContents()
    if len(laps) == 1 and marks:
        contents.unreadable = f"the file beside {laps[0][0]} is missing"
    for name, data in laps:
        proven = max((mark.size for mark in marks if mark.lap == name.number), default=0)
        if name.boot == boot:
            proven = max(proven, data.rfind(name.salt))
        expected = 0
        for frame in frames[name]:
            if expected < min(frame.start, proven):
                contents.unreadable = f"{name} is damaged at byte {expected}"
            for key, entry in frame.entries:
                if not entry.damaged or frame.start < proven:
                    contents.entries.setdefault(key, []).append(entry)
            expected = frame.end
        if expected < proven:
            contents.unreadable = f"{name} is damaged at byte {expected}"
    return contents


def _frames(data: bytes, salt: bytes) -> Iterator[_Frame]:
    """Yields the frames whose head and rows are intact."""
    view = memoryview(data)
    start = data.find(salt)
    while start >= 0:
        frame = _frame_at(view, start)
        if frame is not None:
            yield frame
        start = data.find(salt, start + 1 if frame is None else frame.end)


def _frame_at(view: memoryview, start: int) -> _Frame | None:
    rows_start = start + _HEAD_BYTES
    if rows_start > len(view):
        return None
    table_start = rows_start - _COUNTS.size
    (table_checksum,) = _CHECKSUM.unpack_from(view, start + SALT_BYTES)
    count, synced_lap, synced_size = _COUNTS.unpack_from(view, table_start)
    rows_end = rows_start + count * _ROW.size
    if rows_end > len(view) or crc32c(view[table_start:rows_end]) != table_checksum:
        return None
    entries = []
    end = rows_end
    for key, segment, position, size, checksum in _ROW.iter_unpack(view[rows_start:rows_end]):
        data = view[end : end + size]
        damaged = len(data) < size or crc32c(data) != checksum
        entries.append((key, StoredEntry(segment, position, size, checksum, data, damaged)))
        end += size
    return _Frame(start, end + SALT_BYTES, Synced(synced_lap, synced_size), entries)
