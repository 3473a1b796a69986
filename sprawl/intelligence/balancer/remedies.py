"""Recommends a change that would relieve the busiest broker when no move can."""

from __future__ import annotations

from typing import Final

import numpy as np

from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.survey import ClusterSurvey

_ALONE: Final = 0.7
"""Part of a node from which one partition is too large to be placed well. An emptier node needs no remedy."""
_MOSTLY: Final = 0.7
"""Part of a topic's work from which its batches or its reads count as the cause."""


def remedy_for(survey: ClusterSurvey) -> str:
    """Returns a step that concerns the costliest topic of the fullest node; empty if only more nodes help."""
    resource, cluster = survey.resources.get(Goal.CPU), survey.cluster
    if resource is None or survey.cost_parts is None or not cluster.alive.any():
        return ""
    peak = np.maximum(resource.load, resource.expected.median.max(axis=0))
    work = peak[:, None] * cluster.shares(resource.follower) / resource.capacity
    used = np.where(cluster.alive, resource.fixed + work.sum(axis=0), 0.0)
    if used.max() < _ALONE:
        return ""  # another resource is short
    work = work[:, int(used.argmax())]
    topics, numbers = np.unique([topic for topic, _ in survey.names], return_inverse=True)
    costliest = int(np.bincount(numbers, work).argmax())
    work, topic = np.where(numbers == costliest, work, 0.0), topics[costliest]
    if not work.any():
        return ""
    _, batches, reads = survey.cost_parts @ work / work.sum()
    if reads > _MOSTLY:
        return f"let the consumers of {topic} fetch less often: raise their fetch.min.bytes"
    if batches + reads > _MOSTLY:
        return f"let the producers of {topic} send larger batches: raise their linger.ms"
    return f"give {topic} more partitions" if work.max() > _ALONE else ""
