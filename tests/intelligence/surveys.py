"""Builds forecasts, and the balancer's survey of them."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from sprawl.base.contract.loads import NodeLoad
from sprawl.broker.healing.disk_room import NodeDisk
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import ForecastQuantiles, Outlook
from sprawl.intelligence.balancer.survey import ClusterSurvey, NodeFacts, survey
from tests.cluster.controller.placed import TOPIC, at, placed

IMAGE = placed(at([1, 2, 3], 1, [1, 2, 3]), at([2, 3, 1], 2, [2, 3, 1]), at([3, 1, 2], 3, [3, 1, 2]))


def outlook(cpu: list[float]) -> Outlook:
    load = np.array(cpu)
    same = np.stack([load] * 3)
    keys = tuple((TOPIC, each) for each in range(len(cpu)))
    loads = {Goal.CPU: load, Goal.NETWORK: load}
    return Outlook(0, keys, loads, dict.fromkeys(loads, ForecastQuantiles(same, same)), "now")


def of(
    image: MetadataImage = IMAGE,
    seen: Outlook | None = None,
    disks: Mapping[int, NodeDisk] | None = None,
    network: float = 0.0,
    drained: int = 0,
    loads: Mapping[int, NodeLoad] | None = None,
) -> ClusterSurvey:
    def node_of(broker: BrokerImage) -> NodeFacts:
        return NodeFacts(
            True, f"machine {broker.id}", float(broker.id != drained), network, load=(loads or {}).get(broker.id)
        )

    return survey(image, seen, disks or {}, node_of)
