"""Divides the window among panes. Pure functions: the needs of the panes go in, and their regions come out."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from textual.geometry import Region, Size

TWO_COLUMNS: Final = 110
"""Minimum window width for panes side by side."""
_DETAIL_BESIDE: Final = 150
_MIN_DETAIL: Final = 9
_ALWAYS_DETAIL: Final = 27
"""From this height on, even a long list shares the window with a detail pane."""
_MIN_EXPANDED: Final = 5
_LEFT_COLUMN: Final = 3
_MIN_BANNER: Final = 12
"""Spare lines from which the first pane of a dashboard spans both columns."""


class PaneNeeds(NamedTuple):
    height: int
    """Lines that show the whole content, including the border."""
    stretches: bool = False
    """True if the pane has a chart, which can use any further lines."""
    urgency: int = 0


Placement = dict[int, Region]
"""Regions by the index of their pane. A pane without a region is hidden, and one of height 1 shows only its title."""


def dashboard(panes: Mapping[int, PaneNeeds], window: Size) -> Placement:
    """Uses two columns in a wide window. A narrow one expands the most urgent panes, and collapses the others."""
    width, height = window
    if width >= TWO_COLUMNS:
        left = {index: needs for index, needs in panes.items() if index < _LEFT_COLUMN}
        right = {index: needs for index, needs in panes.items() if index >= _LEFT_COLUMN}
        others = {index: needs for index, needs in left.items() if index}
        spare = height - max(sum(needs.height for needs in column.values()) for column in (others, right))
        if spare < _MIN_BANNER or not panes[0].stretches or any(needs.stretches for needs in right.values()):
            return _columns(left, right, window.region)
        banner, below = window.region.split_horizontal(spare)  # the right column would be mostly blank
        return {0: banner} | _columns(others, right, below)
    by_urgency = sorted(panes, key=lambda index: -panes[index].urgency)
    collapsed = by_urgency[max((height - len(panes)) // _MIN_EXPANDED, 1) :]
    return _stacked(
        {index: PaneNeeds(1) if index in collapsed else needs for index, needs in panes.items()}, window.region
    )


def list_page(panes: Mapping[int, PaneNeeds], window: Size, detail: int | None, *, beside: bool = False) -> Placement:
    """Places the list (index 0) at the top, its companions below it, and last the detail pane if there is room."""
    width, height = window
    if detail is not None and beside and width >= _DETAIL_BESIDE:
        split = width * 3 // 5
        return {0: Region(0, 0, split, height), detail: Region(split, 0, width - split, height)}
    companions = [index for index in panes if index not in (0, detail)]
    paired = companions if width >= TWO_COLUMNS and len(companions) == 2 else []
    bands = {index: needs for index, needs in panes.items() if index != detail and index not in paired[1:]}
    if paired:
        bands[paired[0]] = PaneNeeds(max(panes[index].height for index in paired))
    spare = height - sum(needs.height for needs in bands.values())
    if detail is not None and (spare >= _MIN_DETAIL or height >= _ALWAYS_DETAIL):
        bands[detail] = PaneNeeds(height * 2 // 5, stretches=True)  # constant, so that the list does not jump
    placement = _stacked(bands, window.region)
    if paired:
        placement[paired[0]], placement[paired[1]] = placement[paired[0]].split_vertical(width // 2)
    return placement


def _columns(left: Mapping[int, PaneNeeds], right: Mapping[int, PaneNeeds], area: Region) -> Placement:
    left_half, right_half = area.split_vertical(area.width // 2 if left else 0)
    return _stacked(left, left_half) | _stacked(right, right_half)


def _stacked(panes: Mapping[int, PaneNeeds], area: Region) -> Placement:
    placement, top = {}, area.y
    for index, height in zip(panes, _shared_heights(list(panes.values()), area.height), strict=True):
        placement[index] = Region(area.x, top, area.width, height)
        top += height
    return placement


def _shared_heights(panes: Sequence[PaneNeeds], total: int) -> list[int]:
    """Gives each line to the shortest pane that needs more. Leftover lines go to panes that stretch, or else to all."""
    heights = [0] * len(panes)
    expanded = [index for index, needs in enumerate(panes) if needs.height > 1]
    stretching = [index for index in expanded if panes[index].stretches] or expanded
    for _ in range(total):
        if takers := [index for index, needs in enumerate(panes) if heights[index] < needs.height] or stretching:
            heights[min(takers, key=heights.__getitem__)] += 1
    return heights
