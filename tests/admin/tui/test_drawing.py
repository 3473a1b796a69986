"""Charts, bars and the layout, without a terminal."""

from __future__ import annotations

import pytest
from rich.cells import cell_len
from textual.geometry import Size

from sprawl.admin.tui.cells import GaugeBar, Styled, TierBar, TrendLine
from sprawl.admin.tui.chart import chart_lines
from sprawl.admin.tui.layout import PaneNeeds, dashboard, list_page
from sprawl.admin.tui.palette import fitted
from sprawl.admin.tui.view import Plot
from sprawl.base.contract.units import byte_rate_text


def text(spans: list[Styled]) -> str:
    return "".join(span.text for span in spans)


def test_chart_starts_where_the_data_starts_and_has_a_scale() -> None:
    plot = Plot("in", [None] * 57 + [2e6, 2e6, 2e6], 10, byte_rate_text)
    top, _, axis = map(text, chart_lines(plot, 40, 3))
    assert top.startswith("   2 MB/s┤" + "█" * 29)
    assert axis.startswith("        0└-30 s ")


def test_unknown_values_are_gaps_and_forecasts_follow_a_divider() -> None:
    assert text(TrendLine([None, 0, None, 6]).draw(3)) == "▁ ▇"
    assert text(TrendLine([1], [2], scale=6).draw(6)) == "▂▂▂│▃▃"


def test_tier_bar_shows_even_a_tiny_tier() -> None:
    assert text(TierBar(1_000_000, 0, 1).draw(10)) == "░░░░░░░░░█"
    assert text(TierBar(5, 3, 2).draw(13)) == "░░░░░░▒▒▒▒███"


@pytest.mark.parametrize("width", range(1, 14))
def test_cells_have_exactly_their_width(width: int) -> None:
    for spans in ([Styled("漢字"), Styled("🙂x漢字")], GaugeBar(2.0, "200%", target=0).draw(width)):
        assert cell_len(text(fitted(spans, width))) == width


@pytest.mark.parametrize("window", [Size(40, 7), Size(80, 21), Size(120, 33), Size(200, 47)])
def test_panes_cover_the_window_without_overlap(window: Size) -> None:
    panes = {index: PaneNeeds(height, index == 0) for index, height in enumerate((12, 5, 5000, 6, 5, 22))}
    for placement in (dashboard(panes, window), list_page(dict(list(panes.items())[:4]), window, 3)):
        regions = list(placement.values())
        assert sum(region.area for region in regions) == window.area
        assert not any(one.overlaps(other) for index, one in enumerate(regions) for other in regions[:index])


def test_small_dashboard_expands_the_three_most_urgent_panes() -> None:
    panes = {index: PaneNeeds(9, urgency=urgency) for index, urgency in enumerate((50, 4, 0, 21, 3, 22))}
    assert [index for index, region in dashboard(panes, Size(80, 21)).items() if region.height > 1] == [0, 3, 5]
