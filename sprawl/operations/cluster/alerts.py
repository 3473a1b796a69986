"""Lists and silences the alerts of all brokers, and reads their history.

Each broker evaluates its own alerts (`sprawl.node.alerts`), and records their changes as cluster events, so the history
survives restarts. Silences are a cluster-wide setting. A silenced alert is still listed, but it is not sent to the
webhook, and the doctor does not count it as a problem.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import UNSET, UnsetType

from sprawl.base.config.http_settings import AlertSilence, silenced_until
from sprawl.base.contract.alerts import Alert, PastAlert
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.units import time_text
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.catalog import all_rules
from sprawl.operations.cluster.events import read_events
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings, setting_of
from sprawl.operations.errors import NOT_FOUND, USAGE, ClusterRefusedError
from sprawl.operations.listings import registered_brokers
from sprawl.server.features import INSTALLED_FEATURES

SETTING: Final = "sprawl.alerts.silenced"
STARTED: Final = "alert"
ENDED: Final = "alert-over"
_ALL_BROKERS: Final = ""


def merged(alerts: Iterable[Alert], silences: Sequence[AlertSilence], now_ms: int) -> list[Alert]:
    """Marks silenced alerts, and sorts all: unsilenced ones first, then the critical ones, then the oldest."""
    marked = (
        with_fields(alert, silenced_until=silenced_until(silences, alert.kind, alert.subject, now_ms))
        for alert in alerts
    )
    return sorted(marked, key=lambda alert: (alert.silenced_until is not None, alert.level.rank, -alert.for_seconds))


async def list_alerts(cluster: ClusterQueries) -> list[Alert]:
    """Returns the firing alerts of all nodes."""
    firing = await cluster.alerts()
    if firing is None:
        raise ClusterRefusedError(
            "cannot list alerts, because no broker has an HTTP listener: start the brokers with --http HOST:PORT", USAGE
        )
    return firing


async def unknown_alerts(cluster: ClusterQueries) -> str:
    """Names the brokers whose alerts are missing in the list; empty if there are none."""
    _, brokers = await registered_brokers(cluster)
    fenced = [broker.broker_id for broker in brokers if broker.is_fenced]
    silent = await cluster.silent([broker.broker_id for broker in brokers if not broker.is_fenced])
    missing = [
        f"broker {', '.join(map(str, nodes))}, which {state}"
        for nodes, state in ((silent, "does not respond"), (fenced, "is fenced"))
        if nodes
    ]
    return f"alerts are missing from {', and from '.join(missing)}" if missing else ""


async def active_silences(cluster: ClusterQueries) -> list[AlertSilence]:
    """Returns the silences that have not ended, also those of alerts that do not fire now."""
    stored = await setting_of(cluster, "broker", _ALL_BROKERS, SETTING) or ""
    silences = [AlertSilence.parse(text) for text in stored.split(",") if text]
    return [silence for silence in silences if silence.until_ms > cluster.now_ms()]


async def silence_alert(cluster: ClusterQueries, name: str, subject: str, minutes: int) -> int | None:
    """Silences alerts of a name, about one subject or all. With 0 minutes, ends their silence.

    Returns the end of the silence in milliseconds since 1970.
    """
    known_names = all_rules(INSTALLED_FEATURES).keys()
    if name not in known_names:
        raise ClusterRefusedError(f"unknown alert {name}; available: {', '.join(sorted(known_names))}", NOT_FOUND)
    valid = await active_silences(cluster)
    kept = [silence for silence in valid if (silence.name, silence.subject) != (name, subject)]
    if minutes:
        kept.append(AlertSilence(name, subject, cluster.now_ms() + minutes * 60_000))
    elif kept == valid:
        about = f" about {subject}" if subject else ""
        raise ClusterRefusedError(f"{name}{about} is not silenced", NOT_FOUND)
    value = ",".join(map(str, kept)) or None
    await alter_settings(cluster, "broker", _ALL_BROKERS, {SETTING: value}, only_check=False)
    return kept[-1].until_ms if minutes else None


async def alert_history(cluster: ClusterQueries, limit: int) -> list[PastAlert]:
    """Returns the latest changes of alerts, newest last."""
    changes = read_events(cluster, last=limit, follow=False, kinds=(STARTED, ENDED))
    rows = [
        PastAlert(
            time=time_text(event.time),
            node=event.node,
            state="firing" if event.kind == STARTED else "resolved",
            name=event.alert or None,
            severity=event.severity or Level.CRITICAL,
            subject=event.subject,
            text=event.reason if event.kind == STARTED else _ending(event.seconds),
        )
        async for event, _ in changes
    ]
    return rows[-limit:]


def _ending(seconds: float | UnsetType) -> str:
    """Describes the end of an alert. Events stored by versions before 0.3.0 have no duration."""
    return "ended" if seconds is UNSET else f"ended after {duration_text(seconds)}"
