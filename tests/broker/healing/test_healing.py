"""The healing loop acts only if a node is gone, drained or new."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from uuid import UUID

from sprawl.broker.healing.healing import Healing, MovePartition, SetRamp
from sprawl.cluster.controller import brokers, elections
from sprawl.cluster.controller.brokers import RAMP, WEIGHT, weight_of
from sprawl.cluster.controller.wanted_replicas import Shortage, WantedReplicas, all_wanted
from sprawl.cluster.metadata.addresses import HOST_LABEL, WEIGHT_LABEL
from sprawl.cluster.metadata.image import ConfigKind, ListenerImage, Move
from sprawl.cluster.metadata.records import PartitionRecord
from tests.broker.healing.world import GRACE, STEP, THREE, TOPIC, World, replace_fields, rules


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
