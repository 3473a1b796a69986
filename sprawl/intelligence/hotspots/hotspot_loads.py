"""Joins hotspots with the brokers' load attribution, and decides which of them do harm.

The partitions that cause most of a saturated broker's load are always listed, even if none of them stands out from its
topic. This needs no forecast and no per-minute report, so it also works for a topic that is seconds old.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.hotspots import Hotspot, HotspotSource, LoadCourse, LoadMeasure, LoadRise, NodePeak
from sprawl.base.contract.loads import LoadAttribution, NodeLoad, PartitionShare
from sprawl.base.reporting.node_load import OVERLOADED, RELIEVED
from sprawl.base.reporting.producer_traffic import BATCH_BYTES
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.intelligence.load.report import MINUTE_MS

Courses = Mapping[tuple[TopicIdPartition, LoadMeasure], LoadCourse]
_MAX_PER_BROKER: Final = 5
_MIN_RELATIVE_SHARE: Final = 0.25
"""Minimum share of a main contributor to a broker's load, relative to the share of its largest partition."""
_MIN_LED_SHARE: Final = 0.25
"""Minimum combined share of a broker's leader partitions. Below it, replication or other work causes the load."""
_DOMINANT_SHARE: Final = 0.5
_NOTABLE_LOAD: Final = 0.1
"""A topic with one partition has no peers to compare with. It is hot if it dominates its broker with this much load."""
_SPARE_CAPACITY: Final = 0.85
_HOUR_STEPS: Final = 12


def with_loads(
    ranking: Sequence[Hotspot], loads: Mapping[int, NodeLoad], image: MetadataImage, courses: Courses, now_ms: int
) -> list[Hotspot]:
    """Adds the main contributors to busy brokers' load to the ranking, and sorts it by severity."""
    hotspots = {hotspot.name: hotspot for hotspot in ranking}
    ranks: dict[str, tuple[int, float]] = {}
    for node, load in loads.items():
        if load.full is None or load.attribution is None:
            continue
        contributors = _main_contributors(load.attribution) if load.full >= RELIEVED else []
        for share in load.attribution.partitions:
            topic = image.topics.get(share.topic)
            partition = None if topic is None else image.partition(topic.id, share.partition)
            if topic is None or topic.internal or partition is None or partition.leader != node:
                continue
            is_dominant = share.share >= _DOMINANT_SHARE and share.share * load.full >= _NOTABLE_LOAD
            if share.name not in hotspots and (share in contributors or (is_dominant and len(topic.partitions) == 1)):
                hotspots[share.name] = _hotspot(share, (topic.id, share.partition), node, courses, now_ms)
            if share.name in hotspots:
                fills = share in contributors
                hotspots[share.name] = with_fields(hotspots[share.name], load_share=share.share, fills_leader=fills)
                if fills:
                    ranks[share.name] = contributors.index(share), -load.full
    peaks = {hotspot.leader: hotspot.leader_peak for hotspot in ranking}
    joined = [_with_leader(hotspot, loads.get(hotspot.leader), peaks) for hotspot in hotspots.values()]
    return sorted(joined, key=lambda hotspot: (harm(hotspot).rank, ranks.get(hotspot.name, (_MAX_PER_BROKER, 0.0))))


def _main_contributors(attribution: LoadAttribution) -> list[PartitionShare]:
    if 1 - attribution.replication - attribution.unattributed < _MIN_LED_SHARE:
        return []
    largest = attribution.partitions[:_MAX_PER_BROKER]
    return [partition for partition in largest if partition.share >= _MIN_RELATIVE_SHARE * largest[0].share]


def _hotspot(share: PartitionShare, key: TopicIdPartition, leader: int, courses: Courses, now_ms: int) -> Hotspot:
    if BATCH_BYTES * share.batches_per_second > share.bytes_per_second:
        measure, rate = LoadMeasure.BATCHES, share.batches_per_second
    else:
        measure, rate = LoadMeasure.BYTES, share.bytes_per_second
    course, rise = steady_traffic(measure, rate, now_ms, courses.get((key, measure)))
    return Hotspot(share.topic, share.partition, course, rise, leader, NodePeak(), proposal="", text="", traffic=rate)


def _with_leader(hotspot: Hotspot, load: NodeLoad | None, peaks: Mapping[int, NodePeak]) -> Hotspot:
    """Adds the leader's current load. The predicted peak includes the present, so it is never lower."""
    if load is None or load.full is None or load.attribution is None:
        return hotspot
    full, peak = round(load.full, 2), peaks.get(hotspot.leader, hotspot.leader_peak)
    if peak.full is not None or full >= RELIEVED:
        peak = with_fields(peak, full=max(peak.full or 0.0, full), full_at=None if full >= OVERLOADED else peak.full_at)
    return with_fields(hotspot, leader_load=load.full, leader_peak=peak)


def steady_traffic(
    measure: LoadMeasure, rate: float, now_ms: int, course: LoadCourse | None
) -> tuple[LoadCourse, LoadRise]:
    """Returns the chart and `LoadRise` of a hotspot whose traffic is high but has not risen.

    Without a forecast, the chart has a single point.
    """
    minute_ms = (now_ms // MINUTE_MS - 1) * MINUTE_MS
    course = course or LoadCourse(measure, HotspotSource.BASELINE, [minute_ms], [rate], [None], [None], [None])
    hour = [step for step in course.actual if step is not None][-_HOUR_STEPS:] or [rate]
    return course, LoadRise(at=minute_ms, chance=None, reason=None, usual=round(sum(hour) / len(hour), 1), peak=rate)


def has_spare_capacity(peak: NodePeak) -> bool:
    return max(peak.full or 0.0, peak.network or 0.0) < _SPARE_CAPACITY


def harm(hotspot: Hotspot) -> Level:
    """Rates a hotspot's severity by its leader's current and predicted load.

    The level is `WARNING` if the hotspot overloads its leader or is predicted to leave it no spare capacity, `ADVICE`
    if it contributes to a busy leader or may do so later, and `OK` if it is harmless.
    """
    peak, load = hotspot.leader_peak, hotspot.leader_load
    if hotspot.fills_leader:
        return Level.WARNING if (load or 0.0) >= OVERLOADED else Level.ADVICE
    is_rising = hotspot.rise.chance is not None or hotspot.peak_at is not None
    if load is not None and load >= RELIEVED and not is_rising:
        return Level.OK  # other traffic fills the leader
    if not has_spare_capacity(peak):
        return Level.WARNING
    is_unknown = peak.full is None and (is_rising or load is None)
    return Level.ADVICE if is_unknown or peak.full_at is not None else Level.OK
