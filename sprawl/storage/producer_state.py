"""The state of one producer in one log. `producers.py` has the rules that change it.

Each batch makes a `Batch` and a `Producer`. So they are structs of msgspec, which are made without the interpreter, and
which the garbage collector does not walk.
"""

from __future__ import annotations

import msgspec


class Batch(msgspec.Struct, frozen=True, gc=False):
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


class Producer(msgspec.Struct, frozen=True, gc=False):
    """Replaced with each batch, so that a former state can be restored."""

    epoch: int
    first_sequence: int
    """First sequence of the epoch as far as it is known here, or the first one after the last abort marker. No sequence
    was left out since."""
    batches: tuple[Batch, ...]
    """The latest ones, oldest first."""
    heard_ms: int
    """Time of the last batch by the broker's clock, because timestamps of records may be old or missing."""
    coordinator_epoch: int = -1
    """Epoch of the transaction coordinator that wrote its last marker; -1 if there was none."""
    transaction_start: int = -1
    """First offset of its open transaction; -1 if none is open."""

    def is_silent_since(self, time_ms: int) -> bool:
        """Returns whether the last batch is older, and no transaction is open. False if the time of the batch is
        unknown."""
        return 0 < self.heard_ms < time_ms and self.transaction_start < 0

    def batch_with(self, base_sequence: int, offset_delta: int) -> Batch | None:
        """Returns the remembered batch with exactly this range of sequences."""
        for batch in self.batches:
            if batch.base_sequence == base_sequence and batch.offset_delta == offset_delta:
                return batch
        return None

    def sent_before_abort(self, base_sequence: int) -> bool:
        """Returns True if a remembered batch begins with this sequence, and an abort marker follows the batch."""
        for count, batch in enumerate(self.batches, 1):
            if batch.next_sequence == self.first_sequence:
                return any(earlier.base_sequence == base_sequence for earlier in self.batches[:count])
        return False
