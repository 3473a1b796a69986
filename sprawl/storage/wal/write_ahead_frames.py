"""The WAL's file format, and the rule that distinguishes a torn write from corruption. It does no I/O.

A WAL segment is one use of a file, starting at its first byte. The file name has the segment's number and a random
salt. A frame is one write:

    salt, checksum, entry count, synced WAL segment, synced size    the header
    key, log segment, position, size, checksum                      one row per entry
    the bytes of all entries
    salt

The header's checksum covers the rest of the header and the rows. Frames from earlier uses of the file have a different
salt, and producers cannot guess it. Searching for the salt therefore finds exactly this WAL segment's frames, even
after corrupt bytes.

A *receipt* in a second file repeats a frame's header and rows before its records are acknowledged. A replay therefore
knows the entries of a corrupt or missing frame, and can look for them in the log segments.

Invalid bytes are corruption if they provably were once intact. A later frame proves that through the synced size in its
header, and so does the receipt of a synced frame. Without a power failure, any receipt or later salt proves it. All
other invalid bytes are a torn write. An unproven frame without its trailing salt is ignored entirely, because the disk
may have rejected its end, and other records may since have taken its entries' positions.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from crc32c import crc32c
from librt.strings import BytesWriter, read_u32_be, write_i64_be, write_u32_be
from mypy_extensions import mypyc_attr

from sprawl.base.runtime import Buffer

SALT_BYTES: Final = 8
_CHECKSUM: Final = struct.Struct(">I")
_COUNTS: Final = struct.Struct(">IQQ")
_COUNTS_POSITION: Final = SALT_BYTES + _CHECKSUM.size
_HEADER_BYTES: Final = _COUNTS_POSITION + _COUNTS.size
_KEY_BYTES: Final = 28
_ROW: Final = struct.Struct(f">{_KEY_BYTES}sqqII")
_ROW_BYTES: Final = _ROW.size
_RECEIPT_END: Final = struct.Struct(">Q?")
_FILE_NAME: Final = re.compile(r"(\d{10,})-([0-9a-f]{16})-([0-9a-f]{8})\.wal")


@mypyc_attr(acyclic=True)
class LoggedBatches:
    """One entry of a frame: batches of one log, and their position in its files."""

    __slots__ = ("data", "key", "position", "segment")

    def __init__(self, key: bytes, segment: int, position: int, data: Buffer) -> None:
        self.key = key
        """Log id and generation."""
        self.segment = segment
        """Base offset of the segment."""
        self.position = position
        self.data = data


class WalSegmentName(NamedTuple):
    number: int
    salt: bytes
    boot: int
    """Checksum of the boot ID of the host that wrote the WAL segment."""

    def __str__(self) -> str:
        return f"{self.number:010d}-{self.salt.hex()}-{self.boot:08x}.wal"

    @classmethod
    def parse(cls, name: str) -> WalSegmentName | None:
        match = _FILE_NAME.fullmatch(name)
        return None if match is None else cls(int(match[1]), bytes.fromhex(match[2]), int(match[3], 16))


class Synced(NamedTuple):
    """A sync point: the first `size` bytes of a WAL segment are on stable storage."""

    wal_segment: int
    size: int


def pack_frame(salt: bytes, synced: Synced, entries: list[LoggedBatches]) -> bytes:
    out = BytesWriter()
    write_u32_be(out, len(entries))
    write_i64_be(out, synced.wal_segment)
    write_i64_be(out, synced.size)

    for entry in entries:
        assert len(entry.key) == _KEY_BYTES, "all rows have the same size"
        out.write(entry.key)
        write_i64_be(out, entry.segment)
        write_i64_be(out, entry.position)
        write_u32_be(out, len(entry.data))
        write_u32_be(out, crc32c(entry.data))

    table = out.getvalue()
    return b"".join([salt, _checksum_of(table), table, *[entry.data for entry in entries], salt])


def pack_receipt(frame: bytes, start: int, *, is_synced: bool) -> list[bytes]:
    """Returns the buffers of the receipt for a frame at position `start` in its WAL segment."""
    count: int = read_u32_be(frame, _COUNTS_POSITION)
    out = BytesWriter()
    write_i64_be(out, start)
    out.append(int(is_synced))
    end = out.getvalue()
    return [frame[: _HEADER_BYTES + count * _ROW_BYTES], end, _checksum_of(end)]


def _checksum_of(data: Buffer) -> bytes:
    out = BytesWriter()
    write_u32_be(out, crc32c(data))
    return out.getvalue()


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
class WalSegmentContents:
    entries: dict[bytes, list[StoredEntry]] = field(default_factory=dict)
    """Entries by key, oldest first. Torn ones are left out."""
    unreadable: str | None = None
    """Description of any damage that makes it impossible to tell which logs are affected."""
    incomplete: list[str] = field(default_factory=list)
    """Descriptions of files that are missing or shortened."""
    has_all_writes: bool = True
    """False if the machine may have lost unsynced writes to segments since the entries were written."""


@dataclass(frozen=True, slots=True)
class _Table:
    """A frame's header and rows."""

    size: int
    synced: Synced
    rows: list[tuple[bytes, int, int, int, int]]

    @property
    def frame_size(self) -> int:
        return self.size + sum(size for _, _, _, size, _ in self.rows) + SALT_BYTES


@dataclass(slots=True)
class _WalSegmentFrames:
    """The frames listed in a WAL segment's file or in its receipts."""

    tables: dict[int, _Table]
    """Each frame's header and rows, by its position."""
    proven: int
    """Length of the prefix that was once intact, as proven by the WAL segment's own files."""


def read_wal_segments(
    wal_segments: Sequence[tuple[WalSegmentName, bytes]],
    boot: int | None,
    receipts: Sequence[tuple[WalSegmentName, bytes]] = (),
) -> WalSegmentContents:
    """Reads the files of all WAL segments. `boot` identifies the current boot, and is None if unknown."""
    files = dict(wal_segments)
    receipt_files = dict(receipts)
    frames = {
        name: _frames(name, files.get(name, b""), receipt_files.get(name, b""), boot)
        for name in sorted(files | receipt_files)
    }
    sync_points = [table.synced for wal_segment in frames.values() for table in wal_segment.tables.values()]

    contents = WalSegmentContents(has_all_writes=all(name.boot == boot for name in frames))
    if len(frames) == 1:
        contents.unreadable = f"the WAL segment adjacent to {next(iter(frames))} is missing"

    for name, wal_segment in frames.items():
        data = memoryview(files.get(name, b""))
        proven = max([wal_segment.proven, *(point.size for point in sync_points if point.wal_segment == name.number)])
        expected = 0
        for start, table in sorted(wal_segment.tables.items()):
            if expected < min(start, proven):
                contents.unreadable = f"{name} is damaged at byte {expected}"
            expected = start + table.frame_size
            if start < proven or data[expected - SALT_BYTES : expected] == name.salt:
                for key, entry in _entries(data, start, table):
                    if not entry.damaged or start < proven:
                        contents.entries.setdefault(key, []).append(entry)

        if expected < proven:
            contents.unreadable = f"{name} is damaged at byte {expected}"
        if name not in files or len(data) < proven:
            problem = f"{name} has {len(data)} of {proven} bytes" if name in files else f"{name} is missing"
            contents.incomplete.append(problem)
            if name.boot != boot:  # the power failure may have taken the last receipts
                contents.unreadable = problem
    return contents


def _frames(name: WalSegmentName, data: bytes, receipts: bytes, boot: int | None) -> _WalSegmentFrames:
    """Finds the frames whose header and rows are intact, either in the WAL segment or in a receipt."""
    is_same_boot = name.boot == boot
    frames = _WalSegmentFrames({}, max(data.rfind(name.salt), 0) if is_same_boot else 0)

    start = data.find(name.salt)
    while start >= 0:
        table = _table_at(memoryview(data), start)
        if table is not None:
            frames.tables[start] = table
        start = data.find(name.salt, start + (1 if table is None else table.frame_size))

    for start, table, is_synced in _receipts(memoryview(receipts)):
        frames.tables[start] = table
        if is_synced or is_same_boot:
            frames.proven = max(frames.proven, start + table.frame_size)
    return frames


def _receipts(view: memoryview) -> Iterator[tuple[int, _Table, bool]]:
    """Yields each frame's position, table and `is_synced`, up to the first torn receipt."""
    position = 0
    while (table := _table_at(view, position)) is not None:
        end = view[position + table.size : position + table.size + _RECEIPT_END.size]
        position += table.size + _RECEIPT_END.size + _CHECKSUM.size
        if view[position - _CHECKSUM.size : position] != _checksum_of(end):
            return
        start, is_synced = _RECEIPT_END.unpack(end)
        yield start, table, is_synced


def _table_at(view: memoryview, start: int) -> _Table | None:
    rows_start = start + _HEADER_BYTES
    if rows_start > len(view):
        return None

    counts_start = rows_start - _COUNTS.size
    (checksum,) = _CHECKSUM.unpack_from(view, start + SALT_BYTES)
    count, synced_wal_segment, synced_size = _COUNTS.unpack_from(view, counts_start)
    rows_end = rows_start + count * _ROW_BYTES
    if rows_end > len(view) or crc32c(view[counts_start:rows_end]) != checksum:
        return None

    rows = list(_ROW.iter_unpack(view[rows_start:rows_end]))
    return _Table(rows_end - start, Synced(synced_wal_segment, synced_size), rows)


def _entries(view: memoryview, start: int, table: _Table) -> Iterator[tuple[bytes, StoredEntry]]:
    end = start + table.size
    for key, segment, position, size, checksum in table.rows:
        data = view[end : end + size]
        damaged = len(data) < size or crc32c(data) != checksum
        yield key, StoredEntry(segment, position, size, checksum, data, damaged)
        end += size
