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
_NUMBERS_OF: Final = attrgetter("producer_id", "first_offset", "last_offset", "last_stable_offset")
_FIELDS: Final = 4


@dataclass(frozen=True, slots=True)
class TransactionIndexEntry:
    producer_id: int
    first_offset: int
    last_offset: int
    """Offset of the abort marker."""
    last_stable_offset: int
    """First offset of the earliest transaction that was open behind the marker; the next offset if none was."""


@dataclass(frozen=True, slots=True)
class EndedTransaction:
    first_offset: int
    last_offset: int
    """Offset of the marker."""


class UnstableTransactions:
    """Open transactions, and completed ones whose markers a failover could still truncate."""

    __slots__ = ("_ended", "_open", "first_offset")

    def __init__(self, open_: Mapping[int, int] | None = None, ended: Iterable[EndedTransaction] = ()) -> None:
        """`open_` has the first offsets by producer ID."""
        self._open = dict(sorted((open_ or {}).items(), key=lambda each: each[1]))
        """Ascending by first offset, because transactions begin in log order."""
        self._ended: deque[EndedTransaction] = deque(ended)
        """Ascending by both offsets. A transaction inside a later one is left out, because it changes no minimum."""
        self.first_offset: int | None = None
        """First offset that a read_committed consumer may not read, whatever the high watermark is."""
        self._find_first()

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
        self._find_first()
        return next(iter(self._open.values()), offset + 1)

    def replicated(self, high_watermark: int) -> None:
        """Drops the transactions whose markers are below `high_watermark`, and therefore on all in-sync replicas."""
        while self._ended and self._ended[0].last_offset < high_watermark:
            self._ended.popleft()
        self._find_first()

    def ended_before(self, offset: int) -> Iterator[EndedTransaction]:
        """Yields the completed transactions that remain if the log is truncated to `offset`."""
        for each in self._ended:
            if each.first_offset < offset:
                yield EndedTransaction(each.first_offset, min(each.last_offset, offset - 1))

    def copy(self) -> UnstableTransactions:
        return UnstableTransactions(self._open, self._ended)

    def _merge_ended(self) -> None:
        """Halves the number of entries. Each pair then counts as unstable until both markers are replicated."""
        ended = list(self._ended)
        pairs = zip(ended[::2], ended[1::2], strict=True)
        self._ended = deque(EndedTransaction(one.first_offset, other.last_offset) for one, other in pairs)

    def _find_first(self) -> None:
        first = next(iter(self._open.values()), None)
        if self._ended and (first is None or self._ended[0].first_offset < first):
            first = self._ended[0].first_offset
        self.first_offset = first


class AbortedTransactions:
    """Aborted transactions in marker order. Each takes 32 bytes, because a log may have hundreds of thousands."""

    __slots__ = ("_numbers",)

    def __init__(self, transactions: Iterable[TransactionIndexEntry] = ()) -> None:
        self._numbers = array("q")
        for transaction in transactions:
            self.add(transaction)

    def __len__(self) -> int:
        return len(self._numbers) // _FIELDS

    def __iter__(self) -> Iterator[TransactionIndexEntry]:
        return map(self._at, range(len(self)))

    def add(self, transaction: TransactionIndexEntry) -> None:
        assert not self or self._last_offset(len(self) - 1) < transaction.last_offset, "markers come in log order"
        self._numbers.extend(_NUMBERS_OF(transaction))

    def overlapping(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """Returns those with offsets from `start` up to `end`, exclusive. Their markers may be much later."""
        found: list[TransactionIndexEntry] = []
        for place in range(self._place(start), len(self)):
            transaction = self._at(place)
            if transaction.first_offset < end:
                found.append(transaction)
            if transaction.last_stable_offset >= end:
                break  # all later ones began behind that offset
        return found

    def ended_at(self, offset: int) -> TransactionIndexEntry | None:
        """Returns the transaction whose abort marker is at `offset`."""
        place = self._place(offset)
        found = self._at(place) if place < len(self) else None
        return found if found is not None and found.last_offset == offset else None

    def ended_between(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """Returns the transactions whose abort markers are from `start` up to `end`, exclusive."""
        return [self._at(place) for place in range(self._place(start), self._place(end))]

    def truncate(self, offset: int) -> None:
        """Removes the transactions whose markers are at or after `offset`."""
        del self._numbers[self._place(offset) * _FIELDS :]

    def forget_before(self, offset: int) -> bool:
        """Removes the transactions whose markers are before `offset`. Returns False if there are none."""
        place = self._place(offset)
        del self._numbers[: place * _FIELDS]
        return place > 0

    def keep_only(self, start: int, end: int, markers: Collection[int]) -> list[int]:
        """Removes the transactions that ended from `start` up to `end`, except at `markers`, and returns their
        offsets.
        """
        ended = [self._last_offset(place) for place in range(self._place(start), self._place(end))]
        gone = [offset for offset in ended if offset not in markers]
        self.forget(gone)
        return gone

    def forget(self, markers: Collection[int]) -> None:
        """Removes the transactions whose abort markers are at these ascending offsets."""
        if not markers:
            return
        kept, begin = array("q"), 0
        for offset in markers:
            place = self._place(offset)
            kept += self._numbers[begin * _FIELDS : place * _FIELDS]
            begin = place + 1
        self._numbers = kept + self._numbers[begin * _FIELDS :]

    def clear(self) -> None:
        del self._numbers[:]

    def _place(self, offset: int) -> int:
        """Returns the index of the first transaction whose marker is at or after `offset`."""
        return bisect_left(range(len(self)), offset, key=self._last_offset) if self._numbers else 0

    def _last_offset(self, place: int) -> int:
        return self._numbers[place * _FIELDS + 2]

    def _at(self, place: int) -> TransactionIndexEntry:
        return TransactionIndexEntry(*self._numbers[place * _FIELDS : (place + 1) * _FIELDS])


class AbortedBatches:
    """Finds the aborted transaction that a batch or marker belongs to.

    Compaction drops such batches, and a tiered segment's manifest lists their transactions.
    """

    def __init__(self, transactions: Iterable[TransactionIndexEntry] = ()) -> None:
        """A transaction may be listed more than once."""
        self._of_producer: dict[int, list[TransactionIndexEntry]] = {}
        """Transactions of each producer in the order of their offsets. They do not overlap, because a producer has
        one transaction at a time."""
        for each in sorted(dict.fromkeys(transactions), key=_FIRST_OFFSET):
            self._of_producer.setdefault(each.producer_id, []).append(each)

    def transaction_of(self, header: BatchHeader) -> TransactionIndexEntry | None:
        """Returns the aborted transaction, or None if the batch is committed or not transactional."""
        if not self._of_producer or not (header.is_transactional or header.is_control):
            return None
        transactions = self._of_producer.get(header.producer_id)
        if transactions is None:
            return None
        at = bisect_right(transactions, header.base_offset, key=_FIRST_OFFSET) - 1
        return transactions[at] if at >= 0 and header.base_offset <= transactions[at].last_offset else None
