"""Alerts about delay topics."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sprawl.base.contract.diagnosis import Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.node.alerts.rule import AlertKind, Conditions

if TYPE_CHECKING:
    from sprawl.features.delays.feature import DelaysFeature


@AlertKind(
    "SprawlDeliveryLate",
    Level.WARNING,
    after=60,
    expr="sprawl_delayed_late_seconds >= 10",
    summary="records of the delay topic $topic are $value s late: run sprawl-admin topic due $topic",
    wording="{cause}; see `{command}`",
)
def delivery_late(feature: DelaysFeature) -> Conditions:
    """A [delay topic](share-groups.md#delay-topics) is 10 s late, or its target is gone or refuses records. They are
    kept. Fix the cause that the alert names."""
    delays = feature.service
    for topic, cause in () if delays is None else delays.late().items():
        command = f"sprawl-admin topic due {topic}"
        yield ActiveCondition(Subject.topic(topic), 1, f"delay topic {topic}: {cause}", "see its records", command)
