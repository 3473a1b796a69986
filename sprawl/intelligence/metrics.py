"""Metrics of load forecasts, of the busiest partitions, and of the balancer that acts on them.

Only the active controller reports values.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from sprawl.base.reporting.metrics import Registry, Rows
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.balancer.service import BalancerService
from sprawl.intelligence.load.hottest import hottest
from sprawl.intelligence.load_monitor import LoadMonitor
from sprawl.intelligence.scaling.service import ScalingService

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook


HOTTEST: Final = 10
_REPORTED_HORIZON: Final = 1
"""Index of the horizon of 15 minutes."""


def measure_forecast(
    registry: Registry, load_monitor: LoadMonitor, image: Callable[[], MetadataImage], wall_ms: Callable[[], int]
) -> None:
    def foreseen_by() -> Rows:
        outlook = load_monitor.outlook()
        return [] if outlook is None else [((outlook.foreseen_by,), 1)]

    def age() -> float | None:
        latest = load_monitor.latest()
        return None if latest is None else (wall_ms() - latest.at_ms) / 1000

    def expected() -> Rows:
        outlook = load_monitor.outlook()
        rows = [] if outlook is None else hottest(outlook, image(), HOTTEST)
        return [
            ((row.topic, str(row.partition), quantile), ahead[_REPORTED_HORIZON])
            for row in rows
            for quantile, ahead in (("0.5", row.median), ("0.9", row.upper))
        ]

    registry.table(
        "sprawl_forecast_by",
        "1 for the forecast source that is in use: 'model', 'baseline' or 'now'.",
        ("by",),
        foreseen_by,
    )
    error = "Recent error of 15-minute forecasts, as a fraction of the actual load."
    registry.gauges_by("of", "sprawl_forecast_error_ratio", error, load_monitor.errors)
    load = "Predicted inbound plus outbound traffic of the busiest partitions, 15 minutes from now."
    registry.table("sprawl_forecast_bytes_per_second", load, ("topic", "partition", "quantile"), expected)
    registry.gauge("sprawl_forecast_age_seconds", "Age of the latest load data in the forecasts.", age)


def measure_balance(registry: Registry, balancer: BalancerService, scaling: ScalingService) -> None:
    registry.gauge(
        "sprawl_recommended_nodes",
        "Brokers that the cluster needs.",
        lambda: None if scaling.advice is None else scaling.advice.nodes,
    )
    registry.gauge(
        "sprawl_balancer_planned_moves",
        "Moves of the last plan.",
        lambda: None if balancer.last is None else len(balancer.last.proposal.moves),
    )


def measure_hottest(registry: Registry, core_shares: Callable[[], Mapping[tuple[str, int], float]]) -> None:
    registry.table(
        "sprawl_partition_foreseen_core_ratio",
        f"Share of its leader's capacity that the partition is expected to need, for the {HOTTEST} hottest partitions.",
        ("topic", "partition"),
        lambda: [((topic, str(partition)), share) for (topic, partition), share in core_shares().items()],
    )


def expected_core_shares(outlook: Outlook, image: MetadataImage) -> dict[tuple[str, int], float]:
    """Returns the partitions' predicted CPU shares.

    Uses the median forecast, because the upper bound extrapolates far beyond the traffic that was observed.
    """
    import numpy as np  # 16 MB, which a broker without forecasts does not need

    from sprawl.intelligence.balancer.moves import Goal

    if Goal.CPU not in outlook.expected:
        return {}
    peaks = np.nan_to_num(np.maximum(outlook.expected[Goal.CPU].median.max(axis=0), outlook.load[Goal.CPU]))
    topics = image.topics_by_id
    shares = [(outlook.partitions[index], float(peaks[index])) for index in np.argsort(-peaks)[:HOTTEST].tolist()]
    return {
        (topics[topic].name, partition): share for (topic, partition), share in shares if share > 0 and topic in topics
    }
