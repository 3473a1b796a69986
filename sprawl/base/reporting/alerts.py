"""Decides when alerts start and stop firing, and which changes are sent to a receiver. It has no clock and no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import THIS_NODE, WHOLE_CLUSTER, Subject
from sprawl.base.runtime.durations import duration_text


@dataclass(frozen=True, slots=True)
class ActiveCondition:
    """The parts of an `Alert` that its condition supplies. Its `AlertKind` adds the others."""

    subject: Subject
    value: float
    cause: str
    step: str | None = None
    command: str | None = None
    label: str = ""
    """Name for silences and webhooks, if the subject alone does not tell two alerts apart."""
    headline: str = ""
    """Replaces the headline of the `AlertKind`."""


@dataclass(frozen=True, slots=True)
class AlertState:
    alert: Alert
    since: float
    """Monotonic time since which the condition has held."""
    firing: bool = True
    """False if the alert has stopped firing."""

    def text(self, now: float) -> str:
        """Returns the cause and the fix of a firing alert, and the duration of an ended alert."""
        alert = self.alert
        if self.firing:
            return alert.text
        about = "" if alert.is_about(THIS_NODE) or alert.is_about(WHOLE_CLUSTER) else f" for {alert.subject}"
        return f"{alert.kind}{about} ended after {duration_text(now - self.since)}"


class Alerts:
    def __init__(self) -> None:
        self._since: dict[tuple[str, str], float] = {}
        self._firing: dict[tuple[str, str], AlertState] = {}

    @property
    def firing(self) -> list[AlertState]:
        """Returns the firing alerts, critical ones first, then the oldest."""
        return sorted(self._firing.values(), key=lambda state: (state.alert.level.rank, state.since))

    def evaluate(self, now: float, holding: Iterable[tuple[Alert, float]]) -> list[AlertState]:
        """Returns the alerts that start or stop firing. `holding` has each alert with its delay in seconds."""
        since, firing = {}, {}
        for alert, delay in holding:
            key = alert.kind, alert.subject
            since[key] = self._since.get(key, now)
            if now - since[key] >= delay:
                firing[key] = AlertState(alert, since[key])
        started = [state for key, state in firing.items() if key not in self._firing]
        ended = [replace(state, firing=False) for key, state in self._firing.items() if key not in firing]
        self._since, self._firing = since, firing
        return started + ended


class AudibleAlerts:
    """Selects the alerts to send to a receiver.

    A silenced alert is sent when its silence ends, and a resolution is sent for each alert that the receiver got.
    """

    def __init__(self) -> None:
        self._known: dict[tuple[str, str], AlertState] = {}

    def changes(self, firing: Iterable[AlertState], is_silenced: Callable[[Alert], bool]) -> list[AlertState]:
        present = {(state.alert.kind, state.alert.subject): state for state in firing}
        ended = [replace(self._known.pop(key), firing=False) for key in self._known.keys() - present.keys()]
        new = {key: state for key, state in present.items() if key not in self._known and not is_silenced(state.alert)}
        self._known |= new
        return [*new.values(), *sorted(ended, key=lambda state: state.since)]
