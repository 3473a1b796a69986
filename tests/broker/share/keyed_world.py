"""A model of a share partition that delivers each key in order."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import dropwhile
from typing import Any

from sprawl.broker.share.partition_state import apply_changes
from sprawl.broker.share.queued_share_partition import KeyedRun, OutOfOrderError, QueuedSharePartition
from sprawl.broker.share.record_states import (
    Acknowledgement,
    AcknowledgeType,
    DeliverySettings,
    KeyOrderMode,
    QueueSettings,
    RecordState,
    RecordStateBatch,
    ReleaseBackoff,
    StateWrite,
)
from sprawl.broker.share.share_partition import SharePartition, count_finished
from sprawl_protocol.errors import ApiError

LIMITS = DeliverySettings(lock_ms=10, delivery_limit=4, max_locks=16)
PAUSE = ReleaseBackoff(8, 20, grows=True)
LEAST_PAUSE = 6.4
UNKNOWN = 1000.0
"""A new leader begins the pauses anew when it reads the records."""
END = 40
PIECE = 6
"""Records that are read at once."""
KEYS = [None if offset % 7 == 6 else (offset * offset) % 5 for offset in range(END)]


@dataclass(eq=False)
class Item:
    """One record in the model."""

    key: int | None
    ended: bool = False
    """Finished, and this is stored. Or the log does not have the record."""
    missing: bool = False
    deleted: bool = False
    """Missing because of retention. Compaction is noticed only when the log is read."""
    deliveries: int = 0
    member: str = ""
    """Empty if no member has the record."""
    lost_by: str = ""
    """The member that lost the lock, until the next delivery."""
    taken_back: list[Item] = field(default_factory=list)
    """Records that were taken back from its last delivery, whose records share this list."""
    locked_until: float = 0
    write: StateWrite | None = None
    not_before: float = 0
    """The end of the shortest pause."""
    free_at: float = 0
    """The end of the longest pause."""


class KeyedWorld:
    def __init__(self, order: KeyOrderMode, *, pauses: bool, keys: Sequence[int | None] = KEYS) -> None:
        self.now = 0.0
        self.keys = keys
        self.items = [Item(key) for key in keys]
        self.deleted_before = 0
        self.stored: list[RecordStateBatch] = []
        self.writes: list[StateWrite] = []
        self.queue = QueueSettings(order, read_committed=False, backoff=PAUSE if pauses else None)
        self.partition = self.queued(SharePartition(lambda: LIMITS, 0))

    def queued(self, other: SharePartition | QueuedSharePartition) -> QueuedSharePartition:
        return QueuedSharePartition(other, self.queue, lambda: LIMITS, lambda: self.now)

    # Events

    def happen(self, kind: str, one: Any, two: Any) -> None:
        match kind:
            case "fetch":
                self.fetch(one, two)
            case "acknowledge":
                ordered = dict(sorted(two))
                self.acknowledge(one, [Acknowledgement(each, each + 1, way) for each, way in ordered.items()])
            case "acknowledge first":
                held = [each for each, item in enumerate(self.items) if item.member == one and self.is_held(item)]
                self.acknowledge(one, [Acknowledgement(each, each + 1, two) for each in held[:1]])
            case "acknowledge all":
                held = [each for each, item in enumerate(self.items) if item.member == one and self.is_held(item)]
                self.acknowledge(one, [Acknowledgement(each, each + 1, two) for each in held])
            case "store" if self.writes:
                self.store(self.writes.pop(0), succeeds=one)
            case "wait":
                self.now += one
                self.behind(self.partition.expire(self.now))
                self.lose_locks(lambda item: item.locked_until <= self.now)
            case "leave":
                self.behind(self.partition.release_member(one, closes=two))
                self.lose_locks(lambda item: item.member == one, pauses=not two)
            case "delete":
                self.deleted_before = max(self.deleted_before, one)
                self.partition.log_start_moved(one)
                for each, item in enumerate(self.items[:one]):
                    item.missing = item.deleted = True
                    item.key = item.key if each < self.partition.read_until else None
                    item.ended = item.ended or not item.member
            case "compact":
                self.items[one].missing = True
                self.items[one].key = self.items[one].key if one < self.partition.read_until else None
            case "new leader":
                self.new_leader()
            case "new settings" if one is not KeyOrderMode.OFF:
                self.queue = QueueSettings(one, read_committed=False, backoff=PAUSE if two else None)
                for item in self.items:  # the new queue cannot read the key of a deleted record
                    item.key = None if item.missing else item.key
                    item.not_before, item.free_at = 0, self.now + UNKNOWN
                self.partition = self.queued(self.partition)
                self.partition.log_start_moved(self.deleted_before)
                self.learn(1)

    def fetch(self, member: str, maximum: int) -> None:
        partition = self.partition
        partition.log_start_moved(self.deleted_before)
        self.learn(maximum)
        offsets = partition.next_records(maximum)
        gone = [each for each in offsets if self.items[each].missing]
        for offset in gone:
            until = next((later for later in range(offset, END) if not self.items[later].missing), END)
            key = partition.queue.order.key_of(offset)
            partition.drop_missing_until(offset, until)
            for later in range(offset, min(until, partition.read_until)) if key is not None else ():
                self.items[later].ended |= self.keys[later] == key and not self.items[later].member
        for each in gone:
            self.items[each].ended = True
        offsets = partition.next_records(maximum)
        assert set(gone).isdisjoint(offsets), "the reader would look for a lost record for ever"
        if any(self.items[each].missing for each in offsets):
            return  # the next read finds out
        taken: dict[int, int] = {}
        for begin, end, count in partition.acquire(member, offsets) if offsets else ():
            taken.update(dict.fromkeys(range(begin, end), count))
        assert sorted(taken) == offsets
        assert len(taken) <= maximum
        self.check_delivery(taken)
        if not taken:
            stuck = [each for each in range(partition.start_offset, END) if self.may_go(each)]
            assert not stuck or self.busy() >= LIMITS.max_locks, f"{stuck} are never delivered"
        taken_back: list[Item] = []
        for each, count in taken.items():
            item = self.items[each]
            item.taken_back = taken_back
            assert count == item.deliveries + 1
            item.deliveries, item.member, item.locked_until = count, member, self.now + LIMITS.lock_ms
            item.not_before, item.free_at, item.lost_by = 0, 0, ""

    def learn(self, count: int) -> None:
        partition = self.partition
        while partition.needs(count) and max(partition.read_until, partition.start_offset) < END:
            first = max(partition.read_until, partition.start_offset)
            assert first >= self.deleted_before
            until = min(first + PIECE, END)
            partition.learn(self.runs(first, until), until)

    def runs(self, first: int, until: int) -> Iterable[KeyedRun]:
        for each in range(first, until):
            if not self.items[each].missing:
                yield KeyedRun(each, [self.keys[each]])
            elif not self.items[each].member:
                self.items[each].ended = True

    def busy(self) -> int:
        return sum(not item.ended and bool(item.member) for item in self.items)

    def earlier(self, offset: int) -> list[int]:
        """Returns the unfinished records of the same key before this one."""
        key = self.items[offset].key
        same = [each for each in range(offset) if self.items[each].key == key is not None]
        return [each for each in same if not self.items[each].ended]

    def may_go(self, offset: int) -> bool:
        item = self.items[offset]
        if item.ended or item.missing or item.member or item.free_at > self.now or self.earlier(offset):
            return False
        return not any(other.member and other.key == item.key and item.key is not None for other in self.items)

    def check_delivery(self, taken: dict[int, int]) -> None:
        for each in taken:
            item = self.items[each]
            assert not (item.ended or item.missing or item.member), f"{each}: {item}"
            before = self.earlier(each)
            if self.queue.order is KeyOrderMode.BATCH:
                assert set(before) <= set(taken), f"{each} came before {before}"
                assert not any(self.items[at].deliveries for at in before), f"{each} came with a record that failed"
            else:
                assert not before, f"{each} came before {before}"
            assert before or item.not_before <= self.now, f"{each} came in its pause"
            others = [at for at, other in enumerate(self.items) if other.member and other.key == item.key is not None]
            assert not others, f"{each} came while members had {others}"

    def reclaim(self, member: str, asked: list[Acknowledgement]) -> None:
        """Lets the member take back lost locks, and checks that nobody else has had their records."""
        if all(end <= self.partition.end_offset for _, end, _ in asked):
            self.partition._reclaim(member, asked, self.now)
        for offset, _, _ in asked:
            item = self.items[offset]
            if not item.member and self.partition.status_of(offset).state is RecordState.ACQUIRED:
                assert (item.lost_by, item.ended) == (member, False)
                item.member, item.lost_by, item.locked_until = member, "", self.now + LIMITS.lock_ms
                item.not_before = item.free_at = 0

    def acknowledge(self, member: str, asked: list[Acknowledgement]) -> None:
        self.reclaim(member, asked)
        items = {first: self.items[first] for first, _, _ in asked}
        for first in [each for each in items if each < self.deleted_before and not items[each].member]:
            del items[first]  # acknowledgements of deleted records have no effect
        lost = [item for held in self.items if held.member == member for item in held.taken_back]
        gone = {first for first, item in items.items() if item in lost and item.member != member and not item.deleted}
        items = {first: item for first, item in items.items() if first not in gone}
        is_held = all(item.member == member and self.is_held(item) for item in items.values())
        in_order = self.in_order([each for each in asked if each.first in items]) and all(
            kind is AcknowledgeType.RELEASE for first, _, kind in asked if first in gone
        )
        try:
            write = self.partition.acknowledge(member, asked, self.now)
        except OutOfOrderError as refusal:
            assert not in_order
            write = refusal.write
        except ApiError:
            assert not is_held, f"{asked} refused"
            return
        else:
            assert in_order
        assert is_held
        for first, _, kind in asked:
            if first not in items:
                continue
            if kind is AcknowledgeType.RENEW:
                items[first].locked_until = self.now + LIMITS.lock_ms
            elif any(each.first <= first < each.end for each in (write.batches if write else ())):
                items[first].write = write
            else:
                self.take_back(items[first])
        if write is not None:
            self.writes.append(write)

    def in_order(self, asked: list[Acknowledgement]) -> bool:
        ends = {
            each
            for each, item in enumerate(self.items)
            if item.write
            and any(b.first <= each < b.end and b.state is not RecordState.AVAILABLE for b in item.write.batches)
        }
        for first, _, kind in asked:
            if kind in (AcknowledgeType.ACCEPT, AcknowledgeType.REJECT):
                if self.queue.order is KeyOrderMode.BATCH and not set(self.earlier(first)) <= ends:
                    return False
                ends.add(first)
        return True

    def store(self, write: StateWrite, *, succeeds: bool) -> None:
        if not succeeds:
            for each in [write, *self.writes]:  # later ones may rely on it
                self.partition.write_failed(each)
                for item in self.items:
                    if item.write is each:
                        item.write = None
            self.writes.clear()
            return
        apply_changes(self.stored, write.batches, 0)
        self.partition.written(write)
        for each, item in enumerate(self.items):
            if item.write is write:
                item.write = None
                state = next(batch.state for batch in write.batches if batch.first <= each < batch.end)
                if state is RecordState.AVAILABLE:
                    self.lose_lock(each)
                else:
                    item.member, item.ended = "", True

    def behind(self, write: StateWrite | None) -> None:
        """Stores releases, which take effect at once. The end of a record takes effect when it is stored."""
        if write is not None:
            for each, item in enumerate(self.items):
                over = item.member and item.deliveries >= LIMITS.delivery_limit
                if over and any(batch.first <= each < batch.end for batch in write.batches):
                    item.write = write
            self.writes.append(write)

    def new_leader(self) -> None:
        """Takes over from a leader that has stored no locks and backoffs."""
        self.writes.clear()
        fresh = SharePartition(lambda: LIMITS, 0, self.stored)
        self.partition = self.queued(fresh)
        self.partition.log_start_moved(self.deleted_before)
        counts = {each: batch.deliveries for batch in self.stored for each in range(batch.first, batch.end)}
        for each, item in enumerate(self.items):
            item.member, item.write, item.not_before, item.free_at = "", None, 0, 0
            item.ended = item.ended or item.missing
            if not item.ended:
                item.deliveries = counts.get(each, 0)
        for each, item in enumerate(self.items):
            if self.queue.backoff is not None and item.deliveries and not item.ended:
                item.not_before, item.free_at = self.shortest_pause(each), self.now + UNKNOWN

    def shortest_pause(self, offset: int) -> float:
        """Returns its end. A record that failed behind another one of its key, after a changed setting, needs none."""
        return 0 if self.earlier(offset) else self.now + LEAST_PAUSE

    # Locks

    def is_held(self, item: Item) -> bool:
        return bool(item.member) and item.write is None

    def lose_locks(self, loses: Any, *, pauses: bool = True) -> None:
        for each, item in enumerate(self.items):
            if item.member and item.write is None and loses(item):
                item.lost_by = item.member if pauses else ""
                self.lose_lock(each, pauses=pauses)

    def lose_lock(self, offset: int, *, pauses: bool = True) -> None:
        item = self.items[offset]
        if self.queue.order is KeyOrderMode.BATCH:
            if self.earlier(offset):
                self.take_back(item)
                return
            for later in self.items[offset + 1 :]:
                if later.key == item.key is not None and later.member and later.write is None:
                    self.take_back(later)
        item.member = ""
        item.ended = item.ended or item.deleted
        if self.queue.backoff is not None and pauses:
            item.not_before, item.free_at = self.shortest_pause(offset), self.now + PAUSE.max_ms

    def take_back(self, item: Item) -> None:
        """Also takes back the later records of the key."""
        for each in dropwhile(lambda each: each is not item, self.items):
            if each.member and each.write is None and (each is item or each.key == item.key is not None):
                each.member = ""
                each.deliveries -= 1
                each.taken_back.append(each)
                each.ended = each.ended or each.deleted

    def check(self) -> None:
        assert self.partition.locked_records() == sum(bool(item.member) for item in self.items)
        finished = count_finished(self.partition.states)
        assert self.partition.finished_records() == finished
        passed = self.items[: self.partition.start_offset]
        assert all(item.ended or item.missing for item in passed), "the next write would store a record as finished"
