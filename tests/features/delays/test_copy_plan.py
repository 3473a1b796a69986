from __future__ import annotations

import pytest

from sprawl.features.delays.copy_plan import CopyPlan, CopyProgress
from sprawl.features.delays.delay_index import DuePlace
from tests.features.delays.delayed_world import DelayedWorld, empty_records, record
from tools.simulate.planting import Mutant, planted

PLAN = "sprawl.features.delays.copy_plan:CopyPlan"
BUGS = [
    (
        False,
        Mutant(
            "overdue record skipped",
            f"{PLAN}.learn",
            "elif record.offset >= progress.read:",
            "elif record.offset < 0:",
        ),
    ),
    (True, Mutant("cancelled record copied", f"{PLAN}.learn", "self.waiting.cancel(key)", "pass")),
    (False, Mutant("copied records read again", f"{PLAN}.learn", "record.offset >= progress.read", "True")),
    (
        False,
        Mutant(
            "log start above a waiting record",
            f"{PLAN}.start",
            "self.read_until if first is None else first",
            "self.read_until",
        ),
    ),
    (False, Mutant("overdue record cleared away", f"{PLAN}.may_clear", "not self._overdue and ", "")),
    (True, Mutant("cancelled record delivered early", f"{PLAN}.clear", "record in self.waiting", "True")),
]


@pytest.mark.parametrize("compacted", [False, True])
def test_each_record_is_delivered_once(monkeypatch: pytest.MonkeyPatch, compacted: bool) -> None:
    monkeypatch.setattr("sprawl.features.delays.copy_plan._MAX_RECORDS", 4)
    monkeypatch.setattr("sprawl.features.delays.delay_index._BLOCK", 4)
    for seed in range(100):
        DelayedWorld(seed, compacted, clears=seed % 2 == 0).run(60)


@pytest.mark.parametrize(("compacted", "bug"), BUGS, ids=[bug.name for _, bug in BUGS])
def test_planted_bugs_are_found(monkeypatch: pytest.MonkeyPatch, compacted: bool, bug: Mutant) -> None:
    monkeypatch.setattr("sprawl.features.delays.copy_plan._MAX_RECORDS", 4)
    monkeypatch.setattr("sprawl.features.delays.delay_index._BLOCK", 4)
    with planted(bug), pytest.raises(AssertionError):
        for seed in range(10):
            DelayedWorld(seed, compacted, clears=True).run(120)


def test_progress_as_text() -> None:
    progress = CopyProgress(3, 17, DuePlace(1_790_000_000_000, 12), 2, 9)
    assert CopyProgress.parse(3, str(progress)) == progress
    assert CopyProgress.parse(3, "") == CopyProgress(3, 3), "a restore has rewound it"


def test_records_behind_a_lost_end_of_the_log_are_new() -> None:
    plan = CopyPlan(CopyProgress(8, 9, DuePlace(70, 7), early=9).up_to(5), empty_records(), compacted=False)
    assert (plan.read_until, plan.early_until) == (5, 5)
    plan.learn([record(5, 50)], 6)
    assert len(plan) == 1


def test_a_newer_record_replaces_the_waiting_one_of_its_key() -> None:
    plan = CopyPlan(CopyProgress(), empty_records(compacted=True), compacted=True)
    plan.learn([record(0, 50, 1), record(1, 50, 2), record(2, 90, 1), record(3, 0, 2, has_value=False)], 4)
    assert plan.next(89, 1000) is None
    copies = plan.next(90, 1000)
    assert copies is not None and [each.offset for each in copies.records] == [2]


def test_an_overdue_record_is_known_as_replaced_by_a_newer_one_of_its_key() -> None:
    plan = CopyPlan(CopyProgress(place=DuePlace(100, 0)), empty_records(compacted=True), compacted=True)
    records = [record(0, 5, key=1), record(1, 5, key=2), record(2, 5, key=3), record(3, 200, key=1)]
    plan.learn([*records, record(4, 5, key=2, has_value=False)], 5)
    assert [plan.is_replaced(delayed) for delayed in records] == [True, True, False, False]
