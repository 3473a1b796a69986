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
    check_acknowledgements,
    end_delivery,
    end_letters,
    lock_problem,
    not_acknowledged,
    state_after,
)
from sprawl_protocol.errors import ApiError, ErrorCode

MAX_STORED_RANGES: Final = 30_000
"""Number of stored ranges at which only the oldest records are delivered. Finished records between waiting ones need a
range each, of 20 bytes, and the whole state must fit into one batch of 1 MiB."""
_MIN_LEARNED: Final = 1_000
"""Records that a nearly full queue learns at once, because slicing the keys for each record would take long."""
_ONLY_ACCEPTED: Final = frozenset({AcknowledgeType.ACCEPT})
_NOTHING: Final = FetchedRecords(0, (), ())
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
    """An acknowledgement would finish a record before an earlier one with the same key."""

    def __init__(self, offsets: Sequence[int], write: StateWrite | None) -> None:
        super().__init__(
            ErrorCode.INVALID_RECORD_STATE,
            f"the record at offset {min(offsets)} follows an unfinished record with the same key: release both",
        )
        self.offsets = offsets
        self.write = write
        """The other acknowledgements of the request, which take effect once this is stored."""


@dataclass(eq=False, slots=True)
class Hold:
    """A member's lock on records of one delivery that were delivered equally often."""

    last: Delivery | None
    deliveries: int
    locked_until_ms: float
    write: StateWrite | None = None
    """The write after which the records have another state."""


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
        """Continues with the records of `other`. The queue must learn all unfinished records."""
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
        self._read: Final[deque[KeyedRun]] = deque()
        """Records from `read_until` on that were read, but do not fit into the queue yet."""
        self._held: Final[dict[int, Hold]] = {}
        """The records that members have."""
        for first, end, status in self._unread:
            if status.state is RecordState.ACQUIRED:
                hold = Hold(status.last, status.deliveries, status.locked_until_ms, status.write)
                self._held.update(dict.fromkeys(range(first, end), hold))
        self._held_until = max(self._held, default=-1) + 1
        """Members got records below this offset before the queue began."""
        self._delivered: Final[dict[int, RecordStatus]] = {}
        """Records that were delivered before, and that no member has."""
        self._archiving: Final[dict[int, int]] = {}
        """Records on their way to the dead-letter queue, with their deliveries."""
        self._wake_at_ms = min((hold.locked_until_ms for hold in self._held.values()), default=inf)
        self._in_batches: Final = queue.order is KeyOrderMode.BATCH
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
        """Returns a time before which no lock and no pause ends; infinity if there is none."""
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
        hold = self._held.get(offset)
        if hold is not None:
            return RecordStatus(RecordState.ACQUIRED, hold.deliveries, hold.last, hold.locked_until_ms, hold.write)
        if offset in self._archiving:
            return RecordStatus(RecordState.ARCHIVING, self._archiving[offset])
        return self._delivered.get(offset, NEW) if offset in self.queue.order else GONE

    def finished_records(self, writes: Iterable[StateWrite] = ()) -> int:
        """Counts finished records from the start offset on, as if `writes` were done."""
        count = max(self.read_until - self.start_offset - len(self.queue.order) - len(self._archiving), 0)
        if self.read_until < self._unread.end:
            count += count_finished(self._unread.between(max(self.read_until, self.start_offset), self._unread.end))
        for write in writes:
            ending = [batch for batch in write.batches if batch.state.is_final]
            hold = self._held.get(ending[0].first) if ending else None
            if hold is not None and hold.write is write:  # otherwise they are finished already
                count += sum(end - first for first, end, *_ in ending)
        return count

    def blocking_record(self) -> int | None:
        """Returns the record that holds up many others, whether its key advances or not."""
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
        began = [hold.last.began_ms for hold in self._held.values() if hold.last is not None]
        counts = Counter(hold.deliveries for hold in self._held.values())
        counts.update(status.deliveries for status in self._delivered.values())
        return DeliverySummary(
            locked=len(self._held),
            oldest_lock_ms=now_ms - min(began) if began else None,
            by_count=dict(sorted(counts.items())),
            waiting=self.queue.order.waiting,
            paused=len(self.queue.pauses),
        )

    def holds_up_others(self, member_id: str) -> bool:
        """Returns whether records wait for one that this member has not acknowledged."""
        order = self.queue.order
        mine = {
            hold
            for hold in set(self._held.values() if order.waiting else ())
            if hold.write is None and hold.last is not None and hold.last.member_id == member_id
        }
        return bool(mine) and any(
            hold in mine and len(order.chain_of(offset)) > 1 for offset, hold in self._held.items()
        )

    # Records

    def needs(self, count: int) -> bool:
        """Returns True if more records must be read, so that `count` of them are deliverable."""
        if self._read:
            self._learn_more()
        if self.read_until < self._held_until:
            return True
        return not self._read and len(self.queue.ready) < count and not self.queue.is_full

    def learn(self, runs: Iterable[KeyedRun], until: int) -> None:
        """Adds what the log has from `read_until` up to `until`. Some records may have to wait until others end."""
        self._read.extend(runs)
        self._read.append(KeyedRun(until, ()))
        self._learn_more()

    def _learn_more(self) -> None:
        """Adds records that were read, up to the limit of those that wait."""
        while self._read and (not self.queue.is_full or self.read_until < self._held_until):
            first, keys = self._read.popleft()
            if first < self.read_until:
                keys, first = keys[self.read_until - first :], self.read_until
            self._learn_gone(first)
            room = max(self.queue.room, self._held_until - first, _MIN_LEARNED)
            if len(keys) > room:
                self._read.appendleft(KeyedRun(first + room, keys[room:]))
                keys = keys[:room]
            self.read_until = first + len(keys)
            known = min(self._unread.end - first, len(keys))
            if known > 0:
                self._learn_known(first, keys[:known])
                keys, first = keys[known:], first + known
            if keys:
                self.queue.add(first, keys)
        self._move_start()

    def _learn_known(self, first: int, keys: Sequence[int | None]) -> None:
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

    def _learn_gone(self, until: int) -> None:
        """Adds records from `read_until` on that members have, although the log has lost them and their keys."""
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
            self._move_start()

    def lose_until(self, offset: int, until: int) -> None:
        """Handles a gap in the log from `offset` to `until`, by dropping its first record and the others of
        that key."""
        order = self.queue.order
        key = order.key_of(offset)
        if key is not None:
            self._drop_backlogs(until, key)
        self.lose([later for later in order.chain_of(offset) or (offset,) if offset <= later < until])

    def _drop_backlogs(self, until: int, key: int | None = None) -> None:
        runs = sorted(self.queue.order.drop_backlogs(until, key))
        for offset in list(self._delivered) if runs else ():
            place = bisect_right(runs, offset, key=itemgetter(0))
            if place and offset < runs[place - 1][1]:
                del self._delivered[offset]

    def log_start_moved(self, offset: int) -> None:
        """Drops the records below `offset`, which retention has deleted. Acquired ones still block their keys."""
        if offset <= self._deleted_before:
            return
        self._deleted_before = offset
        self._learn_gone(offset)
        self.read_until = max(self.read_until, offset)
        self._drop_backlogs(offset)
        self.lose(sorted(known for known in self.queue.order if known < offset))
        self._move_start()

    def _move_start(self) -> None:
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
        maximum = min(count, settings.max_locks - len(self._held) - len(self.queue.pauses))
        if maximum <= 0 or self.read_until < self._held_until:
            return []
        offsets = self.queue.next(maximum, failed=self._delivered)
        del offsets[bisect_left(offsets, self._window_end()) :]
        if not self._delivered or self._delivered.keys().isdisjoint(offsets):
            return offsets
        return self._together(offsets, settings)

    def _together(self, offsets: Sequence[int], settings: DeliverySettings) -> list[int]:
        """Returns the first records that can be delivered together, although some were delivered before."""
        states: OffsetRanges[RecordStatus] = OffsetRanges(offsets[0])
        for offset in offsets:
            if states.end < offset:
                states.put(states.end, offset, GONE)
            states.put(offset, offset + 1, self._delivered.get(offset, NEW))
        delivery = OpenDelivery(states, settings, _NOTHING, "", len(offsets), exact=True, locked_until_ms=0)
        for offset in offsets:
            if not delivery.take(offset, offset + 1):
                break
        return [offset for first, end, _ in delivery.acquired for offset in range(first, end)]

    def acquire(self, member_id: str, offsets: Sequence[int]) -> list[AcquiredRange]:
        """Gives a member the first ones of `next_records`.

        The response must have all of them, because clients take a missing record for a gap.
        """
        now_ms = self._now_ms()
        locked_until_ms = now_ms + self._settings().lock_ms
        delivery = Delivery(member_id, len(offsets), now_ms)
        self._wake_at_ms = min(self._wake_at_ms, locked_until_ms)
        self.queue.taken(offsets)
        if not self._delivered or self._delivered.keys().isdisjoint(offsets):
            self._held.update(dict.fromkeys(offsets, Hold(delivery, 1, locked_until_ms)))
            return [AcquiredRange(first, end, 1) for first, end in runs_of(offsets)]
        acquired: list[AcquiredRange] = []
        for count, some in groupby(offsets, lambda offset: self._delivered.pop(offset, NEW).deliveries + 1):
            same_count = list(some)
            self._held.update(dict.fromkeys(same_count, Hold(delivery, count, locked_until_ms)))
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
        holds = set(map(self._held.get, offsets)) or {None}
        refused: list[int] = []
        if not all(hold is not None and lock_problem(hold, member_id, now_ms) is None for hold in holds):
            acknowledgements = self._without_taken_back(member_id, acknowledgements, refused)
            acknowledgements = self._checked(member_id, acknowledgements, now_ms)
        elif len(holds) == 1 and not self._in_batches and {kind for *_, kind in acknowledgements} == _ONLY_ACCEPTED:
            return self._accept(acknowledgements, offsets)
        if self._in_batches and self.queue.order.waiting:
            acknowledgements = self._in_order(acknowledgements, refused)
        write = self._apply(acknowledgements, now_ms)
        if refused:
            raise OutOfOrderError(refused, write)
        return write

    def _apply(self, acknowledgements: Iterable[Acknowledgement], now_ms: float) -> StateWrite | None:
        """Applies acknowledgements that were checked."""
        held = self._held
        settings = self._settings()
        write = StateWrite()
        changed: dict[Hold, Hold] = {}
        renewed: dict[Hold, Hold] = {}
        for first, end, kind in acknowledgements:
            parts = self._parts(range(first, end))
            for begin, until, hold in parts:
                if kind is AcknowledgeType.RENEW:
                    after = renewed.get(hold)
                    if after is None:
                        after = renewed[hold] = Hold(hold.last, hold.deliveries, now_ms + settings.lock_ms)
                else:
                    after = changed.get(hold)
                    if after is None:
                        after = changed[hold] = Hold(hold.last, hold.deliveries, hold.locked_until_ms, write)
                    end_delivery(write, begin, until, hold.deliveries, kind, settings)
                for offset in range(begin, until):
                    held[offset] = after
        return write if write.batches else None

    def _accept(self, acknowledgements: Iterable[Acknowledgement], offsets: Sequence[int]) -> StateWrite:
        """Accepts records with one lock, as most consumers do. Takes a third of the time of other acknowledgements."""
        hold = self._held[offsets[0]]
        state = state_after(RecordState.ACQUIRED, RecordEvent.ACCEPT)
        batches = [RecordStateBatch(first, end, state, hold.deliveries) for first, end, _ in acknowledgements]
        write = StateWrite(batches)
        self._held.update(dict.fromkeys(offsets, Hold(hold.last, hold.deliveries, hold.locked_until_ms, write)))
        return write

    def _parts(self, offsets: Iterable[int]) -> list[tuple[int, int, Hold]]:
        """Splits sorted acquired records into consecutive runs with the same lock."""
        return [
            (first, end, hold)
            for hold, some in groupby(offsets, self._held.__getitem__)
            for first, end in runs_of(list(some))
        ]

    def _checked(
        self, member_id: str, acknowledgements: Iterable[Acknowledgement], now_ms: float
    ) -> list[Acknowledgement]:
        """Validates acknowledgements, omitting deleted records that the member no longer holds. Raises `ApiError`."""
        checked: list[Acknowledgement] = []
        for first, end, kind in acknowledgements:
            kept = [offset for offset in self._held if first <= offset < min(end, self._deleted_before)]
            for offset in chain(kept, range(max(first, self._deleted_before), end)):
                hold = self._held.get(offset)
                problem = "is not acquired by any member" if hold is None else lock_problem(hold, member_id, now_ms)
                if problem is not None:
                    raise not_acknowledged(offset, problem)
            kept += range(max(first, self._deleted_before), end)
            checked += [Acknowledgement(*run, kind) for run in runs_of(sorted(kept))]
        return checked

    # Written states

    def written(self, write: StateWrite) -> list[DeadLetters]:
        """Applies a write that has been stored. Returns the dead letters to send now."""
        held = self._held
        ended: list[int] = []
        for first, end, state, deliveries in write.batches:
            offsets = [offset for offset in range(first, end) if (hold := held.get(offset)) and hold.write is write]
            if state is _AVAILABLE:
                self._released(offsets)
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
        self._move_start()
        return [letters for letters in write.dead_letters if self._is_archiving(letters.first)]

    def not_written(self, write: StateWrite) -> list[DeadLetters]:
        """Handles a failed write.

        Members keep the records that they had acknowledged, until the locks end. Returns no dead letters, because their
        records must be stored first.
        """
        before: dict[Hold, Hold] = {}
        for first, end, *_ in write.batches:
            for offset in range(first, end):
                hold = self._held.get(offset)
                if hold is None or hold.write is not write:
                    continue
                if hold not in before:
                    before[hold] = Hold(hold.last, hold.deliveries, hold.locked_until_ms)
                    self._wake_at_ms = min(self._wake_at_ms, hold.locked_until_ms)
                self._held[offset] = before[hold]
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
            end_letters(write, first, end, letters.deliveries)
            for offset in range(first, end):
                if self._archiving.pop(offset, None) is None:
                    self._unread.put(offset, offset + 1, GONE)
        self._move_start()
        return write

    # Released records

    def expire(self, now_ms: float) -> StateWrite | None:
        """Releases the records whose locks have ended, and ends pauses. Returns None if there is nothing to store."""
        self.queue.resume(now_ms)
        running = [(offset, hold) for offset, hold in self._held.items() if hold.write is None]
        self._wake_at_ms = min(
            (hold.locked_until_ms for _, hold in running if hold.locked_until_ms > now_ms), default=inf
        )
        return self._release([offset for offset, hold in running if hold.locked_until_ms <= now_ms])

    def release_member(self, member_id: str, *, closes: bool = False) -> StateWrite | None:
        """Releases the records of a member that has gone. Returns None if it has none.

        `closes`: the member closed cleanly, so its records need no pause.
        """
        return self._release(
            [
                offset
                for offset, hold in self._held.items()
                if hold.write is None and hold.last is not None and hold.last.member_id == member_id
            ],
            may_pause=not closes,
        )

    def _release(self, offsets: Iterable[int], *, may_pause: bool = True) -> StateWrite | None:
        write = StateWrite()
        settings = self._settings()
        released: list[int] = []
        ordered = sorted(offsets)
        for first, end, hold in self._parts(self._first_ones(ordered) if self._in_batches else ordered):
            state = end_delivery(write, first, end, hold.deliveries, AcknowledgeType.RELEASE, settings)
            if state is RecordState.AVAILABLE:
                released += range(first, end)
            else:  # the next record of its key must wait until this is stored
                ending = Hold(hold.last, hold.deliveries, hold.locked_until_ms, write)
                self._held.update(dict.fromkeys(range(first, end), ending))
        self._released(released, may_pause=may_pause)
        self._move_start()
        return write if write.batches else None

    def _released(self, offsets: Sequence[int], *, may_pause: bool = True) -> None:
        """Releases records. In batch mode, it also takes back the later records of their keys."""
        for offset in offsets:
            later = self._later(offset) if self._in_batches else ()
            self._give_up(offset, RecordEvent.RELEASE, may_pause=may_pause)
            self._take_back(later)

    def _give_up(self, offset: int, event: RecordEvent, *, may_pause: bool) -> None:
        """Ends the lock on a record that is released or taken back."""
        hold = self._held.pop(offset)
        deliveries = hold.deliveries
        if event is RecordEvent.TAKE_BACK:
            deliveries -= 1
            if hold.last is not None:
                hold.last.taken_back.append(offset)
        status = RecordStatus(state_after(RecordState.ACQUIRED, event), deliveries, hold.last) if deliveries else NEW
        if offset < self._deleted_before:
            self.queue.ended([offset])
        elif offset >= self.read_until:
            self._unread.put(offset, offset + 1, status)
        else:
            if deliveries:
                self._delivered[offset] = status
            self.queue.released([offset], deliveries if may_pause else 0, self._now_ms())

    # Several records of a key with one member

    def _without_taken_back(
        self, member_id: str, acknowledgements: Sequence[Acknowledgement], refused: list[int]
    ) -> Sequence[Acknowledgement]:
        """Leaves out records that were taken back from the member's open deliveries, which it may not know yet.

        Adds these records to `refused`, unless the member releases them.
        """
        deliveries = {hold.last for hold in self._held.values()}
        mine = {delivery for delivery in deliveries if delivery is not None and delivery.member_id == member_id}
        lost = sorted(
            offset
            for offset in {offset for delivery in mine for offset in delivery.taken_back}
            if offset >= self._deleted_before and (offset not in self._held or self._held[offset].last not in mine)
        )
        kept: list[Acknowledgement] = []
        for first, end, kind in acknowledgements:
            named = lost[bisect_left(lost, first) : bisect_left(lost, end)]
            if kind is not AcknowledgeType.RELEASE:
                refused += named
            firsts = [first, *(offset + 1 for offset in named)]
            kept += [Acknowledgement(*run, kind) for run in zip(firsts, [*named, end], strict=True) if run[0] < run[1]]
        return kept

    def _in_order(self, acknowledgements: Sequence[Acknowledgement], refused: list[int]) -> list[Acknowledgement]:
        """Takes back records that would end before an earlier one of their key, and leaves them out.

        Adds these records to `refused`, unless the member releases them.
        """
        ending: set[int] = set()
        kept: list[tuple[list[int], AcknowledgeType]] = []
        too_early: list[int] = []
        for first, end, kind in acknowledgements:
            in_order: list[int] = []
            for offset in range(first, end):
                if kind is AcknowledgeType.RENEW or self._follows(offset, ending):
                    in_order.append(offset)
                    if kind not in (AcknowledgeType.RENEW, AcknowledgeType.RELEASE):
                        ending.add(offset)
                    continue
                too_early.append(offset)
                if kind is not AcknowledgeType.RELEASE:
                    refused.append(offset)
            kept.append((in_order, kind))
        self._take_back(too_early)
        return [
            Acknowledgement(*run, kind) for some, kind in kept for run in runs_of(list(filter(self._is_held, some)))
        ]

    def _follows(self, offset: int, ending: set[int]) -> bool:
        """Returns whether all earlier records of the key are finished, or about to be."""
        earlier = self.queue.order.earlier(offset)
        if earlier is None or earlier in ending:
            return True
        hold = self._held.get(earlier)
        if hold is None or hold.write is None:
            return False
        return any(batch.state is not _AVAILABLE and batch.first <= earlier < batch.end for batch in hold.write.batches)

    def _is_held(self, offset: int) -> bool:
        hold = self._held.get(offset)
        return hold is not None and hold.write is None

    def _first_ones(self, offsets: Iterable[int]) -> Iterator[int]:
        """Yields the first records of their keys, and takes the others back."""
        for offset in offsets:
            if self.queue.order.is_waiting(offset):
                self._take_back([offset])
            elif self._is_held(offset):
                yield offset

    def _later(self, offset: int) -> list[int]:
        """Returns the later records of the same key that members have."""
        return [later for later in self.queue.order.chain_of(offset) if later > offset and self._is_held(later)]

    def _take_back(self, offsets: Iterable[int]) -> None:
        """Ends deliveries as if they had not begun, also those of later records with the same keys."""
        for first in offsets:
            for offset in (first, *self._later(first)) if self._is_held(first) else ():
                self._give_up(offset, RecordEvent.TAKE_BACK, may_pause=False)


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
