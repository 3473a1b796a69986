"""A partition of a delay topic whose leaders change at any time, and a judge of what they deliver."""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any
from uuid import UUID

from sprawl.features.delays.copy_plan import Copies, CopyPlan, CopyProgress
from sprawl.features.delays.delay_index import DelayedRecord, DelayIndex, DuePlace
from sprawl_protocol.records import varint
from tools.simulated_runtime.keyvalue import SimulatedStore, StoreContents

KEYS = 6


def record(offset: int, due_ms: int, key: int = 0, *, has_value: bool = True) -> DelayedRecord:
    rest = varint(1) + bytes((key,)) + (varint(2) + b"ok" if has_value else varint(-1)) + varint(0)
    return DelayedRecord(DuePlace(due_ms, offset), offset, 0, rest)


def empty_records(*, compacted: bool = False) -> DelayIndex:
    process: Any = SimpleNamespace(check=lambda: None)
    return DelayIndex(SimulatedStore(process, "delays", StoreContents()), UUID(int=7), 0, compacted=compacted)


@dataclass
class DelayedWorld:
    seed: int
    compacted: bool = False
    now: int = 1000
    log: list[DelayedRecord] = field(default_factory=list)
    delivered: list[tuple[int, DelayedRecord]] = field(default_factory=list)
    """Time and record."""
    committed: CopyProgress = field(default_factory=CopyProgress)
    clears: bool = False
    """True if records are also delivered early, or moved to the end of the log."""
    early: set[int] = field(default_factory=set)
    """Records that were delivered at once, by their first offsets."""

    def run(self, steps: int) -> None:
        rng = random.Random(self.seed)
        leader = self.takeover()
        for _ in range(steps):
            match rng.choice(("send", "send", "send", "wait", "deliver", "deliver", "die", "lose", "clear")):
                case "clear" if self.clears:
                    self.clear(
                        leader, rng.randrange(len(self.log) + 1), moves=not self.compacted and rng.random() < 0.5
                    )
                case "send":
                    for _ in range(rng.randrange(1, 6)):
                        due_ms = self.now + rng.randrange(-30, 60)
                        key, has_value = rng.randrange(KEYS), not self.compacted or rng.random() < 0.8
                        self.log.append(record(len(self.log), due_ms, key, has_value=has_value))
                case "wait":
                    self.now += rng.randrange(20)
                case "deliver":
                    self.deliver(leader)
                case "die":
                    leader = self.takeover()
                case "lose":  # the answer to a transaction
                    copies = self.next(leader)
                    if copies is not None and rng.random() < 0.5:
                        self.commit(copies)
                    leader = self.takeover()
        self.now += 100
        while self.deliver(leader):
            pass
        assert not len(leader) and not leader.hours(), "records are counted that do not wait"
        self.judge()

    def takeover(self) -> CopyPlan:
        return CopyPlan(self.committed, empty_records(compacted=self.compacted), compacted=self.compacted)

    def next(self, leader: CopyPlan) -> Copies | None:
        while leader.may_read and leader.read_until < len(self.log):
            until = min(leader.read_until + 3, len(self.log))
            leader.learn(self.log[leader.read_until : until], until)
        return leader.next(self.now, 70)

    def deliver(self, leader: CopyPlan) -> bool:
        copies = self.next(leader)
        if copies is not None:
            self.commit(copies)
            leader.mark_copied(copies)
        return copies is not None

    def clear(self, leader: CopyPlan, until: int, *, moves: bool) -> None:
        self.next(leader)
        if not leader.may_clear(until):
            return
        copies = leader.clear(self.log[leader.start() : until], until, 70)
        if copies is None:
            return
        if moves:
            self.log += [each._replace(offset=at) for at, each in enumerate(copies.records, len(self.log))]
            self.committed = copies.progress
        else:
            self.early.update(each.place.order for each in copies.records)
            self.commit(copies)
        leader.mark_copied(copies)

    def commit(self, copies: Copies) -> None:
        assert copies.progress.start >= self.committed.start, "the start goes back"
        self.committed = copies.progress
        if self.compacted:
            replaced = [each for each in copies.due if any(each.key == one.key for one in self.log[each.offset + 1 :])]
            assert not replaced, "a record was delivered although a newer one had replaced it"
        self.delivered += [(self.now, each) for each in copies.records]

    def judge(self) -> None:
        offsets = [each.place.order for _, each in self.delivered]
        assert len(set(offsets)) == len(offsets), "a record was delivered twice"
        in_time = [(time, each) for time, each in self.delivered if each.place.order not in self.early]
        assert all(time >= each.place.due_ms for time, each in in_time), "a record was early"
        by_due: dict[int, list[int]] = {}
        for _, each in () if self.clears else in_time:
            by_due.setdefault(each.place.due_ms, []).append(each.offset)
        assert all(each == sorted(each) for each in by_due.values()), "records due at the same time changed places"
        if not self.compacted:
            assert set(offsets) == {each.place.order for each in self.log}, "a record was lost"
            return
        times = {each.offset: time for time, each in self.delivered}
        newest = {each.key: each for each in self.log}
        assert all(each.offset in times for each in newest.values() if each.has_value), "the newest record was lost"
        assert not any(each.offset in times for each in self.log if not each.has_value), "a tombstone was delivered"
