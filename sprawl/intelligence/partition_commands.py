"""`sprawl-admin partition load`: shows the load and forecast of the busiest partitions."""

from __future__ import annotations

from typing import Annotated

import click

from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.options import (
    NodeTarget,
    OutputOption,
    show_rows,
)
from sprawl.admin.session import ask
from sprawl.base.contract.balancer import BusyPartition, ClusterForecast

app = CommandSet()


@app.command("load")
def partition_load(
    where: NodeTarget,
    limit: Annotated[
        int, Option("--limit", "-n", help="Number of partitions, the busiest first.", min=1, max=1000)
    ] = 20,
    output: OutputOption = None,
) -> None:
    """Show the load, consumer lag and forecast of the busiest partitions.

    `soon` is the p90 forecast for the next 30 minutes. `lag` is the largest lag of any consumer group, in records.

    Example: `sprawl-admin partition load --limit 5`
    """
    forecast = ask(where, "GET", f"/v1/forecast?limit={limit}", answer=ClusterForecast)
    if forecast.at is None:
        click.echo(forecast.why, err=True)
    rows = []
    for busy in forecast.partitions:
        traffic = busy.bytes_in, busy.bytes_out, busy.requests_in, busy.requests_out
        rows.append(BusyPartition(f"{busy.topic}-{busy.partition}", *traffic, busy.lag, busy.cpu, max(busy.upper)))
    show_rows(rows, output)
