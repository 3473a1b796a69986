"""Metrics name the partitions that are expected to be hot."""

from __future__ import annotations

from uuid import UUID

import numpy as np

from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import ForecastQuantiles, Outlook
from sprawl.intelligence.metrics import HOTTEST, expected_core_shares

ORDERS, GONE = UUID(int=1), UUID(int=2)
IMAGE = MetadataImage("c" * 22, topics_by_id={ORDERS: TopicImage("orders", ORDERS, (), internal=False)})


def foreseen(now: list[float], later: list[float], topics: list[UUID]) -> dict:
    expected = ForecastQuantiles(np.array([now, now, later]), np.array([now, now, later]) + 1)
    keys = tuple((topic, number) for number, topic in enumerate(topics))
    outlook = Outlook(0, keys, {Goal.CPU: np.array(now)}, {Goal.CPU: expected}, "model")
    return expected_core_shares(outlook, IMAGE)


def test_expected_load_is_maximum_of_current_and_forecast_load() -> None:
    found = foreseen([0.1, 0.5, 0.0], [0.8, 0.2, 0.0], [ORDERS] * 3)
    assert found == {("orders", 0): 0.8, ("orders", 1): 0.5}


def test_forecast_metrics_show_only_hottest_known_partitions() -> None:
    found = foreseen([float("nan"), 0.9], [float("nan"), 0.9], [ORDERS, GONE])
    assert found == {}
    many = [0.01 * number for number in range(50)]
    assert min(foreseen(many, many, [ORDERS] * 50)) == ("orders", 50 - HOTTEST)
