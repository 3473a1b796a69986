"""Elects partition leaders, and maintains the ISR and the eligible leader replicas, as brokers fail and rejoin.

- A leader is elected from the ISR, or else from the eligible leader replicas (ELR, KIP-966). Otherwise the partition is
  offline. Only `unclean.leader.election.enable` allows another replica, which is then marked as recovering. The event
  and load topics also elect such a leader once no replica is eligible, because waiting would recover nothing.
  These automatic elections take the first usable replica, but one on a new disk last.
- The ISR contains the replicas that have all committed records, and shrinks when a member is fenced. A member that
  leaves an ISR below min.insync.replicas stays eligible, because the high watermark then stops advancing (strict min
  ISR). Once the ISR is large enough again, the ELR is cleared.
- If a new partition's ISR is below that minimum, all its other replicas are eligible, because it has no committed
  records yet (`topic_changes.py`).
- If the last member is fenced, the partition has no leader and an empty ISR, and that member stays eligible.
- A broker that rejoins with a new disk has lost its records, so it is neither in sync nor eligible. The same applies to
  a replica that reports its own data loss (`isr_changes.py`), until the leader adds it to the ISR again.
- If the last candidate reports a loss, it becomes the *last known ELR*. It is eligible again once it has been repaired,
  or an operator has accepted its loss.
- A replica that cannot be opened is not in sync and cannot lead, but stays eligible, because it may have all records.
- A reassignment completes with the first change after which the target replicas are sufficient (`image.Move`). Removing
  a replica bumps the leader epoch, so that no broker treats it as a replica any longer.
- A diskless topic has its records in the object store, and its replicas are only candidates for leadership. All live
  ones are in the ISR, and a reassignment completes immediately. If no candidate is alive, another broker replaces one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final
from uuid import UUID

from sprawl.base.config.topics import default_min_isr
from sprawl.cluster.metadata.image import (
    EVENTS_TOPIC,
    LOAD_TOPIC,
    BrokerImage,
    MetadataImage,
    Move,
    PartitionImage,
    TopicImage,
)
from sprawl.cluster.metadata.machines import colocated_brokers
from sprawl.cluster.metadata.records import (
    NO_LEADER,
    MetadataRecord,
    PartitionChangeRecord,
)
from sprawl_protocol.primitives import NO_ID

_UNCHANGED: Final = PartitionChangeRecord()
_EXPENDABLE_TOPICS: Final = (EVENTS_TOPIC, LOAD_TOPIC)
MIN_ISR_AFTER_DEMOTION: Final = 2
Active = Callable[[int], bool]


@dataclass(frozen=True, slots=True)
class LeadershipRules:
    """The settings of a topic that affect leader election."""

    min_insync_replicas: int | None
    """None if it is not set, so that it follows the number of replicas."""
    unclean_elections: bool
    diskless_hosts: tuple[int, ...] | None = None
    """The brokers that can lead a diskless topic, alive or not. None for a topic with replicas on disks."""
    slow: frozenset[int] = frozenset()
    """Demoted brokers (`demotion.py`). They lead last, and a move waits for them only if its ISR needs them."""
    held: Callable[[int], Sequence[int]] | None = field(default=None, compare=False)
    """Returns the replicas of a partition that a move must not remove yet (`metadata/replica_holds.py`)."""
    has_new_disk: Callable[[PartitionImage, int], bool] = field(default=lambda *_: False, compare=False)
    """Returns True for a replica that has not been in sync since its disk was replaced."""

    def min_isr(self, replicas: Sequence[int]) -> int:
        """Returns min.insync.replicas, but at most the number of replicas."""
        return min(self.min_insync_replicas or default_min_isr(len(replicas)), len(replicas))


RulesOf = Callable[[TopicImage], LeadershipRules]


@dataclass(frozen=True, slots=True)
class _LeaderChoice:
    """An elected leader, with the resulting ISR and ELR."""

    leader: int
    in_sync: tuple[int, ...]
    eligible: tuple[int, ...]
    recovering: bool = False
    """True after an unclean election."""


def partition_change(
    topic: TopicImage,
    partition: PartitionImage,
    rules: LeadershipRules,
    active: Active,
    *,
    isr: Iterable[int] | None = None,
    move: Move | None = None,
    without: Collection[int] = (),
    prefer_first: bool = False,
    unclean: bool | None = None,
    last_choice: Collection[int] = (),
) -> PartitionChangeRecord | None:
    """Returns the record that updates a partition's leader, ISR, ELR and replicas, or None if nothing changes.

    `isr`: the set that the leader asks for. `move`: new replicas. `without`: replicas that lost their disks.
    `prefer_first`: let the first replica lead if it may. `unclean`: overrides the topic's rule. `last_choice`: replicas
    that become the leader only if no other replica can.
    """
    move = move or Move.of(partition)
    if rules.diskless_hosts is not None:
        hosts = rules.diskless_hosts
        return _diskless_partition_change(topic, partition, move, hosts, active, last_choice, prefer_first=prefer_first)
    caught_up = () if isr is None else tuple(isr)
    replaced = without
    without = {*without, *set(partition.lost).difference(caught_up)}
    if offline := set(partition.offline).difference(caught_up):
        active = _active_without(offline, active)
    usable = _active_without(without, active)
    in_sync = tuple(filter(usable, partition.isr if isr is None else caught_up))
    required = rules.min_isr(move.target)
    if any(replica in rules.slow and active(replica) for replica in move.target):
        required = max(required, MIN_ISR_AFTER_DEMOTION)
    move = move.settled(_among(in_sync, move.replicas), _active_without(rules.slow, active), required)
    if rules.held is not None and move.replicas != partition.replicas:
        move = move.keeping(_among(partition.replicas, rules.held(partition.index)))
    in_sync = _among(in_sync, move.replicas)
    # As on the leader, a replica that is being added does not raise the minimum.
    min_isr = rules.min_isr(move.original)
    eligible = _eligible_leader_replicas(partition, min_isr, in_sync, move.replicas, without)
    ranked = _ranked(_ranked(move.replicas, last_choice), rules.slow)
    leader = _choose_leader(partition, ranked, in_sync, eligible, active, prefer_first=prefer_first)
    if unclean is None:
        unclean = rules.unclean_elections or (topic.name in _EXPENDABLE_TOPICS and not eligible)
    if leader != NO_LEADER:
        election = _clean_election(leader, in_sync, eligible, min_isr)
    elif unclean and any(map(usable, move.replicas)):
        leader = min(filter(usable, move.replicas), key=lambda replica: rules.has_new_disk(partition, replica))
        election = _LeaderChoice(leader, (leader,), (), recovering=True)
    else:
        election = _LeaderChoice(NO_LEADER, in_sync, eligible)

    record = _differences(partition, election, move)
    last_known = _among(_last_known_elr(partition, election, replaced), move.replicas)
    if last_known != partition.last_known_elr:
        record.last_known_elr = list(last_known)
    return _with_partition_id(record, topic, partition)


def _last_known_elr(partition: PartitionImage, election: _LeaderChoice, replaced: Collection[int]) -> tuple[int, ...]:
    """Returns the damaged replica that was the last candidate for leadership, unless its disk was `replaced`."""
    if election.in_sync or election.eligible:
        return ()
    former = (*partition.isr, *partition.eligible_leader_replicas) or partition.last_known_elr
    return tuple(replica for replica in former if replica in partition.lost and replica not in replaced)


def _among(brokers: Iterable[int], replicas: Collection[int]) -> tuple[int, ...]:
    return tuple(broker for broker in brokers if broker in replicas)


def _ranked(replicas: tuple[int, ...], last_choice: Collection[int]) -> tuple[int, ...]:
    return tuple(sorted(replicas, key=lambda replica: replica in last_choice)) if last_choice else replicas


def _clean_election(leader: int, in_sync: tuple[int, ...], eligible: tuple[int, ...], min_isr: int) -> _LeaderChoice:
    """Returns the ISR and ELR after a clean election. A leader from the ELR starts a new ISR."""
    if leader in in_sync:
        return _LeaderChoice(leader, in_sync, eligible)
    others = tuple(replica for replica in eligible if replica != leader)
    return _LeaderChoice(leader, (leader,), others if min_isr > 1 else ())


def _differences(partition: PartitionImage, election: _LeaderChoice, move: Move) -> PartitionChangeRecord:
    """Returns a record with the fields that the election and the move change."""
    record = PartitionChangeRecord()
    if election.leader != partition.leader or not set(partition.replicas) <= set(move.replicas):
        record.leader = election.leader
    if election.in_sync != partition.isr:
        record.isr = list(election.in_sync)
    if election.eligible != partition.eligible_leader_replicas:
        record.eligible_leader_replicas = list(election.eligible)
    _add_move(record, partition, move)
    if election.recovering != partition.recovering and (election.recovering or election.leader == partition.leader):
        record.leader_recovery_state = int(election.recovering)
    return record


def _diskless_partition_change(
    topic: TopicImage,
    partition: PartitionImage,
    move: Move,
    hosts: Sequence[int],
    active: Active,
    last_choice: Collection[int],
    *,
    prefer_first: bool,
) -> PartitionChangeRecord | None:
    """Returns the result of `partition_change` for a diskless topic."""
    alive = [replica for replica in hosts if active(replica)]
    members = move.target
    if alive and not set(members) & set(alive):
        members = (alive[partition.index % len(alive)], *members[1:])
    in_sync = tuple(replica for replica in members if replica in alive)
    first = next(iter(_ranked(in_sync, last_choice)), NO_LEADER)
    leader = partition.leader if partition.leader in in_sync and not prefer_first else first
    record = PartitionChangeRecord()
    if leader != partition.leader:
        record.leader = leader
    if in_sync != partition.isr:
        record.isr = list(in_sync)
    if partition.eligible_leader_replicas:
        record.eligible_leader_replicas = []
    _add_move(record, partition, Move(members))
    return _with_partition_id(record, topic, partition)


def _with_partition_id(
    record: PartitionChangeRecord, topic: TopicImage, partition: PartitionImage
) -> PartitionChangeRecord | None:
    """Sets the record's topic and partition IDs. Returns None if the record changes nothing."""
    if record == _UNCHANGED:
        return None
    record.topic_id, record.partition_id = topic.id, partition.index
    return record


def _add_move(record: PartitionChangeRecord, partition: PartitionImage, move: Move) -> None:
    if move.replicas != partition.replicas:
        record.replicas = list(move.replicas)
        directories = dict(zip(partition.replicas, partition.directories, strict=False))
        record.directories = [directories.get(replica, NO_ID) for replica in move.replicas]
    if move.adding != partition.adding_replicas:
        record.adding_replicas = list(move.adding)
    if move.removing != partition.removing_replicas:
        record.removing_replicas = list(move.removing)


def _eligible_leader_replicas(
    partition: PartitionImage,
    min_isr: int,
    in_sync: tuple[int, ...],
    members: tuple[int, ...],
    without: Collection[int],
) -> tuple[int, ...]:
    if len(in_sync) >= min_isr:
        return ()
    candidates = (*partition.eligible_leader_replicas, *partition.isr)
    return tuple(
        dict.fromkeys(
            replica
            for replica in candidates
            if replica in members and replica not in in_sync and replica not in without
        )
    )


def _choose_leader(
    partition: PartitionImage,
    members: tuple[int, ...],
    in_sync: tuple[int, ...],
    eligible: tuple[int, ...],
    active: Active,
    *,
    prefer_first: bool,
) -> int:
    if partition.leader in in_sync and not prefer_first:
        return partition.leader
    for candidates in (in_sync, eligible):
        for replica in members:
            if replica in candidates and active(replica):
                return replica
    return NO_LEADER


def _active_without(excluded: Collection[int], active: Active) -> Active:
    return lambda broker_id: broker_id not in excluded and active(broker_id)


def all_partitions(image: MetadataImage) -> Iterable[tuple[TopicImage, PartitionImage]]:
    return ((topic, partition) for topic in image.topics.values() for partition in topic.partitions)


def is_active(image: MetadataImage, excluded: int = NO_LEADER) -> Active:
    """Returns a predicate for the brokers that may lead. The `excluded` broker may not, because it is about to stop."""

    def active(broker_id: int) -> bool:
        broker = image.brokers.get(broker_id)
        return broker_id != excluded and broker is not None and broker.active

    return active


def handle_broker_inactive(
    image: MetadataImage, broker_id: int, rules_of: RulesOf, maximum: int | None = None
) -> list[MetadataRecord]:
    """Moves leadership away from a broker that is fenced or shutting down, and removes it from ISRs.

    Brokers on other hosts are preferred, because those on the same host may stop next, or have lost power with it.
    Returns at most `maximum` records. The rest follows with the next call.
    """
    active = is_active(image, broker_id)
    same_host = colocated_brokers(image, broker_id)
    changes = (
        partition_change(topic, partition, rules_of(topic), active, last_choice=same_host)
        for topic, partition in all_partitions(image)
        if partition.leader == broker_id or broker_id in partition.isr
    )
    return list(islice(filter(None, changes), maximum))


def handle_disk_replaced(image: MetadataImage, broker_id: int, rules_of: RulesOf) -> list[MetadataRecord]:
    """Removes a broker that rejoined with a new disk from all ISRs and ELRs, even where it was the last member."""
    active = is_active(image, broker_id)
    changes = (
        partition_change(topic, partition, rules_of(topic), active, without=(broker_id,))
        for topic, partition in all_partitions(image)
        if broker_id in partition.replicas
    )
    return list(filter(None, changes))


def handle_broker_returned(
    image: MetadataImage, broker_id: int, directories: Collection[UUID], rules_of: RulesOf
) -> list[MetadataRecord]:
    """Treats the disk of a broker that was unregistered as new, except for replicas recorded in its `directories`."""
    active = is_active(image, broker_id)
    changes = (
        partition_change(topic, partition, rules_of(topic), active, without=(broker_id,))
        for topic, partition in all_partitions(image)
        if broker_id in partition.replicas and partition.directory_of(broker_id) not in (NO_ID, *directories)
    )
    return list(filter(None, changes))


def handle_broker_unfenced(
    image: MetadataImage, broker: BrokerImage, rules_of: RulesOf, maximum: int | None = None
) -> list[MetadataRecord]:
    """Elects an unfenced broker for offline partitions, each in a new leader epoch.

    It also joins the ISRs of diskless topics. `maximum`: as in `handle_broker_inactive`.
    """
    active = is_active(image)

    def now_active(broker_id: int) -> bool:
        return broker_id == broker.id or active(broker_id)

    records: list[MetadataRecord] = []
    for topic, partition in all_partitions(image):
        if len(records) == maximum:
            break
        leaderless, is_replica = partition.leader == NO_LEADER, broker.id in partition.replicas
        if not leaderless and (not is_replica or broker.id in partition.isr):
            continue
        rules = rules_of(topic)
        if rules.diskless_hosts is not None or (leaderless and is_replica):
            record = partition_change(topic, partition, rules, now_active)
            if record is not None:
                records.append(record)
    return records


def rules_changed(image: MetadataImage, before: RulesOf, now: RulesOf) -> list[MetadataRecord]:
    """Applies changed leadership rules to the partitions of their topics."""
    return reconcile_partitions(image, (topic for topic in image.topics.values() if now(topic) != before(topic)), now)


def reconcile_partitions(image: MetadataImage, topics: Iterable[TopicImage], rules_of: RulesOf) -> list[MetadataRecord]:
    """Applies the current leadership rules to partitions that are offline or have an ELR.

    Replicas stop being eligible if enough others are in sync, because those may commit without them. A partition
    without a leader may get one.
    """
    active = is_active(image)
    changes = (
        partition_change(topic, partition, rules_of(topic), active)
        for topic in topics
        for partition in topic.partitions
        if partition.eligible_leader_replicas or partition.leader == NO_LEADER
    )
    return list(filter(None, changes))


def has_transferable_leadership(image: MetadataImage, broker_id: int) -> bool:
    is_other_active = is_active(image, excluded=broker_id)
    return any(
        partition.leader == broker_id and any(map(is_other_active, partition.isr))
        for _, partition in all_partitions(image)
    )
