"""Derives events from the metadata log: fencing, leader changes, damaged and repaired replicas, voters and drains.

It takes one committed batch with the images and voters before and after it, and does no I/O. Every broker derives the
same events from the same batch, so the next controller can take over. Reasons are limited to what the metadata shows,
which does not distinguish an operator's request from an automatic action.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from sprawl.cluster.controller.brokers import WEIGHT, weight_of
from sprawl.cluster.controller.demotion import demotions
from sprawl.cluster.metadata.image import BrokerImage, ConfigKind, MetadataImage, PartitionImage
from sprawl.cluster.metadata.machines import machine_of
from sprawl.cluster.metadata.records import (
    NO_CHANGE,
    NO_LEADER,
    BrokerRegistrationChangeRecord,
    ConfigRecord,
    FenceBrokerRecord,
    MetadataRecord,
    PartitionChangeRecord,
    RegisterBrokerRecord,
    RemoveTopicRecord,
    UnfenceBrokerRecord,
    UnregisterBrokerRecord,
)
from sprawl.cluster.metadata.voters import ReplicaKey
from sprawl.cluster.raft.history import Step

_MAX_NAMED: Final = 1000
"""Limit of partitions listed in one event."""
FORMING: Final = frozenset({"unfenced", "restarted", "voter-added", "voter-removed"})
"""Kinds of events that also occur while a cluster forms, or when a single node starts."""


@dataclass(frozen=True, slots=True)
class MetadataEvent:
    kind: str
    subject: str
    reason: str
    more: Mapping[str, Any] = field(default_factory=dict)


def events_of(step: Step, weight: float = 1.0) -> Iterator[MetadataEvent]:
    """Yields the events of a batch. `weight` is the default for nodes without a setting."""
    changes: list[PartitionChangeRecord] = []
    others: list[MetadataRecord] = []
    for record in step.batch.records:  # a failed node causes tens of thousands, most of which only shrink an ISR
        if not isinstance(record, PartitionChangeRecord):
            others.append(record)
        elif record.leader != NO_CHANGE or record.directories is not None or record.replicas is not None:
            changes.append(record)
    yield from _of_brokers(step, others)
    yield from _of_partitions(step, changes)
    yield from _of_drains(step, changes, others, weight)
    yield from _of_voters(step)


# -- nodes ------------------------------------------------------------------------------------------------------------


def _of_brokers(step: Step, records: Iterable[MetadataRecord]) -> Iterator[MetadataEvent]:
    for broker_id in sorted({_broker_in(record) for record in records} - {NO_LEADER}):
        before, after = step.before.brokers.get(broker_id), step.after.brokers.get(broker_id)
        subject, more = f"node {broker_id}", {"broker": broker_id}
        if before is None:
            continue  # a new node has no events yet
        if after is None:
            yield MetadataEvent("unregistered", subject, "no longer a member of the cluster", more)
            continue
        if after.incarnation != before.incarnation and not before.fenced:
            yield MetadataEvent("restarted", subject, _why_gone(before, after), more)
        elif after.fenced and not before.fenced:
            reason = "controlled shutdown" if before.shutting_down else "its process exited, or its session expired"
            yield MetadataEvent("fenced", subject, reason, more)
        if before.fenced and not after.fenced:
            yield MetadataEvent("unfenced", subject, "sends heartbeats, and has caught up with the metadata", more)
        if after.shutting_down and not before.shutting_down:
            yield MetadataEvent(
                "leaving", subject, "controlled shutdown requested: its partitions get new leaders", more
            )


def _broker_in(record: MetadataRecord) -> int:
    match record:
        case RegisterBrokerRecord() | UnregisterBrokerRecord() | BrokerRegistrationChangeRecord():
            return record.broker_id
        case FenceBrokerRecord() | UnfenceBrokerRecord():
            return record.id
    return NO_LEADER


def _why_gone(before: BrokerImage | None, after: BrokerImage | None) -> str:
    """Returns the reason why a node cannot continue to lead or vote; empty if it can."""
    if after is None:
        return "no longer registered"
    if before is not None and before.incarnation != after.incarnation:
        return "restarted" + ("" if before.directories == after.directories else " with another disk")
    if after.fenced:
        return "fenced"
    return "shutting down" if after.shutting_down else ""


# -- partitions -------------------------------------------------------------------------------------------------------


def _of_partitions(step: Step, changes: Iterable[PartitionChangeRecord]) -> Iterator[MetadataEvent]:
    """Yields one event for all partitions with the same change and reason."""
    alike: dict[tuple[str, str, int, int], dict[str, list[int]]] = {}
    for topic_id, index in dict.fromkeys((change.topic_id, change.partition_id) for change in changes):
        topic = step.after.topics_by_id.get(topic_id)
        before, after = step.before.partition(topic_id, index), step.after.partition(topic_id, index)
        if topic is None or before is None or after is None:
            continue
        for what in _of_partition(step, before, after):
            alike.setdefault(what, {}).setdefault(topic.name, []).append(index)
    for (kind, reason, first, second), partitions in alike.items():
        count = sum(map(len, partitions.values()))
        name, indices = next(iter(partitions.items()))
        subject = f"{name}-{indices[0]}" if count == 1 else f"{count} partitions"
        nodes = {"before": first, "after": second} if kind == "leader" else {"broker": first}
        yield MetadataEvent(kind, subject, reason, {**nodes, "partitions": _some(partitions)})


def _some(partitions: Mapping[str, list[int]]) -> dict[str, list[int]]:
    named: dict[str, list[int]] = {}
    room = _MAX_NAMED
    for name, indices in partitions.items():
        if room <= 0:
            break
        named[name] = indices[:room]
        room -= len(named[name])
    return named


def _of_partition(step: Step, before: PartitionImage, after: PartitionImage) -> Iterator[tuple[str, str, int, int]]:
    """Yields kind, reason and the affected nodes."""
    if after.leader != before.leader:
        yield "leader", _why_elected(step, before, after), before.leader, after.leader
    if after.directories is before.directories and after.replicas is before.replicas:
        return  # the common case, and one batch may have thousands of changes
    for replica in sorted(set(after.lost) - set(before.lost)):
        yield "damaged", f"broker {replica} reports that its replica is damaged or missing", replica, NO_LEADER
    for replica in sorted(set(after.offline) - set(before.offline)):
        yield "damaged", f"broker {replica} cannot open its replica", replica, NO_LEADER
    for replica in sorted(set(before.offline) - {*after.offline, *after.lost}):
        if replica in after.replicas:
            yield "repaired", "its log is open again", replica, NO_LEADER
    for replica in sorted(set(before.lost) - set(after.lost)):
        if replica in after.replicas:
            source = "caught up with the leader" if before.isr else "repaired, or an operator accepted its loss"
            yield "repaired", f"replica on broker {replica}: {source}", replica, NO_LEADER


def _why_elected(step: Step, before: PartitionImage, after: PartitionImage) -> str:
    old, new = before.leader, after.leader
    if after.recovering and not before.recovering:
        return "unclean election: no in-sync replica is online, so records may be lost"
    if new in before.lost and old == NO_LEADER:
        return f"the replica on broker {new} was repaired, or an operator accepted its loss"
    if old == NO_LEADER:
        return f"broker {new} rejoined, and its replica was eligible to lead"
    gone = _why_gone(step.before.brokers.get(old), step.after.brokers.get(old))
    if gone:
        return f"leader broker {old}: {gone}" + ("" if new != NO_LEADER else "; no other replica can lead")
    if old in after.lost:
        return f"leader broker {old}: replica damaged"
    if old in after.offline:
        return f"leader broker {old}: replica cannot be opened"
    if old not in after.replicas or old in after.removing_replicas:
        return "partition moved"
    if reason := demotions(step.after).get(old):
        return f"leader broker {old}: {reason.text}"
    if new == after.replicas[0]:
        return "preferred leader election"
    return "another replica was elected"


# -- drains -----------------------------------------------------------------------------------------------------------


def _of_drains(
    step: Step, changes: Iterable[PartitionChangeRecord], others: Iterable[MetadataRecord], weight: float
) -> Iterator[MetadataEvent]:
    before, after = step.before, step.after
    weighed = any(
        isinstance(change, ConfigRecord) and change.resource_type == ConfigKind.BROKER and change.name == WEIGHT
        for change in others
    )
    left = {id_ for change in (*changes, *others) for id_ in _who_left(before, change)}
    for broker_id in sorted(after.brokers):
        if not weighed and broker_id not in left:
            continue
        subject, more = f"node {broker_id}", {"broker": broker_id}
        was, is_now = (weight_of(image, broker_id, weight) == 0 for image in (before, after))
        if is_now and not was:
            yield MetadataEvent("drain-begun", subject, "weight set to 0", more)
        if was and not is_now:
            yield MetadataEvent("drain-ended", subject, "weight is no longer 0", more)
        if is_now and not _holds(after, broker_id) and (not was or _holds(before, broker_id)):
            yield MetadataEvent("drained", subject, "all its replicas are on other brokers", more)


def _who_left(before: MetadataImage, record: MetadataRecord) -> set[int]:
    if isinstance(record, RemoveTopicRecord):
        topic = before.topics_by_id.get(record.topic_id)
        return set() if topic is None else {id_ for partition in topic.partitions for id_ in partition.replicas}
    if not isinstance(record, PartitionChangeRecord) or record.replicas is None:
        return set()
    partition = before.partition(record.topic_id, record.partition_id)
    return set() if partition is None else set(partition.replicas) - set(record.replicas)


def _holds(image: MetadataImage, broker_id: int) -> bool:
    return any(broker_id in partition.replicas for topic in image.topics.values() for partition in topic.partitions)


# -- voters -----------------------------------------------------------------------------------------------------------


def _of_voters(step: Step) -> Iterator[MetadataEvent]:
    before, after = step.voters_before, step.voters_after
    if not len(before) or before.keys == after.keys:
        return  # the cluster was just founded, or this node just learned of the voters
    brokers = step.after.brokers
    away = [key.node_id for key in sorted(before.keys) if _why_lost(brokers, key)]
    for key in sorted(after.keys - before.keys):
        reason = f"replaces broker {away[0]}: {_why_lost(brokers, _key(before.keys, away[0]))}" if away else ""
        yield _voter("voter-added", key, reason or "caught up with the metadata", after.ids)
    for key in sorted(before.keys - after.keys):
        yield _voter("voter-removed", key, _why_lost(brokers, key) or _why_spare(brokers, key, after.ids), after.ids)


def _voter(kind: str, key: ReplicaKey, reason: str, voters: list[int]) -> MetadataEvent:
    more = {"broker": key.node_id, "directory": str(key.directory_id), "voters": voters}
    return MetadataEvent(kind, f"node {key.node_id}", reason, more)


def _key(keys: Iterable[ReplicaKey], node_id: int) -> ReplicaKey:
    return next(key for key in keys if key.node_id == node_id)


def _why_spare(brokers: Mapping[int, BrokerImage], key: ReplicaKey, voters: Iterable[int]) -> str:
    own = machine_of(brokers[key.node_id])
    machines = {machine_of(brokers[voter]) for voter in voters if voter in brokers}
    racks = {machine.rack for machine in machines}
    if own in machines and len(machines) > 1:
        return "shares a host with another voter"
    return "shares a rack with another voter" if own.rack in racks and len(racks) > 1 else "more voters than needed"


def _why_lost(brokers: Mapping[int, BrokerImage], key: ReplicaKey) -> str:
    broker = brokers.get(key.node_id)
    if broker is None:
        return "not registered"
    if broker.directories and broker.directories[0] != key.directory_id:
        return "rejoined with a different disk"
    return "fenced" if broker.fenced else ""
