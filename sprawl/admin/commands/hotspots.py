"""`sprawl-admin hotspots`: shows the partitions that will be hot, and how earlier warnings turned out."""

from __future__ import annotations

import typer

from sprawl.admin.options import NodeTarget, OutputOption, for_people, show
from sprawl.admin.output import say, visible
from sprawl.admin.session import ask
from sprawl.contract.hotspots import ClusterHotspots
from sprawl.operations.hotspots import HOTSPOTS_ROUTE, course_chart, record_text

app = typer.Typer()


@app.command("hotspots")
def hotspots(where: NodeTarget, output: OutputOption = None) -> None:
    """Show the partitions that will be hot within half an hour: when, how sure, why, and what is proposed.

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
    for line in [hotspot.text for hotspot in answer.hotspots] or [answer.summary]:
        say(visible(line))
    if shown := answer.hotspots[0] if answer.hotspots else answer.busiest:
        say("")
        for line in course_chart(shown):
            say(visible(line))
        say("")
    if answer.record is not None:
        say(f"record: {record_text(answer.record)}")
    if answer.note:
        say(f"note: {visible(answer.note)}")
