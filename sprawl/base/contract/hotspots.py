"""Partitions that are hot or predicted to become hot, and the accuracy of earlier predictions."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final, Literal

from msgspec import Struct, field

from sprawl.base.contract.calls import CONTROLLER, NodeCall, NoQuery
from sprawl.base.contract.diagnosis import Diagnosis
from sprawl.base.contract.loads import LoadAttribution, LoadCause

MAX_HOTSPOTS: Final = 10


class LoadMeasure(StrEnum):
    BYTES = "bytes"
    BATCHES = "batches"
    """Batches in and reads out."""


MIN_HOT_TRAFFIC: Final = {LoadMeasure.BYTES: 10_000.0, LoadMeasure.BATCHES: 10.0}
"""Traffic per second below which no partition is hot."""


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


class ForecastStep(Struct):
    at: Annotated[int, "Start of this five-minute interval, in milliseconds since 1970."]
    median: float
    upper: Annotated[float, "Upper bound of the forecast (p90), exceeded with 10% probability."]
    source: HotspotSource


class LoadCourse(Struct):
    """A partition's traffic per second, in five-minute steps. All series have the same length, with null for gaps."""

    measure: LoadMeasure
    source: Annotated[HotspotSource, "Source of the forecast's highest step."]
    times: Annotated[list[int], "Start of each step, in milliseconds since 1970."]
    actual: Annotated[_Rates, "Measured traffic of the last three hours."]
    said: Annotated[_Rates, "The traffic for this interval, as predicted 15 minutes before the interval ended."]
    median: Annotated[_Rates, "The current forecast for 5, 15 and 30 minutes."]
    upper: Annotated[_Rates, "Upper bound of the forecast (p90), exceeded with 10% probability."]
    ahead: Annotated[
        list[ForecastStep], "All forecast steps of the next 30 minutes; empty if there is no forecast yet."
    ] = field(default_factory=list)

    @property
    def peak(self) -> ForecastStep | None:
        return max(self.ahead, key=lambda step: step.median, default=None)


class LoadRise(Struct, kw_only=True):
    at: Annotated[int, "Start of the hotspot, in milliseconds since 1970."]
    chance: Annotated[float | None, "Probability of the hotspot, at most 0.9. Null if the hotspot has already begun."]
    reason: Annotated[
        HotspotReason | None,
        "The pattern in the traffic history that supports the forecast; null if the hotspot has begun.",
    ]
    usual: Annotated[float, "Mean traffic per second in the preceding hour."]
    peak: Annotated[float, "Predicted traffic per second, or the current traffic if the hotspot has begun."]


class CourseOfPartition(Struct):
    topic: str
    partition: int
    course: LoadCourse

    @property
    def name(self) -> str:
        return f"{self.topic}-{self.partition}"


class NodePeak(Struct):
    """The predicted peak of a broker within 30 minutes."""

    full: Annotated[float | None, "Utilization, where 1 is full capacity. Null if unknown."] = None
    network: Annotated[float | None, "Utilization of `sprawl.capacity.network.bytes`. Null if unknown or not set."] = (
        None
    )
    full_at: Annotated[
        int | None,
        "Time at which steady growth will saturate the broker, in milliseconds since 1970. Null if that is more than "
        "12 hours away.",
    ] = None


class HotKey(Struct):
    key: Annotated[
        str | None,
        "The key as text, or as JSON if it has a schema. Null if hidden. Invalid UTF-8 bytes are escaped as `\\xNN`.",
    ]
    share: Annotated[
        float, "The key's share of the sampled bytes, or of the sampled records if the hotspot is measured in batches."
    ]


class HotClient(Struct):
    client_id: str
    principal: str
    host: str
    writes: Annotated[bool, "True for a producer, and false for a consumer."]
    share: Annotated[float, "A producer's share of the partition's writes, or a consumer's share of its reads."]


class HotspotCause(Struct):
    seconds: Annotated[float, "Duration of the client traffic sample."]
    written: Annotated[float, "Bytes or batches per second, from producers."]
    read: Annotated[float, "Bytes or reads per second, by consumers."]
    made_by: Annotated[
        Literal["writes", "reads"] | None,
        "Dominant traffic: `reads` if one consumer reads faster than producers write; null if idle.",
    ]
    keys: Annotated[list[HotKey], "Up to three keys that each have at least 10% of the newest records."]
    clients: Annotated[list[HotClient], "Up to three producers and three consumers."]
    advice: Annotated[str, "The steps of all `causes` in one line."]
    causes: Annotated[list[LoadCause], "Largest share first. Empty if the hotspot is harmless."] = field(
        default_factory=list
    )


class Hotspot(CourseOfPartition):
    rise: LoadRise
    leader: Annotated[int, "Broker ID; -1: the partition is offline."]
    leader_peak: NodePeak
    proposal: Annotated[str, "What the balancer has done or proposes."]
    text: Annotated[str, "A one-line summary, without keys and clients."]
    traffic: Annotated[float | None, "Bytes or batches per second within the last minute. Null if unknown."] = None
    peak_at: Annotated[
        int | None, "Start of the interval with the highest predicted traffic. Null if no further rise is expected."
    ] = None
    topic_share: Annotated[
        float | None,
        "The partition's share of its topic's traffic. Present only if the topic is skewed toward this partition.",
    ] = None
    cause: Annotated[
        HotspotCause | None, "Cause of the hotspot. Null if the partition was not sampled; `no_cause` has the reason."
    ] = None
    no_cause: str = ""
    diagnosis: Annotated[Diagnosis | None, "Headline, evidence and action."] = None
    leader_load: Annotated[float | None, "The leader's load in the last ten seconds. Null if unknown."] = None
    load_share: Annotated[
        float | None,
        "The partition's share of its leader's load. Null if the share is unknown, or the partition is not among the "
        "leader's ten busiest.",
    ] = None
    fills_leader: Annotated[
        bool,
        "True if the leader has at least 80% load, and this partition is among the largest contributors to that load.",
    ] = False


class BusyBroker(Struct):
    node: int
    load: Annotated[float, "Load in the last ten seconds. 1 or more means overloaded."]
    summary: Annotated[str, "The load and its limiting resource in one line."]
    attribution: Annotated[LoadAttribution | None, "Breakdown of the load by cause."]
    diagnosis: Diagnosis


class EndedWarning(Struct):
    topic: str
    partition: int
    due: Annotated[int, "Time at which the hotspot was predicted to occur, in milliseconds since 1970."]
    why: Annotated[
        Literal["passed", "withdrawn"],
        "Why the warning ended: the predicted time has passed, or a newer forecast no longer predicts the hotspot.",
    ]


class HotspotRecord(Struct):
    """Counts since the forecaster started, which happens on each new controller."""

    since: Annotated[int, "Milliseconds since 1970."]
    foreseen: Annotated[int, "Hotspots that began within 45 minutes of a warning."] = 0
    missed: Annotated[int, "Hotspots without a warning."] = 0
    false: Annotated[int, "Warnings without a hotspot within 45 minutes."] = 0
    open: Annotated[int, "Warnings from the last 45 minutes whose hotspot may still occur."] = 0


class ClusterHotspots(Struct):
    summary: Annotated[str, "A one-line summary of the most severe hotspot, or the reason why none is listed."]
    at: Annotated[
        int | None,
        "End of the traffic history that the forecast is based on, in milliseconds since 1970. Null without a "
        "forecast.",
    ] = None
    hotspots: Annotated[list[Hotspot], "At most ten, the most severe first."] = field(default_factory=list)
    busiest: Annotated[
        CourseOfPartition | None, "The partition with the highest throughput in bytes. Null if there is no forecast."
    ] = None
    record: HotspotRecord | None = None
    note: Annotated[str, "The setting `sprawl.forecast.note`."] = ""
    heat: Annotated[list[CourseOfPartition], "Bytes of up to 12 partitions: hotspots, then the busiest."] = field(
        default_factory=list
    )
    ended: Annotated[list[EndedWarning], "Warnings that have ended without a hotspot in the last half hour."] = field(
        default_factory=list
    )
    unlisted: Annotated[int, "Number of less severe hotspots that were omitted, as a lower bound."] = 0
    brokers: Annotated[list[BusyBroker], "Brokers with at least 80% load, busiest first."] = field(default_factory=list)
    silent_brokers: Annotated[list[int], "Brokers that did not report their load in time."] = field(
        default_factory=list
    )


class SamplesQuery(Struct):
    partitions: list[tuple[str, int]]


class SampledKey(Struct):
    key: bytes
    headers: list[tuple[str, bytes]] | None
    """The headers of one record with this key, because they may name its schema or its original topic;
    None: too large."""
    records_share: float
    bytes_share: float


class SampledClient(Struct):
    """A producer, or one connection of a consumer."""

    client_id: str
    principal: str
    host: str
    writes: bool
    bytes: int
    batches: int


class PartitionSample(Struct):
    seconds: float
    clients: list[SampledClient]
    written: SampledClient
    """The sum of all producers."""
    read: SampledClient
    keys: list[SampledKey]


HOTSPOTS: Final = NodeCall[NoQuery, ClusterHotspots]("hotspots", answered_by=CONTROLLER)
HOT_SAMPLES: Final = NodeCall[SamplesQuery, list[PartitionSample | None]]("hot-samples", channel="hot-samples")
