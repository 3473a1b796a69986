"""Reads the timestamps and keys of a batch's records without creating an object for each.

Takes the decompressed content and the number of records in the header, and returns `Contents`. Raises
`ProtocolError` unless the content is exactly that many well-formed records.

The compiled build reads all records in a loop. The interpreter reads many records faster as columns of numbers
(`contents_in_columns.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from mypy_extensions import i64, mypyc_attr

from sprawl_protocol.buffers import window
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import MIN_RECORD_BYTES, Buffer, let_other_threads_run
from sprawl_protocol.work_limit import WorkLimit

if TYPE_CHECKING:
    from sprawl_protocol.contents_in_columns import Column

FEW_RECORDS: Final = 300
"""Above this record count, the interpreted build reads records as columns."""
_IS_COMPILED: Final = not __file__.endswith((".py", ".pyc"))
_STEP_NS: Final = 50 if _IS_COMPILED else 1500
"""Time for one record, or for one of its headers."""
_COLUMNS_NS: Final = 500_000_000
"""Time for importing numpy."""
_WINDOW: Final = 16 * 1024
_INT_BYTES: Final = 5
_LONG_BYTES: Final = 10
"""The longest varint that the Java consumer reads, including any zero padding."""


@mypyc_attr(acyclic=True)
class Contents:
    """Facts about the records of a batch, in order."""

    __slots__ = ("keyless", "newest", "offsets", "oldest", "times")

    def __init__(
        self,
        times: Sequence[int] | Column,
        oldest: int,
        newest: int,
        keyless: Sequence[int] | Column,
        offsets: Sequence[int] | Column,
    ) -> None:
        self.times = times
        """Each record's timestamp delta."""
        self.oldest = oldest
        self.newest = newest
        """The minimum and maximum of `times`."""
        self.keyless = keyless
        """Indexes of records without a key."""
        self.offsets = offsets
        """Each record's offset delta."""

    def times_and_offsets(self) -> Iterable[tuple[int, int]]:
        return zip(_listed(self.times), _listed(self.offsets), strict=True)


def read_contents(
    content: Buffer, count: int, *, gaps: bool = False, with_times: bool = True, limit: WorkLimit | None = None
) -> Contents:
    """Validates a batch's records, and returns their `Contents`.

    Offset deltas must be 0, 1, 2, ..., as producers send them, unless `gaps` allows for compaction.

    Without `with_times`, the result may lack `times`, `offsets`, and all of `keyless` but the first. Raises
    `TooMuchWorkError` at the `limit`.
    """
    if not 0 < count * MIN_RECORD_BYTES <= len(content):
        raise ProtocolError(f"invalid record count {count} for a batch with {len(content)} bytes of records")
    if limit is None:
        limit = WorkLimit()
    if count > FEW_RECORDS and not _IS_COMPILED:
        limit.spend(_COLUMNS_NS)
        if (contents := _in_columns(content, count, gaps)) is not None:
            return contents
    return read_in_a_loop(content, count, limit, gaps=gaps, with_times=with_times)


def _in_columns(content: Buffer, count: int, gaps: bool) -> Contents | None:
    try:
        from sprawl_protocol.contents_in_columns import read_in_columns
    except ImportError:
        return None  # numpy is not installed
    columns = read_in_columns(memoryview(content), count, gaps=gaps)
    if columns is None:
        return None
    times, keyless, offsets = columns
    return Contents(times, int(times.min()), int(times.max()), keyless, offsets)


@mypyc_attr(acyclic=True)
class _VarintReader:
    """Reads varints from a window of the content, because `bytes` are read much faster than a memoryview.

    Large values are skipped, and not copied. `i64` is a machine integer in the compiled build.
    Raises `IndexError` at the end of the content.
    """

    __slots__ = ("_content", "_safe_until", "_start", "_window", "at")

    def __init__(self, content: Buffer) -> None:
        self._content = content
        self._window = window(content, 0, _WINDOW)
        self._start: i64 = 0
        """Position of the window in the content."""
        self._safe_until: i64 = _WINDOW - _LONG_BYTES
        """Last position at which a varint cannot leave a full window."""
        self.at: i64 = 0
        """Position of the next varint in the content. It only grows."""

    def read(self, max_bytes: i64) -> i64:
        at = self.at
        if at > self._safe_until:
            self._move_window()
        value: i64 = self._window[at - self._start]
        at += 1
        if value > 0x7F:
            byte: i64 = self._window[at - self._start]
            if byte > 0x7F:
                return self._read_long(max_bytes)
            value += (byte - 1) << 7  # subtracting 1 cancels the first byte's continuation bit
            at += 1
        self.at = at
        return (value >> 1) ^ -(value & 1)

    def _read_long(self, max_bytes: i64) -> i64:
        value, end = read_varint(self._window, self.at - self._start)
        if self._start + end - self.at > max_bytes:
            raise ProtocolError(f"a varint is longer than {max_bytes} bytes")
        self.at = self._start + end
        return value

    def _move_window(self) -> None:
        let_other_threads_run()
        self._start = self.at
        self._safe_until = self.at + _WINDOW - _LONG_BYTES
        self._window = window(self._content, self.at, _WINDOW)


def read_in_a_loop(content: Buffer, count: i64, limit: WorkLimit, *, gaps: bool, with_times: bool) -> Contents:
    """Reads the records one by one.

    Individual fields need no bounds check, because after an oversized field the record does not end where it should.
    """
    limit.spend(count * _STEP_NS)
    reader = _VarintReader(content)
    total: i64 = len(content)
    times: list[int] = []
    keyless: list[int] = []
    offsets: list[int] = []
    oldest: i64 = 0
    newest: i64 = 0
    index: i64 = 0
    try:
        for index in range(count):
            size = reader.read(_INT_BYTES)
            end = reader.at + size
            if size < 0 or end > total:
                raise ProtocolError(f"record {index} is longer than the batch")
            reader.at += 1  # attributes, which have no meaning
            time = reader.read(_LONG_BYTES)
            if time < oldest or not index:
                oldest = time
            if time > newest or not index:
                newest = time
            offset = reader.read(_INT_BYTES)
            if offset != index and not gaps:
                raise ProtocolError(f"record {index} has offset delta {offset}")
            if with_times:
                times.append(time)
                offsets.append(offset)
            size = reader.read(_INT_BYTES)
            if size >= 0:
                reader.at += size
            elif size != -1:
                raise ProtocolError(f"record {index} has a key of negative length")
            elif with_times or not keyless:
                keyless.append(index)
            size = reader.read(_INT_BYTES)
            if size >= 0:
                reader.at += size
            elif size != -1:
                raise ProtocolError(f"record {index} has a value of negative length")
            if header_count := reader.read(_INT_BYTES):
                _skip_record_headers(reader, header_count, end, limit)
            if reader.at != end:
                raise ProtocolError(
                    f"the length of record {index} differs from that of its fields by {end - reader.at:+d} bytes"
                )
    except IndexError:
        raise ProtocolError(f"the batch ends within record {index}") from None
    if reader.at != total:
        raise ProtocolError(f"{total - reader.at} bytes follow the last record")
    return Contents(times, oldest, newest, keyless, offsets)


def _skip_record_headers(reader: _VarintReader, count: i64, end: i64, limit: WorkLimit) -> None:
    if not 0 <= count <= end - reader.at:
        raise ProtocolError(f"a record declares {count} headers, but only {end - reader.at} bytes remain")
    limit.spend(count * _STEP_NS)
    for _ in range(count):
        size = reader.read(_INT_BYTES)
        if size < 0:
            raise ProtocolError("a record header has no name")
        reader.at += size
        size = reader.read(_INT_BYTES)
        if size >= 0:
            reader.at += size
        elif size != -1:
            raise ProtocolError(f"a record header's value has the invalid length {size}")


def _listed(column: Sequence[int] | Column) -> Sequence[int]:
    if isinstance(column, Sequence):
        return column
    found: list[int] = column.tolist()
    return found


def read_varint(content: Buffer, at: int) -> tuple[int, int]:
    """Returns a zigzag varint of up to 64 bits and its end. Raises `ProtocolError`, or `IndexError` if truncated."""
    value = content[at]
    at += 1
    if value > 0x7F:
        value &= 0x7F
        shift = 7
        while True:
            byte = content[at]
            at += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
            shift += 7
            if shift > 63:
                raise ProtocolError("a varint is longer than 64 bits")
        if value >= 1 << 64:
            raise ProtocolError("a varint is longer than 64 bits")
    return (value >> 1) ^ -(value & 1), at
