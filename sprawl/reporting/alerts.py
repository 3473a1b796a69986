"""Evaluates alert rules on readings of a node and its cluster.

An alert fires once its condition has held for the time set by its rule. `evaluate` returns the alerts that start or
stop firing. The classes read no clock and send nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from sprawl.reporting.backup import NodeBackup
from sprawl.reporting.node_load import NodeLoad, SmallBatches
from sprawl.reporting.slow_disk import SlowDisk
from sprawl.runtime.durations import duration_text


class Severity(StrEnum):
    WARNING = "warning"
    CRITICAL = "critical"


@dataclass(frozen=True, slots=True)
class ClusterSize:
    now: int
    advised: int
    reason: str


@dataclass(frozen=True, slots=True)
class Readings:
    """The present readings; None if a value is unknown."""

    now: float
    """Monotonic time in seconds."""
    under_replicated: int = 0
    under_min_isr: int = 0
    """Both count only partitions that this node leads."""
    leaderless: int = 0
    """Partitions of the whole cluster; known on the controller."""
    homes_of_leaderless: tuple[int, ...] = ()
    """Brokers that are not active and have replicas of these partitions."""
    lost_brokers: tuple[int, ...] = ()
    cut_off: Mapping[int, Sequence[int]] = field(default_factory=dict)
    """Brokers behind a cut of the network, each with the brokers on the other side."""
    """Registered brokers without a session; known on the controller."""
    too_few_replicas: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """Topics whose own `min.insync.replicas` is higher than their number of replicas: both, by topic; known on the
    controller."""
    offline_replicas: int = 0
    lost_letters: int = 0
    """Records that share groups archived recently, but that their dead-letter queue did not accept."""
    quorum_voters: int = 0
    quorum_margin: int | None = None
    """Voters that may fail before the quorum loses its majority; known on the controller."""
    without_controller: float | None = None
    """Seconds since the controller accepted a heartbeat of this node."""
    free_bytes: int | None = None
    total_bytes: int | None = None
    """Both of the disk that has the data directory."""
    clock_in_doubt: bool = False
    """True while the nodes do not agree on the time of this one."""
    clock_ahead_ms: int | None = None
    """Difference of this node's clock to the majority's, or to the node's own past."""
    clock_alone: bool = False
    """True if there are no other nodes that could tell the time."""
    disk_full: bool = False
    """True while this node refuses records because its disk is full."""
    slow_disks: Sequence[SlowDisk] = ()
    """Disks that are far slower than the others; known on the controller."""
    sync_ms: float | None = None
    """Time of a sync on this node; None also if its disk is among the controller's slow ones."""
    loop_lag: float | None = None
    """Seconds; the longest delay since the last readings."""
    load: NodeLoad | None = None
    small_batches: SmallBatches | None = None
    applications: Mapping[str, Sequence[ActiveCondition]] = field(default_factory=dict)
    """Verdicts on groups that are warnings, and clients that do harm, by the name of their alert."""
    late_transactions: Mapping[tuple[str, int], float] = field(default_factory=dict)
    """Seconds for which a transaction is open that should have been aborted, by topic and partition."""
    partition_cores: Mapping[tuple[str, int], float] = field(default_factory=dict)
    """Expected part of a core per partition, for the hottest partitions, by topic and number; known on the
    controller."""
    size: ClusterSize | None = None
    """Known on the controller."""
    tier_lag: int | None = None
    """Bytes of closed segments that are not in the cloud tier yet."""
    backup: NodeBackup | None = None
    """None without a cloud tier."""
    table_lags: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    """Seconds for which records wait for their table, and the target, by topic."""
    link_lags: Mapping[str, float] = field(default_factory=dict)
    """Seconds for which records of other clusters have been missing here, by link."""
    stopped_mirrors: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """Topics that no longer follow another cluster, or are stale, with link and reason; known on the controller."""
    left_behind: Mapping[tuple[str, int], tuple[str, str]] = field(default_factory=dict)
    """Promoted partitions that no longer reach their former source, with the link and the reason."""
    link_findings: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Lasting differences from the source for which an operator must act, by link; known on the controller."""
    stuck_share_groups: Mapping[str, str] = field(default_factory=dict)
    """Share groups in which one key holds up many records of a partition led here, with its first record."""
    late_deliveries: Mapping[str, str] = field(default_factory=dict)
    """Delay topics whose records this node does not deliver in time, with the cause."""
    journal_waits: float = 0.0
    """Seconds for which new records of diskless topics have waited for the object store."""
    certificates: Mapping[str, float] = field(default_factory=dict)
    """Seconds until the certificate of each listener expires."""
    refused_certificates: Mapping[str, str] = field(default_factory=dict)
    """Reasons why listeners keep their certificate, though its file has another one."""
    connections_full: str = ""
    """Reason why new clients wait until others disconnect; empty if none waits."""
    throttled: Mapping[str, float] = field(default_factory=dict)
    """Seconds for which clients are over a quota, by the client and its quota."""
    start_step: str = ""
    """Step for which the start of this node waits; empty once clients are served."""
    second_region_lag: int | None = None
    """Bytes in the cloud tier that are not in the second region yet."""


@dataclass(frozen=True, slots=True)
class ActiveCondition:
    """A condition that holds for a subject."""

    subject: str
    value: float
    text: str
    command: str | None = None
    """Command of the next step, ready to run. `text` names it too."""


AlertCondition = Callable[[Readings], Iterator[ActiveCondition]]
"""Detects a state that an operator should know of. It may keep earlier readings."""


@dataclass(frozen=True, slots=True)
class AlertRule:
    name: str
    severity: Severity
    after: float
    """Seconds for which the condition must hold."""
    condition: AlertCondition


@dataclass(frozen=True, slots=True)
class Alert:
    name: str
    severity: Severity
    subject: str
    since: float
    value: float
    text: str
    command: str | None = None


@dataclass(frozen=True, slots=True)
class AlertChange:
    alert: Alert
    firing: bool
    """False if the alert has stopped firing."""

    def text(self, now: float) -> str:
        """Returns the cause and the remedy, or else the duration: neither of them is true of an ended alert."""
        if self.firing:
            return self.alert.text
        about = "" if self.alert.subject in (NODE, CLUSTER) else f" for {self.alert.subject}"
        return f"{self.alert.name}{about} ended after {duration_text(now - self.alert.since)}"


class Alerts:
    def __init__(self, rules: Sequence[AlertRule]) -> None:
        self._rules = tuple(rules)
        self._since: dict[tuple[str, str], float] = {}
        self._firing: dict[tuple[str, str], Alert] = {}

    @property
    def firing(self) -> list[Alert]:
        """Returns the firing alerts, critical ones first, then the oldest."""
        return sorted(self._firing.values(), key=lambda each: (each.severity is Severity.WARNING, each.since))

    def evaluate(self, readings: Readings) -> list[AlertChange]:
        changes: list[AlertChange] = []
        holding: set[tuple[str, str]] = set()
        for rule in self._rules:
            for held in rule.condition(readings):
                key = (rule.name, held.subject)
                holding.add(key)
                since = self._since.setdefault(key, readings.now)
                if readings.now - since < rule.after:
                    continue
                alert = Alert(rule.name, rule.severity, held.subject, since, held.value, held.text, held.command)
                if key not in self._firing:
                    changes.append(AlertChange(alert, firing=True))
                self._firing[key] = alert
        for key in [key for key in self._since if key not in holding]:
            del self._since[key]
            over = self._firing.pop(key, None)
            if over is not None:
                changes.append(AlertChange(over, firing=False))
        return changes


class AudibleAlerts:
    """Finds the alerts to report to a receiver. It hears of a silenced alert when the silence ends, and of the end of
    each alert that it knows."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, str], Alert] = {}

    def changes(self, firing: Iterable[Alert], is_silenced: Callable[[Alert], bool]) -> list[AlertChange]:
        present = {(each.name, each.subject): each for each in firing}
        over = [self._known.pop(key) for key in self._known.keys() - present.keys()]
        new = {key: each for key, each in present.items() if key not in self._known and not is_silenced(each)}
        self._known |= new
        return [AlertChange(each, firing=True) for each in new.values()] + [
            AlertChange(each, firing=False) for each in sorted(over, key=lambda each: each.since)
        ]


NODE: Final = "node"
CLUSTER: Final = "cluster"
