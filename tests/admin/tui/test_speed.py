"""A screen does only the work that it shows, also with ten thousand partitions. `python -m tools.screen_speed` measures
the time."""

from __future__ import annotations

from typing import Any, ClassVar

import pytest
from textual.strip import Strip

from sprawl.admin.tui.listing import Column, Row
from sprawl.admin.tui.table import Table
from sprawl.admin.tui.view import ClusterAccess, View, ViewContent
from sprawl.admin.tui.views.partitions import PartitionsView
from sprawl.operations.errors import ClusterRefusedError
from tests.admin.tui.pilot import screens

PARTITIONS = 10_000
MAXIMUM = PARTITIONS // 5
"""Lines. A few hundred are expected: the terminal has 24, and each key draws them again."""


class Many(View):
    """A listing as large as they come, of which a few rows change with each look."""

    name = "many"
    command = "partition list"
    interval = 3600.0
    columns: ClassVar = PartitionsView.columns

    def __init__(self) -> None:
        self.polls = 0
        self.rows = [self._row(at, 0) for at in range(PARTITIONS)]

    def _row(self, at: int, end: int) -> Row:
        topic, partition = f"orders-of-region-{at // 100}", at % 100
        cells = (topic, str(partition), "1", "1,2,3", "1,2,3", 0, end, 0.0, "ok")
        return Row(f"{topic}-{partition}", cells)

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        self.polls += 1
        for at in range(0, PARTITIONS, 100):
            self.rows[at] = self._row(at, 1_000 * self.polls)
        return ViewContent(tuple(self.rows))


async def test_only_the_lines_in_sight_of_ten_thousand_partitions_are_drawn(
    refused_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    drawn: list[int] = []
    draw = Table.render_line

    def counted(table: Table, y: int) -> Strip:
        drawn.append(y)
        return draw(table, y)

    monkeypatch.setattr(Table, "render_line", counted)
    async with screens(refused_address) as hands:
        view = Many()

        async def ask(work: Any, **_: Any) -> Any:
            if work != view.fetch:
                raise ClusterRefusedError("only the listing is there")
            return await work(None)

        monkeypatch.setattr(hands.app.connection, "ask", ask)
        hands.app.frame.show(view)
        await hands.until(lambda: len(hands.keys) == PARTITIONS, "all are there")
        hands.app.frame.action_reload()
        await hands.until(lambda: hands.screen.listing.shown[0].cells[6] == 2_000, "the rows are renewed")
        for key in ("pagedown", "end", "greater_than_sign", "home"):
            await hands.press(key)
        await hands.press("slash", "7")
        await hands.until(lambda: 0 < len(hands.keys) < PARTITIONS, "the rows are filtered")
    assert 0 < len(drawn) < MAXIMUM


async def test_navigation_mounts_no_widgets(refused_address: str) -> None:
    async with screens(refused_address) as hands:
        widgets = set(hands.app.query("*"))
        await hands.press("2", "4", "slash", "7", "enter", "colon", "escape")
        assert hands.screen.listing.words == "7"
        assert set(hands.app.query("*")) == widgets


def test_benchmark_rows_have_columns_of_partitions_view() -> None:
    assert len(Many().rows[0].cells) == len(PartitionsView.columns)
    assert all(isinstance(column, Column) for column in PartitionsView.columns)
