"""Decides how records are written back to a promoted topic's former source, so that its consumers can continue.

The former source receives each producer's batches as the producer sent them. It therefore has the producer state when
it becomes the home again, and deduplicates a batch regardless of which broker sends it. Batches without a producer ID
get the ID of a spare producer.

The former source must assign each batch the offset that it has here. Writing back stops for a partition at the first
batch for which that is impossible.

Batches are sent in *rounds* of one round trip each. A batch must never be stored after a rejected one, because it would
take that batch's offset. All batches of a round except the last are therefore sent with acks=0: a broker that rejects
one closes the connection and reads no further. The offset in the response to the last batch confirms the round.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.link_calls import LeftBehind
from sprawl.features.links.producer_ids import RANGE, first_producer_id
from sprawl_protocol.batches import HEADER_SIZE, NO_PRODUCER_ID, BatchHeader, as_produced, read_header
from sprawl_protocol.errors import ErrorCode

_SEQUENCES: Final = 2**31
"""Sequence numbers wrap to 0 at this value."""
_MAX_ROUND_BATCHES: Final = 1024
_ROUND_GROWTH_FACTOR: Final = 4
_PRODUCER_STATE_ERRORS: Final = frozenset(
    {
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.DUPLICATE_SEQUENCE_NUMBER,
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.UNKNOWN_PRODUCER_ID,
    }
)
"""Errors with which the former source rejects a batch under its original producer ID."""


class WriteBackImpossibleError(Exception):
    """The former source cannot get the following records at their offsets."""


def spare_producer(cluster_id: str) -> int:
    """Returns the last ID in this cluster's range of producer IDs, which is reserved for write-back."""
    return first_producer_id(cluster_id) + RANGE - 1


def next_sequence(last: int) -> int:
    return (last + 1) % _SEQUENCES


def _why_not_writable(header: BatchHeader, due: int) -> str | None:
    """Returns the reason why no producer can write this batch at offset `due`; None if a producer can."""
    if header.is_transactional or header.is_control:
        return f"offset {header.base_offset} belongs to a transaction, and transaction markers cannot be written back"
    return _deleted_reason(due) if header.base_offset != due or _is_compacted(header) else None


def _deleted_reason(offset: int) -> str:
    return f"records from offset {offset} onward were deleted here before they were written back"


def _is_compacted(header: BatchHeader) -> bool:
    return header.record_count != header.last_offset_delta + 1 or header.has_delete_horizon


@dataclass(frozen=True, slots=True)
class LinkedBatch:
    """A batch, here or at the former source."""

    header: BatchHeader
    content: memoryview
    """Its records, perhaps compressed."""

    @property
    def identity(self) -> tuple[int, int, int]:
        return self.header.producer_id, self.header.producer_epoch, self.header.base_sequence


def linked_batches(records: memoryview) -> Iterator[LinkedBatch]:
    """Splits a buffer into batches. Raises `ProtocolError`."""
    position = 0
    while position < len(records):
        header = read_header(records, position)
        yield LinkedBatch(header, records[position + HEADER_SIZE : position + header.size])
        position += header.size


@dataclass(frozen=True, slots=True)
class WriteRound:
    """The batches of one partition that are written back in one round trip."""

    batches: list[tuple[LinkedBatch, tuple[int, int, int]]]
    """Each batch, with the producer id, epoch and sequence number under which it is sent."""
    spare_sequence: int | None
    """Next sequence number of the spare producer after the round."""

    @property
    def last(self) -> BatchHeader:
        return self.batches[-1][0].header

    @property
    def size(self) -> int:
        return sum(batch.header.size for batch, _ in self.batches)

    def batch(self, index: int) -> bytearray:
        """Returns a batch as it is sent."""
        batch, identity = self.batches[index]
        return as_produced(batch.header, batch.content, *identity)


class WriteBackPlanner:
    """Tracks where one partition ends at the former source, and plans the next round."""

    def __init__(self, spare: int) -> None:
        self._spare = spare
        self.end: int | None = None
        """End of the partition at the former source; None: unknown, and nothing may be sent."""
        self.spare_sequence: int | None = None
        """Next sequence number of the spare producer; None: unknown."""
        self.round_size = 1
        """Maximum batches in the next round. It is 1 after a failure, so that the former source returns its error."""
        self._refused_at = -1
        """Offset of a batch that the former source rejected under its original producer ID."""
        self._rejected_producers: set[tuple[int, int]] = set()
        """The IDs and epochs of producers whose sequence at the former source has a gap, so that their batches use the
        spare producer's ID.
        """

    def resume(self, end: int) -> None:
        """Resumes at `end`, the former source's high watermark, below which both clusters have the same batches."""
        self.lose()
        self.end = end

    def lose(self) -> None:
        self.end = None
        self.spare_sequence = None
        self.round_size = 1

    def plan(self, committed: Iterable[LinkedBatch]) -> WriteRound | None:
        """Returns the next round, or None if the first batch needs `spare_sequence`.

        `committed`: batches from the one that contains `end` on. Raises `WriteBackImpossibleError`."""
        assert self.end is not None, "only a partition with a known end is written back"
        offset = self.end
        sequence = self.spare_sequence
        batches: list[tuple[LinkedBatch, tuple[int, int, int]]] = []
        for batch in committed:
            header = batch.header
            if obstacle := _why_not_writable(header, offset):
                if not batches:
                    raise WriteBackImpossibleError(obstacle)
                break
            producer = header.producer_id, header.producer_epoch
            if header.producer_id >= 0 and offset != self._refused_at and producer not in self._rejected_producers:
                batches.append((batch, batch.identity))
            elif sequence is None:
                return WriteRound(batches, None) if batches else None
            else:
                if header.producer_id >= 0:
                    self._rejected_producers.add(producer)
                batches.append((batch, (self._spare, 0, sequence)))
                sequence = next_sequence(sequence + header.last_offset_delta)
            offset = header.next_offset
            if len(batches) == self.round_size:
                break
        if not batches:
            raise WriteBackImpossibleError(_deleted_reason(offset))
        return WriteRound(batches, sequence)

    def answered(self, sent: WriteRound, error: ErrorCode, base_offset: int, *, throttled: bool) -> bool:
        """Handles the response to the last batch of a round. Returns False if the end is unknown now."""
        last = sent.last
        if error in _PRODUCER_STATE_ERRORS and len(sent.batches) == 1:
            self._refused_at = last.base_offset
        if error or base_offset != last.base_offset:
            self.lose()
            return False
        self.end = last.next_offset
        self.spare_sequence = sent.spare_sequence
        if throttled:
            self.round_size = max(self.round_size // _ROUND_GROWTH_FACTOR, 1)
        elif len(sent.batches) == self.round_size:
            self.round_size = min(self.round_size * _ROUND_GROWTH_FACTOR, _MAX_ROUND_BATCHES)
        return True


class WriteBackLag:
    """Measures the write-back lag of one partition, even while the former source does not respond."""

    def __init__(self, start: int) -> None:
        """Starts tracking at `start`, the offset at which the partition was promoted."""
        self._start = start
        self._committed = start
        self._written: int | None = None
        self._commits: deque[tuple[int, float]] = deque()
        """High watermarks here that the former source has not reached, each with the time of its first record."""

    def mark_committed(self, high_watermark: int, now: float) -> None:
        if high_watermark <= max(self._committed, self._written or 0):
            return
        self._committed = high_watermark
        precision = max(0.05, self.seconds(now) / 100)  # keeps the list short during a long outage
        if self._commits and now - self._commits[-1][1] < precision:
            now = self._commits.pop()[1]
        self._commits.append((high_watermark, now))

    def mark_written(self, end: int) -> None:
        self._written = end
        while self._commits and self._commits[0][0] <= end:
            self._commits.popleft()

    @property
    def records(self) -> int | None:
        """Returns the lag in records, or None if the former source has not reported its end offset yet."""
        if self._written is None:
            return None if self._committed > self._start else 0
        return max(self._committed - self._written, 0)

    def seconds(self, now: float) -> float:
        """Returns the time since the commit of the oldest record that the former source may lack."""
        return now - self._commits[0][1] if self._commits else 0.0


def is_copy(theirs: LinkedBatch, ours: LinkedBatch, spare: int) -> bool:
    """Returns True if a batch at the former source is the one that is here at the same offset."""
    there = theirs.header
    here = ours.header
    if _is_compacted(there) or _is_compacted(here):
        return True  # compacted batches cannot be compared
    same_place = (there.base_offset, there.last_offset_delta) == (here.base_offset, here.last_offset_delta)
    return same_place and _is_same(theirs, ours, spare)


def _is_same(theirs: LinkedBatch, ours: LinkedBatch, spare: int) -> bool:
    if theirs.header.producer_id not in (NO_PRODUCER_ID, spare):
        return theirs.identity == ours.identity
    compressed_anew = theirs.header.codec_number != ours.header.codec_number
    return compressed_anew or theirs.content == ours.content


def left_behind(first: int, theirs: Iterable[LinkedBatch], ours: LinkedBatch | None, spare: int) -> LeftBehind:
    """Describes the records that another producer wrote to the former source from offset `first` onward.

    `theirs`: the batches there. `ours`: the batch here at that offset, if there is one. If it was written back, too,
    the other producer's records end where it begins.
    """
    if ours is not None:
        for batch in theirs:
            if batch.header.base_offset > first and batch.header.producer_id >= 0 and _is_same(batch, ours, spare):
                return LeftBehind(first, batch.header.base_offset - first)
    return LeftBehind(first, None)
