"""Detects partitions that are offline, under-replicated or damaged."""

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
    "leaderless",
    DoctorCheck.OFFLINE,
    Level.CRITICAL,
    "alerts.md#sprawlpartitionsleaderless",
    "Partitions are offline: {names}",
)
OUT_OF_SYNC: Final = ProblemKind(
    "out-of-sync",
    DoctorCheck.UNDER_REPLICATED,
    Level.CRITICAL,
    "alerts.md#sprawlpartitionsunderreplicated",
    "Partitions are under-replicated: {names}",
)
UNDER_MIN_ISR: Final = ProblemKind(
    "under-min-isr",
    DoctorCheck.UNDER_REPLICATED,
    Level.CRITICAL,
    "alerts.md#sprawlpartitionsunderminisr",
    "Partitions are below min.insync.replicas: {names}",
)
DAMAGED: Final = ProblemKind(
    "damaged", DoctorCheck.DAMAGE, Level.CRITICAL, "operations.md#a-replica-is-damaged", "Partition {names} is damaged"
)


def check_leaders(facts: Facts) -> Iterator[Finding]:
    offline = [place for place in facts.placed if place.leader < 0]
    if not offline:
        return
    homes = {broker for place in offline for broker in place.replicas}
    step = f"the replicas cannot be opened: check the log of {brokers_named(homes)}"
    if facts.controller == NO_CONTROLLER:
        step = f"restore the controller first; if there is still no leader, read the log of {brokers_named(homes)}"
    recovery = bring_back(facts, homes & facts.away) if homes & facts.away else Recovery(step)
    cause = f"clients cannot produce to or consume from {partitions_counted(offline)} until a leader is elected"
    yield LEADERLESS.about(partitions_of(offline), cause, recovery.step, caused_by=recovery.caused_by)


def check_replicas(facts: Facts) -> Iterator[Finding]:
    thin = [place for place in facts.placed if place.leader >= 0 and len(place.in_sync) < len(place.replicas)]
    if not thin:
        return
    cause = f"replicas are out of sync in {partitions_counted(thin)}"
    if closed := sum(len(place.in_sync) < facts.min_in_sync(place) for place in thin):
        cause += f"; acks=all is rejected in {closed} of them, which are below min.insync.replicas"
    recovery = _back_in_sync(facts, {node for place in thin for node in place.replicas if node not in place.in_sync})
    kind = UNDER_MIN_ISR if closed else OUT_OF_SYNC
    yield kind.about(partitions_of(thin), cause, recovery.step, caused_by=recovery.caused_by)


def _back_in_sync(facts: Facts, missing: set[int]) -> Recovery:
    """Returns the fix for out-of-sync replicas.

    It blames full or slow disks only if they explain all missing brokers.
    """
    named = brokers_named(missing)
    full = {broker for broker, disks in facts.disks.items() if any(disk.usable == 0 < disk.total for disk in disks)}
    if missing <= full:
        step = f"free up space on the full disk of {named}; the replicas then catch up"
        return Recovery(step, DISK_FULL.of_brokers(missing))
    if missing <= slow_disk_alerts(facts).keys() - {*facts.fenced}:
        step = f"check the slow disk of {named}; the replicas rejoin once the disk recovers"
        return Recovery(step, DISK_SLOW.of_brokers(missing))
    if missing & facts.away:
        return bring_back(facts, missing & facts.away)
    return Recovery(f"wait until the replicas have caught up; if they do not, check the disk and network of {named}")


def check_damage(facts: Facts) -> Iterator[Finding]:
    for place in facts.damaged:
        leader = f"broker {place.leader}"
        cause = f"the log on {leader} is damaged: clients cannot produce, and can only read up to the damage"
        if len(place.replicas) > 1:
            step = f"wait for the repair from another replica; if it does not happen, read the log of {leader}"
            yield DAMAGED.about(partitions_of([place]), cause, step)
        else:
            step = f"to review the loss before you accept it, stop {leader}, and run this command on its host"
            command = f"sprawl accept-loss --data-dir {shlex.quote(_directory(facts, place))}"
            yield DAMAGED.about(partitions_of([place]), f"{cause}. It has no other replica", step, command)


def _directory(facts: Facts, place: Placed) -> str:
    """Returns the data directory that has the partition, or a placeholder if the broker does not say."""
    for disk in facts.disks.get(place.leader, ()):
        if any((held.topic, held.partition) == (place.topic, place.partition) for held in disk.held):
            return disk.path
    return "LOG_DIR"
