"""Alerts that fire, their history, and their silences. `sprawl.node.alerts` declares the rules."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Struct, field
from msgspec.structs import force_setattr

from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.diagnosis import Diagnosis, Level, Subject, SubjectType
from sprawl.base.contract.fields import Spec


class Alert(Diagnosis, frozen=True, kw_only=True):
    kind: str = field(name="name")
    level: Annotated[Level, Spec(choices=(Level.WARNING, Level.CRITICAL))] = field(name="severity")
    cause: Annotated[str, "For a node of version 0.3.0 or earlier, the whole text."] = ""
    node: Annotated[int, "Node on which the alert fires."]
    subject: Annotated[str, "The subject as silences name it: `node`, `cluster`, or for example a group and a topic."]
    for_seconds: Annotated[float, "Time for which the condition has held."] = 0.0
    value: int | float
    text: Annotated[str, "Cause and remedy."]
    docs: Annotated[str, "Page with an explanation, relative to the repository."] = ""
    silenced_until: Annotated[int | None, "Milliseconds since 1970; null: not silenced."] = None

    def __post_init__(self) -> None:
        """Fills the fields that an older node does not send."""
        force_setattr(self, "cause", self.cause or self.text)
        force_setattr(self, "docs", self.docs or f"docs/alerts.md#{self.kind.lower()}")

    def is_about(self, subject: Subject) -> bool:
        return self.subject == alert_subject(subject)


def alert_subject(subject: Subject) -> str:
    """Returns the name by which silences and webhooks know a subject."""
    if subject.type is SubjectType.BROKER:
        return f"broker {subject.name}"
    return f"{subject.name}/{subject.part}" if subject.part else subject.name


ALERTS: Final = NodeCall[NoQuery, list[Alert]]("alerts")


class PastAlert(Struct, frozen=True):
    time: Annotated[str, "Time in UTC.", Spec(format="date-time")]
    node: Annotated[int | None, "Node on which the alert fired."]
    state: Literal["firing", "resolved"]
    name: str | None
    severity: str
    subject: str
    text: Annotated[str, "Cause and remedy; of a resolved alert, its duration."]


class SilenceOrder(Struct, frozen=True):
    name: Annotated[str, "Name of the alert.", Spec(1)]
    minutes: Annotated[int, "Duration of the silence. 0 ends it.", Spec(0, 60 * 24 * 366)]
    subject: Annotated[str, "Only alerts about this subject. Default: all subjects."] = ""


class SilenceEnd(Struct, frozen=True):
    silenced_until: Annotated[int | None, "Milliseconds since 1970; null: the silence has ended."]
