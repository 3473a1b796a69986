"""Hotspots with their causes, and a heat map of the busiest partitions. Sprawl only."""

from __future__ import annotations

from typing import Final

from sprawl.admin.operations.cluster.hotspots import (
    HOTSPOTS_ROUTE,
    cause_notes,
    closing_notes,
    heat_strips,
    hotspot_cells,
)
from sprawl.admin.output import visible
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.view import ClusterAccess, Note, View, ViewContent
from sprawl.admin.tui.views.partitions import PartitionsView
from sprawl.base.contract.hotspots import ClusterHotspots

_PAST_STEPS: Final = 12


class HotspotsView(View):
    name = "hotspots"
    command = "hotspots"
    every = 10.0
    empty = "no partition is hot"
    columns = header("PARTITION", "LAST HOUR|+30 MIN", "HOT", "TRAFFIC>", "(PEAK)", "KEY", "(CLIENT)", "(MADE BY)")

    async def look(self, access: ClusterAccess) -> ViewContent:
        answer = await access.get(HOTSPOTS_ROUTE, answer=ClusterHotspots)
        strips = heat_strips(answer.heat, _PAST_STEPS)
        rows = []
        for hotspot in answer.hotspots:
            name, *cells = map(visible, hotspot_cells(hotspot).values())
            rows.append(Row(hotspot.name, (name, strips.pop(hotspot.name, None), *cells), Tone.WARNING))
        rows += [Row(name, (name, strip, *[None] * (len(self.columns) - 2))) for name, strip in strips.items()]
        first = [("first", answer.hotspots[0].name), *cause_notes(answer.hotspots[0])] if answer.hotspots else []
        notes = [*(first or [("hotspot", answer.summary)]), *closing_notes(answer)]
        return ViewContent(tuple(rows), tuple(Note(title, visible(text)) for title, text in notes))

    def open(self, row: Row) -> View:
        return PartitionsView(row.key.rpartition("-")[0])
