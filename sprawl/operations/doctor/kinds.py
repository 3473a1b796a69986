"""Declares the kinds of the doctor's results, and formats their subjects."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    ProblemId,
    Subject,
    SubjectType,
    counted,
    some_names,
)
from sprawl.operations.layout import Placed

MAX_NAMED: Final = 5


@dataclass(frozen=True, slots=True)
class ProblemKind:
    name: str
    check: DoctorCheck
    level: Level
    """The usual level. A finding may have another."""
    page: str
    """Section of the manual, relative to `docs`."""
    headline: str = ""
    """Template. `{names}` lists the subjects, and `{title}` adds the word `broker` if they are brokers."""

    def about(
        self,
        subjects: Sequence[Subject],
        cause: str,
        step: str | None = None,
        command: str | None = None,
        *,
        headline: str | None = None,
        level: Level | None = None,
        caused_by: tuple[ProblemId, ...] = (),
    ) -> Finding:
        level = level or self.level
        subject = subject_text(subjects)
        title = subject or self.check
        if subjects and subjects[0].type in (SubjectType.BROKER, SubjectType.DISK):
            title = f"{'broker' if len(subjects) == 1 else 'brokers'} {subject}"
        return Finding(
            kind=self.name,
            level=level,
            subjects=tuple(subjects[:MAX_NAMED]),
            headline=headline or self.headline.format(title=title, names=subject),
            cause=cause,
            step=step,
            command=command,
            caused_by=caused_by,
            check=self.check,
            subject=subject or "-",
            title=title,
            remedy=": ".join(filter(None, (step, command))) or None,
            docs=None if level is Level.OK else f"docs/{self.page}",
        )

    def of_brokers(self, brokers: Iterable[int]) -> tuple[ProblemId, ...]:
        """Refers to the findings of this kind about brokers or their disks, for `caused_by`."""
        return tuple(ProblemId(self.name, str(broker)) for broker in sorted(brokers))


def passed(check: DoctorCheck) -> ProblemKind:
    return ProblemKind("passed", check, Level.OK, "", f"Check passed: {check}")


def unchecked(check: DoctorCheck) -> ProblemKind:
    return ProblemKind("unchecked", check, Level.UNKNOWN, "admin.md#doctor", f"Could not check: {check}")


def topics_of(names: Iterable[str]) -> list[Subject]:
    return [Subject.topic(name) for name in names]


def partitions_of(placed: Iterable[Placed]) -> list[Subject]:
    """Returns the partitions of users first, because only a few are shown."""
    in_order = sorted(placed, key=lambda place: place.internal)
    return [Subject.partition(place.topic, place.partition) for place in in_order]


def subject_text(subjects: Sequence[Subject]) -> str:
    names = [_name(subject) for subject in subjects]
    return ", ".join(names) if subjects and subjects[0].type is SubjectType.BROKER else listed(names)


def _name(subject: Subject) -> str:
    match subject.type:
        case SubjectType.PARTITION:
            return f"{subject.name}-{subject.part}"
        case SubjectType.DISK if subject.part:
            return f"{subject.name}: {subject.part}"
        case SubjectType.MACHINE | SubjectType.RACK:
            return f"{subject.type} {subject.name}"
    return subject.name


def listed(names: Sequence[str]) -> str:
    return some_names(names, MAX_NAMED)


def partitions_counted(placed: Collection[Placed]) -> str:
    return counted(len(placed), "partition")
