"""The oldest unfinished record of a share group is found though its stored start offset is behind."""

from __future__ import annotations

from sprawl.broker.groups.health.consumer_lag import FinishedRecords, NextRead


async def place(finished_records, start, finished, end):
    read = NextRead("mails", "jobs", 0, start, finished)
    [moved] = await finished_records.skipped([read], {read.key: end})
    assert moved.lag(end) == read.lag(end)
    return moved.offset


async def test_finished_records_have_no_age():
    finished_records = FinishedRecords()
    assert await place(finished_records, 40, 10, end=50) == 50
    assert await place(finished_records, 40, 10, end=55) == 50, "only the new records wait"
    assert await place(finished_records, 50, 3, end=55) == 50, "three later ones are finished"


async def test_a_group_that_is_moved_back_is_behind_again():
    finished_records = FinishedRecords()
    await place(finished_records, 40, 10, end=50)
    assert await place(finished_records, 0, 5, end=50) == 0
