"""Delivers the records of one partition to one share group, each record to one member at a time (KIP-932).

`transitions.py` defines the states of a record, and this class stores them for ranges of offsets. Offsets below
`start_offset` are finished, and those from `end_offset` on have never been delivered.

Acknowledged records keep their old state until the share coordinator has stored the new one (`StateWrite`), so a crash
never undoes an acknowledgment that a member has seen confirmed. After a lock timeout, however, records are available
immediately.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf

from sprawl.broker.share.offset_ranges import OffsetRange, OffsetRanges
from sprawl.broker.share.open_delivery import AcquiredRange, FetchedRecords, OpenDelivery
from sprawl.broker.share.record_states import (
    FINISHED,
    GONE,
    NEW,
    Acknowledgement,
    AcknowledgeType,
    DeadLetters,
    Delivery,
    DeliverySettings,
    RecordState,
    RecordStateBatch,
    RecordStatus,
    StateWrite,
)
from sprawl.broker.share.transitions import (
    RecordEvent,
    archive_dead_letters,
    check_acknowledgements,
    end_delivery,
    invalid_state_error,
    likely_reason,
    lock_violation,
    state_after,
)

_Range = OffsetRange[RecordStatus]


@dataclass(frozen=True, slots=True)
class DeliverySummary:
    """The unfinished records of a share partition, for operators."""

    locked: int
    """Records that members have currently acquired."""
    oldest_lock_ms: float | None
    """Time since the oldest of these deliveries. Renewals do not shorten it."""
    by_count: Mapping[int, int]
    """Unfinished records by their number of deliveries, without those that were never delivered."""
    waiting: int = 0
    """Records that wait for an earlier one of their key."""
    paused: int = 0
    """Records in backoff after a failed delivery."""


class SharePartition:
    """The delivery state of one partition for one share group. Times are monotonic milliseconds."""

    has_queue = False
    """True for a `QueuedSharePartition`."""

    def __init__(
        self, settings: Callable[[], DeliverySettings], start_offset: int, batches: Iterable[RecordStateBatch] = ()
    ) -> None:
        """Restores the state from the stored `batches`, in offset order. Offsets outside them are redelivered."""
        self._settings = settings
        self._records: OffsetRanges[RecordStatus] = OffsetRanges(start_offset)
        self._search_start = start_offset
        """No record below this offset is available."""
        self._deleted_before = 0
        """Retention has deleted the records below this offset."""
        self._wake_at_ms = inf
        for batch in batches:
            if batch.first > self._records.end:
                self._records.put(self._records.end, batch.first, NEW)
            first = max(batch.first, start_offset)
            last = Delivery("", batch.end - batch.first)
            if first < batch.end:
                state = state_after(batch.state, RecordEvent.NEW_LEADER)
                self._records.put(first, batch.end, RecordStatus(state, batch.deliveries, last))
        self._finished = count_finished(self._records)
        """Finished records from the start offset on."""
        self._advance_start_offset()

    @classmethod
    def with_states(
        cls, settings: Callable[[], DeliverySettings], states: OffsetRanges[RecordStatus], deleted_before: int
    ) -> SharePartition:
        """Takes over the records of a `QueuedSharePartition`, because the group's settings have changed."""
        partition = cls(settings, states.start)
        partition._records = states
        partition._deleted_before = deleted_before
        partition._finished = count_finished(states)
        partition._wake_at_ms = min((run.value.locked_until_ms for run in states if run.value.is_held), default=inf)
        partition._advance_start_offset()
        return partition

    # Queries

    @property
    def start_offset(self) -> int:
        return self._records.start

    @property
    def end_offset(self) -> int:
        return self._records.end

    @property
    def wake_at_ms(self) -> float:
        """A lower bound for the next expiry of a lock, or infinity if there is no lock."""
        return self._wake_at_ms

    @property
    def deleted_before(self) -> int:
        """The offset below which retention has deleted the records."""
        return self._deleted_before

    @property
    def states(self) -> OffsetRanges[RecordStatus]:
        """The states of all offsets from the start offset up to the end offset."""
        return self._records

    def next_offset(self) -> int | None:
        """Returns the offset from which to read the next delivery; None at the limit of in-flight records."""
        for run in self._records.between(self._search_start, self.end_offset):
            if run.value.state is RecordState.AVAILABLE:
                self._search_start = run.first
                return run.first
        self._search_start = self.end_offset
        return self.end_offset if self.end_offset - self.start_offset < self._settings().max_locks else None

    def finished_records(self, writes: Iterable[StateWrite] = ()) -> int:
        """Counts finished records from the start offset on, as if `writes` were stored."""
        done = set(writes)
        count = self._finished
        for batch in (batch for write in done for batch in write.batches if batch.state.is_final):
            waiting = (run for run in self._records.between(batch.first, batch.end) if run.value.write in done)
            count += sum(run.end - run.first for run in waiting)
        return count

    def locked_records(self) -> int:
        return sum(run.end - run.first for run in self._records if run.value.state is RecordState.ACQUIRED)

    def summary(self, now_ms: float) -> DeliverySummary:
        locked = 0
        oldest_ms = now_ms
        by_count = Counter[int]()
        for first, end, status in self._records:
            if status.deliveries and not status.state.is_final:
                by_count[status.deliveries] += end - first
            if status.state is RecordState.ACQUIRED and status.last is not None:
                locked += end - first
                oldest_ms = min(oldest_ms, status.last.began_ms)
        return DeliverySummary(locked, now_ms - oldest_ms if locked else None, dict(sorted(by_count.items())))

    # Deliveries

    def acquire(
        self,
        member_id: str,
        fetched: FetchedRecords,
        *,
        max_records: int,
        batch_size: int,
        exact: bool,
        now_ms: float,
    ) -> list[AcquiredRange]:
        """Acquires available records for a member, and archives the offsets at which the log has no record.

        Unless `exact`, a delivery may exceed `max_records` to the end of a batch in the log (KIP-1206). The result is
        divided into runs of about `batch_size` records, which clients acknowledge as one.
        """
        settings = self._settings()
        position = max(fetched.first, self.start_offset)
        if position > self.end_offset or max_records <= 0:
            return []
        locked_until_ms = now_ms + settings.lock_ms
        delivery = OpenDelivery(
            self._records, settings, fetched, member_id, max_records, exact=exact, locked_until_ms=locked_until_ms
        )
        for first, end in fetched.spans:
            if end <= position:
                continue
            self._archive_gap(position, first)
            position = max(first, position)
            if not delivery.take(position, end):
                break
            position = end
        else:
            self._archive_gap(position, fetched.end)
        self._advance_start_offset()
        if delivery.acquired:
            self._wake_at_ms = min(self._wake_at_ms, locked_until_ms)
        if exact:
            return delivery.acquired
        return [part for run in delivery.acquired for part in _split_at_batches(run, fetched, batch_size)]

    def _archive_gap(self, first: int, end: int) -> None:
        """Archives the offsets from `first` up to `end`, at which the log has no visible records."""
        if first >= end:
            return
        for run in list(self._records.between(first, end)):
            if run.value.state is RecordState.AVAILABLE:
                self._set_state(run, state_after(run.value.state, RecordEvent.GAP))
        if end > self.end_offset:
            first = max(first, self.end_offset)
            self._records.put(first, end, GONE)
            self._finished += end - first

    # Acknowledgements

    def acknowledge(
        self, member_id: str, acknowledgements: Sequence[Acknowledgement], now_ms: float
    ) -> StateWrite | None:
        """Accepts all acknowledgements or none. Returns None if there is nothing to store.

        Raises `ApiError`: INVALID_REQUEST for offsets that were never delivered, INVALID_RECORD_STATE if the member has
        no lock on a record.
        """
        settings = self._settings()
        check_acknowledgements(acknowledgements, self.end_offset, settings)
        for acknowledgement in acknowledgements:
            self._check_locks(member_id, acknowledgement, now_ms)
        write = StateWrite()
        locked_until_ms = now_ms + settings.lock_ms
        for acknowledgement in acknowledgements:
            for run in self._ranges_of(acknowledgement):
                if acknowledgement.type is AcknowledgeType.RENEW:
                    status = run.value._replace(locked_until_ms=locked_until_ms)
                else:
                    end_delivery(write, run.first, run.end, run.value.deliveries, acknowledgement.type, settings)
                    status = run.value._replace(write=write)
                self._records.put(run.first, run.end, status)
        return write if write.batches else None

    def _ranges_of(self, acknowledgement: Acknowledgement) -> list[_Range]:
        return list(self._records.between(acknowledgement.first, acknowledgement.end))

    def _check_locks(self, member_id: str, acknowledgement: Acknowledgement, now_ms: float) -> None:
        """Validates an acknowledgement.

        Acknowledging deleted records has no effect. Other records below the start offset were finished by another
        member, so a late acknowledgement must fail.
        """
        first, end, _ = acknowledgement
        if max(first, self._deleted_before) < min(end, self.start_offset):
            raise invalid_state_error(max(first, self._deleted_before), "is finished")
        for offset, _, status in self._records.between(first, end):
            if status.state is not RecordState.ACQUIRED:
                raise invalid_state_error(offset, f"is {status.state.name.lower()}")
            if problem := lock_violation(status, member_id, now_ms):
                raise invalid_state_error(offset, problem)

    # Results of state writes

    def written(self, write: StateWrite) -> list[DeadLetters]:
        """Applies a write that has been stored. Returns the dead letters to send now."""
        for batch in write.batches:
            for run in self._ranges_awaiting(write, batch):
                self._set_state(run, batch.state)
        self._advance_start_offset()
        return self._pending_dead_letters(write)

    def write_failed(self, write: StateWrite) -> list[DeadLetters]:
        """Handles a failed write.

        Members keep the records that they had acknowledged, until the locks expire. Returns the dead letters that must
        still be sent, because a timeout released their records.
        """
        for batch in write.batches:
            for run in self._ranges_awaiting(write, batch):
                self._records.put(run.first, run.end, run.value._replace(write=None))
                self._wake_at_ms = min(self._wake_at_ms, run.value.locked_until_ms)
        return self._pending_dead_letters(write)

    def _pending_dead_letters(self, write: StateWrite) -> list[DeadLetters]:
        return [
            letters
            for letters in write.dead_letters
            if any(run.value.state is RecordState.ARCHIVING for run in self._records.between(*letters[:2]))
        ]

    def _ranges_awaiting(self, write: StateWrite, batch: RecordStateBatch) -> list[_Range]:
        return [run for run in self._records.between(batch.first, batch.end) if run.value.write is write]

    def dead_letters_sent(self, letters: DeadLetters) -> StateWrite:
        """Archives the records, even if the dead-letter queue has rejected them."""
        write = StateWrite()
        for run in list(self._records.between(letters.first, letters.end)):
            if run.value.state is RecordState.ARCHIVING:
                self._set_state(run, archive_dead_letters(write, run.first, run.end, run.value.deliveries))
        self._advance_start_offset()
        return write

    # Released records

    def expire(self, now_ms: float) -> StateWrite | None:
        """Releases the records whose locks have expired. Returns None if there are none."""
        held = [run for run in self._records if run.value.is_held]
        ended = [run for run in held if run.value.locked_until_ms <= now_ms]
        running = (run.value.locked_until_ms for run in held if run.value.locked_until_ms > now_ms)
        self._wake_at_ms = min(running, default=inf)
        return self._release(ended)

    def release_member(self, member_id: str, *, closes: bool = False) -> StateWrite | None:
        """Releases the records of a member that has left. Returns None if it has none.

        `closes` is True if the member closed its session cleanly.
        """
        return self._release(self._held_by(member_id))

    def _held_by(self, member_id: str) -> list[_Range]:
        return [
            run
            for run in self._records
            if run.value.is_held and run.value.last is not None and run.value.last.member_id == member_id
        ]

    def _release(self, held: list[_Range]) -> StateWrite | None:
        write = StateWrite()
        settings = self._settings()
        for run in held:
            first, end, status = run
            self._set_state(run, end_delivery(write, first, end, status.deliveries, AcknowledgeType.RELEASE, settings))
        self._advance_start_offset()
        return write if write.batches else None

    def log_start_moved(self, offset: int) -> None:
        """Drops the records below `offset`, which retention has deleted."""
        self._deleted_before = max(self._deleted_before, offset)
        self._finished -= count_finished(self._records.between(self.start_offset, offset))
        self._records.drop_before(offset)
        self._advance_start_offset()

    # States

    def _set_state(self, records: _Range, state: RecordState) -> None:
        first, end, status = records
        if state is RecordState.AVAILABLE:
            self._search_start = min(self._search_start, first)
        elif state.is_final:
            self._finished += end - first
        self._records.put(first, end, FINISHED.get(state) or RecordStatus(state, status.deliveries, status.last))

    def _advance_start_offset(self) -> None:
        """Moves the start offset past the finished records that follow it."""
        start = self._records.start
        for run in self._records:
            if not run.value.state.is_final:
                break
            start = run.end
        self._finished -= start - self._records.start
        self._records.drop_before(start)


def unsent_dead_letters(states: OffsetRanges[RecordStatus], delivery_limit: int) -> list[DeadLetters]:
    """Returns the records that a former leader was about to send to the dead-letter queue."""
    archiving = RecordState.ARCHIVING
    return [
        DeadLetters(first, end, status.deliveries, likely_reason(status.deliveries, delivery_limit))
        for first, end, status in states.where(lambda status: status.state is archiving)
    ]


def count_finished(records: Iterable[_Range]) -> int:
    return sum(run.end - run.first for run in records if run.value.state.is_final)


def _split_at_batches(acquired: AcquiredRange, fetched: FetchedRecords, size: int) -> Iterator[AcquiredRange]:
    first, end, deliveries = acquired
    while end - first > max(size, 1):
        cut = fetched.end_of_batch(first + max(size, 1))
        if cut >= end:
            break
        yield AcquiredRange(first, cut, deliveries)
        first = cut
    yield AcquiredRange(first, end, deliveries)
