"""A share partition with key ordering, or with backoff after a failed delivery.

`DeliveryQueue` decides which records are deliverable. They are scattered over the log, so only unfinished records have
entries here. The stored state has the ordinary format, so that a leader of an older version can take over.

With `share.key.order.mode=batch`, a member may hold several records of one key, which complete in order. If it releases
one, it also loses the later ones of that key, which are redelivered after the released record has completed.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, groupby
from math import inf
from operator import itemgetter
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
    KeyOrderMode,
    QueueSettings,
    RecordState,
    RecordStateBatch,
    RecordStatus,
    StateWrite,
)
from sprawl.broker.share.share_partition import DeliverySummary, SharePartition, count_finished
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

MAX_STORED_RANGES: Final = 30_000
"""Number of stored ranges at which only the oldest records are delivered. Finished records between waiting ones need a
range each, of 20 bytes, and the whole state must fit into one batch of 1 MiB."""
_MIN_KEYS_PER_STEP: Final = 1_000
"""Keys that are added at once even to a nearly full queue, because slicing the keys for each record would take long."""
_ONLY_ACCEPTED: Final = frozenset({AcknowledgeType.ACCEPT})
_NO_RECORDS: Final = FetchedRecords(0, (), ())
_AVAILABLE: Final = RecordState.AVAILABLE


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


class QueuedSharePartition:
    """A share partition whose deliveries a `DeliveryQueue` controls. Times are monotonic milliseconds."""

    has_queue = True

    def __init__(
        self,
        other: SharePartition | QueuedSharePartition,
        queue: QueueSettings,
        settings: Callable[[], DeliverySettings],
        now_ms: Callable[[], float],
    ) -> None:
        """Takes over the records of `other`. The caller must then pass the keys of the unfinished ones to `learn`."""
        self._settings = settings
        self._now_ms = now_ms
        self._unread: Final = other.states
        """The states of records from `read_until` on. Most are not known, and were never delivered."""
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
        for first, end, status in self._unread:
            if status.state is RecordState.ACQUIRED:
                lock = AcquisitionLock(status.last, status.deliveries, status.locked_until_ms, status.write)
                self._held.update(dict.fromkeys(range(first, end), lock))
        self._held_until = max(self._held, default=-1) + 1
        """The end of the records that were already acquired when the queue was created."""
        self._delivered: Final[dict[int, RecordStatus]] = {}
        """Records that were delivered before, and are not acquired now."""
        self._archiving: Final[dict[int, int]] = {}
        """Records on their way to the dead-letter queue, with their delivery counts."""
        self._wake_at_ms = min((lock.locked_until_ms for lock in self._held.values()), default=inf)
        self._is_batch_mode: Final = queue.order is KeyOrderMode.BATCH
        self.queue: Final = DeliveryQueue(queue, self._held)
        self.log_start_moved(other.deleted_before)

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
        return states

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
        if self.read_until < self._unread.end:
            count += count_finished(self._unread.between(max(self.read_until, self.start_offset), self._unread.end))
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
        counts.update(status.deliveries for status in self._delivered.values())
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
                    if status.deliveries and offset not in self._held:
                        self._delivered[offset] = status
                    self.queue.add_delivered(offset, keys[offset - first], status.deliveries, now_ms)

    def _enqueue_missing(self, until: int) -> None:
        """Enqueues acquired records from `read_until` on without keys, because the log no longer has them."""
        if self.read_until < min(until, self._held_until):
            for offset in sorted(offset for offset in self._held if self.read_until <= offset < until):
                self.queue.add_delivered(offset, None, self._held[offset].deliveries, 0.0)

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
        limit = min(count, settings.max_locks - len(self._held) - len(self.queue.backoffs))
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
            return [AcquiredRange(first, end, 1) for first, end in runs_of(offsets)]
        acquired: list[AcquiredRange] = []
        for count, group in groupby(offsets, lambda offset: self._delivered.pop(offset, NEW).deliveries + 1):
            same_count = list(group)
            self._held.update(dict.fromkeys(same_count, AcquisitionLock(delivery, count, locked_until_ms)))
            acquired += [AcquiredRange(first, end, count) for first, end in runs_of(same_count)]
        return acquired

    # Acknowledgements

    def acknowledge(
        self, member_id: str, acknowledgements: Sequence[Acknowledgement], now_ms: float
    ) -> StateWrite | None:
        """Accepts all acknowledgements or none. Returns None if there is nothing to store.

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
        if not all(lock is not None and lock_violation(lock, member_id, now_ms) is None for lock in locks):
            acknowledgements = self._without_taken_back(member_id, acknowledgements, rejected)
            acknowledgements = self._validated(member_id, acknowledgements, now_ms)
        elif len(locks) == 1 and not self._is_batch_mode and {kind for *_, kind in acknowledgements} == _ONLY_ACCEPTED:
            return self._accept(acknowledgements, offsets)
        if self._is_batch_mode and self.queue.order.waiting:
            acknowledgements = self._without_out_of_order(acknowledgements, rejected)
        write = self._apply(acknowledgements, now_ms)
        if rejected:
            raise OutOfOrderError(rejected, write)
        return write

    def _apply(self, acknowledgements: Iterable[Acknowledgement], now_ms: float) -> StateWrite | None:
        """Applies acknowledgements that were checked."""
        held = self._held
        settings = self._settings()
        write = StateWrite()
        changed: dict[AcquisitionLock, AcquisitionLock] = {}
        renewed: dict[AcquisitionLock, AcquisitionLock] = {}
        for first, end, kind in acknowledgements:
            parts = self._runs_by_lock(range(first, end))
            for begin, until, lock in parts:
                if kind is AcknowledgeType.RENEW:
                    after = renewed.get(lock)
                    if after is None:
                        after = renewed[lock] = AcquisitionLock(lock.last, lock.deliveries, now_ms + settings.lock_ms)
                else:
                    after = changed.get(lock)
                    if after is None:
                        after = changed[lock] = AcquisitionLock(lock.last, lock.deliveries, lock.locked_until_ms, write)
                    end_delivery(write, begin, until, lock.deliveries, kind, settings)
                for offset in range(begin, until):
                    held[offset] = after
        return write if write.batches else None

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

    def _validated(
        self, member_id: str, acknowledgements: Iterable[Acknowledgement], now_ms: float
    ) -> list[Acknowledgement]:
        """Validates acknowledgements, omitting deleted records that the member no longer holds. Raises `ApiError`."""
        checked: list[Acknowledgement] = []
        for first, end, kind in acknowledgements:
            kept = [offset for offset in self._held if first <= offset < min(end, self._deleted_before)]
            for offset in chain(kept, range(max(first, self._deleted_before), end)):
                lock = self._held.get(offset)
                problem = "is not acquired by any member" if lock is None else lock_violation(lock, member_id, now_ms)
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
        for first, end, state, deliveries in write.batches:
            offsets = [offset for offset in range(first, end) if (lock := held.get(offset)) and lock.write is write]
            if state is _AVAILABLE:
                self._requeue(offsets)
                continue
            ended += offsets
            for offset in offsets:
                del held[offset]
            if state is RecordState.ARCHIVING:
                self._archiving.update((offset, deliveries) for offset in offsets if offset < self.read_until)
            for offset in offsets if end > self.read_until else ():
                if offset >= self.read_until:
                    self._unread.put(offset, offset + 1, RecordStatus(state, deliveries))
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
                    self._unread.put(offset, offset + 1, GONE)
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
        released: list[int] = []
        ordered = sorted(offsets)
        for first, end, lock in self._runs_by_lock(
            self._first_of_each_key(ordered) if self._is_batch_mode else ordered
        ):
            state = end_delivery(write, first, end, lock.deliveries, AcknowledgeType.RELEASE, settings)
            if state is RecordState.AVAILABLE:
                released += range(first, end)
            else:  # the next record of its key must wait until this is stored
                ending = AcquisitionLock(lock.last, lock.deliveries, lock.locked_until_ms, write)
                self._held.update(dict.fromkeys(range(first, end), ending))
        self._requeue(released, with_backoff=with_backoff)
        self._advance_start_offset()
        return write if write.batches else None

    def _requeue(self, offsets: Sequence[int], *, with_backoff: bool = True) -> None:
        """Releases records. In batch mode, it also takes back the later records of their keys."""
        for offset in offsets:
            later = self._later_held(offset) if self._is_batch_mode else ()
            self._end_lock(offset, RecordEvent.RELEASE, with_backoff=with_backoff)
            self._take_back(later)

    def _end_lock(self, offset: int, event: RecordEvent, *, with_backoff: bool) -> None:
        """Ends the lock on a record that is released or taken back."""
        lock = self._held.pop(offset)
        deliveries = lock.deliveries
        if event is RecordEvent.TAKE_BACK:
            deliveries -= 1
            if lock.last is not None:
                lock.last.taken_back.append(offset)
        status = RecordStatus(state_after(RecordState.ACQUIRED, event), deliveries, lock.last) if deliveries else NEW
        if offset < self._deleted_before:
            self.queue.ended([offset])
        elif offset >= self.read_until:
            self._unread.put(offset, offset + 1, status)
        else:
            if deliveries:
                self._delivered[offset] = status
            self.queue.released([offset], deliveries if with_backoff else 0, self._now_ms())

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
                self._end_lock(offset, RecordEvent.TAKE_BACK, with_backoff=False)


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
