"""One producer's state in one log. `producers.py` has the rules that change it.

A *draft* is a state that the log can still roll back. The producer's next batches are added to it in place, and it
keeps all of them. All other states are immutable, so copies of a log's states share them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from librt.vecs import append, vec
from mypy_extensions import i64, mypyc_attr

from sprawl_protocol.batches import BatchHeader

REMEMBERED_BATCHES: Final = 5
_FIELDS_PER_BATCH: Final = 4
"""Integers stored per batch: the fields of `Batch`, in order."""
_SEQUENCE: Final = -4
_LAST_OFFSET: Final = -3
_OFFSET_DELTA: Final = -2
"""Indexes of a batch's fields, relative to the batch's end."""


@dataclass(frozen=True, slots=True)
class Batch:
    """One batch that a producer wrote."""

    base_sequence: int
    last_offset: int
    offset_delta: int
    timestamp: int

    @property
    def base_offset(self) -> int:
        return self.last_offset - self.offset_delta

    @property
    def last_sequence(self) -> int:
        return (self.base_sequence + self.offset_delta) & 0x7FFFFFFF

    @property
    def next_sequence(self) -> int:
        return (self.base_sequence + self.offset_delta + 1) & 0x7FFFFFFF


@mypyc_attr(acyclic=True)
class Producer:
    __slots__ = (
        "_batch_fields",
        "coordinator_epoch",
        "epoch",
        "first_sequence",
        "is_draft",
        "last_seen_ms",
        "transaction_start",
    )

    def __init__(self, epoch: int, first_sequence: int, fields: vec[i64], last_seen_ms: int) -> None:
        self.epoch = epoch
        self.first_sequence = first_sequence
        """First known sequence of this epoch, or the first after the last abort marker. Later ones have no gaps."""
        self._batch_fields = fields
        """The fields of the latest batches, flattened, oldest first."""
        self.last_seen_ms = last_seen_ms
        """Broker time of the last append, even if it was rolled back. Record timestamps may be old or missing."""
        self.coordinator_epoch = -1
        """Epoch of the transaction coordinator that wrote its last marker; -1 if there was none."""
        self.transaction_start = -1
        """First offset of its open transaction; -1 if none is open."""
        self.is_draft = False

    def add(self, header: BatchHeader) -> None:
        assert self.is_draft, "other states are shared"
        self._batch_fields = append(self._batch_fields, header.base_sequence)
        self._batch_fields = append(self._batch_fields, header.base_offset + header.last_offset_delta)
        self._batch_fields = append(self._batch_fields, header.last_offset_delta)
        self._batch_fields = append(self._batch_fields, header.max_timestamp)

    def copy(self) -> Producer:
        return self._copy_with(self._batch_fields[:], is_draft=self.is_draft)

    def before(self, offset: int) -> Producer:
        """Returns a copy without the batches that start at or after `offset`."""
        fields = self._batch_fields
        end = len(fields)
        while end and fields[end + _LAST_OFFSET] - fields[end + _OFFSET_DELTA] >= offset:
            end -= _FIELDS_PER_BATCH
        return self._copy_with(fields[:end], is_draft=self.is_draft)

    def sealed(self) -> Producer:
        """Returns an immutable copy with only the retained batches."""
        return self._copy_with(self.retained_fields(), is_draft=False)

    def _copy_with(self, fields: vec[i64], *, is_draft: bool) -> Producer:
        producer = Producer(self.epoch, self.first_sequence, fields, self.last_seen_ms)
        producer.coordinator_epoch = self.coordinator_epoch
        producer.transaction_start = self.transaction_start
        producer.is_draft = is_draft
        return producer

    def retained_fields(self) -> vec[i64]:
        return self._batch_fields[len(self._batch_fields) - self.batch_count * _FIELDS_PER_BATCH :]

    @property
    def batch_count(self) -> int:
        """The number of retained batches."""
        return min(len(self._batch_fields) // _FIELDS_PER_BATCH, REMEMBERED_BATCHES)

    @property
    def batches(self) -> tuple[Batch, ...]:
        """The retained batches, oldest first."""
        return tuple(self._batch_at(-age * _FIELDS_PER_BATCH) for age in range(self.batch_count, 0, -1))

    @property
    def last_batch(self) -> Batch | None:
        return self._batch_at(-_FIELDS_PER_BATCH) if len(self._batch_fields) else None

    def _batch_at(self, index: int) -> Batch:
        fields = self._batch_fields
        return Batch(fields[index], fields[index + 1], fields[index + 2], fields[index + 3])

    @property
    def last_offset(self) -> int:
        """The offset of the producer's last record, or -1 if no batch is retained."""
        return self._batch_fields[_LAST_OFFSET] if len(self._batch_fields) else -1

    @property
    def next_sequence(self) -> int:
        fields = self._batch_fields
        return (fields[_SEQUENCE] + fields[_OFFSET_DELTA] + 1) & 0x7FFFFFFF if len(fields) else 0

    def is_idle_since(self, time_ms: int) -> bool:
        """Returns True if the last append is known to precede `time_ms`, and no transaction is open."""
        return 0 < self.last_seen_ms < time_ms and self.transaction_start < 0

    def batch_with(self, base_sequence: int, offset_delta: int) -> Batch | None:
        """Returns the retained batch with exactly this sequence range."""
        for batch in self.batches:
            if batch.base_sequence == base_sequence and batch.offset_delta == offset_delta:
                return batch
        return None

    def sent_before_abort(self, base_sequence: int) -> bool:
        """Returns True if a retained batch starts with this sequence, and is followed by an abort marker."""
        for count, batch in enumerate(self.batches, 1):
            if batch.next_sequence == self.first_sequence:
                return any(earlier.base_sequence == base_sequence for earlier in self.batches[:count])
        return False
