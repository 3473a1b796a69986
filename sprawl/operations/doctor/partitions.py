"""Detects partitions that are under-replicated, or whose damaged replicas others can repair."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    brokers_named,
)
from sprawl.operations.doctor.brokers import Recovery, bring_back
from sprawl.operations.doctor.disks import DISK_FULL, DISK_SLOW, slow_disk_alerts
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
    partitions_counted,
    partitions_of,
)
from sprawl.operations.doctor.network import NETWORK_PROBATION, PROBATION_STEP, on_probation
from sprawl.operations.doctor.offline import DAMAGED
from sprawl.operations.layout import Placed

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
REPAIRING: Final = ProblemKind(
    "repairing",
    DoctorCheck.DAMAGE,
    Level.WARNING,
    "operations.md#a-replica-is-damaged",
    "Replicas are damaged: {names}",
)


def _unusable_on_active(facts: Facts, place: Placed) -> set[int]:
    """Returns the brokers that are online, but whose replicas are damaged or cannot be opened."""
    return {broker for broker in place.unusable if broker in facts.active and broker not in place.in_sync}


def check_replicas(facts: Facts) -> Iterator[Finding]:
    thin = [place for place in facts.placed if place.leader >= 0 and len(place.in_sync) < len(place.replicas)]
    if not thin:
        return
    cause = f"replicas are out of sync in {partitions_counted(thin)}"
    if closed := sum(len(place.in_sync) < facts.min_in_sync(place) for place in thin):
        cause += f"; acks=all is rejected in {closed} of them, which are below min.insync.replicas"
        cause += ". Their consumers receive no new records"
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
    if missing <= on_probation(facts):
        return Recovery(PROBATION_STEP, NETWORK_PROBATION.of_brokers(missing))
    if missing <= facts.impaired:
        return bring_back(facts, missing)
    if missing & facts.away:
        return bring_back(facts, missing & facts.away)
    if unregistered := missing.difference(facts.active):
        return Recovery(f"start the unregistered {brokers_named(unregistered)}, or move its replicas to other brokers")
    return Recovery(f"wait until the replicas have caught up; if they do not, check the disk and network of {named}")


def check_damage(facts: Facts) -> Iterator[Finding]:
    for place in facts.damaged:
        if len(place.replicas) > 1:  # `offline.py` covers single replicas
            leader = f"broker {place.leader}"
            cause = f"the log on {leader} is damaged: clients cannot produce, and can only read up to the damage"
            step = f"wait for the repair from another replica; if it does not happen, read the log of {leader}"
            yield DAMAGED.about(partitions_of([place]), cause, step)

    if repairing := [place for place in facts.placed if _unusable_on_active(facts, place)]:
        named = brokers_named({broker for place in repairing for broker in _unusable_on_active(facts, place)})
        cause = f"replicas of {partitions_counted(repairing)} on {named} are damaged or cannot be opened"
        step = f"find the cause in the log of {named}; the replicas are repaired once their partitions have leaders"
        yield REPAIRING.about(partitions_of(repairing), cause, step)
