"""Alerts about Kafka Connect."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sprawl.base.contract.diagnosis import WHOLE_CLUSTER, Level, Subject, SubjectType
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.node.alerts.rule import AlertKind, Conditions

if TYPE_CHECKING:
    from sprawl.features.connect.feature import ConnectFeature


@AlertKind("SprawlConnectorFailed", Level.WARNING, headline="Connector {name} has failed")
def connector_failed(feature: ConnectFeature) -> Conditions:
    """A [connector](how-to/cdc.md) at `sprawl.connect.url`, or one of its tasks, is in the state `FAILED`. Connect
    does not restart it, so its topics or its target become stale. A failed Debezium connector also makes PostgreSQL
    retain its write-ahead log. Read the stack trace under *Connectors* in the console, fix the cause, and restart the
    connector there."""
    for name, (first, *others) in feature.failures.items():
        cause = f"{name}: {first}" + (f" (and {len(others)} more)" if others else "")
        step = "read the stack trace under Connectors in the console, fix the cause, and restart the connector"
        yield ActiveCondition(Subject(SubjectType.OTHER, name), 1 + len(others), cause, step)


@AlertKind("SprawlConnectUnreachable", Level.WARNING, headline="Kafka Connect is unreachable", after=60)
def connect_unreachable(feature: ConnectFeature) -> Conditions:
    """The controller gets no valid response from the workers at `sprawl.connect.url`, so the state of the connectors
    is unknown. Start a worker, or correct the setting on all brokers."""
    if feature.problem:
        cause = f"the state of the connectors is unknown: {feature.problem}"
        yield ActiveCondition(WHOLE_CLUSTER, 1, cause, "start a Connect worker, or correct sprawl.connect.url")
