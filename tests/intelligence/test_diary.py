"""A node that is alone keeps its reports, and what becomes of files that are old or torn; the course of a day."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.load.diary import LocalReports, hourly_groups
from sprawl.intelligence.load.meter import Span
from sprawl.intelligence.load.picture import ClusterLoad, ClusterUsage
from sprawl.intelligence.load.report import pack, parse
from sprawl_protocol.records import Record, build_batch
from tests.intelligence.load_reports import MINUTE, busy, image, told

DAY = 1440


async def kept(diary: LocalReports, since_minute: int = 0) -> list[int]:
    """Minutes of the reports."""
    return [
        parse(report).minute
        async for data in diary.read(since_minute * 60_000)
        for _, reports in hourly_groups(data)
        for report in reports
    ]


def write(diary: LocalReports, *minutes: int) -> None:
    for minute in minutes:
        diary.add(told(1, minute, {0: busy(1000)}), (minute + 1) * 60_000)


async def test_reports_outlive_their_node_and_a_torn_end_costs_only_itself(tmp_path: Path) -> None:
    diary = LocalReports(RealRuntime(), str(tmp_path))
    assert not diary.exists
    assert await kept(diary) == []
    write(diary, MINUTE, MINUTE + 1, MINUTE + 2)
    diary.close()
    (file,) = (tmp_path / "loads").iterdir()
    file.write_bytes(file.read_bytes()[:-1])
    again = LocalReports(RealRuntime(), str(tmp_path))
    write(again, MINUTE + 5)
    assert await kept(again) == [MINUTE, MINUTE + 1, MINUTE + 5]
    again.remove()
    assert not again.exists
    write(again, MINUTE + 6)
    assert await kept(again) == [MINUTE + 6]
    again.close()


async def test_a_week_is_kept_and_no_more(tmp_path: Path) -> None:
    diary = LocalReports(RealRuntime(), str(tmp_path))
    write(diary, *range(MINUTE, MINUTE + 12 * DAY, 60))
    found = await kept(diary)
    assert 7 * DAY <= found[-1] - found[0] <= 9 * DAY
    assert found == list(range(found[0], MINUTE + 12 * DAY, 60))
    late = await kept(diary, MINUTE + 11 * DAY)
    assert MINUTE + 9 * DAY < late[0] <= MINUTE + 11 * DAY, "whole files are read, and not more than are needed"
    diary.close()


async def test_reports_are_handed_over_by_the_hour(tmp_path: Path) -> None:
    diary = LocalReports(RealRuntime(), str(tmp_path))
    write(diary, *range(MINUTE, MINUTE + 130))
    diary.close()
    found = [each async for data in diary.read(0) for each in hourly_groups(data)]
    assert [(at_ms // 60_000 - MINUTE, len(reports)) for at_ms, reports in found] == [(60, 60), (120, 60), (130, 10)]


def test_the_course_of_a_day_is_what_all_nodes_used() -> None:
    course = ClusterUsage()
    for minute in range(0, 2 * DAY, 10):
        for node in (1, 2):
            course.take(parse(told(node, minute, {0: busy(100 * node)}, cpu=30)))
    course.take(parse(pack(2, 2 * DAY - 20, Span(60, None, {}))))
    assert len(course._steps) < 26 * 6, "old steps go, also if nothing asks for the past"
    past = course.past(2 * DAY * 60_000)
    assert [(round(ago), round(used)) for ago, used in past["network"][-3:]] == [(1500, 300), (900, 100), (300, 300)]
    assert [round(ago) for ago, _ in past["cpu"][-2:]] == [1500, 300], "what one does not know the sum does not know"
    assert 24 * 3600 + 1800 < past["network"][0][0] < 26 * 3600


@pytest.mark.parametrize("alone", [True, False])
def test_new_controller_restores_cluster_load_from_stored_reports(tmp_path: Path, alone: bool) -> None:
    """The diary has a batch for each minute; the topic has one record for an hour."""
    now = MINUTE + 2 * DAY
    reports = [told(1, minute, {0: busy(1000)}) for minute in range(MINUTE, now)]
    step = 1 if alone else 60
    data = b"".join(
        build_batch([Record(0, (MINUTE + first + step) * 60_000, None, each, []) for each in reports[first:][:step]])
        for first in range(0, len(reports), step)
    )
    picture = ClusterLoad()
    picture.take(data, now * 60_000)
    found = picture.outlook(now * 60_000, image(1))
    assert found is not None
    past = picture.usage.past(now * 60_000)["network"]
    assert 24 * 6 + 3 < len(past) <= 25 * 6 + 1
    assert {round(used, -1) for _, used in past} == {1000}
    assert ClusterLoad().outlook(0, MetadataImage("a")) is None


def test_a_clock_that_is_far_ahead_is_not_believed() -> None:
    picture = ClusterLoad()
    report = told(1, MINUTE + 1000, {0: busy(1000)})
    picture.take(build_batch([Record(0, MINUTE * 60_000, None, report, [])]), MINUTE * 60_000)
    assert picture.outlook(MINUTE * 60_000, image(1)) is None
