"""The healing loop acts only if a node is gone, drained or new."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from uuid import UUID

from sprawl.broker.healing.healing import EndGrowth, Healing, HealingAction, MovePartition, SetRamp
from sprawl.cluster.controller import brokers, elections
from sprawl.cluster.controller.brokers import RAMP, WEIGHT, weight_of
from sprawl.cluster.controller.isr_changes import IsrChange, alter_partition
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.controller.slow_disks import mark_slow
from sprawl.cluster.controller.wanted_replicas import Shortage, WantedReplicas, all_wanted
from sprawl.cluster.metadata.addresses import HOST_LABEL, WEIGHT_LABEL
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import REGISTERED
from sprawl.cluster.metadata.image import ConfigKind, ListenerImage, MetadataImage, Move
from sprawl.cluster.metadata.records import ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord
from tests.cluster.controller.test_decisions import FIRST, IMAGE

TOPIC = UUID(int=7)
GRACE, STEP = 600.0, 60.0


def rules(_: object) -> LeadershipRules:
    return LeadershipRules(1, unclean_elections=False)


class World:
    def __init__(self, nodes: int, replicas: Iterable[tuple[int, ...]], at_once: int = 100) -> None:
        self.image: MetadataImage = IMAGE
        self.now = 0.0
        self.healing = self.controller(at_once)
        for node in range(1, nodes + 1):
            self.join(node)
        self.then([TopicRecord(name="orders", topic_id=TOPIC)])
        for index, nodes_of in enumerate(replicas):
            record = PartitionRecord(partition_id=index, topic_id=TOPIC, replicas=list(nodes_of), isr=list(nodes_of))
            self.then([replace_fields(record, leader=nodes_of[0])])

    @staticmethod
    def controller(at_once: int = 100) -> Healing:
        return Healing(lambda broker: str(broker.id), grace=GRACE, step=STEP, at_once=at_once)

    def then(self, records: list[MetadataRecord]) -> None:
        self.image = apply(self.image, records, offset=self.image.offset + len(records))

    def join(self, node: int, *labels: ListenerImage) -> None:
        registration = replace(
            FIRST,
            id=node,
            incarnation=UUID(int=100 + node),
            directories=(UUID(int=200 + node),),
            listeners=(ListenerImage("PLAINTEXT", f"h{node}", 9092, 0), *labels),
            rack=None,
        )
        self.then(brokers.register(self.image, registration, rules))
        self.then(brokers.unfence(self.image, node, self.image.brokers[node].epoch, rules))

    def fence(self, node: int) -> None:
        self.then(brokers.fence(self.image, node, rules))

    def set(self, node: int, key: str, value: str | None) -> None:
        self.then([ConfigRecord(resource_type=ConfigKind.BROKER, resource_name=str(node), name=key, value=value)])

    def limp(self, *nodes: int) -> None:
        """Exactly these nodes have stepped aside from now on."""
        upgraded = {node: replace(broker, features=REGISTERED) for node, broker in self.image.brokers.items()}
        self.image = replace(self.image, brokers=upgraded)
        self.then(mark_slow(self.image, set(nodes), dict.fromkeys(nodes, 400.0)))

    def set_topic(self, topic: str, key: str, value: str | None) -> None:
        self.then([ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name=topic, name=key, value=value)])

    def step(self) -> list[HealingAction]:
        """Ask, do it, and let every copy catch up at once."""
        actions = self.healing.actions(self.image, self.now)
        for action in actions:
            match action:
                case MovePartition():
                    self.then(elections.reassign(self.image, action.reassignment, rules))
                    self.caught_up(action.reassignment.partition)
                case EndGrowth():
                    self.then([wanted.end() for wanted in action.notes])
                case SetRamp():
                    self.set(action.broker_id, RAMP, None if action.percent is None else str(action.percent))
        return actions

    def caught_up(self, index: int) -> None:
        partition = self.image.topics["orders"].partitions[index]
        members = [each for each in partition.replicas if self.image.brokers[each].active]
        isr = tuple((each, self.image.brokers[each].epoch) for each in members)
        change = IsrChange(TOPIC, index, partition.leader_epoch, partition.partition_epoch, isr)
        self.then(alter_partition(self.image, partition.leader, change, rules))

    def until_quiet(self) -> list[HealingAction]:
        done: list[HealingAction] = []
        for _ in range(100):
            actions = self.step()
            if not actions and self.now > 2000:
                return done
            done += actions
            self.now += STEP
        raise AssertionError("it never comes to rest")

    @property
    def held(self) -> Counter[int]:
        return Counter(each for partition in self.image.topics["orders"].partitions for each in partition.replicas)


def replace_fields(record: PartitionRecord, *, leader: int) -> PartitionRecord:
    record.leader = leader
    record.leader_epoch = record.partition_epoch = 0
    record.directories = [UUID(int=200 + each) for each in record.replicas]
    return record


THREE = [(1, 2, 3), (2, 3, 1), (3, 1, 2)] * 4


def test_healthy_cluster_gets_no_replica_moves() -> None:
    world = World(4, [(1, 2, 3)] * 12 + [(4, 1, 2)])
    assert world.until_quiet() == []


def test_a_node_that_is_away_is_awaited_and_then_replaced() -> None:
    world = World(4, [(1, 2, 3), (2, 3, 4), (3, 4, 1), (4, 1, 2)] * 3)
    world.fence(2)
    assert world.step() == []
    world.now = GRACE - 1
    assert world.step() == []
    world.now = GRACE
    actions = world.step()
    assert len(actions) == 9
    assert all(isinstance(action, MovePartition) and action.reason == "node left" for action in actions)
    assert world.held == Counter({1: 12, 3: 12, 4: 12})
    assert not any(Move.of(each).under_way for each in world.image.topics["orders"].partitions)


def test_a_node_that_comes_back_in_time_keeps_what_it_has() -> None:
    world = World(4, [(1, 2, 3), (2, 3, 4)] * 3)
    world.fence(2)
    world.step()
    world.then(brokers.unfence(world.image, 2, world.image.brokers[2].epoch, rules))
    world.now = GRACE + 1
    assert world.step() == []
    world.fence(2)
    world.now += GRACE - 1
    assert world.step() == [], "the grace begins anew"


def test_a_drained_node_is_emptied() -> None:
    world = World(4, [(1, 2, 3), (2, 3, 4), (3, 4, 1), (4, 1, 2)] * 3)
    world.set(3, WEIGHT, "0")
    world.until_quiet()
    assert world.held[3] == 0
    assert sum(world.held.values()) == 36


def test_a_node_has_the_weight_of_its_own_settings_until_the_cluster_sets_another() -> None:
    world = World(0, [])
    world.join(1, ListenerImage(WEIGHT_LABEL, "0.0", 0, 0))
    assert weight_of(world.image, 1, default=2.0) == 0, "whatever the controller's own is"
    world.set(1, WEIGHT, "0.5")
    world.set(1, RAMP, "100")
    assert weight_of(world.image, 1) == 0.5
    assert weight_of(World(1, []).image, 1, default=2.0) == 2.0


def test_drained_node_keeps_replicas_without_possible_target() -> None:
    world = World(3, THREE)
    world.set(3, WEIGHT, "0")
    assert world.until_quiet() == []


def test_replicas_go_to_disks_with_room() -> None:
    world = World(6, [(1, 2, 3)] * 6)
    world.set(3, WEIGHT, "0")
    moves = world.healing.actions(world.image, 0.0, full={4, 5})
    assert [each.reassignment.target for each in moves if isinstance(each, MovePartition)] == [(1, 2, 6)] * 6
    assert world.healing.actions(world.image, 1.0, full={4, 5, 6}) == []


def test_replicas_avoid_nodes_that_have_stepped_aside() -> None:
    world = World(6, [(1, 2, 3)] * 6)
    world.set(3, WEIGHT, "0")
    world.limp(4, 5)
    world.until_quiet()
    assert world.held == Counter({1: 6, 2: 6, 6: 6})


def test_a_new_node_that_has_stepped_aside_gets_its_share_when_it_returns() -> None:
    world = World(3, THREE)
    world.step()
    world.join(4)
    world.limp(4)
    assert world.until_quiet() == []
    world.limp()
    for _ in range(50):
        world.step()
        world.now += STEP
    assert world.held[4] == 9


def test_healing_respects_limit_of_concurrent_moves() -> None:
    world = World(4, [(1, 2, 3), (2, 3, 4), (3, 4, 1), (4, 1, 2)] * 3, at_once=2)
    world.set(3, WEIGHT, "0")
    first = world.healing.actions(world.image, 0.0)
    assert len(first) == 2
    for action in first:
        assert isinstance(action, MovePartition)
        world.then(elections.reassign(world.image, action.reassignment, rules))
    assert world.healing.actions(world.image, 1.0) == [], "while these are under way"


def test_a_new_node_is_given_its_share_in_steps() -> None:
    world = World(3, THREE)
    world.step()
    world.join(4)
    steps = []
    for _ in range(50):
        steps += [(action.percent, world.held[4]) for action in world.step() if isinstance(action, SetRamp)]
        world.now += STEP
    assert [percent for percent, _ in steps] == [50, 75, 100, None]
    shares = [share for _, share in steps]
    assert shares == sorted(shares), "more with every step"
    assert world.held[4] == 9, "its full share"
    assert weight_of(world.image, 4) == 1.0


def test_another_controller_goes_on_where_the_one_before_was() -> None:
    world = World(3, THREE)
    world.step()
    world.join(4)
    world.step()
    world.healing = world.controller()
    world.until_quiet()
    assert world.held[4] == 9


def test_a_new_node_waits_while_replicas_are_missing() -> None:
    world = World(3, THREE)
    world.step()
    world.fence(2)
    world.join(4)
    world.step()
    assert world.step() == []
    world.now += STEP
    assert world.step() == [], "nor does the step count as done"
    assert world.held[4] == 0


def test_a_move_to_a_node_that_leaves_meanwhile_does_not_hold_up_others() -> None:
    world = World(5, [(1, 2, 3)], at_once=1)
    world.set(3, WEIGHT, "0")
    (first,) = world.healing.actions(world.image, world.now)
    assert isinstance(first, MovePartition)
    world.then(elections.reassign(world.image, first.reassignment, rules))
    (coming,) = set(first.reassignment.target or ()) - {1, 2, 3}
    world.fence(coming)
    assert world.step() == [], "it may come back"
    world.now += GRACE
    world.until_quiet()
    assert world.held == Counter({1: 1, 2: 1, 9 - coming: 1})


def test_nodes_of_a_cluster_that_holds_nothing_yet_are_all_alike() -> None:
    world = World(4, [])
    assert list(world.image.configured(ConfigKind.BROKER)) == []


def on_machines(world: World) -> World:
    """Nodes 1 and 2 share a machine, as do 3 and 4, and 5 and 6."""
    world.healing = Healing(lambda broker: str((broker.id - 1) // 2), grace=GRACE, step=STEP, at_once=100)
    return world


def machines_of_replicas(world: World) -> set[int]:
    partitions = world.image.topics["orders"].partitions
    return {len({(node - 1) // 2 for node in partition.replicas}) for partition in partitions}


def test_replicas_that_share_a_machine_are_spread_by_a_new_controller() -> None:
    world = on_machines(World(6, [(1, 2, 3), (3, 4, 1)] * 6))
    world.until_quiet()
    assert machines_of_replicas(world) == {3}
    assert world.held[5] == world.held[6] == 6


def test_replicas_return_to_a_machine_that_was_given_up() -> None:
    world = on_machines(World(6, [(1, 3, 5), (2, 4, 6)] * 3))
    world.fence(5)
    world.fence(6)
    world.until_quiet()
    assert machines_of_replicas(world) == {2}
    for node in (5, 6):
        world.then(brokers.unfence(world.image, node, world.image.brokers[node].epoch, rules))
    world.until_quiet()
    assert machines_of_replicas(world) == {3}


def test_replicas_that_avoided_a_slow_machine_are_spread_when_it_is_well() -> None:
    world = on_machines(World(5, [(1, 3, 5), (2, 4, 5)]))
    assert world.step() == []
    world.limp(5)
    assert world.step() == []
    world.then(elections.reassign(world.image, elections.Reassignment("orders", 0, (1, 2, 3)), rules))
    world.caught_up(0)
    assert world.until_quiet() == []
    world.limp()
    world.until_quiet()
    assert machines_of_replicas(world) == {3}


def test_manual_placement_on_one_machine_stays_until_a_node_returns() -> None:
    world = on_machines(World(6, [(1, 3, 5), (2, 4, 6)]))
    assert world.step() == []
    world.then(elections.reassign(world.image, elections.Reassignment("orders", 0, (1, 2, 3)), rules))
    world.caught_up(0)
    assert world.until_quiet() == []
    world.fence(5)
    assert world.step() == []
    world.then(brokers.unfence(world.image, 5, world.image.brokers[5].epoch, rules))
    world.until_quiet()
    assert machines_of_replicas(world) == {3}


def test_a_stopping_node_hands_its_leaders_to_another_machine() -> None:
    world = World(0, [])
    for node, machine in enumerate("aab", 1):
        world.join(node, ListenerImage(HOST_LABEL, machine, 0, 0))
    record = PartitionRecord(partition_id=0, topic_id=TOPIC, replicas=[1, 2, 3], isr=[1, 2, 3])
    world.then([replace_fields(record, leader=1)])
    world.then(brokers.begin_shutdown(world.image, 1, world.image.brokers[1].epoch, rules))
    assert world.image.topics["orders"].partitions[0].leader == 3
    world.fence(3)
    assert world.image.topics["orders"].partitions[0].leader == 2


def test_growth_gives_each_machine_one_replica_until_an_operator_removes_one() -> None:
    world = World(4, [(1,)])
    nodes = world.image.brokers
    in_pairs = {node: replace(nodes[node], listeners=nodes[1 if node < 3 else 3].listeners) for node in nodes}
    world.image = replace(world.image, brokers=in_pairs)
    world.then([WantedReplicas(TOPIC, 3, Shortage.MACHINES).to_record()])
    world.until_quiet()
    assert sorted(world.image.topics["orders"].partitions[0].replicas) == [1, 3]
    assert any(all_wanted(world.image))
    world.then(elections.reassign(world.image, elections.Reassignment("orders", 0, (1,)), rules))
    assert world.until_quiet() == []


def test_notes_of_grown_and_purged_topics_end() -> None:
    world = World(4, [(1,)])
    world.then([WantedReplicas(topic, 3, why).to_record() for topic in (TOPIC, UUID(int=8)) for why in Shortage])
    assert sum(isinstance(action, MovePartition) for action in world.until_quiet()) == 1
    assert len(world.image.topics["orders"].partitions[0].replicas) == 3
    assert not any(all_wanted(world.image))


def test_growth_spreads_preferred_leaders() -> None:
    world = World(3, [(1,)] * 6)
    world.then([WantedReplicas(TOPIC, 3, Shortage.MACHINES).to_record()])
    world.until_quiet()
    assert Counter(part.replicas[0] for part in world.image.topics["orders"].partitions) == {1: 2, 2: 2, 3: 2}
