"""`sprawl-admin hotspots`: shows the partitions that will be hot, and how earlier warnings turned out."""

from __future__ import annotations

import sys

from sprawl.admin.declarations import CommandSet
from sprawl.admin.diagnosis_output import print_diagnosis
from sprawl.admin.operations.cluster.hotspots import (
    HOTSPOTS_ROUTE,
    cause_notes,
    closing_notes,
    course_chart,
    hotspot_cells,
)
from sprawl.admin.options import NodeTarget, OutputOption, for_people, show
from sprawl.admin.output import print_table, say, visible
from sprawl.admin.session import ask
from sprawl.base.contract.hotspots import ClusterHotspots, Hotspot

app = CommandSet()


@app.command("hotspots")
def hotspots(where: NodeTarget, output: OutputOption = None) -> None:
    """Show current hotspots and those predicted within 30 minutes, with their keys, clients and a fix.

    Example: `sprawl-admin hotspots`
    """
    answer = ask(where, "GET", HOTSPOTS_ROUTE, answer=ClusterHotspots)
    if not for_people(output):
        show(
            answer,
            output,
            [{"id": f"{hotspot.topic}-{hotspot.partition}", "text": hotspot.text} for hotspot in answer.hotspots],
        )
        return
    if answer.hotspots:
        print_table([hotspot_cells(hotspot) for hotspot in answer.hotspots])
        if sys.stdout.isatty():
            say("Traffic is in+out, including replication, averaged over the last reported minute.")
    for hotspot in answer.hotspots:
        say("")
        _print_details(hotspot)
    lines = [] if answer.hotspots else [answer.summary]
    shown = answer.hotspots[0] if answer.hotspots else answer.busiest
    if shown and (chart := course_chart(shown)):
        lines += ["", *chart, ""]
    for line in (*lines, *(f"{title}: {text}" for title, text in closing_notes(answer))):
        say(visible(line))


def _print_details(hotspot: Hotspot) -> None:
    notes = cause_notes(hotspot)
    if hotspot.diagnosis is not None and sys.stdout.isatty():
        samples = [f"{title}: {text}" for title, text in notes if title in ("keys", "producers", "consumers")]
        print_diagnosis(hotspot.diagnosis, details=samples)
        return
    for line in (hotspot.name, *(f"{title:>11}: {text}" for title, text in notes)):
        say(visible(line))
