"""Acquires available records for one member until the delivery is full.

A poison record, which crashes its consumer, raises the delivery count of every record that is delivered with it. From
half the limit on, each delivery therefore has half as many records as the previous one, and the last attempt has a
single record. Such a delivery contains no records with a lower count.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from sprawl.broker.share.offset_ranges import OffsetRanges
from sprawl.broker.share.record_states import NEW, Delivery, DeliverySettings, RecordState, RecordStatus
from sprawl.broker.share.transitions import RecordEvent, state_after
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl_protocol.batches import BatchHeader

_MIN_THROTTLED: Final = 2
"""Records with a lower delivery count are never throttled."""


class AcquiredRange(NamedTuple):
    first: int
    end: int
    """The offset after the last one."""
    deliveries: int

    # Aliases for the fields of `ShareFetchResponse`, so that it can use these objects without copying.
    @property
    def first_offset(self) -> int:
        return self.first

    @property
    def last_offset(self) -> int:
        return self.end - 1

    @property
    def delivery_count(self) -> int:
        return self.deliveries


class OpenDelivery:
    def __init__(
        self,
        records: OffsetRanges[RecordStatus],
        settings: DeliverySettings,
        fetched: FetchedRecords,
        member_id: str,
        max_records: int,
        *,
        exact: bool,
        locked_until_ms: float,
    ) -> None:
        """Starts a delivery that modifies `records`. Unless `exact`, it may exceed `max_records` to finish a batch."""
        self.acquired: Final[list[AcquiredRange]] = []
        self._records = records
        self._fetched = fetched
        self._delivery = Delivery(member_id, began_ms=locked_until_ms - settings.lock_ms)
        self._max_records = max_records
        self._exact = exact
        self._locked_until_ms = locked_until_ms
        self._max_locks = settings.max_locks
        self._limit = settings.delivery_limit
        self._throttled_from = max(_MIN_THROTTLED, (settings.delivery_limit + 1) // 2)
        self._throttled = False

    def take(self, first: int, end: int) -> bool:
        """Takes available records from `first` up to `end`. Returns False if the delivery is complete."""
        known_until = self._records.end
        for run in list(self._records.between(first, end)):
            if run.value.state is RecordState.AVAILABLE and not self._acquire(*run, self._max_records):
                return False
        if end <= known_until:
            return True
        return self._acquire(max(first, known_until), end, NEW, self._max_locks - (known_until - self._records.start))

    def _acquire(self, first: int, end: int, status: RecordStatus, room: int) -> bool:
        """Acquires a range of records. Returns False if it acquired only a part, or none."""
        throttled = status.deliveries >= self._throttled_from
        if self._delivery.size and throttled != self._throttled:
            return False
        self._throttled = throttled
        if throttled:
            self._max_records = min(self._max_records, self._max_size_with(status))
        room = min(room, self._max_records - self._delivery.size)
        if room <= 0:
            return False
        until = first + room
        if until < end and not self._exact and not throttled:
            until = self._fetched.end_of_batch(until)
        until = min(until, end)
        deliveries = status.deliveries + 1
        state = state_after(status.state, RecordEvent.ACQUIRE)
        acquired = RecordStatus(state, deliveries, self._delivery, self._locked_until_ms)
        self._records.put(first, until, acquired)
        self._delivery.size += until - first
        if self.acquired and self.acquired[-1][1:] == (first, deliveries):
            first = self.acquired.pop().first
        self.acquired.append(AcquiredRange(first, until, deliveries))
        return until == end

    def _max_size_with(self, status: RecordStatus) -> int:
        """Returns the maximum size of a delivery that contains this throttled record."""
        if status.last is None or (status.deliveries >= self._limit - 1 and self._limit > _MIN_THROTTLED):
            return 1
        return max(status.last.size // 2, 1)


@dataclass(frozen=True, slots=True)
class FetchedRecords:
    """The offsets of the records that one read of the log returned."""

    first: int
    """The offset from which the log was read. Records that are missing from here on are gone."""
    spans: Sequence[tuple[int, int]]
    """First offset and end of each run of batches with records for members, in order."""
    batch_ends: Sequence[int]
    """The offset after each batch of the log, in order."""

    @property
    def end(self) -> int:
        return self.batch_ends[-1] if self.batch_ends else self.first

    def before(self, end: int) -> FetchedRecords:
        """Returns a copy that is truncated at the offset `end`."""
        if end >= self.end:
            return self
        spans = [(first, min(span_end, end)) for first, span_end in self.spans if first < end]
        return FetchedRecords(self.first, spans, [*(offset for offset in self.batch_ends if offset < end), end])

    def end_of_batch(self, end: int) -> int:
        """Returns the end of the batch that holds the record before `end`."""
        index = bisect_left(self.batch_ends, end)
        return self.batch_ends[index] if index < len(self.batch_ends) else end


def describe_fetched(
    first: int,
    end: int,
    headers: Iterable[BatchHeader],
    aborted: Iterable[TransactionIndexEntry] = (),
    sparse: Mapping[int, Sequence[tuple[int, int]]] | None = None,
) -> FetchedRecords:
    """Describes a read of the log up to `end`, omitting empty batches and the records of `aborted` transactions.

    Members get transaction markers, as in Kafka: clients acknowledge their offsets as gaps. `sparse` has the
    offset ranges of the records in some batches, by base offset. Other batches count with all their offsets.
    """
    by_producer: dict[int, list[TransactionIndexEntry]] = {}
    for transaction in aborted:
        by_producer.setdefault(transaction.producer_id, []).append(transaction)
    spans: list[tuple[int, int]] = []
    ends: list[int] = []
    for header in headers:
        batch_start, batch_end = max(header.base_offset, first), header.next_offset
        if batch_end <= first:
            continue
        ends.append(batch_end)
        is_aborted = header.is_transactional and not header.is_control and _is_aborted(header, by_producer)
        if is_aborted or not header.record_count:
            continue
        located = sparse.get(header.base_offset) if sparse else None
        for span in ((batch_start, batch_end),) if located is None else located:
            if spans and spans[-1][1] == span[0]:
                spans[-1] = (spans[-1][0], span[1])
            else:
                spans.append(span)
    if end > (ends[-1] if ends else first):
        ends.append(end)  # the log has nothing more up to there
    return FetchedRecords(first, spans, ends)


def _is_aborted(header: BatchHeader, by_producer: dict[int, list[TransactionIndexEntry]]) -> bool:
    return any(
        transaction.first_offset <= header.base_offset <= transaction.last_offset
        for transaction in by_producer.get(header.producer_id, ())
    )
