"""Throughput charts, which the overview and the views of topics and partitions share."""

from __future__ import annotations

from urllib.parse import quote

from sprawl.admin.tui.cells import Samples, Styled, Tone, trimmed
from sprawl.admin.tui.survey import TRAFFIC
from sprawl.admin.tui.view import ClusterAccess, Plot
from sprawl.base.contract.loads import ClusterTraffic
from sprawl.base.contract.units import byte_rate_text


async def topic_traffic(access: ClusterAccess, topic: str) -> ClusterTraffic | None:
    return await access.get_optional(f"{TRAFFIC}&topic={quote(topic)}", answer=ClusterTraffic)


def traffic_plots(traffic: ClusterTraffic) -> tuple[Plot, ...]:
    """Returns bytes in and out, or nothing until the brokers have two samples."""
    points = traffic.points
    bytes_in, bytes_out = [point.bytes_in for point in points], [point.bytes_out for point in points]
    if len(trimmed(bytes_in)) < 2:
        return ()
    step = (points[1].time - points[0].time) / 1000
    return Plot("in", bytes_in, step, byte_rate_text), Plot("out", bytes_out, step, byte_rate_text, Tone.SECONDARY)


def traffic_summary(traffic: ClusterTraffic) -> Styled:
    latest = traffic.points[-1]
    if latest.bytes_in is None or latest.bytes_out is None:
        return Styled("")
    at_least = "≥ " if traffic.missing else ""
    return Styled(f"in {at_least}{byte_rate_text(latest.bytes_in)} · out {at_least}{byte_rate_text(latest.bytes_out)}")


def rate_plots(rates: Samples, step: float) -> tuple[Plot, ...]:
    return (Plot("records/s in", rates, step),)
