"""Rebalances and segments, from answers that have the shape their API promises."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

from msgspec import convert, structs

from sprawl.admin.times import change, stood_still, summary
from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views.groups import RebalancesView
from sprawl.admin.tui.views.partitions import SegmentsView
from sprawl.base.contract.groups import Rebalance, RebalanceMember, RebalanceOutcome

NOW = 1_766_000_000_000
MINUTE = 60_000
PARTY = RebalanceMember("m-1", "billing", "/10.0.0.7")
CALM = Rebalance(4, NOW - 30 * MINUTE, 3000, RebalanceOutcome.DONE, members=12, joined=12, who_joined=(PARTY,) * 10)
OPEN = Rebalance(5, NOW - MINUTE, members=12)


class Answer:
    """Stands in for `ClusterAccess`."""

    def __init__(self, *found: object) -> None:
        self.found = list(found)
        self.asked: list[str] = []
        self.session = SimpleNamespace(now_ms=lambda: NOW)

    async def get(self, path: str, answer: type = object) -> Any:
        self.asked.append(path)
        return convert(self.found, answer)


def test_rebalance_names_first_ten_joined_members_and_counts_the_rest() -> None:
    assert change(CALM) == " ".join(["+billing@10.0.0.7"] * 10) + " and 2 more"
    assert change(OPEN) == "as before"
    assert change(structs.replace(OPEN, left=1, who_left=(PARTY,))) == "-billing@10.0.0.7"


def test_a_group_that_rebalances_stands_still_until_now() -> None:
    still = stood_still([CALM, OPEN], NOW)
    assert sum(still) == 3000 + MINUTE
    assert still[-1] == MINUTE
    assert stood_still([structs.replace(CALM, began_ms=NOW - 61 * MINUTE)], NOW) == [0.0] * len(still), (
        "longer ago than an hour"
    )
    assert summary([CALM, OPEN], NOW).startswith("2 in the last hour; in progress since")


async def test_the_timeline_shows_when_and_for_how_long() -> None:
    answer = Answer(CALM, OPEN)
    found = await RebalancesView("a/b").fetch(cast("ClusterAccess", answer))
    assert answer.asked == ["/v1/groups/a%2Fb/rebalances"]
    assert [row.cells[2:5] for row in found.rows] == [("3 s", "done", 12), (None, "under way", 12)]
    assert sum(found.plots[0].values) == 3000 + MINUTE
    assert found.summary.text.startswith("63 s")


async def test_segments_say_where_they_are_and_how_old() -> None:
    parts = [
        {"id": 0, "end_offset": 10, "bytes": 100, "newest": NOW - 3 * 86_400_000, "tier": "cloud", "active": False},
        {"id": 10, "end_offset": 20, "bytes": 50, "newest": NOW - 90 * MINUTE, "tier": "both", "active": False},
        {"id": 20, "end_offset": 20, "bytes": 0, "newest": None, "tier": "disk", "active": True},
    ]
    found = await SegmentsView.of("orders 3").fetch(cast("ClusterAccess", Answer(*parts)))
    assert [row.cells[4:] for row in found.rows] == [
        ("3 days", "bucket"),
        ("90 minutes", "disk and bucket"),
        (None, "disk (active)"),
    ]
    assert [note.text for note in found.notes] == ["2 segments, 50 B", "2 segments, 150 B"]
