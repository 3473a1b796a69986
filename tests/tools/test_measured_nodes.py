"""The nodes of the replay have the work of real nodes."""

from __future__ import annotations

import numpy as np
import pytest

from tests.intelligence.balancer_inputs import cluster
from tools.forecast.measured_nodes import MeasuredNodes, PartitionKinds

ONE_LEADER = [[2, 0, 1]] * 6
EVEN = [[0, 1, 2], [1, 2, 0], [2, 0, 1]] * 2


@pytest.mark.parametrize(
    ("replicas", "batches", "size", "consumers", "measured"),
    [
        (ONE_LEADER, 100, 90, 1, [0.55, 0.50, 0.86]),
        (EVEN, 40, 90, 1, [0.38, 0.33, 0.33]),
        (ONE_LEADER, 12, 400_000, 1, [0.27, 0.20, 0.37]),
        (EVEN, 50, 400_000, 1, [0.74, 0.71, 0.72]),
        (EVEN, 30, 270, 36, [0.61, 0.55, 0.66]),
    ],
)
def test_work_is_near_the_measured_cpu_time(
    replicas: list[list[int]], batches: float, size: float, consumers: int, measured: list[float]
) -> None:
    kinds = PartitionKinds(np.full(6, size), np.full(6, consumers), np.ones(6))
    work = MeasuredNodes(cluster(replicas), kinds).work(np.full(6, batches / 6))
    assert work.tolist() == pytest.approx(measured, abs=0.15)
