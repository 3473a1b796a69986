"""Finds disks that have failed, are full, or are slow."""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Final

from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
    SubjectType,
)
from sprawl.node.alerts.disks import disk_slow
from sprawl.operations.disks import Disk
from sprawl.operations.doctor.alerts import level_of
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
)

DISK_FAILED: Final = ProblemKind(
    "disk-failed", DoctorCheck.DISK, Level.CRITICAL, "operations.md#a-disk-is-lost", "Disk has failed on {title}"
)
DISK_FULL: Final = ProblemKind(
    "disk-full", DoctorCheck.DISK, Level.CRITICAL, "operations.md#a-disk-is-full", "Disk is full on {title}"
)
DISK_SLOW: Final = ProblemKind(
    "disk-slow", DoctorCheck.DISK, Level.WARNING, "alerts.md#sprawldiskslow", "Disk is slow on {title}"
)
_FULL: Final = 0.05
_FILLING: Final = 0.15
_MIN_LOG_SHARE: Final = 0.01
"""Fraction of a disk below which deleting records would not free enough space."""


def check_disks(facts: Facts) -> Iterator[Finding]:
    for broker, disks in sorted(facts.disks.items()):
        for disk in disks:
            subjects = [Subject(SubjectType.DISK, str(broker), disk.path)]
            if disk.failed:
                step = f"replace the disk of broker {broker}, and start the broker with an empty directory"
                yield DISK_FAILED.about(subjects, "the data directory has failed", step)
            elif disk.total > 0 and 0 <= disk.usable < _FILLING * disk.total:
                level = Level.CRITICAL if disk.usable < _FULL * disk.total else Level.WARNING
                cause = f"only {disk.usable / disk.total:.1%} is free" if disk.usable else "writes are rejected"
                headline = f"Disk is nearly full on broker {broker}: {disk.path}" if disk.usable else None
                action = _room(disk, facts.internal_topics)
                yield DISK_FULL.about(subjects, cause, *action, headline=headline, level=level)
    for broker, alert in slow_disk_alerts(facts).items():
        subject = Subject(SubjectType.DISK, str(broker), ": ".join(disk.path for disk in facts.disks.get(broker, ())))
        yield DISK_SLOW.about([subject], alert.cause, alert.step or "check this disk", level=level_of(alert))


def slow_disk_alerts(facts: Facts) -> dict[int, Alert]:
    alerts = [alert for alert in facts.alerts if alert.kind == disk_slow.kind.name]
    brokers = (*facts.active, *facts.fenced)
    return {broker: alert for alert in alerts for broker in brokers if alert.is_about(Subject.broker(broker))}


def _room(disk: Disk, internal: Container[str]) -> tuple[str, str | None]:
    """Returns the next step and its command."""
    sizes: dict[str, int] = {}
    for held in disk.held:
        sizes[held.topic] = sizes.get(held.topic, 0) + held.size
    largest = max((name for name in sizes if name not in internal), key=sizes.__getitem__, default=None)
    if largest is None or sum(sizes.values()) < _MIN_LOG_SHARE * disk.total:
        return "topics use little of the disk, so delete other files or enlarge the disk", None
    size = f"{sizes[largest] / 1_000_000:,.0f} MB"
    return f"shorten the retention of {largest} ({size}), or trim it", f"sprawl-admin topic trim {largest}"
