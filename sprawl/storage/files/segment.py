"""A segment file, which holds consecutive batches in Kafka's format, starting at a base offset.

It appends buffers, and reads whole batches with valid checksums. `DamagedError` reports the position of an error. A
segment handles only its file, and the index maps offsets to positions.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from sprawl.base.runtime import File, FileSystem
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import LOG_OVERHEAD, BatchHeader, check_crc, read_header

SUFFIX: Final = ".log"
DELETED: Final = ".deleted"
CLEANED: Final = ".cleaned"
"""Suffix of a file that will replace a segment. It has no effect until it is renamed."""


class DamagedError(Exception):
    """The file contains a corrupt batch, or bytes that are not a batch."""

    def __init__(self, segment: Segment, position: int, reason: str) -> None:
        super().__init__(f"{segment.file.path} at byte {position}: {reason}")
        self.segment = segment.base_offset
        self.position = position


class TornError(DamagedError):
    """The file ends in the middle of a batch, as it does if the process died during a write."""

    def __init__(self, segment: Segment, position: int) -> None:
        super().__init__(segment, position, "the file ends within a batch")


class UnreadableError(DamagedError):
    """The disk has repeatedly failed to read a part of the file."""


def file_name(base_offset: int) -> str:
    return f"{base_offset:020d}{SUFFIX}"


def base_offset_of(name: str) -> int | None:
    stem = name.removesuffix(SUFFIX)
    return int(stem) if name.endswith(SUFFIX) and len(stem) == 20 and stem.isdigit() else None


def base_offsets_in(files: FileSystem, directory: str) -> list[int]:
    """Returns the base offsets of a directory's segment files, in ascending order. Raises `OSError`."""
    return sorted(base for name in files.list(directory) if (base := base_offset_of(name)) is not None)


@dataclass(slots=True)
class Segment:
    base_offset: int
    file: File
    size: int
    """Bytes of valid batches; the file may be longer while it is damaged."""
    next_offset: int
    max_timestamp: int = -1
    max_timestamp_base: int = -1
    created_ms: int = 0
    modified_ms: int = 0
    """Time of the last write to the file."""
    lacks_timestamps: bool = False
    """True if the records were read and have no timestamps."""
    first_timestamp: int = -1
    """Timestamp of the first batch; -1 while there is none."""
    last_indexed: int = 0
    """Position of the last indexed batch."""
    synced: int = 0
    """Bytes known to be on stable storage."""
    ends_after_gap: bool = False
    """True if offsets are missing before the last batch, as compaction leaves them."""
    reads: int = 0
    """Number of reads from the file for clients and replicas."""
    truncations: int = 0
    """Number of truncations, each of which invalidates the position of a scan."""

    @property
    def is_empty(self) -> bool:
        return self.size == 0

    @property
    def newest_ms(self) -> int:
        """The largest record timestamp or, as in Kafka, the file's modification time if no record has one."""
        return self.max_timestamp if self.max_timestamp > 0 else self.modified_ms

    def observe(self, header: BatchHeader) -> None:
        """Records an appended batch. `size` is updated separately, before or after this call."""
        self.observe_times(header.max_timestamp, header.max_timestamp, header.base_offset)
        self.observe_offsets(header.base_offset, header.next_offset)

    def observe_times(self, first_timestamp: int, max_timestamp: int, max_timestamp_base: int) -> None:
        if self.first_timestamp < 0:
            self.first_timestamp = first_timestamp
        if max_timestamp > self.max_timestamp:
            self.max_timestamp = max_timestamp
            self.max_timestamp_base = max_timestamp_base

    def observe_offsets(self, base_offset: int, next_offset: int) -> None:
        self.ends_after_gap = base_offset != self.next_offset
        self.next_offset = next_offset


def checked(segment: Segment, view: memoryview, position: int, pos: int) -> BatchHeader:
    """Verifies the batch at `pos` in `view`, and returns its header. Raises `DamagedError`.

    `position` is the file position from which `view` was read.
    """
    try:
        header = read_header(view, pos)
    except ProtocolError as error:
        raise DamagedError(segment, position + pos, str(error)) from None
    if not check_crc(view, pos, header):
        raise DamagedError(segment, position + pos, "the checksum does not match")
    return header


def size_at(data: memoryview, pos: int) -> int:
    """Returns the size in the header of the batch at `pos`, or 0 if `data` does not contain that field."""
    return LOG_OVERHEAD + int.from_bytes(data[pos + 8 : pos + 12], "big", signed=True) if len(data) >= pos + 12 else 0
