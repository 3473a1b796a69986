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
REPAIRING: Final = ProblemKind(
    "repairing",
    DoctorCheck.DAMAGE,
    Level.WARNING,
    "operations.md#a-replica-is-damaged",
    "Replicas are damaged: {names}",
)
_ACCEPT_LOSS: Final = (
    "stop broker {}, and put the files back if you have a copy. Otherwise run this command on its host, to review the "
    "loss before you accept it"
)


def check_leaders(facts: Facts) -> Iterator[Finding]:
    offline = []
    for place in facts.placed:
        if _awaits_repair(facts, place):
            yield _without_complete_replica(facts, place)
        elif place.leader < 0:
            offline.append(place)
    if not offline:
        return
    homes = {broker for place in offline for broker in place.replicas}
    step = f"the replicas cannot be opened: check the log of {brokers_named(homes)}"
    if facts.controller == NO_CONTROLLER:
        step = f"restore the controller first; if there is still no leader, read the log of {brokers_named(homes)}"
    recovery = bring_back(facts, homes & facts.away) if homes & facts.away else Recovery(step)
    cause = f"clients cannot produce to or consume from {partitions_counted(offline)} until a leader is elected"
    yield LEADERLESS.about(partitions_of(offline), cause, recovery.step, caused_by=recovery.caused_by)


def _unusable_on_active(facts: Facts, place: Placed) -> set[int]:
    """Returns the brokers that are online, but whose replicas are damaged or cannot be opened."""
    return {broker for broker in place.unusable if broker in facts.active and broker not in place.in_sync}


def _awaits_repair(facts: Facts, place: Placed) -> bool:
    return place.leader < 0 and not _unusable_on_active(facts, place).isdisjoint(place.last_known_elr)


def _without_complete_replica(facts: Facts, place: Placed) -> Finding:
    last = place.last_known_elr[0]
    cause = f"the last in-sync replica, on broker {last}, is damaged"
    away = facts.away.intersection(place.replicas)
    step = ""
    if away:
        step = f"start {brokers_named(away)}, which may have the records, or unregister a lost broker. Otherwise, "

    if intact := [broker for broker in place.replicas if broker not in place.unusable]:
        step += (
            f"elect broker {intact[0]} in an unclean election, which loses any records written since it left the ISR"
        )
        command = f"sprawl-admin partition elect {place.topic} {place.partition} --unclean"
    else:
        step += _ACCEPT_LOSS.format(last)
        command = _accept_loss_command(facts, place, last)
    return LEADERLESS.about(partitions_of([place]), cause, step, command)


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
            step = _ACCEPT_LOSS.format(place.leader)
            command = _accept_loss_command(facts, place, place.leader)
            yield DAMAGED.about(partitions_of([place]), f"{cause}. It has no other replica", step, command)

    if repairing := [place for place in facts.placed if _unusable_on_active(facts, place)]:
        named = brokers_named({broker for place in repairing for broker in _unusable_on_active(facts, place)})
        cause = f"replicas of {partitions_counted(repairing)} on {named} are damaged or cannot be opened"
        step = f"find the cause in the log of {named}; the replicas are repaired once their partitions have leaders"
        yield REPAIRING.about(partitions_of(repairing), cause, step)


def _accept_loss_command(facts: Facts, place: Placed, broker: int) -> str:
    """Returns the command with the partition's data directory, or with a placeholder if the broker reports none."""
    directories = (
        disk.path
        for disk in facts.disks.get(broker, ())
        if any((held.topic, held.partition) == (place.topic, place.partition) for held in disk.held)
    )
    return f"sprawl accept-loss --data-dir {shlex.quote(next(directories, 'LOG_DIR'))}"
