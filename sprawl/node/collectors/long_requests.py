"""Metrics of the budget for long-running requests."""

from __future__ import annotations

from sprawl.base.reporting.metrics import Registry
from sprawl.broker.quotas.long_requests import LongRequestBudget


def measure_long_requests(registry: Registry, budget: LongRequestBudget) -> None:
    registry.gauge(
        "sprawl_long_requests_open",
        "Long-running requests that are running, queued or waiting for records.",
        lambda: budget.open_requests,
    )
    registry.gauges_by(
        "kind",
        "sprawl_long_requests_running",
        "Long-running requests that hold a slot.",
        lambda: {kind: slots.running for kind, slots in budget.slots.items()},
    )
    registry.gauges_by(
        "kind",
        "sprawl_long_requests_queued",
        "Long-running requests that are waiting for a slot.",
        lambda: {kind: slots.queued for kind, slots in budget.slots.items()},
    )
    registry.table(
        "sprawl_long_requests_aborted_total",
        "Long-running requests that were rejected, canceled by their client, or timed out.",
        ("reason",),
        lambda: [((reason.value,), count) for reason, count in budget.aborted.items()],
        kind="counter",
    )
