"""Metrics of delay topics, reported by the leader of each partition."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from sprawl.base.reporting.metrics import Registry, Rows

if TYPE_CHECKING:
    from sprawl.features.delays.copier import DelayCopier
    from sprawl.features.delays.feature import DelaysFeature


def measure_delays(registry: Registry, delays: DelaysFeature) -> None:
    """Registers the metrics, which omit partitions that their leader is still loading."""

    def rows(read: Callable[[DelayCopier], float | None]) -> Rows:
        service = delays.service
        found = {} if service is None else {led: read(copier) for led, copier in service.copiers.items()}
        return [((led.topic, str(led.partition)), value) for led, value in found.items() if value is not None]

    for name, text, read in (
        ("sprawl_delayed_records", "Pending records of a delay topic.", attrgetter("records")),
        (
            "sprawl_delayed_late_seconds",
            "Time by which the oldest undelivered record is overdue.",
            attrgetter("late_seconds"),
        ),
    ):
        registry.table(name, text, ("topic", "partition"), partial(rows, read))
