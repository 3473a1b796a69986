"""`Diagnosis`, the shape of every reported problem, and the doctor's check results and incidents.

A diagnosis has a short `headline`, the evidence (`cause`), and one action (`step` and `command`). Those fields are
for people. Code decides by `kind`, `level`, `subjects` and `caused_by`. Alerts, check results, lag diagnoses, and the
problems of links and tiers are subclasses, which keep their released field names in JSON.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Annotated, Final

from msgspec import UNSET, Struct, field

from sprawl.base.contract.fields import Omittable


class Level(StrEnum):
    """The severity of a problem, most severe first."""

    CRITICAL = "critical"
    """Clients are affected, or will be by the next failure."""
    WARNING = "warning"
    UNKNOWN = "unknown"
    """The check was not possible."""
    ADVICE = "advice"
    OK = "ok"

    @property
    def rank(self) -> int:
        return list(Level).index(self)


class SubjectType(StrEnum):
    CLUSTER = "cluster"
    NODE = "node"
    """The node that reports the problem."""
    BROKER = "broker"
    DISK = "disk"
    MACHINE = "machine"
    RACK = "rack"
    LISTENER = "listener"
    TOPIC = "topic"
    PARTITION = "partition"
    GROUP = "group"
    CLIENT = "client"
    LINK = "link"
    FEATURE = "feature"
    OTHER = "other"

    @classmethod
    def _missing_(cls, value: object) -> SubjectType:
        """Accepts the types of later releases."""
        return cls.OTHER


class Subject(Struct, frozen=True):
    """A thing that has a problem."""

    type: SubjectType
    name: Annotated[str, "For a disk, its broker. For a partition, its topic."]
    part: Annotated[
        str, "The affected part of the resource: a disk's path, a partition number, or a consumer group's topic."
    ] = ""

    @classmethod
    def broker(cls, broker_id: int) -> Subject:
        return cls(SubjectType.BROKER, str(broker_id))

    @classmethod
    def topic(cls, name: str) -> Subject:
        return cls(SubjectType.TOPIC, name)

    @classmethod
    def partition(cls, topic: str, index: int) -> Subject:
        return cls(SubjectType.PARTITION, topic, str(index))

    @classmethod
    def group(cls, name: str, topic: str = "") -> Subject:
        return cls(SubjectType.GROUP, name, topic)


THIS_NODE: Final = Subject(SubjectType.NODE, "node")
WHOLE_CLUSTER: Final = Subject(SubjectType.CLUSTER, "cluster")


class ProblemId(Struct, frozen=True):
    """Refers to a diagnosis by its kind and the name of its first subject."""

    kind: str
    name: str


class Diagnosis(Struct, frozen=True, kw_only=True):
    kind: Annotated[str, "Machine-readable type of the problem. Later releases may add types."]
    level: Annotated[
        Level,
        "Severity. `critical` means that clients are affected now or will be after one more failure, and `unknown` "
        "means that the check could not run.",
    ]
    subjects: Annotated[
        tuple[Subject, ...],
        "The first few affected resources, if they are known.",
    ] = ()
    headline: Annotated[str, "The problem in one short line."] = ""
    cause: Annotated[str, "The evidence."]
    step: Annotated[str | None, "The next step, without its command; null if there is none."] = None
    command: Annotated[str | None, "Command of the next step, ready to run; null if the step has none."] = None
    caused_by: Annotated[tuple[ProblemId, ...], "Other problems that together explain this one."] = ()

    @property
    def id(self) -> ProblemId:
        return ProblemId(self.kind, self.subjects[0].name if self.subjects else "")

    @property
    def title_line(self) -> str:
        """The headline, or the evidence if the reporting broker is too old to send a headline."""
        return self.headline or self.cause

    @property
    def evidence(self) -> str:
        """The `cause`, formatted as a sentence. A leading name or setting keeps its spelling."""
        first_word = self.cause.partition(" ")[0]
        is_name = not first_word.isalpha() or any(first_word in (about.name, about.part) for about in self.subjects)
        text = self.cause if is_name else self.cause[:1].upper() + self.cause[1:]
        return f"{text}." if text and not text.endswith(".") else text

    @property
    def step_with_command(self) -> str | None:
        return ": ".join(filter(None, (self.step, self.command))) or None


class DoctorCheck(StrEnum):
    BROKERS = "brokers"
    OFFLINE = "offline"
    UNDER_REPLICATED = "under-replicated"
    DAMAGE = "damage"
    CONTROLLER = "controller"
    MACHINES = "machines"
    CLOCKS = "clocks"
    DISK = "disk"
    LAG = "lag"
    SETTINGS = "settings"
    LOAD = "load"
    BACKUP = "backup"
    ALERTS = "alerts"


class Finding(Diagnosis, frozen=True, kw_only=True):
    """The result of one check of the doctor."""

    cause: str = field(name="message")
    check: DoctorCheck
    subject: Annotated[str, "The affected brokers, partitions, topics or groups."]
    title: Annotated[str, "The subject's display name, such as `broker 3`."]
    remedy: Annotated[str | None, "The next step with its command; null if there is nothing to do."]
    docs: Annotated[str | None, "Page with an explanation, relative to the repository."]
    reason: Annotated[
        Omittable[str], "Machine-readable cause of an offline or damaged partition. Later releases may add causes."
    ] = UNSET


class Incident(Finding, frozen=True, kw_only=True):
    """A finding with the findings that it explains. It has the worst level among them."""

    explained: tuple[Finding, ...]
    effects: Annotated[tuple[str, ...], "Descriptions of other problems that this problem causes."]
    since: Annotated[int | None, "Milliseconds since 1970. Null if not known."]


def some_names(names: Sequence[str], maximum: int = 3) -> str:
    """Returns a text such as `a, b, c and 4 more`."""
    return ", ".join(names[:maximum]) + (f" and {len(names) - maximum} more" if len(names) > maximum else "")


def brokers_named(brokers: Iterable[int]) -> str:
    """Returns `broker 2` or `brokers 1, 2`."""
    names = [str(broker) for broker in sorted(brokers)]
    return f"broker {names[0]}" if len(names) == 1 else f"brokers {', '.join(names)}"


def counted(number: int, noun: str) -> str:
    """Returns `1 replica` or `1,200 replicas`."""
    return f"1 {noun}" if number == 1 else f"{number:,} {noun}s"
