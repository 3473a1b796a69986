"""Finds partitions without a leader, with replicas out of sync, or with a damaged log."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Final

from sprawl.admin.operations.doctor.brokers import Recovery, bring_back
from sprawl.admin.operations.doctor.disks import DISK_FULL, DISK_SLOW, slow_disk_alerts
from sprawl.admin.operations.doctor.facts import NO_CONTROLLER, Facts
from sprawl.admin.operations.doctor.kinds import (
    ProblemKind,
    partitions_counted,
    partitions_of,
)
from sprawl.admin.operations.layout import Placed
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    brokers_named,
)

LEADERLESS: Final = ProblemKind(
    "leaderless", DoctorCheck.OFFLINE, Level.CRITICAL, "alerts.md#sprawlpartitionsleaderless"
)
OUT_OF_SYNC: Final = ProblemKind(
    "out-of-sync", DoctorCheck.UNDER_REPLICATED, Level.CRITICAL, "alerts.md#sprawlpartitionsunderreplicated"
)
UNDER_MIN_ISR: Final = ProblemKind(
    "under-min-isr", DoctorCheck.UNDER_REPLICATED, Level.CRITICAL, "alerts.md#sprawlpartitionsunderminisr"
)
DAMAGED: Final = ProblemKind("damaged", DoctorCheck.DAMAGE, Level.CRITICAL, "operations.md#a-replica-is-damaged")


def check_leaders(facts: Facts) -> Iterator[Finding]:
    offline = [place for place in facts.placed if place.leader < 0]
    if not offline:
        return
    homes = {broker for place in offline for broker in place.replicas}
    step = f"its replicas do not open: read the log of {brokers_named(homes)}"
    if facts.controller == NO_CONTROLLER:
        step = f"bring back a controller first; if no leader follows, read the log of {brokers_named(homes)}"
    recovery = bring_back(facts, homes & facts.away) if homes & facts.away else Recovery(step)
    cause = f"{partitions_counted(offline)} without a leader: clients cannot write or read there"
    yield LEADERLESS.about(partitions_of(offline), cause, recovery.step, caused_by=recovery.caused_by)


def check_replicas(facts: Facts) -> Iterator[Finding]:
    thin = [place for place in facts.placed if place.leader >= 0 and len(place.in_sync) < len(place.replicas)]
    if not thin:
        return
    cause = f"{partitions_counted(thin)} with replicas that are not in sync"
    if closed := sum(len(place.in_sync) < facts.least_in_sync(place) for place in thin):
        cause += f"; {closed} of them with fewer than min.insync.replicas: acks=all is refused"
    recovery = _back_in_sync(facts, {node for place in thin for node in place.replicas if node not in place.in_sync})
    kind = UNDER_MIN_ISR if closed else OUT_OF_SYNC
    yield kind.about(partitions_of(thin), cause, recovery.step, caused_by=recovery.caused_by)


def _back_in_sync(facts: Facts, missing: set[int]) -> Recovery:
    """Blames full or slow disks only if they explain all missing brokers."""
    named = brokers_named(missing)
    full = {broker for broker, disks in facts.disks.items() if any(disk.usable == 0 < disk.total for disk in disks)}
    if missing <= full:
        step = f"make room on the full disk of {named}; the replicas then catch up"
        return Recovery(step, DISK_FULL.of_brokers(missing))
    if missing <= slow_disk_alerts(facts).keys() - {*facts.fenced}:
        step = f"see the slow disk of {named}; the replicas return when it is well"
        return Recovery(step, DISK_SLOW.of_brokers(missing))
    if missing & facts.away:
        return bring_back(facts, missing & facts.away)
    return Recovery(f"wait until they have caught up; if they do not, look at disk and network of {named}")


def check_damage(facts: Facts) -> Iterator[Finding]:
    for place in facts.damaged:
        leader = f"broker {place.leader}"
        cause = f"damaged on {leader}: clients can read only the records before the damage, and cannot write"
        if len(place.replicas) > 1:
            step = f"wait for the repair from another replica; if it does not happen, read the log of {leader}"
            yield DAMAGED.about(partitions_of([place]), cause, step)
        else:
            step = f"to see what is lost before you give it up, stop {leader}, and on its machine run"
            command = f"sprawl accept-loss --data-dir {shlex.quote(_directory(facts, place))}"
            yield DAMAGED.about(partitions_of([place]), f"{cause}. It has no other replica", step, command)


def _directory(facts: Facts, place: Placed) -> str:
    """Returns the data directory that has the partition, or a placeholder if the broker does not say."""
    for disk in facts.disks.get(place.leader, ()):
        if any((held.topic, held.partition) == (place.topic, place.partition) for held in disk.held):
            return disk.path
    return "LOG_DIR"
