"""Partitions that are hot or expected to get hot, with the record of earlier warnings."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

from msgspec import Struct, field

from sprawl.contract.calls import CONTROLLER, NodeCall, NoQuery


class LoadMeasure(StrEnum):
    BYTES = "bytes"
    BATCHES = "batches"
    """Batches in and reads out."""


class HotspotSource(StrEnum):
    SHIPPED = "lightgbm-shipped"
    TRAINED = "lightgbm"
    BLEND = "lightgbm-and-regression"
    REGRESSION = "regression"
    BASELINE = "baseline"


class HotspotReason(StrEnum):
    HOURLY = "hourly"
    YESTERDAY = "yesterday"
    LAST_WEEK = "last-week"
    RISING = "rising"
    UNSTEADY = "unsteady"


_Rates = list[float | None]


class LoadCourse(Struct):
    """The load of one partition per second, in steps of five minutes. All lists have one length; null: no value."""

    measure: LoadMeasure
    source: Annotated[HotspotSource, "Source of the forecast."]
    times: Annotated[list[int], "Start of each step, in milliseconds since 1970."]
    actual: Annotated[_Rates, "Measured load of the last three hours."]
    said: Annotated[_Rates, "The forecast for this step that was made 15 minutes before its end."]
    median: Annotated[_Rates, "The present forecast."]
    upper: Annotated[_Rates, "Its upper limit, exceeded with 10% probability."]


class LoadRise(Struct, kw_only=True):
    at: Annotated[int, "Start of the hotspot, in milliseconds since 1970."]
    chance: Annotated[float | None, "Probability of the hotspot, at most 0.9; null: it has begun."]
    reason: Annotated[HotspotReason | None, "What in the history supports the forecast; null: it has begun."]
    usual: Annotated[float, "Mean load per second in the hour before."]
    peak: Annotated[float, "Expected load per second, or the present one if the hotspot has begun."]


class CourseOfPartition(Struct):
    topic: str
    partition: int
    course: LoadCourse


class NodePeak(Struct):
    """The expected peak of a node within half an hour."""

    full: Annotated[float | None, "1 is full; null: unknown."] = None
    network: Annotated[float | None, "Used part of `sprawl.capacity.network.bytes`; null: unknown or not set."] = None


class Hotspot(CourseOfPartition):
    rise: LoadRise
    leader: Annotated[int, "Node id; -1: no leader."]
    leader_peak: NodePeak
    proposal: Annotated[str, "What the balancer has done or proposes."]
    text: Annotated[str, "All of this in one line."]


class HotspotRecord(Struct):
    """Counts since the forecaster started, which happens on each new controller."""

    since: Annotated[int, "Milliseconds since 1970."]
    foreseen: Annotated[int, "Hotspots that began within 45 minutes of a warning."] = 0
    missed: Annotated[int, "Hotspots without a warning."] = 0
    false: Annotated[int, "Warnings without a hotspot within 45 minutes."] = 0
    open: Annotated[int, "Warnings whose 45 minutes have not passed."] = 0


class ClusterHotspots(Struct):
    summary: Annotated[str, "The next hotspot in one line, or why none is named."]
    at: Annotated[int | None, "End of the load that the forecast knows, in milliseconds since 1970; null: none."] = None
    hotspots: Annotated[list[Hotspot], "At most ten: expected ones by time, then present ones."] = field(
        default_factory=list
    )
    busiest: Annotated[CourseOfPartition | None, "The partition with the most bytes; null: no forecast."] = None
    record: HotspotRecord | None = None
    note: Annotated[str, "The setting `sprawl.forecast.note`."] = ""


HOTSPOTS: Final = NodeCall[NoQuery, ClusterHotspots]("hotspots", answered_by=CONTROLLER)
