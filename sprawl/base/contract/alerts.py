"""Alerts that fire, their history, and their silences. `sprawl.node.alerts` declares the rules."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Annotated, Final, Literal

from msgspec import Struct, field
from msgspec.structs import force_setattr

from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.diagnosis import Diagnosis, Level, Subject, SubjectType, brokers_named
from sprawl.base.contract.fields import Spec, with_fields

_MAX_CAUSES: Final = 3


class Alert(Diagnosis, frozen=True, kw_only=True):
    kind: str = field(name="name")
    level: Annotated[Level, Spec(choices=(Level.WARNING, Level.CRITICAL))] = field(name="severity")
    cause: Annotated[str, "The evidence for the alert."] = ""
    node: Annotated[int, "Broker on which the alert fires."]
    subject: Annotated[
        str,
        "What the alert applies to, as specified in silences: `node`, `cluster`, or a resource such as a group and a "
        "topic.",
    ]
    for_seconds: Annotated[float, "Time for which the condition has held."] = 0.0
    value: int | float
    text: Annotated[str, "Headline, evidence and action in one line."]
    docs: Annotated[str, "Page with an explanation, relative to the repository."] = ""
    silenced_until: Annotated[int | None, "Milliseconds since 1970. Null if not silenced."] = None
    brokers: Annotated[tuple[int, ...], "Brokers on which the alert fires; several if alerts were merged."] = ()
    local_problem: Annotated[str, "The headline without broker IDs. Empty if the alert concerns the whole cluster."] = (
        ""
    )

    def __post_init__(self) -> None:
        """Fills the derived fields."""
        force_setattr(self, "brokers", self.brokers if len(self.brokers) > 1 else (self.node,))
        if self.local_problem:
            force_setattr(self, "headline", on_brokers(self.local_problem, self.brokers))
        force_setattr(self, "cause", self.cause or self.text)
        force_setattr(self, "docs", self.docs or f"docs/alerts.md#{self.kind.lower()}")

    def is_about(self, subject: Subject) -> bool:
        return self.subject == alert_subject(subject)


def on_brokers(problem: str, brokers: Sequence[int]) -> str:
    """Completes a headline. A broker reports the ID -1 until it has joined its cluster."""
    return f"{problem} on {'a starting broker' if min(brokers) < 0 else brokers_named(brokers)}"


def merge_identical(alerts: Iterable[Alert]) -> list[Alert]:
    """Returns one alert per problem, in the same order. Its `brokers` lists all brokers that report the problem."""
    by_problem = defaultdict[tuple[str, str, bool], list[Alert]](list)
    for alert in alerts:
        by_problem[alert.kind, alert.subject, alert.silenced_until is None].append(alert)
    return [same[0] if len(same) == 1 else _merged(same) for same in by_problem.values()]


def _merged(alerts: Sequence[Alert]) -> Alert:
    """Lists the evidence per broker if it differs."""
    brokers_by_cause = defaultdict[str, set[int]](set)
    for alert in alerts:
        brokers_by_cause[alert.cause].update(alert.brokers)
    causes = [f"{brokers_named(brokers)}: {cause}" for cause, brokers in brokers_by_cause.items()]
    if len(causes) > _MAX_CAUSES:
        causes[_MAX_CAUSES:] = [f"and {len(causes) - _MAX_CAUSES} more"]
    most_detailed = max(alerts, key=lambda alert: bool(alert.step))
    return with_fields(
        most_detailed,
        brokers=tuple(sorted(set[int]().union(*brokers_by_cause.values()))),
        cause=most_detailed.cause if len(causes) == 1 else "; ".join(causes),
        for_seconds=max(alert.for_seconds for alert in alerts),
    )


def alert_subject(subject: Subject) -> str:
    """Returns the name by which silences and webhooks identify a subject."""
    if subject.type is SubjectType.BROKER:
        return f"broker {subject.name}"
    return f"{subject.name}/{subject.part}" if subject.part else subject.name


ALERTS: Final = NodeCall[NoQuery, list[Alert]]("alerts")


class PastAlert(Struct, frozen=True):
    time: Annotated[str, "Time in UTC.", Spec(format="date-time")]
    node: Annotated[int | None, "Broker on which the alert fired."]
    state: Literal["firing", "resolved"]
    name: str | None
    severity: str
    subject: str
    text: Annotated[str, "Cause and fix. For a resolved alert, its duration."]


class SilenceOrder(Struct, frozen=True):
    name: Annotated[str, "Name of the alert.", Spec(1)]
    minutes: Annotated[int, "Duration of the silence. 0 ends it.", Spec(0, 60 * 24 * 366)]
    subject: Annotated[str, "Only alerts about this subject. Default: all subjects."] = ""


class SilenceEnd(Struct, frozen=True):
    silenced_until: Annotated[int | None, "Milliseconds since 1970. Null if the silence has ended."]


class ListedSilence(Struct, frozen=True):
    name: Annotated[str, "Name of the alert."]
    subject: Annotated[str, "Empty for all subjects."]
    silenced_until: Annotated[int, "Milliseconds since 1970."]
