"""Merges predicted hotspots with partitions that are far busier than the rest of their topic, and ranks them.

Hotspots on brokers without spare capacity rank first, followed by those with more work. The functions are pure, so that
they can run in a thread.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from statistics import median
from typing import Final
from uuid import UUID

import numpy as np

from sprawl.base.contract.hotspots import (
    MIN_HOT_TRAFFIC,
    Hotspot,
    LoadMeasure,
    NodePeak,
)
from sprawl.cluster.controller.brokers import numeric_broker_setting
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, TopicIdPartition
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import Outlook
from sprawl.intelligence.balancer.service import CAPACITY
from sprawl.intelligence.balancer.survey import ClusterSurvey, NodeFacts, survey
from sprawl.intelligence.forecast.grid import Array, Grid
from sprawl.intelligence.forecast.messages import TrackedPartition, TrafficForecast
from sprawl.intelligence.hotspots.hotspot_loads import has_spare_capacity, steady_traffic
from sprawl.intelligence.load.present import constant_forecast, with_forecast, work_of
from sprawl.intelligence.load.report import MINUTE_MS

_SKEW_RATIO: Final = 3.0
"""Traffic from which a partition is hot, as a multiple of the median of its topic's other partitions."""
_MIN_SKEWED: Final = {**MIN_HOT_TRAFFIC, LoadMeasure.BATCHES: 100.0}
"""Minimum traffic of a skewed partition. A few records per second already cause dozens of batches and reads."""
_FURTHER_RISE: Final = 1.1
_MAX_EXTRAPOLATION_MS: Final = 12 * 60 * MINUTE_MS
_Rates = dict[TopicIdPartition, float]


def ranked(
    outlook: Outlook | None, forecast: TrafficForecast | None, image: MetadataImage, network_bytes: int
) -> list[Hotspot]:
    """Returns the hotspots of users' topics without their texts, the most harmful first."""
    findings = None if forecast is None else forecast.findings
    tracked = {} if findings is None else {partition.key: partition for partition in findings.hotspots}
    courses = {} if findings is None else {(row.key, row.course.measure): row.course for row in findings.courses}
    rates: dict[LoadMeasure, _Rates] = {measure: {} for measure in LoadMeasure}
    shares: dict[tuple[TopicIdPartition, LoadMeasure], float] = {}
    peaks: dict[int, NodePeak] = {}
    if outlook is not None:
        for measure, traffic in zip(LoadMeasure, _traffic(outlook), strict=True):
            rates[measure] = dict(zip(outlook.partitions, traffic.round(1).tolist(), strict=True))
            for key, share in skewed_partitions(rates[measure], _MIN_SKEWED[measure]):
                shares[key, measure] = round(share, 2)
                course, rise = steady_traffic(measure, rates[measure][key], outlook.at_ms, courses.get((key, measure)))
                tracked.setdefault(key, TrackedPartition(key, course, rise))
        peaks = expected_peaks(outlook, image, network_bytes, forecast) if tracked else {}
    by_harm = []
    for key, row in tracked.items():
        partition, step = image.partition(*key), row.course.peak
        if partition is None or row.rise is None or image.topics_by_id[key[0]].internal:
            continue
        rise = row.rise
        keeps_rising = step is not None and (rise.chance is not None or step.median >= _FURTHER_RISE * rise.peak)
        hotspot = Hotspot(
            topic=image.topics_by_id[key[0]].name,
            partition=partition.index,
            course=row.course,
            rise=rise,
            leader=partition.leader,
            leader_peak=peaks.get(partition.leader) or NodePeak(),
            proposal="",
            text="",
            traffic=rates[row.course.measure].get(key),
            peak_at=step.at if step is not None and keeps_rising else None,
            topic_share=shares.get((key, row.course.measure)),
        )
        peak_rates = {measure: by_key.get(key, 0.0) for measure, by_key in rates.items()}
        likely = max(rise.peak, 0.0 if step is None else step.median) * (rise.chance or 1.0)
        peak_rates[row.course.measure] = max(peak_rates[row.course.measure], likely)
        work = float(work_of(np.array(peak_rates[LoadMeasure.BYTES]), np.array(peak_rates[LoadMeasure.BATCHES])))
        by_harm.append(((has_spare_capacity(hotspot.leader_peak), -work), hotspot))
    return [hotspot for _, hotspot in sorted(by_harm, key=lambda pair: pair[0])]


def skewed_partitions(rates: _Rates, minimum: float) -> Iterator[tuple[TopicIdPartition, float]]:
    """Yields the partitions that are far above the others of their topic, each with its share of the topic."""
    topics: defaultdict[UUID, _Rates] = defaultdict(dict)
    for key, rate in rates.items():
        topics[key[0]][key] = rate
    for topic in topics.values():
        if len(topic) > 1:
            threshold, total = max(minimum, _SKEW_RATIO * median(sorted(topic.values())[:-1])), sum(topic.values())
            yield from ((key, rate / total) for key, rate in topic.items() if rate >= threshold)


def _traffic(outlook: Outlook) -> tuple[Array, Array]:
    """Returns the bytes and the batches of each partition."""
    assert outlook.traffic is not None, "the outlook comes from reports"
    return outlook.traffic[:2].sum(axis=0), outlook.traffic[2:].sum(axis=0)


def expected_peaks(
    outlook: Outlook, image: MetadataImage, network_bytes: int, forecast: TrafficForecast | None = None
) -> dict[int, NodePeak]:
    """Returns each live broker's peak over its current load and the median forecasts, using the balancer's model.

    `network_bytes` is the capacity of brokers without a setting in the image. A broker's peak is unknown if one of its
    partitions is predicted to have far more traffic than any broker has handled so far.
    """

    def facts(broker: BrokerImage) -> NodeFacts:
        capacity = numeric_broker_setting(image, broker.id, CAPACITY, network_bytes)
        return NodeFacts(True, str(broker.id), 1, capacity, str(broker.id))

    full_at: dict[int, int] = {}
    if forecast is not None:
        full_at = _saturation_times(survey(image, _with_steady_growth(outlook, forecast), {}, facts), outlook.at_ms)
        outlook = with_forecast(outlook, forecast.with_all_steps())
    present = survey(image, outlook, {}, facts)
    full, network = (
        {node: round(max(used), 2) for node, used in _utilization(present, goal).items()}
        for goal in (Goal.CPU, Goal.NETWORK)
    )
    if outlook.costs is not None:
        _, rows = (outlook.expected[Goal.CPU].median >= outlook.costs.factor * outlook.costs.reach).nonzero()
        capped = (image.partition(*outlook.partitions[row]) for row in rows.tolist())
        unpredictable = {node for partition in capped if partition is not None for node in partition.replicas}
        full = {node: peak for node, peak in full.items() if node not in unpredictable}
    return {node: NodePeak(full.get(node), network.get(node), full_at.get(node)) for node in present.nodes}


def _with_steady_growth(outlook: Outlook, forecast: TrafficForecast) -> Outlook:
    """Returns `outlook` with a constant forecast, except that the last horizon adds one minute of steady growth.

    `_saturation_times` extrapolates that growth to find when each broker reaches its capacity.
    """

    def grown(present: Array, measure: TrafficForecast | None) -> TrafficForecast:
        growth = {} if measure is None else {measure.partitions[row]: step for row, step in measure.growth.items()}
        traffic = constant_forecast(present).median.copy()
        traffic[-1] += np.array([growth.get(key, 0.0) for key in outlook.partitions]) * 60 / Grid().step_seconds
        return TrafficForecast(outlook.at_ms, outlook.partitions, traffic, traffic, forecast.by)

    size, batches = _traffic(outlook)
    return with_forecast(outlook, replace(grown(size, forecast), batches=grown(batches, forecast.batches)))


def _saturation_times(grown: ClusterSurvey, now_ms: int) -> dict[int, int]:
    times: dict[int, int] = {}
    for goal in (Goal.CPU, Goal.NETWORK):
        for node, (_, now, *_, later) in _utilization(grown, goal).items():
            if (
                now < min(later, 1)
                and (left_ms := round((1 - now) / (later - now) * MINUTE_MS)) <= _MAX_EXTRAPOLATION_MS
            ):
                times[node] = min(now_ms + left_ms, times.get(node, now_ms + left_ms))
    return times


def _utilization(present: ClusterSurvey, goal: Goal) -> dict[int, list[float]]:
    """Returns each broker's utilization now and at each horizon."""
    resource = present.resources.get(goal)
    if resource is None:
        return {}
    horizons = [
        replace(present, resources={goal: replace(resource, load=load)}).used(goal)
        for load in (resource.load, *resource.expected.median)
    ]
    return {node: [used[node] for used in horizons] for node in horizons[0]}
