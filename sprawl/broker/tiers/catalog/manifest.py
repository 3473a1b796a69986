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

from sprawl.base.objects.contract import Content
from sprawl.base.objects.errors import MALFORMED_JSON
from sprawl.base.runtime import Buffer
from sprawl.broker.tiers.catalog.segments import TierSegment
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.segment import size_at
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import HEADER_SIZE, BatchHeader, check_crc, newest_timestamp, read_header

CHUNK_BYTES: Final = 1024 * 1024
_FORMAT: Final = 1


class BadSegment(Exception):
    """A segment's bytes are not the batches that they should be. It is not uploaded, or not read."""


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
                [each.producer_id, each.first_offset, each.last_offset, each.last_stable_offset]
                for each in self.aborted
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
                tuple(Chunk(*map(int, each)) for each in fields["chunks"]),
                None if producers is None else base64.b64decode(producers, validate=True),
                tuple(TransactionIndexEntry(*map(int, each)) for each in fields.get("aborted_transactions", ())),
            )
        except MALFORMED_JSON as error:
            raise BadSegment(f"invalid manifest: {error!r}") from error

    def aborted_within(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """The aborted transactions that may have records from offset `start` up to `end`."""
        return [each for each in self.aborted if each.first_offset < end and each.last_offset >= start]

    def chunk_of(self, offset: int) -> int:
        """Returns the number of the chunk from whose first batch a forward scan finds `offset`."""
        begun = [number for number, chunk in enumerate(self.chunks) if chunk.position >= 0]
        at = bisect_right(begun, offset, key=lambda number: self.chunks[number].offset) - 1
        return begun[max(at, 0)]

    def chunk_with_time(self, timestamp: int, behind: int = 0) -> int | None:
        """Returns the first chunk, from number `behind` on, that starts a batch with a record at or after the
        timestamp."""
        for number in range(behind, len(self.chunks)):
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
        self._due = base_offset
        """The next batch ends past this offset."""
        self._end = end_offset
        self._chunk_bytes = chunk_bytes
        self._epochs = LeaderEpochs(epochs)
        self._aborted = AbortedBatches() if aborted is None else aborted
        self._aborted_here: set[TransactionIndexEntry] = set()
        self._chunks: list[Chunk] = []
        self._left = b""
        """The beginning of a batch that goes on in the next piece."""
        self._total = 0
        self.size = 0
        self.max_timestamp = -1

    def feed(self, piece: Buffer) -> None:
        """Validates and indexes the segment's next chunk. Raises `BadSegment`."""
        assert self.size == len(self._chunks) * self._chunk_bytes, "only the last piece is shorter"
        begin = self.size - len(self._left)
        data = memoryview(self._left + bytes(piece)) if self._left else memoryview(piece)
        first, newest, at = (-1, -1), -1, 0
        while len(data) - at >= HEADER_SIZE:
            size = size_at(data, at)
            if size >= HEADER_SIZE and len(data) - at < size:
                break
            base, timestamp = self._batch(data, at)
            place = (begin + at, base)
            if place[0] >= self.size:
                first = place if first[0] < 0 else first
                newest = max(newest, timestamp)
            else:
                self._add_to_last(place, timestamp)
            at += size
        self._left = bytes(data[at:])
        self._chunks.append(Chunk(crc32c(piece), *first, newest))
        self._total = crc32c(piece, self._total)
        self.size += len(piece)

    def finish(self, origin: Origin, segment: TierSegment, producers: bytes | None) -> Manifest:
        """Checks the end of the segment, and returns its manifest. Raises `BadSegment`."""
        if self._left:
            raise BadSegment(f"the segment ends within a batch, at byte {self.size}")
        if self._due > self._end:
            raise BadSegment(f"the segment ends at offset {self._due}, not {self._end}")
        found = replace(segment, size=self.size, max_timestamp=self.max_timestamp)
        aborted = tuple(sorted(self._aborted_here, key=lambda each: (each.first_offset, each.producer_id)))
        return Manifest(origin, found, self._total, self._chunk_bytes, tuple(self._chunks), producers, aborted)

    def _batch(self, data: memoryview, at: int) -> tuple[int, int]:
        try:
            header = read_header(data, at)
        except ProtocolError as error:
            raise BadSegment(f"no valid batch at offset {self._due}: {error}") from None
        if not check_crc(data, at, header):
            raise BadSegment(f"the batch at offset {header.base_offset} has a wrong checksum")
        if header.next_offset <= self._due:
            raise BadSegment(f"expected a batch at offset {self._due}, but found {header.base_offset}")
        epoch = self._epochs.epoch_of(header.base_offset)
        if epoch not in (-1, header.partition_leader_epoch):
            raise BadSegment(
                f"the batch at offset {header.base_offset} belongs to leader epoch {epoch}, but its header has a "
                "different epoch"
            )
        self._due = header.next_offset
        self._mark_aborted(header)
        newest = newest_timestamp(data, at, header)
        self.max_timestamp = max(self.max_timestamp, newest)
        return header.base_offset, newest

    def _mark_aborted(self, header: BatchHeader) -> None:
        if header.is_transactional and not header.is_control:
            transaction = self._aborted.transaction_of(header)
            if transaction is not None:
                self._aborted_here.add(transaction)

    def _add_to_last(self, place: tuple[int, int], timestamp: int) -> None:
        """Indexes a batch that began in an earlier chunk."""
        number = place[0] // self._chunk_bytes
        chunk = self._chunks[number]
        position, offset = (chunk.position, chunk.offset) if chunk.position >= 0 else place
        self._chunks[number] = Chunk(chunk.crc32c, position, offset, max(chunk.max_timestamp, timestamp))
