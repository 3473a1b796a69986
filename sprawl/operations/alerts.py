"""Lists, silences and remembers the alerts of all nodes.

Each node evaluates its own alerts (`reporting/conditions.py`). Their changes are events of the cluster, so their
history survives restarts. Silences are a setting of all brokers. A silenced alert is still listed, but not sent to the
webhook, and no problem for the doctor.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Final

from sprawl.config.http_settings import AlertSilence, silenced_until
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings, setting_of
from sprawl.operations.errors import NOT_FOUND, USAGE, ClusterRefusedError
from sprawl.operations.events import read_events, time_text
from sprawl.operations.listings import registered_brokers
from sprawl.reporting.alerts import NODE, Severity
from sprawl.reporting.conditions import built_in
from sprawl.runtime.durations import duration_text

SETTING: Final = "sprawl.alerts.silenced"
STARTED: Final = "alert"
ENDED: Final = "alert-over"
UNWATCHED: Final = "SprawlNodeUnwatched"
"""The node that lists alerts raises this one for another node."""
_ALL_BROKERS: Final = ""


STEPLESS: Final = frozenset(
    {
        "SprawlCertificateRefused",
        "SprawlDeadLettersLost",
        "SprawlLoopLate",
        "SprawlNotStarted",
        "SprawlPartitionsUnderMinIsr",
        "SprawlPartitionsUnderReplicated",
        "SprawlReplicasOffline",
        "SprawlSizeAdvised",
    }
)
"""Alerts whose text has no next step. In the others, it follows the last colon or semicolon."""
_STEP: Final = re.compile(r"(.*)[:;] (.+)", re.DOTALL)


def cause_and_step(alert: Mapping[str, Any]) -> tuple[str, str]:
    """Splits the text of an alert. The step is empty if the text has none."""
    matched = None if alert["name"] in STEPLESS else _STEP.fullmatch(alert["text"])
    return (alert["text"], "") if matched is None else (matched[1], matched[2])


def unwatched_alert(node: int) -> dict[str, Any]:
    return {
        "node": node,
        "name": UNWATCHED,
        "severity": str(Severity.WARNING),
        "subject": NODE,
        "for_seconds": 0.0,
        "value": 1,
        "text": "this node checks no alerts, so a full disk would go unnoticed: upgrade it, or start it with --http",
    }


def merged(
    answers: Iterable[Sequence[dict[str, Any]]], silences: Iterable[AlertSilence], now_ms: int
) -> list[dict[str, Any]]:
    """Combines the answers of nodes: audible alerts first, then the critical ones, then the oldest."""
    known = tuple(silences)
    alerts = [
        {
            "command": None,  # an older node does not tell
            **alert,
            "docs": f"docs/alerts.md#{alert['name'].lower()}",
            "silenced_until": silenced_until(known, alert["name"], alert["subject"], now_ms),
        }
        for alert in chain(*answers)
    ]
    return sorted(
        alerts,
        key=lambda alert: (
            alert["silenced_until"] is not None,
            alert["severity"] != Severity.CRITICAL,
            -alert["for_seconds"],
        ),
    )


async def list_alerts(cluster: ClusterQueries) -> list[dict[str, Any]]:
    """Returns the firing alerts of all nodes."""
    firing = await cluster.alerts()
    if firing is None:
        raise ClusterRefusedError(
            "no broker serves HTTP, so none lists alerts: start them with --http HOST:PORT", USAGE
        )
    return firing


async def unknown_alerts(cluster: ClusterQueries) -> str:
    """Names the brokers whose alerts are missing in the list; empty if there are none."""
    _, brokers = await registered_brokers(cluster)
    fenced = [broker.broker_id for broker in brokers if broker.is_fenced]
    silent = await cluster.silent([broker.broker_id for broker in brokers if not broker.is_fenced])
    missing = [
        f"broker {', '.join(map(str, nodes))}, which {state}"
        for nodes, state in ((silent, "does not answer"), (fenced, "is fenced"))
        if nodes
    ]
    return f"without the alerts of {', and of '.join(missing)}" if missing else ""


async def silence_alert(cluster: ClusterQueries, name: str, subject: str, minutes: int) -> int | None:
    """Silences alerts of a name, about one subject or all. With 0 minutes, ends their silence.

    Returns the end of the silence in milliseconds since 1970.
    """
    names = sorted([UNWATCHED, *(rule.name for rule in built_in())])
    if name not in names:
        raise ClusterRefusedError(f"there is no alert {name}; there are: {', '.join(names)}", NOT_FOUND)
    present = await setting_of(cluster, "broker", _ALL_BROKERS, SETTING) or ""
    silences = [AlertSilence.parse(text) for text in present.split(",") if text]
    now = cluster.now_ms()
    valid = [silence for silence in silences if silence.until_ms > now]
    kept = [silence for silence in valid if (silence.name, silence.subject) != (name, subject)]
    if minutes:
        kept.append(AlertSilence(name, subject, now + minutes * 60_000))
    elif kept == valid:
        about = f" about {subject}" if subject else ""
        raise ClusterRefusedError(f"{name}{about} is not silenced", NOT_FOUND)
    value = ",".join(map(str, kept)) or None
    await alter_settings(cluster, "broker", _ALL_BROKERS, {SETTING: value}, only_check=False)
    return kept[-1].until_ms if minutes else None


async def alert_history(cluster: ClusterQueries, limit: int) -> list[dict[str, Any]]:
    """Returns the latest changes of alerts, newest last."""
    changes = read_events(cluster, last=limit, follow=False, kinds=(STARTED, ENDED))
    rows = [
        {
            "time": time_text(change["time"]),
            "node": change["node"],
            "state": "firing" if change["kind"] == STARTED else "resolved",
            "name": change.get("alert"),
            "severity": change.get("severity", str(Severity.CRITICAL)),
            "subject": change["subject"],
            "text": change["reason"] if change["kind"] == STARTED else _ending(change.get("seconds")),
        }
        async for change in changes
    ]
    return rows[-limit:]


def _ending(seconds: float | None) -> str:
    """Describes the end of an alert. Nodes before version 0.3.0 record no duration."""
    return "ended" if seconds is None else f"ended after {duration_text(seconds)}"
