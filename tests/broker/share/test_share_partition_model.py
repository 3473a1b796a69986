"""Random events against a share partition, and against a model with one entry for each offset."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from sprawl.broker.share.record_states import (
    Acknowledgement,
    AcknowledgeType,
    DeliverySettings,
    RecordState,
    StateWrite,
)
from sprawl.broker.share.share_partition import SharePartition
from sprawl_protocol.errors import ApiError
from tests.broker.share.partitions import fetched

LIMITS = DeliverySettings(lock_ms=10, delivery_limit=4, max_locks=24)
MISSING = (8, 20)
"""First offsets of batches that the log has lost."""
offsets = st.integers(0, 44)
members = st.sampled_from(("m1", "m2"))
events = st.lists(
    st.one_of(
        st.tuples(st.just("fetch"), members, st.integers(1, 12), st.booleans()),
        st.tuples(st.just("fetch"), members, st.integers(1, 12), st.booleans()),
        st.tuples(st.just("acknowledge"), members, offsets, st.sampled_from(list(AcknowledgeType))),
        st.tuples(st.just("acknowledge all"), members, st.just(0), st.sampled_from(list(AcknowledgeType))),
        st.tuples(st.just("store"), st.booleans(), st.just(0), st.just(0)),
        st.tuples(st.just("wait"), st.integers(1, 12), st.just(0), st.just(0)),
        st.tuples(st.just("disconnect"), members, st.just(0), st.just(0)),
        st.tuples(st.just("delete"), offsets, st.just(0), st.just(0)),
    ),
    max_size=40,
)


@dataclass
class Entry:
    """One offset in the model."""

    state: RecordState = RecordState.AVAILABLE
    deliveries: int = 0
    member: str = ""
    locked_until: int = 0
    write: StateWrite | None = None

    def release(self) -> None:
        over = self.deliveries >= LIMITS.delivery_limit
        self.state = RecordState.ARCHIVED if over else RecordState.AVAILABLE


class World:
    def __init__(self) -> None:
        self.partition = SharePartition(lambda: LIMITS, 0)
        self.entries: dict[int, Entry] = {}
        self.now = 0
        self.deleted_before = 0
        self.writes: list[StateWrite] = []

    def happen(self, kind: str, one: Any, two: Any, three: Any) -> None:
        match kind:
            case "fetch":
                self.fetch(one, two, exact=three)
            case "acknowledge":
                self.acknowledge(one, [Acknowledgement(two, two + 3, three)])
            case "acknowledge all":
                held = [each for each, entry in self.entries.items() if entry.member == one and self.is_held(entry)]
                self.acknowledge(one, [Acknowledgement(each, each + 1, three) for each in sorted(held)])
            case "store" if self.writes:
                self.store(self.writes.pop(0), succeeds=one)
            case "wait":
                self.now += one
                self.partition.expire(self.now)
                for entry in self.entries.values():
                    if entry.state is RecordState.ACQUIRED and not entry.write and entry.locked_until <= self.now:
                        entry.release()
            case "disconnect":
                self.partition.release_member(one)
                for entry in self.entries.values():
                    if entry.state is RecordState.ACQUIRED and not entry.write and entry.member == one:
                        entry.release()
            case "delete":
                self.partition.log_start_moved(one)
                self.deleted_before = max(self.deleted_before, one)
                self.entries = {each: entry for each, entry in self.entries.items() if each >= one}

    def is_held(self, entry: Entry) -> bool:
        return entry.state is RecordState.ACQUIRED and entry.write is None and entry.locked_until > self.now

    def fetch(self, member: str, maximum: int, *, exact: bool) -> None:
        offset = self.partition.next_offset()
        if offset is None or offset >= 44:
            return
        available = [each for each, entry in self.entries.items() if entry.state is RecordState.AVAILABLE]
        assert offset == min(available, default=self.partition.end_offset)
        end = self.partition.end_offset
        found = self.partition.acquire(
            member, fetched(offset, 44, MISSING), max_records=maximum, batch_size=5, exact=exact, now_ms=self.now
        )
        taken = [each for first, until, _ in found for each in range(first, until)]
        counts = {each: count for first, until, count in found for each in range(first, until)}
        assert not exact or len(taken) <= maximum
        assert len(taken) == 1 or all(count < LIMITS.delivery_limit for count in counts.values()), "not alone"
        for each in range(offset, max(self.partition.end_offset, end)):
            is_missing = each // 4 * 4 in MISSING
            entry = self.entries.get(each)
            if entry is None and each >= end:
                entry = self.entries[each] = Entry(RecordState.ARCHIVED if is_missing else RecordState.AVAILABLE)
            if entry is None:
                continue
            if each in counts:
                assert entry.state is RecordState.AVAILABLE, f"{each} is {entry.state.name} and was delivered"
                assert not is_missing and counts[each] == entry.deliveries + 1
                entry.state, entry.deliveries, entry.member = RecordState.ACQUIRED, counts[each], member
                entry.locked_until = self.now + int(LIMITS.lock_ms)

    def acknowledge(self, member: str, asked: list[Acknowledgement]) -> None:
        start, end = self.partition.start_offset, self.partition.end_offset
        offsets = [(each, kind) for first, until, kind in asked for each in range(first, until)]
        found = [(self.entries.get(each), kind) for each, kind in offsets]
        is_right = all(until <= end for _, until, _ in asked) and all(
            each < self.deleted_before if entry is None else entry.member == member and self.is_held(entry)
            for (each, _), (entry, _) in zip(offsets, found, strict=True)
        )
        try:
            write = self.partition.acknowledge(member, asked, self.now)
        except ApiError:
            assert not is_right, f"{asked} refused between {start} and {end}"
            return
        assert is_right, f"{asked} accepted between {start} and {end}"
        for entry, kind in found:
            if entry is not None and kind is AcknowledgeType.RENEW:
                entry.locked_until = self.now + int(LIMITS.lock_ms)
            elif entry is not None:
                entry.write = write
        if write is not None:
            self.writes.append(write)

    def store(self, write: StateWrite, *, succeeds: bool) -> None:
        (self.partition.written if succeeds else self.partition.write_failed)(write)
        states = {each: batch.state for batch in write.batches for each in range(batch.first, batch.end)}
        for each, entry in self.entries.items():
            if entry.write is write:
                entry.write = None
                if succeeds:
                    entry.state = states[each]

    def check(self) -> None:
        unfinished = [each for each, entry in self.entries.items() if not entry.state.is_final]
        start, end = self.partition.start_offset, self.partition.end_offset
        assert start == min(unfinished, default=end)
        self.entries = {each: entry for each, entry in self.entries.items() if each >= start}
        assert len(self.entries) == end - start
        held = [entry for entry in self.entries.values() if entry.state is RecordState.ACQUIRED]
        assert self.partition.locked_records() == len(held)
        assert self.partition.finished_records() == len(self.entries) - len(unfinished)
        assert all(entry.deliveries <= LIMITS.delivery_limit for entry in self.entries.values())
        waiting = [entry.locked_until for entry in held if entry.write is None]
        assert self.partition.wake_at_ms <= min(waiting, default=self.partition.wake_at_ms), "a lock would never end"


@settings(max_examples=200, deadline=None)
@given(events)
def test_share_partition_matches_model(happened: list[tuple[str, Any, Any, Any]]) -> None:
    world = World()
    for event in happened:
        world.happen(*event)
        world.check()
