"""Decides which replicas to reassign when a broker fails, is drained or joins.

It takes a metadata image and the time in seconds, and returns actions with their reasons, which `healing_service.py`
executes.

- A broker that has been fenced for the grace period counts as lost, and its replicas are rebuilt elsewhere.
- A reassignment to a lost broker is cancelled, because it would never finish and would block others.
- A broker with weight 0 is drained: its replicas are copied to other brokers, and then removed.
- A new broker in a cluster with topics receives its share in steps, while all replicas are in sync. The step is stored
  as a broker setting (`sprawl.weight.ramp`), so the next controller resumes from it.
- Replicas that needlessly share a host or a rack are spread whenever a broker joins or rejoins, and by each new
  controller. This happens if they were placed while other hosts were offline or demoted for a slow disk.
- Internal topics get as many replicas as the brokers allow, and two of three must be in sync.
- Topics that await more replicas get them as brokers join (`cluster/controller/wanted_replicas.py`).

Nothing else here moves replicas, so manual assignments last until one of these cases applies. Only a few partitions
move concurrently. The DHT selects the targets (`cluster/dht/dht.py`), skipping brokers whose disks are full or slow.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final
from uuid import UUID

from sprawl.base.config.definitions import text_of
from sprawl.base.config.topics import MIN_IN_SYNC
from sprawl.broker.internal_topics.replication import OWN_REPLICAS, best_homes, fit_replicas, min_in_sync
from sprawl.cluster.controller.brokers import (
    FULL_WEIGHT_PERCENT,
    RAMP,
    RAMP_STEP_PERCENT,
    numeric_broker_setting,
    weight_of,
)
from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.controller.elections import Reassignment
from sprawl.cluster.controller.leadership import all_partitions
from sprawl.cluster.controller.survivors import recovered_nodes
from sprawl.cluster.controller.topic_changes import placeable
from sprawl.cluster.controller.wanted_replicas import (
    ENTRIES_PER_COMMIT,
    Shortage,
    WantedReplicas,
    all_wanted,
    machine_of,
)
from sprawl.cluster.dht import dht
from sprawl.cluster.metadata.image import (
    CLUSTER_WIDE,
    BrokerImage,
    ConfigKind,
    MetadataImage,
    Move,
    PartitionImage,
    TopicImage,
)
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.records import NO_LEADER
from sprawl_protocol.errors import ApiError, ErrorCode

Label = Callable[[BrokerImage], str]
_GROWTH_REASONS: Final = {
    Shortage.RECOVERY: "had {} replicas before the cluster was recovered",
    Shortage.MACHINES: "should have {} replicas, and a host without one is available",
}


@dataclass(frozen=True, slots=True)
class MovePartition:
    reassignment: Reassignment
    before: tuple[int, ...]
    reason: str


@dataclass(frozen=True, slots=True)
class SetRamp:
    """Sets the percentage of its share that a node gets; None for the full share."""

    broker_id: int
    percent: int | None
    reason: str


@dataclass(frozen=True, slots=True)
class SetMinInSync:
    """Sets `min.insync.replicas` of a topic; None for the broker's default."""

    topic: str
    value: str | None


@dataclass(frozen=True, slots=True)
class EndGrowth:
    """Removes the growth targets of topics that have reached them, or were deleted."""

    notes: tuple[WantedReplicas, ...]


HealingAction = MovePartition | SetRamp | SetMinInSync | EndGrowth


class Healing:
    """The decisions of one controller, during its term."""

    def __init__(
        self,
        host_of: Label,
        *,
        grace: float,
        step: float,
        at_once: int,
        weight: float = 1.0,
        own_replicas: Callable[[str], int] = lambda _: OWN_REPLICAS,
        min_in_sync: int = 1,
        configured_topics: Collection[str] = (),
    ) -> None:
        """Configures healing for one controller term.

        `grace` and `step` are in seconds, and `at_once` limits concurrent reassignments. `weight` is the default for
        brokers without a configured weight. `own_replicas` maps an internal topic's name to its replication factor.
        `min_in_sync` is the default of `min.insync.replicas`, and `configured_topics` have a broker setting for it.
        """
        self._host_of = host_of
        self._grace = grace
        self._step = step
        self._at_once = at_once
        self._weight = weight
        self._own_replicas = own_replicas
        self._min_in_sync = min_in_sync
        self._configured_topics = configured_topics
        self._away: dict[int, float] = {}
        """Time since which this controller has seen a node fenced."""
        self._settled: MetadataImage | None = None
        """The image that required no further action, regardless of elapsed time."""
        self._stepped: dict[int, float] = {}
        self._spread_over: frozenset[tuple[int, int]] = frozenset()
        """Id and broker epoch of the nodes that could take replicas when no partition was left to spread."""

    def actions(self, image: MetadataImage, now: float, full: Collection[int] = ()) -> list[HealingAction]:
        """Returns the actions to take now. Nodes in `full` have no disk space for further replicas."""
        if image is self._settled:
            return []
        actions = self._placement(image, now, full)
        if over := tuple(islice((wanted for wanted in all_wanted(image) if wanted.is_over(image)), ENTRIES_PER_COMMIT)):
            self._settled = None
            actions.append(EndGrowth(over))
        return actions

    def _default_min_in_sync(self, image: MetadataImage) -> int:
        return int(image.config(ConfigKind.BROKER, CLUSTER_WIDE).get(MIN_IN_SYNC, self._min_in_sync))

    def _placement(self, image: MetadataImage, now: float, full: Collection[int]) -> list[HealingAction]:
        self._mark_away(image, now)
        if settings := list(self._own_settings(image)):
            return list(settings)
        partitions = {
            (topic.id, partition.index): partition
            for topic in image.topics.values()
            for partition in topic.partitions
            if partition.replicas
        }
        gone = {node_id for node_id, since in self._away.items() if now - since >= self._grace}
        if hopeless := list(_moves_to_gone_nodes(image, partitions, gone)):
            return list(hopeless)
        still = {key: partition for key, partition in partitions.items() if not Move.of(partition).under_way}
        moving = len(partitions) - len(still)
        if moving >= self._at_once:
            return []
        if own := self._own_topics(image, gone)[: self._at_once - moving]:
            return list(own)
        if growth := list(islice(self._growth(image, gone, full), self._at_once - moving)):
            return list(growth)
        leaving = gone | {broker for broker in image.brokers if self._weight_in(image, broker) == 0}
        leaving |= {
            replica for partition in partitions.values() for replica in partition.replicas
        } - image.brokers.keys()
        ramping = {broker for broker in image.brokers if RAMP in image.config(ConfigKind.BROKER, str(broker))} - leaving
        crowded = self._crowded(image, still, leaving, moving=moving > 0)
        if not leaving and not ramping and not crowded:
            if not moving and not self._away and not full:
                self._settled = image
            return []
        whole = all(len(partition.isr) == len(partition.replicas) for partition in still.values())
        spreading = {key for key in crowded if len(still[key].isr) == len(still[key].replicas)}
        if not leaving and not ramping and not spreading:
            return []
        maximum = self._at_once - moving
        slow = demoted_brokers(image)
        moves = self._moves(
            image, still, gone, leaving, ramping if whole else set(), spreading, {*full, *slow}, maximum
        )
        if moves or moving or not whole:
            return list(moves)
        return list(self._next_steps(image, ramping - slow, now))

    def _weight_in(self, image: MetadataImage, broker_id: int) -> float:
        return weight_of(image, broker_id, self._weight)

    def _mark_away(self, image: MetadataImage, now: float) -> None:
        fenced = {broker.id for broker in image.brokers.values() if broker.fenced}
        self._away = {node_id: self._away.get(node_id, now) for node_id in fenced}

    def _own_settings(self, image: MetadataImage) -> Iterator[SetMinInSync]:
        default = self._default_min_in_sync(image)
        for topic in image.topics.values():
            if topic.is_own:
                present = text_of(topic_settings(image, topic.name).min_insync_replicas)
                wanted = min_in_sync(topic, present, default, self._configured_topics)
                if wanted != present:
                    yield SetMinInSync(topic.name, wanted)

    def _own_topics(self, image: MetadataImage, gone: set[int]) -> list[MovePartition]:
        active = {broker.id for broker in image.brokers.values() if broker.active} - demoted_brokers(image)
        own = [topic for topic in image.topics.values() if topic.is_own]
        return [
            _move(image, move) for move in fit_replicas(own, self._candidates(image, gone), active, self._own_replicas)
        ]

    def _growth(self, image: MetadataImage, gone: set[int], full: Collection[int]) -> Iterator[MovePartition]:
        """Plans additional replicas. A surviving host gets no second replica, which would only fill its disk."""
        candidates = self._candidates(image, gone)
        unfit = {*full, *demoted_brokers(image)}
        fit = [
            node for node in candidates if node.weight > 0 and image.brokers[node.id].active and node.id not in unfit
        ]
        recovered = recovered_nodes(image)
        places: dict[Shortage, Mapping[int, Hashable]] = {
            Shortage.RECOVERY: {node: recovered if node in recovered else node for node in image.brokers},
            Shortage.MACHINES: {broker.id: machine_of(broker) for broker in image.brokers.values()},
        }
        held = Counter(node for _, partition in all_partitions(image) for node in partition.replicas)
        growing: set[tuple[UUID, int]] = set()  # a topic may have two growth targets
        for wanted in all_wanted(image):
            topic = image.topics_by_id.get(wanted.topic_id)
            if topic is None:
                continue
            for partition in topic.partitions:
                old, key = partition.replicas, (topic.id, partition.index)
                if Move.of(partition).under_way or partition.leader == NO_LEADER or key in growing:
                    continue
                if (new := _grown(old, wanted.count, places[wanted.shortage], candidates, fit, held)) != old:
                    growing.add(key)
                    # Rotate the preferred leader, because the first host would otherwise lead all partitions.
                    leader = sorted(new)[(topic.id.int + partition.index) % len(new)]
                    new = (leader, *(node for node in new if node != leader))
                    reason = _GROWTH_REASONS[wanted.shortage].format(wanted.count)
                    yield MovePartition(Reassignment(topic.name, partition.index, new), old, reason)

    def _crowded(
        self, image: MetadataImage, still: Mapping[tuple[UUID, int], PartitionImage], leaving: set[int], *, moving: bool
    ) -> set[tuple[UUID, int]]:
        """Returns the partitions to spread. Returns none once all were spread, until a node joins or returns."""
        absent = (
            leaving | demoted_brokers(image) | {broker.id for broker in image.brokers.values() if not broker.active}
        )
        homes = frozenset((broker.id, broker.epoch) for broker in image.brokers.values() if broker.id not in absent)
        self._spread_over &= homes
        if homes == self._spread_over:
            return set()
        assignments = {key: partition.replicas for key, partition in still.items()}
        crowded = dht.crowded(assignments, self._candidates(image, absent))
        if not crowded and not moving:
            self._spread_over = homes
        return crowded

    def _moves(
        self,
        image: MetadataImage,
        still: Mapping[tuple[UUID, int], PartitionImage],
        gone: set[int],
        leaving: set[int],
        ramping: set[int],
        spreading: set[tuple[UUID, int]],
        unfit: set[int],
        maximum: int,
    ) -> list[MovePartition]:
        """Proposes up to `maximum` reassignments among `still`, the partitions that are not moving yet.

        Brokers in `unfit` get no new replicas.
        """
        candidates = self._candidates(image, gone)
        roomy = [
            candidate
            for candidate in candidates
            if candidate.weight > 0 and image.brokers[candidate.id].active and candidate.id not in unfit
        ]
        held = Counter(node for partition in still.values() for node in partition.replicas) if unfit else Counter()
        actions: list[MovePartition] = []
        for move in dht.rebalance({key: partition.replicas for key, partition in still.items()}, candidates):
            came, went = set(move.new) - set(move.old), set(move.old) - set(move.new)
            if came & unfit:
                move = replace(move, new=_elsewhere(move.old, leaving, candidates, roomy, held))
                came = set(move.new) - set(move.old)
            wanted = bool(went & leaving or came & ramping) or (move.topic_id, move.partition) in spreading
            if not wanted or not came or not all(image.brokers[node_id].active for node_id in came):
                continue
            actions.append(_move(image, move))
            if len(actions) == maximum:
                break
        return actions

    def _candidates(self, image: MetadataImage, gone: set[int]) -> list[dht.Candidate]:
        present = (broker for broker in image.brokers.values() if broker.id not in gone)
        return [dht_candidate(image, broker, self._weight_in(image, broker.id), self._host_of) for broker in present]

    def _next_steps(self, image: MetadataImage, ramping: set[int], now: float) -> Iterable[SetRamp]:
        """Yields the next step for each node that has all replicas of its present step."""
        for node_id in sorted(ramping):
            since = self._stepped.setdefault(node_id, now)
            if now - since < self._step or not image.brokers[node_id].active:
                continue
            self._stepped[node_id] = now
            percent = int(numeric_broker_setting(image, node_id, RAMP, FULL_WEIGHT_PERCENT)) + RAMP_STEP_PERCENT
            if percent <= FULL_WEIGHT_PERCENT:
                yield SetRamp(node_id, percent, "caught up with the previous step")
            else:
                del self._stepped[node_id]
                yield SetRamp(node_id, None, "has its full share")


def _moves_to_gone_nodes(
    image: MetadataImage, partitions: Mapping[tuple[UUID, int], PartitionImage], gone: set[int]
) -> Iterator[MovePartition]:
    """Yields cancellations of reassignments to lost brokers. The original replicas stay, if one is in sync."""
    for (topic_id, index), partition in partitions.items():
        lost = [node for node in partition.adding_replicas if node in gone or node not in image.brokers]
        before = Move.of(partition).original
        if lost and not set(before).isdisjoint(partition.isr):
            reassignment = Reassignment(image.topics_by_id[topic_id].name, index, before)
            yield MovePartition(
                reassignment, partition.replicas, f"broker {lost[0]} left before its replica was in sync"
            )


def _grown(
    replicas: tuple[int, ...],
    count: int,
    places: Mapping[int, Hashable],
    candidates: list[dht.Candidate],
    fit: list[dht.Candidate],
    held: Counter[int],
) -> tuple[int, ...]:
    """Adds brokers from `fit` until there are `count` replicas, skipping locations that already have one."""
    while len(replicas) < count:
        taken = {places.get(node) for node in replicas}
        free = [node for node in fit if places[node.id] not in taken]
        if not free:
            break
        replicas += best_homes(free, [node for node in candidates if node.id in replicas], 1, held)
    return replicas


def _elsewhere(
    old: tuple[int, ...],
    leaving: set[int],
    candidates: list[dht.Candidate],
    roomy: list[dht.Candidate],
    held: Counter[int],
) -> tuple[int, ...]:
    """Replaces only the replicas on `leaving` nodes, by `roomy` nodes. Returns `old` if there are too few."""
    staying = tuple(replica for replica in old if replica not in leaving)
    free = [candidate for candidate in roomy if candidate.id not in old]
    present = [candidate for candidate in candidates if candidate.id in staying]
    new = staying + best_homes(free, present, len(old) - len(staying), held)
    return new if len(new) == len(old) else old


def dht_candidate(image: MetadataImage, broker: BrokerImage, weight: float, host_of: Label) -> dht.Candidate:
    ramp = numeric_broker_setting(image, broker.id, RAMP, FULL_WEIGHT_PERCENT) / FULL_WEIGHT_PERCENT
    return dht.Candidate(id=broker.id, weight=weight, host=host_of(broker), rack=broker.rack or "", ramp=ramp)


def _move(image: MetadataImage, move: dht.ReplicaMove) -> MovePartition:
    topic = image.topics_by_id[move.topic_id]
    return MovePartition(Reassignment(topic.name, move.partition, move.new), move.old, move.reason)


class RingPlacement:
    """Replica placement for the controller: converts brokers of the image into candidates of `cluster/dht/dht.py`.

    The replicas per broker are counted from the image, and updated by the changes since the previous image. A new topic
    therefore costs the same among 10 topics and among 10,000.
    """

    def __init__(self, image: Callable[[], MetadataImage], host_of: Label, weight_of: Callable[[int], float]) -> None:
        """Places replicas based on `image`, which includes all decisions so far.

        `host_of` returns a broker's host label.
        """
        self._image = image
        self._host_of = host_of
        self._weight_of = weight_of
        self._counted: MetadataImage | None = None
        self._replicas: Counter[int] = Counter()
        self._leaders: Counter[int] = Counter()

    def propose(
        self, topic_id: UUID, partitions: range, replication_factor: int, brokers: Sequence[BrokerImage]
    ) -> list[tuple[int, ...]]:
        """Chooses replicas for new partitions. Raises `ApiError` with INVALID_REPLICATION_FACTOR."""
        weighted = [broker for broker in brokers if self._weight_of(broker.id) > 0]
        fit = placeable(weighted if len(weighted) >= replication_factor else brokers, replication_factor)
        active = [broker for broker in fit if broker.active and self._weight_of(broker.id) > 0]
        image = self._image()
        slow = demoted_brokers(image)
        well = [broker for broker in active if broker.id not in slow]
        chosen = next((some for some in (well, active) if len(some) >= replication_factor), fit)
        candidates = [dht_candidate(image, broker, self._weight_of(broker.id), self._host_of) for broker in chosen]
        self._count(image)
        load = dht.Load(self._replicas, self._leaders)
        try:
            return dht.propose(topic_id, partitions, replication_factor, candidates, load)
        except dht.TooFewNodes as problem:
            raise ApiError(
                ErrorCode.INVALID_REPLICATION_FACTOR,
                f"Unable to replicate the partition {replication_factor} time(s): {problem}. "
                "Drained brokers do not count.",
            ) from problem

    def _count(self, image: MetadataImage) -> None:
        before: Mapping[str, TopicImage] = {} if self._counted is None else self._counted.topics
        for name in image.changed_topics(self._counted):
            if name in before:
                self._add(before[name], -1)
            if name in image.topics:
                self._add(image.topics[name], 1)
        self._counted = image

    def _add(self, topic: TopicImage, times: int) -> None:
        for partition in topic.partitions:
            for broker in partition.replicas:
                self._replicas[broker] += times
            if partition.replicas:
                self._leaders[partition.replicas[0]] += times
