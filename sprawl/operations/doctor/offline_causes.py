"""Determines why a partition has no leader. `offline.py` turns each cause into advice.

The cases follow `cluster/controller/leadership.py`. If the controller elects no leader, one of these holds:

- The partition has eligible replicas, but none is usable. They have all records, so restoring one loses nothing.
- Its last in-sync replica is damaged, and the partition waits for its repair.
- No registered broker has a replica that is known to be complete, so an operator must choose another.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from enum import StrEnum

from sprawl.base.contract.replica_status import ReplicaStatus, ReportOutcome
from sprawl.operations.doctor.facts import NO_CONTROLLER, Facts
from sprawl.operations.doctor.outages import DISKLESS
from sprawl.operations.layout import Placed


class OfflineCause(StrEnum):
    """The values are the `reason` of a finding."""

    NO_CONTROLLER = "no-controller"
    NO_DISKLESS_BROKER = "no-diskless-broker"

    BROKER_DOWN = "broker-down"
    BROKER_HUNG = "broker-hung"
    BROKER_STOPPING = "broker-stopping"
    CANNOT_OPEN = "cannot-open"

    REPAIR_RUNNING = "repair-running"
    REPAIR_FAILED = "repair-failed"
    REPAIR_NEEDS_REPLICAS = "repair-needs-replicas"
    RECORDS_LOST = "records-lost"
    REPAIR_UNREPORTED = "repair-unreported"

    SURVIVOR_UNAVAILABLE = "survivor-unavailable"
    DISK_LOST = "disk-lost"
    ALL_DISKS_LOST = "all-disks-lost"
    ALL_BROKERS_UNREGISTERED = "all-brokers-unregistered"

    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class OfflineReason:
    cause: OfflineCause
    brokers: tuple[int, ...] = ()
    """The brokers that the cause is about."""
    damaged: int | None = None
    """The broker whose damaged replica the partition waits for."""


def offline_reason(facts: Facts, place: Placed) -> OfflineReason:
    """Classifies a partition without a leader."""
    if facts.controller == NO_CONTROLLER:
        return OfflineReason(OfflineCause.NO_CONTROLLER, _among(place.replicas, facts.away))
    if facts.settings.get(place.topic, {}).get(DISKLESS) == "true":
        return OfflineReason(OfflineCause.NO_DISKLESS_BROKER, _among(place.replicas, facts.away))

    registered = _among(place.replicas, (*facts.active, *facts.fenced))
    if eligible := _among(registered, (*place.in_sync, *place.eligible)):
        obstacles = {broker: _obstacle(facts, place, broker) for broker in eligible}
        for broker, obstacle in obstacles.items():
            if obstacle is None and broker in place.unusable:
                obstacles[broker] = OfflineCause.CANNOT_OPEN  # a damaged replica would not be eligible
        return _easiest(obstacles)

    for broker in _among(registered, place.last_known_elr):
        if (obstacle := _obstacle(facts, place, broker)) is not None:
            return OfflineReason(obstacle, (broker,))
        if broker in place.unusable:
            return repair_reason(facts, place, broker)
    return _without_complete_replica(facts, place, registered)


def repair_reason(facts: Facts, place: Placed, broker: int) -> OfflineReason:
    """Classifies the repair of a damaged replica that is the partition's only or last in-sync one."""
    status = status_of(facts, place, broker)
    brokers: tuple[int, ...] = (broker,)
    if status is None:
        has_changed = facts.replicas.outcome(broker) is ReportOutcome.REPORTED  # since the metadata was read
        cause = OfflineCause.REPAIR_RUNNING if has_changed else OfflineCause.REPAIR_UNREPORTED
    elif status.open_error:
        return OfflineReason(OfflineCause.CANNOT_OPEN, brokers)
    elif status.loss is None or status.loss.is_bucket_unread:
        cause = OfflineCause.REPAIR_FAILED if status.repair_error else OfflineCause.REPAIR_RUNNING
    elif registered := _among(status.loss.unasked, (*facts.active, *facts.fenced)):
        cause = OfflineCause.REPAIR_NEEDS_REPLICAS
        brokers = registered
    else:
        cause = OfflineCause.RECORDS_LOST
        brokers = tuple(sorted(status.loss.unasked)) or brokers
    return OfflineReason(cause, brokers, damaged=broker)


def status_of(facts: Facts, place: Placed, broker: int) -> ReplicaStatus | None:
    return facts.replicas.status(broker, (place.topic_id, place.partition))


def _obstacle(facts: Facts, place: Placed, broker: int) -> OfflineCause | None:
    """Returns why a replica cannot be read, or None if no reason is known."""
    outcome = facts.replicas.outcome(broker)
    if outcome is ReportOutcome.SHUTTING_DOWN:
        return OfflineCause.BROKER_STOPPING
    if broker in facts.away:
        is_running = broker in (*facts.hung, *facts.silent) and broker not in facts.stopped
        return OfflineCause.BROKER_HUNG if is_running else OfflineCause.BROKER_DOWN
    if outcome is ReportOutcome.SILENT:
        return OfflineCause.BROKER_HUNG
    status = status_of(facts, place, broker)
    return OfflineCause.CANNOT_OPEN if status is not None and status.open_error else None


def _easiest(obstacles: dict[int, OfflineCause | None]) -> OfflineReason:
    """Returns the obstacle that is easiest to remove, because any one eligible replica can lead."""
    if None in obstacles.values():
        return OfflineReason(OfflineCause.UNKNOWN, tuple(sorted(obstacles)))
    cause = next(cause for cause in OfflineCause if cause in obstacles.values())
    return OfflineReason(cause, tuple(sorted(broker for broker in obstacles if obstacles[broker] is cause)))


def _without_complete_replica(facts: Facts, place: Placed, registered: tuple[int, ...]) -> OfflineReason:
    if not registered:
        return OfflineReason(OfflineCause.ALL_BROKERS_UNREGISTERED, tuple(sorted(place.replicas)))
    if unavailable := tuple(broker for broker in registered if _obstacle(facts, place, broker) is not None):
        return OfflineReason(OfflineCause.SURVIVOR_UNAVAILABLE, unavailable)

    statuses = [status_of(facts, place, broker) for broker in registered]
    are_empty = all(status is not None and status.extent is not None and not status.extent.end for status in statuses)
    is_all_lost = are_empty or len(place.replicas) == 1
    return OfflineReason(OfflineCause.ALL_DISKS_LOST if is_all_lost else OfflineCause.DISK_LOST)


def _among(brokers: Collection[int], wanted: Collection[int]) -> tuple[int, ...]:
    return tuple(sorted(broker for broker in brokers if broker in wanted))
