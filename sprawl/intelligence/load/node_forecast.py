"""Sums up the outlook of partitions to the present and expected fullness of each node, as the balancer sees it."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import Outlook, Sums
from sprawl.intelligence.balancer.survey import NodeFacts, survey
from sprawl.metadata.image import MetadataImage


@dataclass(frozen=True, slots=True)
class NodeForecast:
    """Fullness as the node reports it: 1 is full, and 2 the most."""

    now: float
    median: tuple[float, ...]
    """By horizon (`grid.HORIZON_MINUTES`)."""
    upper: tuple[float, ...]
    is_measured: bool
    """False if the expected traffic is far beyond any that a node has carried. Then only the range is known."""


def node_forecasts(outlook: Outlook, image: MetadataImage) -> dict[int, NodeForecast]:
    """Returns the forecasts of the active nodes, with the leaders of `image`; none while the load is unknown."""
    surveyed = survey(image, outlook, {}, lambda broker: NodeFacts(True, str(broker.id), 1.0, 0.0))
    resource = surveyed.resources.get(Goal.CPU)
    if resource is None:
        return {}
    sums = Sums.of(resource.expected, surveyed.cluster.shares(resource.follower))
    median = resource.shown(resource.fixed + sums.median / resource.capacity)
    upper = resource.shown(resource.fixed + (sums.median + sums.spread()) / resource.capacity)
    is_measured = sums.median.max(axis=0) < (np.inf if outlook.costs is None else outlook.costs.reach * 0.999 + 1e-9)
    now = surveyed.used(Goal.CPU)
    return {
        node: NodeForecast(
            now[node], tuple(median[:, at].tolist()), tuple(upper[:, at].tolist()), bool(is_measured[at])
        )
        for at, node in enumerate(surveyed.nodes)
        if node in now
    }
