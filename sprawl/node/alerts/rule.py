"""Declares an alert: `@AlertKind(...)` decorates its condition, whose docstring is the alert's section of the manual.

A condition yields an `ActiveCondition` for each subject that has the problem. In the core it receives the broker's
`Watch`, and in an optional feature it receives that feature. A condition that needs earlier values is a class with
`__call__`, which each broker instantiates.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Any, cast

from sprawl.base.contract.alerts import Alert, alert_subject, on_brokers
from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level
from sprawl.base.reporting.alerts import ActiveCondition

if TYPE_CHECKING:
    from sprawl.node.collectors.watch import Watch

type WatchedNode = Watch
type Conditions = Iterable[ActiveCondition]
type AlertCondition = Callable[[Any], Conditions]


@dataclass(frozen=True, slots=True)
class AlertKind:
    name: str
    level: Level
    """`WARNING` or `CRITICAL`."""
    _: KW_ONLY
    headline: str = ""
    """The problem in a few words. `{name}` and `{part}` are those of the subject, and `{value}` is the measurement."""
    local: bool = False
    """True if the headline ends with the reporting broker. That is implied if the broker itself is the subject."""
    after: float = 0.0
    """Seconds for which the condition must hold."""
    check: DoctorCheck | None = None
    """The check of the doctor that finds the same problem. The doctor shows the alert below that finding."""
    expr: str | None = ""
    """The condition in PromQL. Default: the alert fires on a node. None: Prometheus gets no rule."""
    summary: str = "See sprawl-admin alert list."
    """The text of Prometheus' alert. `$value` is its value, and `$topic` one of its labels."""

    def __call__(self, condition: AlertCondition | Callable[[], AlertCondition]) -> AlertRule:
        return AlertRule(self, condition)

    def alert(self, node: int, held: ActiveCondition) -> Alert:
        subject = held.subject
        problem = held.headline or self.headline.format(name=subject.name, part=subject.part, value=held.value)
        is_local = bool(problem) and (self.local or subject == THIS_NODE)
        headline = on_brokers(problem, [node]) if is_local else problem
        action = " ".join(filter(None, [held.step, held.command and f"(`{held.command}`)"]))
        return Alert(
            headline=headline,
            local_problem=problem if is_local else "",
            kind=self.name,
            level=self.level,
            subjects=(held.subject,),
            cause=held.cause,
            step=held.step,
            command=held.command,
            node=node,
            subject=held.label or alert_subject(held.subject),
            value=held.value,
            text=": ".join(filter(None, [headline, held.cause])) + (f". Fix: {action}" if action else ""),
        )


@dataclass(frozen=True, slots=True)
class AlertRule:
    kind: AlertKind
    declared: AlertCondition | Callable[[], AlertCondition]

    def new_condition(self) -> AlertCondition:
        return cast(AlertCondition, self.declared() if isinstance(self.declared, type) else self.declared)
