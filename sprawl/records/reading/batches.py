"""Iterates over stored batches, and yields the records that a consumer would see. It does no I/O.

A compressed batch is decompressed in 1 MiB pieces, so its size does not matter. A single record that is too large is
skipped without being buffered, and yields a `LeftOut`, as does a damaged batch.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.runtime.cooperative import rest
from sprawl.records.reading.budget import ANY_SIZE, LARGEST_RECORD, ReadBudget, detached, size_of
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl.records.reading.subjects import ORIGIN_HEADERS
from sprawl_protocol.batches import HEADER_SIZE, BatchHeader, headers
from sprawl_protocol.compression import DecompressedStream, TooLargeError
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.messages import AbortedTransaction, PartitionData
from sprawl_protocol.primitives import INT64_MAX, Buffer
from sprawl_protocol.records import Record, content_of, read_record_headers, read_varint, records_in
from sprawl_protocol.transaction_markers import ReadCommitted

_PIECE_BYTES: Final = 1024 * 1024
_EDGE_BYTES: Final = 256 * 1024
"""Bytes at each end of an oversized record that are searched for its key and headers."""
_HEADER_BYTES: Final = 160
"""Bytes charged per header against the record size limit. An empty header takes 2 bytes in a batch, and 300
as objects."""
_SHORT_BYTES: Final = 16 * 1024


@dataclass(slots=True)
class BatchPiece:
    """Records that follow each other in one batch, decompressed."""

    header: BatchHeader
    content: memoryview
    count: int
    next_offset: int

    def records(self) -> Iterator[Record]:
        """Iterates over the records. Raises `ProtocolError`."""
        return records_in(self.content, self.header, self.count)

    def records_from(self, offset: int) -> Iterator[Record]:
        """Like `records`, but skips earlier ones cheaply, because each page of a large batch passes them again."""
        return records_in(self.content, self.header, self.count, offset - self.header.base_offset)

    def may_have(self, keys: Iterable[bytes]) -> bool:
        """Returns False if no record has one of the keys, without reading the records one by one.

        The search includes the key's length prefix, which distinguishes `c7` from `c77` and from most values.
        """
        content = bytes(self.content)
        return any(_last_length_byte(key) + key in content for key in keys)

    def may_have_dead_letters(self) -> bool:
        """Returns False if no header names an original topic. Header names are length-prefixed like keys."""
        return self.may_have(name.encode() for name in ORIGIN_HEADERS)


@dataclass(frozen=True, slots=True)
class StoredBatches:
    """Whole batches of one partition, of which the offsets from `start` up to `end` count.

    The methods raise `ProtocolError` only if the batches cannot be told apart."""

    batches: Buffer
    start: int = 0
    end: int = INT64_MAX
    aborted: Iterable[AbortedTransaction] | None = None
    largest: int = LARGEST_RECORD

    @classmethod
    def fetched(
        cls, data: PartitionData, start: int, end: int = INT64_MAX, largest: int = LARGEST_RECORD
    ) -> StoredBatches:
        return cls(data.records or b"", start, end, data.aborted_transactions, largest)

    @property
    def next_offset(self) -> int:
        """Returns the offset after the batches, also if their last records are not visible."""
        return min(max([self.start, *(header.next_offset for _, header in headers(self.batches))]), self.end)

    @property
    def is_short(self) -> bool:
        """Returns True if the records are few enough to process on the event loop."""
        is_small = len(self.batches) <= _SHORT_BYTES
        return is_small and not any(header.codec_number for _, header in headers(self.batches))

    def pieces(self, committed: ReadCommitted | None = None) -> Iterator[BatchPiece | LeftOut]:
        """Yields pieces that may begin before `start`, and go on after `end`.

        `committed` takes the place of `aborted` if it has seen earlier batches.
        """
        committed = committed or ReadCommitted(self.aborted)
        view = memoryview(self.batches)
        bytes_since_rest = 0
        for position, header in headers(view):
            if header.base_offset >= self.end:
                return
            if committed.sees(view, position, header) and header.next_offset > self.start:
                for piece in pieces_of(view[position : position + header.size], header, self.largest):
                    bytes_since_rest += _PIECE_BYTES if isinstance(piece, LeftOut) else len(piece.content)
                    if bytes_since_rest > _PIECE_BYTES:  # a search that skips every piece must remain interruptible
                        bytes_since_rest = 0
                        rest()
                    if isinstance(piece, LeftOut) and piece.offset < self.start < piece.next_offset:
                        piece = replace(piece, offset=self.start)
                    if isinstance(piece, LeftOut) and piece.offset >= self.end:
                        return
                    if piece.next_offset > self.start:
                        yield piece
                    if piece.next_offset >= self.end:
                        return

    def records(self) -> Iterator[Record | LeftOut]:
        """Yields records that point into their piece. Keep them only after `detached`."""
        return self.records_of(self.pieces())

    def fitting(self, max_bytes: int, max_records: int) -> tuple[int, int]:
        """Returns the offset up to which the records fit into a response, and at least their decompressed size.

        The first record always fits. Reads single records only in the piece that exceeds `max_bytes`.
        """
        budget = ReadBudget(max_bytes)
        for piece in self.pieces():
            if isinstance(piece, BatchPiece) and budget.bytes + len(piece.content) > max_bytes:
                for record in self.records_of([piece]):
                    if not budget.take(size_of(record)):
                        return record.offset, max(budget.bytes, max_bytes)
            elif isinstance(piece, BatchPiece):
                budget.take(len(piece.content))
            if piece.next_offset - self.start >= max_records or budget.is_used_up:
                return piece.next_offset, budget.bytes
        return self.end, budget.bytes

    def records_of(self, pieces: Iterable[BatchPiece | LeftOut]) -> Iterator[Record | LeftOut]:
        """Like `records`, for a subset of the `pieces`."""
        following = self.start
        for piece in pieces:
            if piece.next_offset <= following:  # the rest of a damaged batch
                continue
            if isinstance(piece, LeftOut):
                yield piece
                continue
            following = max(following, piece.header.base_offset)
            try:
                for record in piece.records_from(self.start):
                    if record.offset >= self.end:
                        return
                    if record.offset >= self.start:
                        following = record.offset + 1
                        count = len(record.headers)
                        if count * _HEADER_BYTES > self.largest:
                            yield _with_many_headers(record.offset, record.timestamp, 0, count, self.largest)
                        else:
                            yield record
            except ProtocolError as problem:
                yield damaged(piece.header, following, problem)
                following = piece.header.next_offset


def pieces_of(batch: memoryview, header: BatchHeader, largest: int) -> Iterator[BatchPiece | LeftOut]:
    """Yields all pieces of one batch.

    A record smaller than the stored batch is never oversized, because that batch is in memory anyway.
    """
    following = header.base_offset
    try:
        try:
            whole = content_of(batch, 0, header, _PIECE_BYTES)
        except TooLargeError:
            for piece in _split(batch, header, max(largest, header.size)):
                following = piece.next_offset
                yield piece
        else:
            yield BatchPiece(header, whole, header.record_count, header.next_offset)
    except ProtocolError as problem:
        yield damaged(header, following, problem)


def whole_records(batch: memoryview, header: BatchHeader, largest: int) -> Iterator[Record]:
    """Yields the records of one batch, for callers that cannot skip any. Raises `ProtocolError`."""
    for piece in pieces_of(batch, header, largest):
        if isinstance(piece, LeftOut):
            raise ProtocolError(f"offset {piece.offset}: {piece.problem}")
        yield from piece.records()


def damaged(header: BatchHeader, offset: int, problem: Exception) -> LeftOut:
    """Returns the placeholder for the records of a batch from `offset` on."""
    reason = f"its batch, up to offset {header.last_offset}, cannot be read: {problem}"
    return LeftOut(
        min(offset, header.last_offset), header.next_offset, header.max_timestamp, LeftOutCause.DAMAGED, reason
    )


def _split(batch: memoryview, header: BatchHeader, largest: int) -> Iterator[BatchPiece | LeftOut]:
    """Decompresses a batch incrementally into pieces of whole records. Raises `ProtocolError`."""
    stream = DecompressedStream(header.compression, batch[HEADER_SIZE:], ANY_SIZE)
    unread = b""
    left = header.record_count
    try:
        while left > 0:
            unread += stream.read(_PIECE_BYTES - len(unread))
            count, last, end = _whole_records(unread, left)
            if count:
                yield BatchPiece(header, memoryview(unread)[:end], count, _place(unread, last, header)[0] + 1)
                unread = unread[end:]
            else:
                yield _large_record(unread, stream, header, largest)
                unread = b""
            left -= count or 1
    except IndexError:
        raise ProtocolError("the batch ends within a record") from None
    if unread or stream.read(1):
        raise ProtocolError("trailing bytes after the last record of a batch")


def _whole_records(content: bytes, maximum: int) -> tuple[int, int, int]:
    """Returns the number of whole records, and the start and the end of the last one. Raises `ProtocolError`."""
    count = last = end = 0
    while count < maximum:
        try:
            size, body = read_varint(content, end)
        except IndexError:
            break
        if size < 0:
            raise ProtocolError(f"invalid record size {size}")
        if body + size > len(content):
            break
        last = end
        end = body + size
        count += 1
    return count, last, end


def _large_record(head: bytes, stream: DecompressedStream, header: BatchHeader, largest: int) -> BatchPiece | LeftOut:
    """Reads the rest of the record that begins with `head`. Raises `ProtocolError`, `IndexError`."""
    size, body = read_varint(head, 0)
    offset, timestamp, key_at = _place(head, 0, header)
    missing = body + size - len(head)
    if size <= largest:
        content = head + stream.read(missing)
        _, _, headers_at = _key_and_value(content, key_at)
        count, _ = read_varint(content, headers_at)
        if count * _HEADER_BYTES <= largest:
            return BatchPiece(header, memoryview(content), 1, offset + 1)
        return _with_many_headers(offset, timestamp, size, count, largest)
    tail = _last_bytes(stream, missing)
    beginning = _beginning(Record(offset, timestamp, None, None), head[:_EDGE_BYTES], key_at, tail, body + size)
    problem = f"it has {size:,} bytes when decompressed, and the limit is {largest:,}"
    return LeftOut(offset, offset + 1, timestamp, LeftOutCause.TOO_LARGE, problem, size, beginning)


def _with_many_headers(offset: int, timestamp: int, size: int, count: int, largest: int) -> LeftOut:
    problem = f"it has {count:,} headers, and the limit is {largest // _HEADER_BYTES:,}"
    return LeftOut(offset, offset + 1, timestamp, LeftOutCause.TOO_LARGE, problem, size)


def _last_bytes(stream: DecompressedStream, count: int) -> bytes:
    """Passes over `count` bytes, and returns the last ones. Raises `ProtocolError`."""
    while count:
        data = stream.read(min(count - _EDGE_BYTES, _PIECE_BYTES) if count > _EDGE_BYTES else count)
        if not data:
            raise ProtocolError("the batch ends within a record")
        count -= len(data)
    return data


def _beginning(record: Record, head: bytes, key_at: int, tail: bytes, end: int) -> Record | None:
    """Adds the key, the first bytes of the value, and the headers. Returns None if one of them is not at an edge."""
    try:
        record.key, record.value, headers_at = _key_and_value(head, key_at)
        if not 0 < end - headers_at <= len(tail):
            return None
        record.headers, _ = read_record_headers(memoryview(tail), len(tail) - (end - headers_at), len(tail))
    except IndexError:
        return None
    return detached(record)


def _place(content: bytes, at: int, header: BatchHeader) -> tuple[int, int, int]:
    """Returns the offset and the timestamp of the record that begins at `at`, and the start of its key."""
    _, at = read_varint(content, at)
    time, at = read_varint(content, at + 1)
    offset, at = read_varint(content, at)
    timestamp = header.max_timestamp if header.log_append_time else header.base_timestamp + time
    return header.base_offset + offset, timestamp, at


def _key_and_value(content: bytes, at: int) -> tuple[memoryview | None, memoryview | None, int]:
    """Returns the available bytes of the key and the value, and the start of the headers. Raises `IndexError`."""
    fields = []
    for _ in range(2):
        size, at = read_varint(content, at)
        fields.append(None if size < 0 else memoryview(content)[at : at + size])
        at += max(size, 0)
    return fields[0], fields[1], at


def _last_length_byte(key: bytes) -> bytes:
    zigzag = len(key) << 1
    while zigzag > 0x7F:
        zigzag >>= 7
    return bytes((zigzag,))
