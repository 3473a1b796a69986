"""Reads the committed records of fetched batches into columns, without creating an object per record."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from sprawl.records.reading.batches import BatchPiece, StoredBatches, damaged
from sprawl.records.reading.key_identities import KeyIdentities
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.similar_keys import SimilarKeys
from sprawl_protocol.batches import BatchHeader, headers
from sprawl_protocol.contents_in_columns import Column, Piece, UnusualError, column_of, header_places, read_piece
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.transaction_markers import ReadCommitted

RecordHeaders = Sequence[tuple[str, bytes | None]]
_CHUNK_RECORDS: Final = 10_000
"""Records that are converted together. More need more memory, and are no faster."""
_CHUNK_BYTES: Final = 8 * 1024 * 1024
_SMALL_BATCH_RECORDS: Final = 20
"""For batches this small, a loop is faster than columnar decoding."""


class _JsonSpellings:
    """Recognizes the keys that equal one of several JSON keys, and parses only likely candidates."""

    def __init__(self, keys: Collection[bytes]) -> None:
        self._identities = KeyIdentities({})
        self._wanted = set(map(self._identities.of_key, keys))
        self._similar = [SimilarKeys(content.value) for content in map(self._identities.content_of, keys) if content]

    def __bool__(self) -> bool:
        return bool(self._similar)

    def include(self, key: bytes) -> bool:
        is_candidate = any(similar.may_include_json(key) for similar in self._similar)
        return is_candidate and self._identities.of_key(key) in self._wanted


@dataclass(slots=True)
class RecordColumns:
    """Records of one partition, in order."""

    offsets: list[int] = field(default_factory=list)
    timestamps: list[int] = field(default_factory=list)
    keys: list[bytes | None] = field(default_factory=list)
    values: list[bytes | None] = field(default_factory=list)
    headers: dict[int, RecordHeaders] = field(default_factory=dict)
    """By the record's index; only those with headers."""
    size: int = 0
    """Bytes of the batches that they came from, without compression."""
    problem: str = ""
    """Reason why a record or a batch cannot be read. The stored batch is the only value then."""

    def __len__(self) -> int:
        return len(self.values)

    @property
    def is_full(self) -> bool:
        return len(self) >= _CHUNK_RECORDS or self.size >= _CHUNK_BYTES

    def split(self, middle: int) -> tuple[RecordColumns, RecordColumns]:
        first = {at: record_headers for at, record_headers in self.headers.items() if at < middle}
        second = {at - middle: record_headers for at, record_headers in self.headers.items() if at >= middle}
        size = self.size * middle // max(len(self), 1)
        return (
            RecordColumns(
                self.offsets[:middle], self.timestamps[:middle], self.keys[:middle], self.values[:middle], first, size
            ),
            RecordColumns(
                self.offsets[middle:],
                self.timestamps[middle:],
                self.keys[middle:],
                self.values[middle:],
                second,
                self.size - size,
            ),
        )

    def with_keys(self, keys: Collection[bytes], spellings: _JsonSpellings) -> RecordColumns:
        kept = [at for at, key in enumerate(self.keys) if key in keys or (spellings and key and spellings.include(key))]
        return RecordColumns(
            [self.offsets[at] for at in kept],
            [self.timestamps[at] for at in kept],
            [self.keys[at] for at in kept],
            [self.values[at] for at in kept],
            {place: self.headers[at] for place, at in enumerate(kept) if at in self.headers},
            self.size * len(kept) // max(len(self), 1),
        )

    def contents_at(self, indexes: Sequence[int]) -> RecordColumns:
        """Returns some records, without their offsets and timestamps."""
        return RecordColumns(
            keys=[self.keys[at] for at in indexes] if self.keys else [],
            values=[self.values[at] for at in indexes],
            headers={place: self.headers[at] for place, at in enumerate(indexes) if at in self.headers},
        )

    def extend(self, more: RecordColumns) -> None:
        first = len(self)
        self.headers.update({first + at: record_headers for at, record_headers in more.headers.items()})
        self.offsets += more.offsets
        self.timestamps += more.timestamps
        self.keys += more.keys
        self.values += more.values
        self.size += more.size


def committed_records(
    batches: StoredBatches, committed: ReadCommitted, keys: Collection[bytes] = ()
) -> Iterator[RecordColumns]:
    """Yields the committed records in chunks. `keys` selects those with these keys, in any JSON encoding.

    Raises `ProtocolError` for broken headers.
    """
    records = RecordColumns()
    following = batches.start
    spellings = _JsonSpellings(keys)
    for piece in batches.pieces(committed):
        if piece.next_offset <= following:  # the rest of a damaged batch
            continue
        left_out = piece if isinstance(piece, LeftOut) else None
        if isinstance(piece, BatchPiece) and (not keys or spellings or piece.may_have(keys)):
            following = max(following, piece.header.base_offset)
            try:
                for some in _columns(piece, following, batches.end):
                    following = some.offsets[-1] + 1
                    records.extend(some.with_keys(keys, spellings) if keys else some)
                    if records.is_full:
                        yield records
                        records = RecordColumns()
            except (ProtocolError, MemoryError) as problem:
                left_out = damaged(piece.header, following, problem)
        if left_out is not None and left_out.offset < batches.end:
            if len(records):
                yield records
                records = RecordColumns()
            following = left_out.next_offset
            yield _unreadable_record(batches.batches, left_out)
    if len(records):
        yield records


def _unreadable_record(batches: Buffer, record: LeftOut) -> RecordColumns:
    at, header = next((at, header) for at, header in headers(batches) if header.next_offset > record.offset)
    data = bytes(batches[at : at + header.size])
    key = None if record.beginning is None else _bytes(record.beginning.key)
    return RecordColumns([record.offset], [record.timestamp], [key], [data], size=len(data), problem=record.problem)


def _columns(piece: BatchPiece, start: int, end: int) -> Iterator[RecordColumns]:
    """Yields the piece's records from `start` up to `end`. Raises `ProtocolError`."""
    for records in _all_columns(piece):
        if records.offsets and records.offsets[0] < start:
            _, records = records.split(bisect_left(records.offsets, start))
        if records.offsets and records.offsets[-1] >= end:
            records, _ = records.split(bisect_left(records.offsets, end))
        if records.offsets:
            start = records.offsets[-1] + 1
            yield records


def _all_columns(piece: BatchPiece) -> Iterator[RecordColumns]:
    """Decodes records as columns. If that fails, the slower loop starts again from the first record."""
    if piece.count > _SMALL_BATCH_RECORDS:
        content = bytes(piece.content)
        place, left = 0, piece.count
        try:
            while left:
                place, some = _read_piece(content, place, left, piece.header)
                left -= len(some)
                yield some
            if place == len(content):
                return
        except UnusualError:
            pass
    records = RecordColumns(size=len(piece.content))
    for record in piece.records():
        if record.headers:
            records.headers[len(records)] = [(name, _bytes(value)) for name, value in record.headers]
        records.offsets.append(record.offset)
        records.timestamps.append(record.timestamp)
        records.keys.append(_bytes(record.key))
        records.values.append(_bytes(record.value))
    yield records


def _read_piece(content: bytes, place: int, count: int, header: BatchHeader) -> tuple[int, RecordColumns]:
    """Returns where the piece ends, and its records. Raises `UnusualError`."""
    piece = read_piece(column_of(content), place, count)
    timestamps = piece.times + header.base_timestamp
    if header.log_append_time:
        timestamps[:] = header.max_timestamp
    return piece.end, RecordColumns(
        (piece.offsets + header.base_offset).tolist(),
        timestamps.tolist(),
        _slices(content, piece.keys, piece.key_sizes),
        _slices(content, piece.values, piece.value_sizes),
        _headers(content, piece),
        size=piece.end - place,
    )


def _headers(content: bytes, piece: Piece) -> dict[int, RecordHeaders]:
    having = piece.headers.nonzero()[0]
    if not len(having):
        return {}
    name_starts, name_sizes, value_starts, value_sizes = header_places(column_of(content), piece)
    names = _slices(content, name_starts, name_sizes)
    decoded = {name: (name or b"").decode(errors="surrogateescape") for name in set(names)}
    pairs = tuple(zip(map(decoded.__getitem__, names), _slices(content, value_starts, value_sizes), strict=True))
    bounds = pairwise([0, *piece.headers[having].cumsum().tolist()])
    return dict(zip(having.tolist(), [pairs[begin:end] for begin, end in bounds], strict=True))


def _slices(content: bytes, begins: Column, sizes: Column) -> list[bytes | None]:
    places = zip(begins.tolist(), (begins + sizes).tolist(), strict=True)
    slices: list[bytes | None] = [content[begin:end] for begin, end in places]
    for at in (sizes < 0).nonzero()[0].tolist():
        slices[at] = None
    return slices


def _bytes(data: Buffer | None) -> bytes | None:
    return None if data is None else bytes(data)
