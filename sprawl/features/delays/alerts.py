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
    headline="Delay topic {name} is late",
    after=60,
    expr="sprawl_delayed_late_seconds >= 10",
    summary="Records of delay topic $topic are $value s late. Run sprawl-admin topic due $topic.",
)
def delivery_late(feature: DelaysFeature) -> Conditions:
    """A [delay topic](share-groups.md#delay-topics) is 10 s late, or its target topic is missing or rejects records.
    The records are kept. Fix the cause that the alert shows."""
    delays = feature.service
    for topic, cause in () if delays is None else delays.late().items():
        command = f"sprawl-admin topic due {topic}"
        yield ActiveCondition(Subject.topic(topic), 1, cause, "check the pending records", command)
