"""A share partition with key ordering, or with backoff after a failed delivery.

`DeliveryQueue` decides which records are deliverable. They are scattered over the log, so only unfinished records have
entries here. Each change of a lock or backoff also yields a `HeldRange`, which the owner of this object stores, so that
the next leader continues them. A member that has lost a lock may acknowledge the record until it is delivered again.

With `share.key.order.mode=batch`, a member may hold several records of one key, which complete in order. If it releases
one, it also loses the later ones of that key, which are redelivered after the released record has completed.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, groupby
from math import inf
from operator import itemgetter
from types import MappingProxyType
from typing import Final, NamedTuple

from sprawl.broker.share.delivery_queue import DeliveryQueue
from sprawl.broker.share.offset_ranges import OffsetRanges
from sprawl.broker.share.open_delivery import AcquiredRange, FetchedRecords, OpenDelivery
from sprawl.broker.share.record_states import (
    GONE,
    NEW,
    Acknowledgement,
    AcknowledgeType,
    DeadLetters,
    Delivery,
    DeliverySettings,
    HeldRange,
    Hold,
    HoldKind,
    KeyOrderMode,
    QueueSettings,
    RecordState,
    RecordStateBatch,
    RecordStatus,
    RetryChoice,
    StateWrite,
)
from sprawl.broker.share.share_partition import DeliverySummary, SharePartition, count_finished
from sprawl.broker.share.stored_holds import RestoredQueue
from sprawl.broker.share.transitions import (
    RecordEvent,
    archive_dead_letters,
    check_acknowledgements,
    end_delivery,
    invalid_state_error,
    lock_violation,
    state_after,
)
from sprawl_protocol.errors import ApiError, ErrorCode

MAX_STORED_RANGES: Final = 250_000
"""Number of stored ranges at which only the oldest records are delivered, to limit memory and loading time.
A record in backoff needs a range, and so do the finished records between two unfinished ones."""
_MIN_KEYS_PER_STEP: Final = 1_000
"""Keys that are added at once even to a nearly full queue, because slicing the keys for each record would take long."""
_ONLY_ACCEPTED: Final = frozenset({AcknowledgeType.ACCEPT})
_NO_RECORDS: Final = FetchedRecords(0, (), ())
_AVAILABLE: Final = RecordState.AVAILABLE
_ACQUIRED: Final = RecordState.ACQUIRED
NO_RETRIES: Final[Mapping[int, RetryChoice]] = MappingProxyType({})
_UNTIL_RELEASED: Final = -inf
"""The time for `lock_violation`, because a lock in a queue holds until `expire` has released its record."""


class KeyedRun(NamedTuple):
    """Consecutive records in the log that members may see."""

    first: int
    keys: Sequence[int | None]
    """Hashes of the records' keys."""

    @property
    def end(self) -> int:
        return self.first + len(self.keys)


class OutOfOrderError(ApiError):
    """Raised if an acknowledgement would finish a record before an earlier one with the same key."""

    def __init__(self, offsets: Sequence[int], write: StateWrite | None) -> None:
        super().__init__(
            ErrorCode.INVALID_RECORD_STATE,
            f"the record at offset {min(offsets)} follows an unfinished record with the same key: release both",
        )
        self.offsets = offsets
        self.write = write
        """The other acknowledgements of the request, which take effect once this is stored."""


@dataclass(eq=False, slots=True)
class AcquisitionLock:
    """A member's lock on those records of one delivery that have the same delivery count."""

    last: Delivery | None
    deliveries: int
    locked_until_ms: float
    write: StateWrite | None = None
    """The pending write of the records' next state."""
    retry: RetryChoice | None = None
    """The member's choices, if that write releases the records."""


class QueuedSharePartition:
    """A share partition whose deliveries a `DeliveryQueue` controls. Times are monotonic milliseconds."""

    has_queue = True

    def __init__(
        self,
        other: SharePartition | QueuedSharePartition | RestoredQueue,
        queue: QueueSettings,
        settings: Callable[[], DeliverySettings],
        now_ms: Callable[[], float],
    ) -> None:
        """Takes over the records of `other`. The caller must then pass the keys of the unfinished ones to `learn`."""
        self._settings = settings
        self._now_ms = now_ms
        self._unread: Final = other.states
        """The states of records from `read_until` on. Most are not known, and were never delivered."""
        self._unread_finished = other.finished_records()
        """The number of finished records in `_unread` from `_counted_until` on."""
        self._counted_until = self._unread.start
        self._deleted_before = 0
        self.stored_ranges = 0
        """The number of ranges that the share coordinator has. The owner of this object keeps it up to date."""
        self.start_offset = self._unread.start
        self.read_until = self.start_offset
        """The keys of all unfinished records below this offset are known."""
        self._pending_runs: Final[deque[KeyedRun]] = deque()
        """Records from `read_until` on that were read, but do not fit into the queue yet."""
        self._held: Final[dict[int, AcquisitionLock]] = {}
        """The locks of acquired records, by offset."""
        self._is_batch_mode: Final = queue.order is KeyOrderMode.BATCH
        self._held_until = 0
        """The end of the records that members could already acknowledge when the queue was created."""
        for first, end, status in self._unread.where(_has_owner):
            if status.state is RecordState.ACQUIRED:
                lock = AcquisitionLock(status.last, status.deliveries, status.locked_until_ms, status.write)
                self._held.update(dict.fromkeys(range(first, end), lock))
                self._held_until = end
            elif self._is_batch_mode:
                self._held_until = end
        self._delivered: Final[dict[int, RecordStatus]] = {}
        """Records that were delivered before, and are not acquired now."""
        self._archiving: Final[dict[int, int]] = {}
        """Records on their way to the dead-letter queue, with their delivery counts."""
        self._holds: list[HeldRange] = []
        """Changes of locks and backoffs, until `take_changes` returns them."""
        self._gaps: list[RecordStateBatch] = []
        """Offsets without records, which are stored as finished so that they do not divide the finished ranges."""
        self._wake_at_ms = min((lock.locked_until_ms for lock in self._held.values()), default=inf)
        self.queue: Final = DeliveryQueue(queue, self._held)
        self.log_start_moved(other.deleted_before)
        self._advance_start_offset()
        self.read_until = max(self.read_until, self.start_offset)

    # Queries

    @property
    def end_offset(self) -> int:
        return max(self.read_until, self._unread.end)

    @property
    def deleted_before(self) -> int:
        return self._deleted_before

    @property
    def wake_at_ms(self) -> float:
        """A lower bound for the next end of a lock or backoff, or infinity if there is none."""
        return min(self._wake_at_ms, self.queue.wake_at_ms)

    @property
    def states(self) -> OffsetRanges[RecordStatus]:
        """The states of all offsets from the start offset up to the end offset."""
        states: OffsetRanges[RecordStatus] = OffsetRanges(self.start_offset)
        order = self.queue.order
        runs = [(first, end, NEW) for first, end in order.runs_in_backlogs()]
        runs += [(offset, offset + 1, self.status_of(offset)) for offset in (*order, *self._archiving)]
        for first, end, status in sorted(runs, key=itemgetter(0)):
            if first > states.end:
                states.put(states.end, first, GONE)
            states.put(first, end, status)
        for offset, status in self._delivered.items():
            if offset not in order:  # it is in a backlog
                states.put(offset, offset + 1, status)
        if states.end < self.read_until:
            states.put(states.end, self.read_until, GONE)
        for first, end, status in self._unread.between(states.end, self._unread.end):
            states.put(first, end, status)
        for offset in self._held:
            if offset >= self.read_until:
                states.put(offset, offset + 1, self.status_of(offset))
        return states

    @property
    def lacks_held_keys(self) -> bool:
        """Whether keys must be read before acknowledgements can be checked for their order."""
        return self._is_batch_mode and self.read_until < self._held_until

    @property
    def has_unread_states(self) -> bool:
        """Whether records that were delivered before still wait for their keys. They may be in backoff."""
        return self.read_until < self._unread.end

    @property
    def has_holds(self) -> bool:
        """Whether changes of locks or backoffs wait for `take_changes`."""
        return bool(self._holds)

    def take_changes(self) -> tuple[list[RecordStateBatch], list[HeldRange]]:
        """Returns the gaps and holds since the last call, which belong in the next write."""
        gaps, holds = [gap for gap in self._gaps if gap.end > self.start_offset], self._holds
        self._gaps, self._holds = [], []
        return gaps, holds

    def status_of(self, offset: int) -> RecordStatus:
        """Returns the state of a record below `read_until` that is not in the backlog of its key."""
        lock = self._held.get(offset)
        if lock is not None:
            return RecordStatus(RecordState.ACQUIRED, lock.deliveries, lock.last, lock.locked_until_ms, lock.write)
        if offset in self._archiving:
            return RecordStatus(RecordState.ARCHIVING, self._archiving[offset])
        return self._delivered.get(offset, NEW) if offset in self.queue.order else GONE

    def finished_records(self, writes: Iterable[StateWrite] = ()) -> int:
        """Counts finished records from the start offset on, as if `writes` were stored."""
        count = max(self.read_until - self.start_offset - len(self.queue.order) - len(self._archiving), 0)
        until = max(self.read_until, self.start_offset)
        if self._counted_until < min(until, self._unread.end):
            self._unread_finished -= count_finished(self._unread.between(self._counted_until, until))
            self._counted_until = until
        count += self._unread_finished
        for write in writes:
            ending = [batch for batch in write.batches if batch.state.is_final]
            lock = self._held.get(ending[0].first) if ending else None
            if lock is not None and lock.write is write:  # otherwise they are finished already
                count += sum(end - first for first, end, *_ in ending)
        return count

    def blocking_record(self) -> int | None:
        """Returns the offset of a record that blocks many others, even if its key is making progress."""
        if any(offset >= self._window_end() for offset in self.queue.ready):
            return self.start_offset
        return self.queue.busy_record()

    def _window_end(self) -> int:
        """Returns the offset at which delivery stops, because the stored state would grow too large."""
        if self.stored_ranges < MAX_STORED_RANGES:
            return self.read_until
        return self.start_offset + self._settings().max_locks

    def locked_records(self) -> int:
        return len(self._held)

    def summary(self, now_ms: float) -> DeliverySummary:
        began = [lock.last.began_ms for lock in self._held.values() if lock.last is not None]
        counts = Counter(lock.deliveries for lock in self._held.values())
        counts.update(status.deliveries for status in self._delivered.values() if status.deliveries)
        return DeliverySummary(
            locked=len(self._held),
            oldest_lock_ms=now_ms - min(began) if began else None,
            by_count=dict(sorted(counts.items())),
            waiting=self.queue.order.waiting,
            paused=len(self.queue.backoffs),
        )

    def blocks_other_records(self, member_id: str) -> bool:
        """Returns whether records wait for one that this member has not acknowledged."""
        order = self.queue.order
        own = {
            lock
            for lock in set(self._held.values() if order.waiting else ())
            if lock.write is None and lock.last is not None and lock.last.member_id == member_id
        }
        return bool(own) and any(lock in own and len(order.chain_of(offset)) > 1 for offset, lock in self._held.items())

    # Records

    def needs(self, count: int) -> bool:
        """Returns True if more records must be read, so that `count` of them are deliverable."""
        if self._pending_runs:
            self._enqueue_pending()
        if self.read_until < self._held_until:
            return True
        return not self._pending_runs and len(self.queue.ready) < count and not self.queue.is_full

    def learn(self, runs: Iterable[KeyedRun], until: int) -> None:
        """Adds the keys that were read from `read_until` up to `until`. Those that do not fit are enqueued later."""
        self._pending_runs.extend(runs)
        self._pending_runs.append(KeyedRun(until, ()))
        self._enqueue_pending()

    def _enqueue_pending(self) -> None:
        """Enqueues the records that were read, until the queue is full."""
        while self._pending_runs and (not self.queue.is_full or self.read_until < self._held_until):
            first, keys = self._pending_runs.popleft()
            if first < self.read_until:
                keys, first = keys[self.read_until - first :], self.read_until
            self._enqueue_missing(first)
            if first > (gap := max(self.read_until, self._unread.end)) and len(self.queue.order) + len(self._archiving):
                self._gaps.append(RecordStateBatch(gap, first, RecordState.ARCHIVED, 0))
            room = max(self.queue.room, self._held_until - first, _MIN_KEYS_PER_STEP)
            if len(keys) > room:
                self._pending_runs.appendleft(KeyedRun(first + room, keys[room:]))
                keys = keys[:room]
            self.read_until = first + len(keys)
            known = min(self._unread.end - first, len(keys))
            if known > 0:
                self._enqueue_known(first, keys[:known])
                keys, first = keys[known:], first + known
            if keys:
                self.queue.add(first, keys)
        following = next(self._unread.between(self.read_until, self._unread.end), None)
        if following is not None and following.value.state.is_final:
            self.read_until = following.end  # a day of finished records may follow one in backoff
        self._advance_start_offset()

    def _enqueue_known(self, first: int, keys: Sequence[int | None]) -> None:
        """Adds records that may have been delivered before."""
        now_ms = self._now_ms()
        for begin, end, status in self._unread.between(first, first + len(keys)):
            if status.state is RecordState.ARCHIVING:
                self._archiving.update(dict.fromkeys(range(begin, end), status.deliveries))
            elif status is NEW:
                self.queue.add(begin, keys[begin - first : end - first])
            elif not status.state.is_final:
                for offset in range(begin, end):
                    if (status.deliveries or status.hold) and offset not in self._held:
                        self._delivered[offset] = status
                    self.queue.add_delivered(offset, keys[offset - first], status.deliveries, status.hold, now_ms)

    def _enqueue_missing(self, until: int) -> None:
        """Enqueues acquired records from `read_until` on without keys, because the log no longer has them."""
        if self.read_until < min(until, self._held_until):
            for offset in sorted(offset for offset in self._held if self.read_until <= offset < until):
                self.queue.add_delivered(offset, None, self._held[offset].deliveries, None, 0.0)

    def lose(self, offsets: Iterable[int]) -> None:
        """Drops queued records that compaction has removed from the log."""
        lost = [offset for offset in offsets if offset in self.queue.order and offset not in self._held]
        for offset in lost:
            self._delivered.pop(offset, None)
        if lost:
            self.queue.lost(lost)
            self._advance_start_offset()

    def drop_missing_until(self, offset: int, until: int) -> None:
        """Drops the record at `offset`, and all others with its key, from a gap in the log that ends at `until`."""
        order = self.queue.order
        key = order.key_of(offset)
        if key is not None:
            self._drop_backlogs(until, key)
        self.lose([later for later in order.chain_of(offset) or (offset,) if offset <= later < until])

    def _drop_backlogs(self, until: int, key: int | None = None) -> None:
        runs = sorted(self.queue.order.drop_backlogs(until, key))
        for offset in list(self._delivered) if runs else ():
            index = bisect_right(runs, offset, key=itemgetter(0))
            if index and offset < runs[index - 1][1]:
                del self._delivered[offset]

    def log_start_moved(self, offset: int) -> None:
        """Drops the records below `offset`, which retention has deleted. Acquired ones still block their keys."""
        if offset <= self._deleted_before:
            return
        self._deleted_before = offset
        self._enqueue_missing(offset)
        self.read_until = max(self.read_until, offset)
        self._drop_backlogs(offset)
        self.lose(sorted(known for known in self.queue.order if known < offset))
        self._advance_start_offset()

    def _advance_start_offset(self) -> None:
        start = min(self.queue.order.oldest(self.read_until), min(self._archiving, default=self.read_until))
        if start == self.read_until < self._unread.end:
            for run in self._unread.between(start, self._unread.end):
                if not run.value.state.is_final:
                    break
                start = run.end
        self.start_offset = start

    # Deliveries

    def next_records(self, count: int) -> list[int]:
        """Returns the records that are deliverable to a member in one response, in order: at most `count` of them."""
        settings = self._settings()
        self.queue.resume(self._now_ms())
        limit = min(count, settings.max_locks - len(self._held))
        if limit <= 0 or self.read_until < self._held_until:
            return []
        offsets = self.queue.next(limit, failed=self._delivered)
        del offsets[bisect_left(offsets, self._window_end()) :]
        if not self._delivered or self._delivered.keys().isdisjoint(offsets):
            return offsets
        return self._deliverable_together(offsets, settings)

    def _deliverable_together(self, offsets: Sequence[int], settings: DeliverySettings) -> list[int]:
        """Returns the first records that may share one response, given that some are redeliveries."""
        states: OffsetRanges[RecordStatus] = OffsetRanges(offsets[0])
        for offset in offsets:
            if states.end < offset:
                states.put(states.end, offset, GONE)
            states.put(offset, offset + 1, self._delivered.get(offset, NEW))
        delivery = OpenDelivery(states, settings, _NO_RECORDS, "", len(offsets), exact=True, locked_until_ms=0)
        for offset in offsets:
            if not delivery.take(offset, offset + 1):
                break
        return [offset for first, end, _ in delivery.acquired for offset in range(first, end)]

    def acquire(self, member_id: str, offsets: Sequence[int]) -> list[AcquiredRange]:
        """Acquires a prefix of `next_records` for a member.

        The response must have all of them, because clients treat a missing record as a gap.
        """
        now_ms = self._now_ms()
        locked_until_ms = now_ms + self._settings().lock_ms
        delivery = Delivery(member_id, len(offsets), now_ms)
        self._wake_at_ms = min(self._wake_at_ms, locked_until_ms)
        self.queue.taken(offsets)
        if not self._delivered or self._delivered.keys().isdisjoint(offsets):
            self._held.update(dict.fromkeys(offsets, AcquisitionLock(delivery, 1, locked_until_ms)))
            acquired = [AcquiredRange(first, end, 1) for first, end in runs_of(offsets)]
        else:
            acquired = []
            for count, group in groupby(offsets, lambda offset: self._delivered.pop(offset, NEW).deliveries + 1):
                same_count = list(group)
                self._held.update(dict.fromkeys(same_count, AcquisitionLock(delivery, count, locked_until_ms)))
                acquired += [AcquiredRange(first, end, count) for first, end in runs_of(same_count)]
        hold = self._lock_hold(member_id, now_ms)
        self._holds += [HeldRange(*run, hold) for run in acquired]
        return acquired

    def _lock_hold(self, member_id: str, now_ms: float) -> Hold:
        return Hold(HoldKind.LOCK, now_ms, self._settings().lock_ms, member_id)

    def undo_delivery(self, member_id: str, offsets: Iterable[int]) -> None:
        """Takes back acquired records that their member will not receive, without counting the delivery."""
        self._take_back([offset for offset in offsets if self._may_acknowledge(member_id, offset)])
        self._advance_start_offset()

    # Acknowledgements

    def acknowledge(
        self,
        member_id: str,
        acknowledgements: Sequence[Acknowledgement],
        now_ms: float,
        retries: Mapping[int, RetryChoice] = NO_RETRIES,
    ) -> StateWrite | None:
        """Accepts all acknowledgements or none. Returns None if no state changes. `retries` apply to releases.

        Raises `ApiError`: INVALID_REQUEST for offsets that were never delivered, INVALID_RECORD_STATE if the member has
        no lock on a record. Raises `OutOfOrderError` for records that are taken back; all others are then acknowledged,
        because the member would otherwise have to process them again.
        """
        check_acknowledgements(acknowledgements, self.end_offset, self._settings())
        offsets: list[int] = []
        if sum(end - first for first, end, _ in acknowledgements) <= len(self._held):
            offsets = [offset for first, end, _ in acknowledgements for offset in range(first, end)]
        locks = set(map(self._held.get, offsets)) or {None}
        rejected: list[int] = []
        if not all(lock is not None and lock_violation(lock, member_id, _UNTIL_RELEASED) is None for lock in locks):
            self._reclaim(member_id, acknowledgements, now_ms)
            acknowledgements = self._without_taken_back(member_id, acknowledgements, rejected)
            acknowledgements = self._validated(member_id, acknowledgements)
        elif len(locks) == 1 and not self._is_batch_mode and {kind for *_, kind in acknowledgements} == _ONLY_ACCEPTED:
            return self._accept(acknowledgements, offsets)
        if self._is_batch_mode and self.queue.order.waiting:
            acknowledgements = self._without_out_of_order(acknowledgements, rejected)
        write = self._apply(member_id, acknowledgements, retries, now_ms)
        if rejected:
            raise OutOfOrderError(rejected, write)
        return write

    def _may_acknowledge(self, member_id: str, offset: int) -> bool:
        lock = self._held.get(offset)
        return lock is not None and lock_violation(lock, member_id, _UNTIL_RELEASED) is None

    def _reclaim(self, member_id: str, acknowledgements: Iterable[Acknowledgement], now_ms: float) -> None:
        """Restores the locks that a member has lost, unless one of the records has been delivered since."""
        late: dict[int, RecordStatus] = {}
        taken_back: set[int] = set()
        for first, end, _ in acknowledgements:
            for offset in range(max(first, self._deleted_before), end):
                if (status := self._lost_by(member_id, offset)) is not None:
                    late[offset] = status
                    taken_back.update(status.last.taken_back if status.last else ())
                elif offset not in taken_back and not self._may_acknowledge(member_id, offset):
                    return
        if not late:
            return
        hold = self._lock_hold(member_id, now_ms)
        locked_until_ms = now_ms + hold.duration_ms
        self.queue.reclaimed(list(late))
        for offset, status in late.items():
            self._delivered.pop(offset, None)
            last = status.last if status.last and status.last.member_id else Delivery(member_id, 1, now_ms)
            self._held[offset] = AcquisitionLock(last, status.deliveries, locked_until_ms)
            self._holds.append(HeldRange(offset, offset + 1, status.deliveries, hold))
        self._held_until = max(self._held_until, max(late) + 1)
        self._wake_at_ms = min(self._wake_at_ms, locked_until_ms)

    def _lost_by(self, member_id: str, offset: int) -> RecordStatus | None:
        """Returns the status of a record whose last delivery ended because this member lost the lock."""
        status = self._delivered.get(offset)
        if offset >= self.read_until and not self._is_batch_mode and offset not in self._held:
            status = self._unread.at(offset)
        is_lost = status is not None and status.hold is not None and status.hold.member_id == member_id
        return status if is_lost and not self.queue.order.is_waiting(offset) else None

    def _apply(
        self,
        member_id: str,
        acknowledgements: Iterable[Acknowledgement],
        retries: Mapping[int, RetryChoice],
        now_ms: float,
    ) -> StateWrite | None:
        """Applies acknowledgements that were checked."""
        held = self._held
        write = StateWrite()
        for first, end, kind in acknowledgements:
            for retry, offsets in groupby(range(first, end), retries.get):
                for begin, until, lock in self._runs_by_lock(offsets):
                    if kind is AcknowledgeType.RENEW:
                        hold = self._lock_hold(member_id, now_ms)
                        self._holds.append(HeldRange(begin, until, lock.deliveries, hold))
                        after = AcquisitionLock(lock.last, lock.deliveries, now_ms + hold.duration_ms)
                        self._wake_at_ms = min(self._wake_at_ms, after.locked_until_ms)
                    else:
                        self._end_delivery(write, begin, until, lock.deliveries, kind, retry, now_ms)
                        after = AcquisitionLock(lock.last, lock.deliveries, lock.locked_until_ms, write, retry)
                    for offset in range(begin, until):
                        held[offset] = after
        return write if write.batches else None

    def _end_delivery(
        self,
        write: StateWrite,
        first: int,
        end: int,
        deliveries: int,
        kind: AcknowledgeType,
        retry: RetryChoice | None,
        now_ms: float,
    ) -> None:
        if retry is not None and not retry.counts:
            deliveries -= 1
            write.batches.append(RecordStateBatch(first, end, _AVAILABLE, deliveries))
        elif end_delivery(write, first, end, deliveries, kind, self._settings()) is not _AVAILABLE:
            return
        self._holds.append(HeldRange(first, end, deliveries, _hold_after_release(retry, now_ms)))

    def _accept(self, acknowledgements: Iterable[Acknowledgement], offsets: Sequence[int]) -> StateWrite:
        """Accepts records with one lock, as most consumers do. Takes a third of the time of other acknowledgements."""
        lock = self._held[offsets[0]]
        state = state_after(RecordState.ACQUIRED, RecordEvent.ACCEPT)
        batches = [RecordStateBatch(first, end, state, lock.deliveries) for first, end, _ in acknowledgements]
        write = StateWrite(batches)
        self._held.update(
            dict.fromkeys(offsets, AcquisitionLock(lock.last, lock.deliveries, lock.locked_until_ms, write))
        )
        return write

    def _runs_by_lock(self, offsets: Iterable[int]) -> list[tuple[int, int, AcquisitionLock]]:
        """Splits sorted acquired records into consecutive runs with the same lock."""
        return [
            (first, end, lock)
            for lock, group in groupby(offsets, self._held.__getitem__)
            for first, end in runs_of(list(group))
        ]

    def _validated(self, member_id: str, acknowledgements: Iterable[Acknowledgement]) -> list[Acknowledgement]:
        """Validates acknowledgements, omitting deleted records that the member no longer holds. Raises `ApiError`."""
        checked: list[Acknowledgement] = []
        for first, end, kind in acknowledgements:
            kept = [offset for offset in self._held if first <= offset < min(end, self._deleted_before)]
            for offset in chain(kept, range(max(first, self._deleted_before), end)):
                lock = self._held.get(offset)
                problem = (
                    "is not acquired by any member"
                    if lock is None
                    else lock_violation(lock, member_id, _UNTIL_RELEASED)
                )
                if problem is not None:
                    raise invalid_state_error(offset, problem)
            kept += range(max(first, self._deleted_before), end)
            checked += [Acknowledgement(*run, kind) for run in runs_of(sorted(kept))]
        return checked

    # Results of state writes

    def written(self, write: StateWrite) -> list[DeadLetters]:
        """Applies a write that has been stored. Returns the dead letters to send now."""
        held = self._held
        ended: list[int] = []
        for first, end, state, deliveries, _ in write.batches:
            offsets = [offset for offset in range(first, end) if (lock := held.get(offset)) and lock.write is write]
            if state is _AVAILABLE:
                for offset in offsets:
                    self._requeue(offset, deliveries, _hold_after_release(held[offset].retry, self._now_ms()))
                continue
            ended += offsets
            for offset in offsets:
                del held[offset]
            if state is RecordState.ARCHIVING:
                self._archiving.update((offset, deliveries) for offset in offsets if offset < self.read_until)
            for offset in offsets if end > self.read_until else ():
                if offset >= self.read_until:
                    self._end_unread(offset, RecordStatus(state, deliveries))
        self.queue.ended(ended)
        self._advance_start_offset()
        return [letters for letters in write.dead_letters if self._is_archiving(letters.first)]

    def write_failed(self, write: StateWrite) -> list[DeadLetters]:
        """Handles a failed write.

        Members keep the records that they had acknowledged, until the locks expire. Returns no dead letters, because
        their records must be stored first.
        """
        before: dict[AcquisitionLock, AcquisitionLock] = {}
        for first, end, *_ in write.batches:
            for offset in range(first, end):
                lock = self._held.get(offset)
                if lock is None or lock.write is not write:
                    continue
                if lock not in before:
                    before[lock] = AcquisitionLock(lock.last, lock.deliveries, lock.locked_until_ms)
                    self._wake_at_ms = min(self._wake_at_ms, lock.locked_until_ms)
                self._held[offset] = before[lock]
        return []

    def _end_unread(self, offset: int, status: RecordStatus) -> None:
        self._unread.put(offset, offset + 1, status)
        self._unread_finished += status.state.is_final

    def _is_archiving(self, offset: int) -> bool:
        if offset < self.read_until:
            return offset in self._archiving
        status = self._unread.at(offset)
        return status is not None and status.state is RecordState.ARCHIVING

    def dead_letters_sent(self, letters: DeadLetters) -> StateWrite:
        """Archives the records, even if the dead-letter queue has rejected them."""
        write = StateWrite()
        for first, end in runs_of(
            [offset for offset in range(letters.first, letters.end) if self._is_archiving(offset)]
        ):
            archive_dead_letters(write, first, end, letters.deliveries)
            for offset in range(first, end):
                if self._archiving.pop(offset, None) is None:
                    self._end_unread(offset, GONE)
        self._advance_start_offset()
        return write

    # Released records

    def expire(self, now_ms: float) -> StateWrite | None:
        """Releases the records whose locks have expired, and ends backoffs. Returns None without a change to store."""
        self.queue.resume(now_ms)
        running = [(offset, lock) for offset, lock in self._held.items() if lock.write is None]
        self._wake_at_ms = min(
            (lock.locked_until_ms for _, lock in running if lock.locked_until_ms > now_ms), default=inf
        )
        return self._release([offset for offset, lock in running if lock.locked_until_ms <= now_ms])

    def release_member(self, member_id: str, *, closes: bool = False) -> StateWrite | None:
        """Releases the records of a member that has left. Returns None if it has none.

        `closes` is True if the member closed its session cleanly, in which case its records get no backoff.
        """
        return self._release(
            [
                offset
                for offset, lock in self._held.items()
                if lock.write is None and lock.last is not None and lock.last.member_id == member_id
            ],
            with_backoff=not closes,
        )

    def _release(self, offsets: Iterable[int], *, with_backoff: bool = True) -> StateWrite | None:
        write = StateWrite()
        settings = self._settings()
        now_ms = self._now_ms()
        released: list[HeldRange] = []
        ordered = sorted(offsets)
        for first, end, lock in self._runs_by_lock(
            self._first_of_each_key(ordered) if self._is_batch_mode else ordered
        ):
            state = end_delivery(write, first, end, lock.deliveries, AcknowledgeType.RELEASE, settings)
            if state is RecordState.AVAILABLE:
                owner = "" if lock.last is None else lock.last.member_id
                hold = Hold(HoldKind.BACKOFF, now_ms, 0, owner) if with_backoff else Hold(HoldKind.DELAY, now_ms)
                released.append(HeldRange(first, end, lock.deliveries, hold))
            else:  # the next record of its key must wait until this is stored
                ending = AcquisitionLock(lock.last, lock.deliveries, lock.locked_until_ms, write)
                self._held.update(dict.fromkeys(range(first, end), ending))
        self._holds += released
        for first, end, deliveries, hold in released:
            for offset in range(first, end):
                self._requeue(offset, deliveries, hold)
        self._advance_start_offset()
        return write if write.batches else None

    def _requeue(self, offset: int, deliveries: int, hold: Hold) -> None:
        """Releases a record. In batch mode, it also takes back the later records of its key."""
        later = self._later_held(offset) if self._is_batch_mode else ()
        self._end_lock(offset, deliveries, hold)
        self._take_back(later)

    def _end_lock(self, offset: int, deliveries: int, hold: Hold) -> None:
        """Ends the lock on a record that is released or taken back."""
        lock = self._held.pop(offset)
        is_new = not deliveries and not hold.duration_ms
        status = NEW if is_new else RecordStatus(_AVAILABLE, deliveries, lock.last, hold=hold)
        if offset < self._deleted_before:
            self.queue.ended([offset])
        elif offset >= self.read_until:
            self._unread.put(offset, offset + 1, status)
        else:
            if not is_new:
                self._delivered[offset] = status
            self.queue.released([offset], deliveries, hold, self._now_ms())

    # Several records of a key with one member

    def _without_taken_back(
        self, member_id: str, acknowledgements: Sequence[Acknowledgement], rejected: list[int]
    ) -> Sequence[Acknowledgement]:
        """Omits the records that were revoked from the member's open deliveries before it could be notified.

        Adds these records to `rejected`, unless the member releases them.
        """
        deliveries = {lock.last for lock in self._held.values()}
        own = {delivery for delivery in deliveries if delivery is not None and delivery.member_id == member_id}
        lost = sorted(
            offset
            for offset in {offset for delivery in own for offset in delivery.taken_back}
            if offset >= self._deleted_before and (offset not in self._held or self._held[offset].last not in own)
        )
        kept: list[Acknowledgement] = []
        for first, end, kind in acknowledgements:
            revoked = lost[bisect_left(lost, first) : bisect_left(lost, end)]
            if kind is not AcknowledgeType.RELEASE:
                rejected += revoked
            firsts = [first, *(offset + 1 for offset in revoked)]
            kept += [
                Acknowledgement(*run, kind) for run in zip(firsts, [*revoked, end], strict=True) if run[0] < run[1]
            ]
        return kept

    def _without_out_of_order(
        self, acknowledgements: Sequence[Acknowledgement], rejected: list[int]
    ) -> list[Acknowledgement]:
        """Revokes and omits the records that would finish before an earlier one with their key.

        Adds these records to `rejected`, unless the member releases them.
        """
        ending: set[int] = set()
        kept: list[tuple[list[int], AcknowledgeType]] = []
        too_early: list[int] = []
        for first, end, kind in acknowledgements:
            in_order: list[int] = []
            for offset in range(first, end):
                if kind is AcknowledgeType.RENEW or self._is_next_of_key(offset, ending):
                    in_order.append(offset)
                    if kind not in (AcknowledgeType.RENEW, AcknowledgeType.RELEASE):
                        ending.add(offset)
                    continue
                too_early.append(offset)
                if kind is not AcknowledgeType.RELEASE:
                    rejected.append(offset)
            kept.append((in_order, kind))
        self._take_back(too_early)
        return [
            Acknowledgement(*run, kind) for group, kind in kept for run in runs_of(list(filter(self._is_held, group)))
        ]

    def _is_next_of_key(self, offset: int, ending: set[int]) -> bool:
        """Returns whether all earlier records of the key are finished, or about to be."""
        earlier = self.queue.order.earlier(offset)
        if earlier is None or earlier in ending:
            return True
        lock = self._held.get(earlier)
        if lock is None or lock.write is None:
            return False
        return any(batch.state is not _AVAILABLE and batch.first <= earlier < batch.end for batch in lock.write.batches)

    def _is_held(self, offset: int) -> bool:
        lock = self._held.get(offset)
        return lock is not None and lock.write is None

    def _first_of_each_key(self, offsets: Iterable[int]) -> Iterator[int]:
        """Yields the records that are the first of their keys, and revokes the others."""
        for offset in offsets:
            if self.queue.order.is_waiting(offset):
                self._take_back([offset])
            elif self._is_held(offset):
                yield offset

    def _later_held(self, offset: int) -> list[int]:
        """Returns the later records with the same key that are acquired and not acknowledged."""
        return [later for later in self.queue.order.chain_of(offset) if later > offset and self._is_held(later)]

    def _take_back(self, offsets: Iterable[int]) -> None:
        """Revokes these records and the later ones with their keys, without counting the deliveries."""
        for first in offsets:
            for offset in (first, *self._later_held(first)) if self._is_held(first) else ():
                lock, hold = self._held[offset], Hold(HoldKind.DELAY, self._now_ms())
                if lock.last is not None:
                    lock.last.taken_back.append(offset)
                self._holds.append(HeldRange(offset, offset + 1, lock.deliveries - 1, hold))
                self._end_lock(offset, lock.deliveries - 1, hold)


def _has_owner(status: RecordStatus) -> bool:
    """Returns whether a member holds the record, or may acknowledge it late."""
    return status.state is _ACQUIRED or (status.hold is not None and bool(status.hold.member_id))


def _hold_after_release(retry: RetryChoice | None, now_ms: float) -> Hold:
    return Hold(HoldKind.BACKOFF, now_ms) if retry is None else Hold(HoldKind.DELAY, now_ms, retry.delay_ms)


def runs_of(offsets: Sequence[int]) -> list[tuple[int, int]]:
    """Returns the first offset and the end of each run of consecutive offsets. `offsets` are in order."""
    if not offsets:
        return []
    first = offsets[0]
    if offsets[-1] - first == len(offsets) - 1:
        return [(first, offsets[-1] + 1)]
    runs = []
    end = first
    for offset in offsets:
        if offset != end:
            runs.append((first, end))
            first = offset
        end = offset + 1
    runs.append((first, end))
    return runs
