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
_FIELDS: Final = 4
"""A batch is so many numbers: those of `Batch`, in their order."""
_SEQUENCE: Final = -4
_LAST_OFFSET: Final = -3
_OFFSET_DELTA: Final = -2
"""Places of a batch's numbers, counted from their end."""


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
        "_numbers",
        "coordinator_epoch",
        "epoch",
        "first_sequence",
        "heard_ms",
        "is_draft",
        "transaction_start",
    )

    def __init__(self, epoch: int, first_sequence: int, numbers: vec[i64], heard_ms: int) -> None:
        self.epoch = epoch
        self.first_sequence = first_sequence
        """First sequence of the epoch as far as it is known here, or the first one after the last abort marker. No
        sequence was left out since."""
        self._numbers = numbers
        """The latest batches, oldest first."""
        self.heard_ms = heard_ms
        """Time of the last batch by the broker's clock, because timestamps of records may be old or missing. A batch
        that was taken back may count."""
        self.coordinator_epoch = -1
        """Epoch of the transaction coordinator that wrote its last marker; -1 if there was none."""
        self.transaction_start = -1
        """First offset of its open transaction; -1 if none is open."""
        self.is_draft = False

    def add(self, header: BatchHeader) -> None:
        assert self.is_draft, "other states are shared"
        self._numbers = append(self._numbers, header.base_sequence)
        self._numbers = append(self._numbers, header.base_offset + header.last_offset_delta)
        self._numbers = append(self._numbers, header.last_offset_delta)
        self._numbers = append(self._numbers, header.max_timestamp)

    def copy(self) -> Producer:
        return self._with(self._numbers[:], is_draft=self.is_draft)

    def before(self, offset: int) -> Producer:
        """Returns a copy without the batches that start at or after `offset`."""
        numbers = self._numbers
        end = len(numbers)
        while end and numbers[end + _LAST_OFFSET] - numbers[end + _OFFSET_DELTA] >= offset:
            end -= _FIELDS
        return self._with(numbers[:end], is_draft=self.is_draft)

    def sealed(self) -> Producer:
        """Returns an immutable copy with only the retained batches."""
        return self._with(self.remembered_numbers(), is_draft=False)

    def _with(self, numbers: vec[i64], *, is_draft: bool) -> Producer:
        producer = Producer(self.epoch, self.first_sequence, numbers, self.heard_ms)
        producer.coordinator_epoch = self.coordinator_epoch
        producer.transaction_start = self.transaction_start
        producer.is_draft = is_draft
        return producer

    def remembered_numbers(self) -> vec[i64]:
        return self._numbers[len(self._numbers) - self.batch_count * _FIELDS :]

    @property
    def batch_count(self) -> int:
        """The number of retained batches."""
        return min(len(self._numbers) // _FIELDS, REMEMBERED_BATCHES)

    @property
    def batches(self) -> tuple[Batch, ...]:
        """The retained batches, oldest first."""
        return tuple(self._batch_at(-age * _FIELDS) for age in range(self.batch_count, 0, -1))

    @property
    def last_batch(self) -> Batch | None:
        return self._batch_at(-_FIELDS) if len(self._numbers) else None

    def _batch_at(self, at: int) -> Batch:
        numbers = self._numbers
        return Batch(numbers[at], numbers[at + 1], numbers[at + 2], numbers[at + 3])

    @property
    def last_offset(self) -> int:
        """The offset of the producer's last record, or -1 if no batch is retained."""
        return self._numbers[_LAST_OFFSET] if len(self._numbers) else -1

    @property
    def next_sequence(self) -> int:
        numbers = self._numbers
        return (numbers[_SEQUENCE] + numbers[_OFFSET_DELTA] + 1) & 0x7FFFFFFF if len(numbers) else 0

    def is_silent_since(self, time_ms: int) -> bool:
        """Returns True if the last batch is older and no transaction is open, and False if its time is unknown."""
        return 0 < self.heard_ms < time_ms and self.transaction_start < 0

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
