"""An uploaded segment's manifest, a JSON object with everything needed to read or restore the segment.

`ManifestBuilder` verifies each batch as the segment streams through it. The manifest divides the segment into equal
chunks, and records each chunk's checksum and first batch, so that a reader downloads only what it needs and can verify
all of it.

The manifest also lists the aborted transactions with records in the segment. The list is derived from the uploaded
bytes themselves, so it always matches the records. An abort marker may be in a later segment, but only records below
the last stable offset are uploaded, so their transactions are already decided.

    position  ...chunk 0...|...chunk 1...|...chunk 2...
    batches   [  a  ][  b     ][ c ][   d    ][ e ]         chunk 1: first batch c; chunk 2: first batch e
"""

from __future__ import annotations

import base64
import json
from bisect import bisect_right
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Final, Self
from uuid import UUID

from crc32c import crc32c

from sprawl.base.runtime import Buffer
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.segment import size_at
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.objects.contract import Content
from sprawl.tiers.objects.errors import MALFORMED_JSON
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import HEADER_SIZE, BatchHeader, check_crc, newest_timestamp, read_header

CHUNK_BYTES: Final = 1024 * 1024
_FORMAT: Final = 1


class BadSegment(Exception):
    """A segment is corrupt, so it must not be uploaded or served."""


@dataclass(frozen=True, slots=True)
class Chunk:
    crc32c: int
    position: int
    """Position of the first batch that begins in the chunk; -1 if none does."""
    offset: int
    """The base offset of that batch, or -1 if there is none."""
    max_timestamp: int
    """Largest timestamp of the batches that begin in the chunk; -1 if none does."""


@dataclass(frozen=True, slots=True)
class Origin:
    """The partition and the writer of a segment, for a restore that has nothing but the bucket."""

    cluster_id: str
    topic: str
    topic_id: UUID
    partition: int
    partitions: int
    configs: Mapping[str, str]
    leader_epoch: int
    node: int
    time_ms: int


@dataclass(frozen=True, slots=True)
class Manifest:
    origin: Origin
    segment: TierSegment
    crc32c: int
    """Checksum of all bytes."""
    chunk_bytes: int
    chunks: tuple[Chunk, ...]
    producers: bytes | None
    """Producer states at its end; None if they were not known."""
    aborted: tuple[TransactionIndexEntry, ...] = ()
    """Aborted transactions with records in the segment, in the order of their first offsets."""

    def pack(self) -> bytes:
        origin = self.origin
        fields = {
            "format": _FORMAT,
            "cluster_id": origin.cluster_id,
            "topic": origin.topic,
            "topic_id": str(origin.topic_id),
            "partition": origin.partition,
            "partitions": origin.partitions,
            "configs": dict(origin.configs),
            "leader_epoch": origin.leader_epoch,
            "node": origin.node,
            "time": origin.time_ms,
            "segment": self.segment.to_json(),
            "crc32c": self.crc32c,
            "chunk_bytes": self.chunk_bytes,
            "chunks": [[c.crc32c, c.position, c.offset, c.max_timestamp] for c in self.chunks],
            "producers": None if self.producers is None else base64.b64encode(self.producers).decode(),
            "aborted_transactions": [
                [
                    transaction.producer_id,
                    transaction.first_offset,
                    transaction.last_offset,
                    transaction.last_stable_offset,
                ]
                for transaction in self.aborted
            ],
        }
        return json.dumps(fields, separators=(",", ":")).encode() + b"\n"

    @classmethod
    def parse(cls, raw: Content) -> Self:
        """Parses a manifest. Raises `BadSegment`."""
        try:
            fields = json.loads(raw)
            if fields["format"] != _FORMAT:
                raise BadSegment(f"the manifest has format {fields['format']}, but this broker supports {_FORMAT}")
            producers = fields["producers"]
            origin = Origin(
                str(fields["cluster_id"]),
                str(fields["topic"]),
                UUID(fields["topic_id"]),
                int(fields["partition"]),
                int(fields["partitions"]),
                {str(name): str(value) for name, value in fields["configs"].items()},
                int(fields["leader_epoch"]),
                int(fields["node"]),
                int(fields["time"]),
            )
            return cls(
                origin,
                TierSegment.from_json(fields["segment"]),
                int(fields["crc32c"]),
                int(fields["chunk_bytes"]),
                tuple(Chunk(*map(int, row)) for row in fields["chunks"]),
                None if producers is None else base64.b64decode(producers, validate=True),
                tuple(TransactionIndexEntry(*map(int, row)) for row in fields.get("aborted_transactions", ())),
            )
        except MALFORMED_JSON as error:
            raise BadSegment(f"invalid manifest: {error!r}") from error

    def aborted_within(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """The aborted transactions that may have records from offset `start` up to `end`."""
        return [
            transaction
            for transaction in self.aborted
            if transaction.first_offset < end and transaction.last_offset >= start
        ]

    def chunk_of(self, offset: int) -> int:
        """Returns the index of the chunk at which a scan for `offset` must start."""
        chunks_with_batches = [number for number, chunk in enumerate(self.chunks) if chunk.position >= 0]
        index = bisect_right(chunks_with_batches, offset, key=lambda number: self.chunks[number].offset) - 1
        return chunks_with_batches[max(index, 0)]

    def chunk_with_time(self, timestamp: int, first_chunk: int = 0) -> int | None:
        """Returns the first chunk, from `first_chunk` on, in which a batch with a record at or after `timestamp`
        begins."""
        for number in range(first_chunk, len(self.chunks)):
            if self.chunks[number].max_timestamp >= timestamp:
                return number
        return None


class ManifestBuilder:
    """Builds a manifest from a segment's bytes. All pieces except the last must have `chunk_bytes`."""

    def __init__(
        self,
        base_offset: int,
        end_offset: int,
        chunk_bytes: int = CHUNK_BYTES,
        epochs: Iterable[tuple[int, int]] = (),
        aborted: AbortedBatches | None = None,
    ) -> None:
        """Starts the manifest of a segment.

        `epochs` has the expected leader epochs of the batches, where known. `aborted` must contain a batch's aborted
        transaction by the time that the batch is fed.
        """
        self._next_offset = base_offset
        """The end offset of the last batch. The next batch must end after it."""
        self._end = end_offset
        self._chunk_bytes = chunk_bytes
        self._epochs = LeaderEpochs(epochs)
        self._aborted = AbortedBatches() if aborted is None else aborted
        self._aborted_in_segment: set[TransactionIndexEntry] = set()
        self._chunks: list[Chunk] = []
        self._partial_batch = b""
        """The start of a batch that continues in the next piece."""
        self._checksum = 0
        self.size = 0
        self.max_timestamp = -1

    def feed(self, piece: Buffer) -> None:
        """Validates and indexes the segment's next chunk. Raises `BadSegment`."""
        assert self.size == len(self._chunks) * self._chunk_bytes, "only the last piece is shorter"
        begin = self.size - len(self._partial_batch)
        data = memoryview(self._partial_batch + bytes(piece)) if self._partial_batch else memoryview(piece)
        first, max_timestamp, position = (-1, -1), -1, 0
        while len(data) - position >= HEADER_SIZE:
            size = size_at(data, position)
            if size >= HEADER_SIZE and len(data) - position < size:
                break
            base, timestamp = self._validate_batch(data, position)
            batch_start = (begin + position, base)
            if batch_start[0] >= self.size:
                first = batch_start if first[0] < 0 else first
                max_timestamp = max(max_timestamp, timestamp)
            else:
                self._index_in_earlier_chunk(batch_start, timestamp)
            position += size
        self._partial_batch = bytes(data[position:])
        self._chunks.append(Chunk(crc32c(piece), *first, max_timestamp))
        self._checksum = crc32c(piece, self._checksum)
        self.size += len(piece)

    def finish(self, origin: Origin, segment: TierSegment, producers: bytes | None) -> Manifest:
        """Checks the end of the segment, and returns its manifest. Raises `BadSegment`."""
        if self._partial_batch:
            raise BadSegment(f"the segment ends within a batch, at byte {self.size}")
        if self._next_offset > self._end:
            raise BadSegment(f"the segment ends at offset {self._next_offset}, not {self._end}")
        measured = replace(segment, size=self.size, max_timestamp=self.max_timestamp)
        aborted = tuple(
            sorted(
                self._aborted_in_segment, key=lambda transaction: (transaction.first_offset, transaction.producer_id)
            )
        )
        return Manifest(origin, measured, self._checksum, self._chunk_bytes, tuple(self._chunks), producers, aborted)

    def _validate_batch(self, data: memoryview, position: int) -> tuple[int, int]:
        try:
            header = read_header(data, position)
        except ProtocolError as error:
            raise BadSegment(f"no valid batch at offset {self._next_offset}: {error}") from None
        if not check_crc(data, position, header):
            raise BadSegment(f"the batch at offset {header.base_offset} has a wrong checksum")
        if header.next_offset <= self._next_offset:
            raise BadSegment(f"expected a batch at offset {self._next_offset}, but found {header.base_offset}")
        epoch = self._epochs.epoch_of(header.base_offset)
        if epoch not in (-1, header.partition_leader_epoch):
            raise BadSegment(
                f"the batch at offset {header.base_offset} belongs to leader epoch {epoch}, but its header has a "
                "different epoch"
            )
        self._next_offset = header.next_offset
        self._mark_aborted(header)
        max_timestamp = newest_timestamp(data, position, header)
        self.max_timestamp = max(self.max_timestamp, max_timestamp)
        return header.base_offset, max_timestamp

    def _mark_aborted(self, header: BatchHeader) -> None:
        if header.is_transactional and not header.is_control:
            transaction = self._aborted.transaction_of(header)
            if transaction is not None:
                self._aborted_in_segment.add(transaction)

    def _index_in_earlier_chunk(self, batch_start: tuple[int, int], timestamp: int) -> None:
        """Indexes a batch that began in an earlier chunk."""
        number = batch_start[0] // self._chunk_bytes
        chunk = self._chunks[number]
        position, offset = (chunk.position, chunk.offset) if chunk.position >= 0 else batch_start
        self._chunks[number] = Chunk(chunk.crc32c, position, offset, max(chunk.max_timestamp, timestamp))
