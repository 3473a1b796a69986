"""`sprawl-admin hotspots`: shows overloaded brokers and hot partitions, with their causes and fixes."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

from sprawl.admin.declarations import CommandSet
from sprawl.admin.diagnosis_output import print_diagnosis, print_indented
from sprawl.admin.options import NodeTarget, OutputOption, for_people, show
from sprawl.admin.output import print_table, say, visible
from sprawl.admin.session import ask
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.hotspots import BusyBroker, ClusterHotspots, Hotspot
from sprawl.base.contract.loads import LoadCause, LoadCauseKind
from sprawl.operations.cluster.hotspots import (
    HOTSPOTS_ROUTE,
    cause_notes,
    closing_notes,
    course_chart,
    hotspot_cells,
)

app = CommandSet()
_PARTITION_CAUSES: Final = (LoadCauseKind.HOT_KEY, LoadCauseKind.UNEVEN_PARTITIONER, LoadCauseKind.OVERSIZED_PARTITION)


@app.command("hotspots")
def hotspots(where: NodeTarget, output: OutputOption = None) -> None:
    """Show overloaded brokers and current or predicted hot partitions, with their causes and fixes.

    Example: `sprawl-admin hotspots`
    """
    response = ask(where, "GET", HOTSPOTS_ROUTE, answer=ClusterHotspots)
    if not for_people(output):
        show(
            response,
            output,
            [{"id": f"{hotspot.topic}-{hotspot.partition}", "text": hotspot.text} for hotspot in response.hotspots],
        )
        return
    if response.hotspots:
        print_table([hotspot_cells(hotspot) for hotspot in response.hotspots])
        if sys.stdout.isatty():
            say("Traffic is in+out, including replication.")
    for broker in response.brokers:
        say("")
        _print_broker(broker)
    for hotspot in response.hotspots:
        _print_details(hotspot)
    lines = [] if response.hotspots or response.brokers else [response.summary]
    shown = response.hotspots[0] if response.hotspots else response.busiest
    if shown and (chart := course_chart(shown)):
        lines += ["", *chart, ""]
    for line in (*lines, *(f"{title}: {text}" for title, text in closing_notes(response))):
        say(visible(line))


def _print_broker(broker: BusyBroker) -> None:
    causes = [] if broker.attribution is None else broker.attribution.causes
    if not causes:
        print_diagnosis(broker.diagnosis)
        return
    print_diagnosis(with_fields(broker.diagnosis, cause=broker.summary, step=None, command=None))
    _print_causes(causes)


def _print_causes(causes: Sequence[LoadCause]) -> None:
    for cause in causes:
        print_indented(f"{cause.cause}.", "- ")
        print_indented(cause.step, "  Fix: ")
        if cause.command:
            say(visible(f"{'Run:':>16} {cause.command}"))


def _print_details(hotspot: Hotspot) -> None:
    """Prints a hotspot's causes. If it saturates its leader, omits those that the leader's diagnosis already shows."""
    notes, diagnosis = cause_notes(hotspot), hotspot.diagnosis
    samples = [f"{title}: {text}" for title, text in notes if title in ("keys", "producers", "consumers")]
    if diagnosis is not None and hotspot.fills_leader:
        causes = [cause for cause in hotspot.cause.causes if cause.kind in _PARTITION_CAUSES] if hotspot.cause else []
        if causes:
            say("")
            print_diagnosis(with_fields(diagnosis, cause=hotspot.text, step=None, command=None), details=samples)
            _print_causes(causes)
        return
    say("")
    if diagnosis is not None and sys.stdout.isatty():
        print_diagnosis(diagnosis, details=samples)
        return
    for line in (hotspot.name, *(f"{title:>11}: {text}" for title, text in notes)):
        say(visible(line))
