"""Tracks one log's undecided and aborted transactions (KIP-98).

From first batches, markers and the high watermark, it derives the first unstable offset, which bounds `read_committed`
consumers, and the aborted transactions in an offset range, which those consumers skip. Kafka's equivalents are
`ProducerStateManager` and `TransactionIndex`.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from operator import attrgetter
from typing import Final

from sprawl_protocol.records import BatchHeader

_MAX_ENDED: Final = 1000
_FIRST_OFFSET: Final = attrgetter("first_offset")
_FIELDS_OF: Final = attrgetter("producer_id", "first_offset", "last_offset", "last_stable_offset")
_FIELDS: Final = 4


@dataclass(frozen=True, slots=True)
class TransactionIndexEntry:
    producer_id: int
    first_offset: int
    last_offset: int
    """Offset of the abort marker."""
    last_stable_offset: int
    """First offset of the earliest transaction still open after the marker, or the next offset if there was none."""


@dataclass(frozen=True, slots=True)
class EndedTransaction:
    first_offset: int
    last_offset: int
    """Offset of the marker."""


class UnstableTransactions:
    """Open transactions, and completed ones whose markers a failover could still truncate."""

    __slots__ = ("_ended", "_open", "first_offset")

    def __init__(self, open_: Mapping[int, int] | None = None, ended: Iterable[EndedTransaction] = ()) -> None:
        """Restores the state. `open_` has the first offsets by producer ID."""
        self._open = dict(sorted((open_ or {}).items(), key=lambda entry: entry[1]))
        """First offsets by producer ID. They ascend, because transactions start in log order."""
        self._ended: deque[EndedTransaction] = deque(ended)
        """Completed transactions, ascending by both offsets.

        One that is nested in a later one is omitted, because it cannot change the first unstable offset.
        """
        self.first_offset: int | None = None
        """First offset that a read_committed consumer may not read, whatever the high watermark is."""
        self._update_first_offset()

    @property
    def open(self) -> Mapping[int, int]:
        """The first offsets of the open transactions, by producer ID."""
        return self._open

    @property
    def ended(self) -> tuple[EndedTransaction, ...]:
        return tuple(self._ended)

    def begin(self, producer_id: int, offset: int) -> None:
        self._open[producer_id] = offset
        if self.first_offset is None:
            self.first_offset = offset

    def end(self, producer_id: int, offset: int) -> int:
        """Ends a transaction at its marker's `offset`.

        Returns the last stable offset once that marker is replicated.
        """
        first = self._open.pop(producer_id)
        ended = self._ended
        while ended and ended[-1].first_offset >= first:
            ended.pop()
        ended.append(EndedTransaction(first, offset))
        if len(ended) == _MAX_ENDED:
            self._merge_ended()

        self._update_first_offset()
        return next(iter(self._open.values()), offset + 1)

    def replicated(self, high_watermark: int) -> None:
        """Drops the transactions whose markers are below `high_watermark`, and therefore on all in-sync replicas."""
        while self._ended and self._ended[0].last_offset < high_watermark:
            self._ended.popleft()
        self._update_first_offset()

    def ended_before(self, offset: int) -> Iterator[EndedTransaction]:
        """Yields the completed transactions that remain if the log is truncated to `offset`."""
        for entry in self._ended:
            if entry.first_offset < offset:
                yield EndedTransaction(entry.first_offset, min(entry.last_offset, offset - 1))

    def copy(self) -> UnstableTransactions:
        return UnstableTransactions(self._open, self._ended)

    def _merge_ended(self) -> None:
        """Halves the number of entries. Each pair then counts as unstable until both markers are replicated."""
        ended = list(self._ended)
        pairs = zip(ended[::2], ended[1::2], strict=True)
        self._ended = deque(EndedTransaction(one.first_offset, other.last_offset) for one, other in pairs)

    def _update_first_offset(self) -> None:
        first = next(iter(self._open.values()), None)
        if self._ended and (first is None or self._ended[0].first_offset < first):
            first = self._ended[0].first_offset
        self.first_offset = first


class AbortedTransactions:
    """Aborted transactions in marker order. Each takes 32 bytes, because a log may have hundreds of thousands."""

    __slots__ = ("_values",)

    def __init__(self, transactions: Iterable[TransactionIndexEntry] = ()) -> None:
        self._values = array("q")
        for transaction in transactions:
            self.add(transaction)

    def __len__(self) -> int:
        return len(self._values) // _FIELDS

    def __iter__(self) -> Iterator[TransactionIndexEntry]:
        return map(self._entry_at, range(len(self)))

    def add(self, transaction: TransactionIndexEntry) -> None:
        assert not self or self._last_offset(len(self) - 1) < transaction.last_offset, "markers come in log order"
        self._values.extend(_FIELDS_OF(transaction))

    def overlapping(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """Returns the transactions that overlap `start` up to `end`, exclusive. Their markers may be much later."""
        found: list[TransactionIndexEntry] = []
        for index in range(self._index_of(start), len(self)):
            transaction = self._entry_at(index)
            if transaction.first_offset < end:
                found.append(transaction)
            if transaction.last_stable_offset >= end:
                break  # all later transactions start at or after `end`
        return found

    def ended_at(self, offset: int) -> TransactionIndexEntry | None:
        """Returns the transaction whose abort marker is at `offset`."""
        index = self._index_of(offset)
        found = self._entry_at(index) if index < len(self) else None
        return found if found is not None and found.last_offset == offset else None

    def ended_between(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """Returns the transactions whose abort markers are from `start` up to `end`, exclusive."""
        return [self._entry_at(index) for index in range(self._index_of(start), self._index_of(end))]

    def truncate(self, offset: int) -> None:
        """Removes the transactions whose markers are at or after `offset`."""
        del self._values[self._index_of(offset) * _FIELDS :]

    def forget_before(self, offset: int) -> bool:
        """Removes the transactions whose markers are before `offset`. Returns False if there are none."""
        index = self._index_of(offset)
        del self._values[: index * _FIELDS]
        return index > 0

    def keep_only(self, start: int, end: int, markers: Collection[int]) -> list[int]:
        """Removes the transactions that ended from `start` up to `end`, except at `markers`.

        Returns the marker offsets of the removed transactions.
        """
        ended = [self._last_offset(index) for index in range(self._index_of(start), self._index_of(end))]
        removed = [offset for offset in ended if offset not in markers]
        self.forget(removed)
        return removed

    def forget(self, markers: Collection[int]) -> None:
        """Removes the transactions whose abort markers are at these ascending offsets."""
        if not markers:
            return

        kept = array("q")
        begin = 0
        for offset in markers:
            index = self._index_of(offset)
            kept += self._values[begin * _FIELDS : index * _FIELDS]
            begin = index + 1
        self._values = kept + self._values[begin * _FIELDS :]

    def clear(self) -> None:
        del self._values[:]

    def _index_of(self, offset: int) -> int:
        """Returns the index of the first transaction whose marker is at or after `offset`."""
        return bisect_left(range(len(self)), offset, key=self._last_offset) if self._values else 0

    def _last_offset(self, index: int) -> int:
        return self._values[index * _FIELDS + 2]

    def _entry_at(self, index: int) -> TransactionIndexEntry:
        return TransactionIndexEntry(*self._values[index * _FIELDS : (index + 1) * _FIELDS])


class AbortedBatches:
    """Finds the aborted transaction that a batch or marker belongs to.

    Compaction drops such batches, and a tiered segment's manifest lists their transactions.
    """

    def __init__(self, transactions: Iterable[TransactionIndexEntry] = ()) -> None:
        """Groups the transactions by producer. A transaction may be listed more than once."""
        self._by_producer: dict[int, list[TransactionIndexEntry]] = {}
        """Transactions of each producer in the order of their offsets. They do not overlap, because a producer has
        one transaction at a time."""
        for entry in sorted(dict.fromkeys(transactions), key=_FIRST_OFFSET):
            self._by_producer.setdefault(entry.producer_id, []).append(entry)

    def transaction_of(self, header: BatchHeader) -> TransactionIndexEntry | None:
        """Returns the aborted transaction, or None if the batch is committed or not transactional."""
        if not self._by_producer or not (header.is_transactional or header.is_control):
            return None
        transactions = self._by_producer.get(header.producer_id)
        if transactions is None:
            return None
        index = bisect_right(transactions, header.base_offset, key=_FIRST_OFFSET) - 1
        return transactions[index] if index >= 0 and header.base_offset <= transactions[index].last_offset else None
