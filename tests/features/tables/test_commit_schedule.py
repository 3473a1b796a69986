"""Records wait for each other before a commit, unless a query waits for them."""

from __future__ import annotations

from sprawl.features.tables.iceberg.table_metadata import Gap, Position
from sprawl.features.tables.writer.commit_schedule import CommitSchedule, UnwrittenBatch


def batch(end: int, *, rows: int = 1, began: float = 0.0) -> UnwrittenBatch:
    return UnwrittenBatch({0: Position(end, 0)}, began, rows)


def test_records_are_committed_after_the_target_lag() -> None:
    schedule = CommitSchedule[str](60.0)
    assert not schedule.is_due(batch(5), 59.0)
    assert schedule.is_due(batch(5), 60.0)
    assert not schedule.is_due(batch(5, rows=0), 99.0), "nothing was read"
    lost = batch(5, rows=0)
    lost.gaps.append(Gap(0, 0, 4))
    assert schedule.is_due(lost, 60.0)


def test_a_full_batch_does_not_wait() -> None:
    full = batch(5)
    full.is_full = True
    assert CommitSchedule[str](60.0).is_due(full, 1.0)


def test_a_query_waits_for_its_records_only() -> None:
    schedule = CommitSchedule[str](60.0)
    schedule.add_query("first", {0: 5})
    schedule.add_query("second", {0: 5, 1: 3})
    assert not schedule.is_due(batch(4), 1.0)
    assert schedule.is_due(batch(5), 1.0)
    assert schedule.answered({0: Position(4, 0)}) == []
    assert schedule.answered({0: Position(5, 0)}) == ["first"]
    assert schedule.has_queries


def test_many_queries_cause_a_commit_every_few_seconds() -> None:
    schedule = CommitSchedule[int](60.0)
    commits = 0
    for second in range(60):
        schedule.add_query(second, {0: second})
        read = batch(second, began=float(second))
        if schedule.is_due(read, second):
            commits += 1
            schedule.record_commit(read, second)
            schedule.answered(read.positions)
    assert commits == 12
