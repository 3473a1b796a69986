"""The topics that a cluster keeps for itself: as many replicas as they should have, or as there are nodes."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import MIN_IN_SYNC
from sprawl.broker.healing.healing import MovePartition, SetMinInSync
from sprawl.broker.internal_topics.replication import fit_replicas, min_in_sync, topics_with_configured_min_isr
from sprawl.cluster.controller.brokers import WEIGHT
from sprawl.cluster.dht.dht import Candidate
from sprawl.cluster.metadata.image import PartitionImage, TopicImage
from sprawl.cluster.metadata.records import PartitionRecord, TopicRecord
from tests.broker.healing.world import THREE, World, replace_fields

OWN = UUID(int=9)


def whole(index: int, replicas: tuple[int, ...]) -> PartitionImage:
    return PartitionImage(index, replicas[0], 0, 0, replicas, replicas)


def topic(*partitions: PartitionImage) -> TopicImage:
    return TopicImage("__consumer_offsets", OWN, partitions, internal=True)


def node(number: int, weight: float = 1.0, host: str = "", rack: str = "") -> Candidate:
    return Candidate(id=number, weight=weight, host=host or f"h{number}", rack=rack)


def after(found: TopicImage, *nodes: Candidate, away: int = 0, wanted: int = 3) -> dict[int, tuple[int, ...]]:
    """The new replicas of each partition that is to change."""
    active = {each.id for each in nodes} - {away}
    return {move.partition: move.new for move in fit_replicas([found], nodes, active, lambda _: wanted)}


def test_nodes_that_join_make_them_as_safe_as_they_should_be() -> None:
    alone = topic(*(whole(at, (1,)) for at in range(4)))
    assert after(alone, node(1)) == {}
    assert after(alone, node(1), node(2)) == dict.fromkeys(range(4), (1, 2))
    grown = after(alone, *map(node, range(1, 6)))
    assert all(len(set(each)) == 3 and each[0] == 1 for each in grown.values())
    assert Counter(one for each in grown.values() for one in each[1:]) == Counter({2: 2, 3: 2, 4: 2, 5: 2})
    assert after(alone, *map(node, range(1, 6)), wanted=1) == {}


def test_new_replicas_of_internal_topics_use_other_racks() -> None:
    nodes = node(1, rack="a"), node(2, rack="a"), node(3, host="h1", rack="b"), node(4, rack="b")
    assert after(topic(whole(0, (1,))), *nodes, wanted=2) == {0: (1, 4)}


def test_nothing_is_added_while_something_is_missing() -> None:
    lagging = replace(whole(0, (1, 2)), isr=(1,))
    assert after(topic(lagging), *map(node, (1, 2, 3))) == {}
    assert after(topic(whole(0, (1, 2))), *map(node, (1, 2, 3)), away=3) == {}, "it could not copy"


def test_a_drained_node_is_left_though_there_is_nowhere_else() -> None:
    full = topic(whole(0, (3, 1, 2)))
    assert after(full, node(1), node(2), node(3, weight=0)) == {0: (1, 2)}
    assert after(full, node(1), node(2), node(3, weight=0), node(4)) == {}, "it moves, as all others do"
    assert after(full, *map(node, (1, 2, 3)), away=3) == {}, "it may come back"
    assert after(topic(whole(0, (1,))), node(1, weight=0)) == {}, "the last one stays"


@pytest.mark.parametrize("name", ["__consumer_offsets", "_schemas"])
def test_topics_of_users_stay_as_they_were_made(name: str) -> None:
    world = World(3, THREE)
    record = PartitionRecord(partition_id=0, topic_id=OWN, replicas=[1, 2, 3], isr=[1, 2, 3])
    world.then([TopicRecord(name=name, topic_id=OWN), replace_fields(record, leader=1)])
    world.set_topic(name, MIN_IN_SYNC, "2")
    world.set(3, WEIGHT, "0")
    (action,) = world.healing.actions(world.image, 0.0)
    assert isinstance(action, MovePartition)
    assert (action.reassignment.topic, action.reassignment.target) == (name, (1, 2))


def needed(found: TopicImage, present: str | None = None, default: int = 1) -> str | None:
    return min_in_sync(found, present, default, ())


def test_two_of_three_replicas_must_be_in_sync_once_all_are() -> None:
    full, lagging = whole(0, (1, 2, 3)), replace(whole(1, (1, 2, 3)), isr=(1, 2))
    assert needed(topic(full)) == "2"
    assert needed(topic(full, lagging)) is None, "it must not stop taking records"
    assert needed(topic(full, lagging), present="2") == "2"
    assert needed(topic(full), default=3) is None, "the broker's default asks for more"


def test_with_fewer_replicas_one_node_may_be_away() -> None:
    assert needed(topic(whole(0, (1, 2, 3)), whole(1, (1, 2))), present="2") is None
    leaving = replace(whole(0, (1, 2, 3)), removing_replicas=(3,))
    assert needed(topic(leaving), present="2") is None


@pytest.mark.parametrize(("settings", "expected"), [({}, None), ({"transaction.state.log.min.isr": "2"}, "2")])
def test_configured_minimum_of_two_also_applies_to_two_replicas(settings: dict[str, str], expected: str | None) -> None:
    state = replace(topic(whole(0, (1, 2))), name="__transaction_state")
    assert min_in_sync(state, "2", 1, topics_with_configured_min_isr(BrokerConfig.of(settings))) == expected


@pytest.mark.parametrize("chosen", ["1", "3"])
def test_min_insync_replicas_set_by_operator_stays(chosen: str) -> None:
    assert needed(topic(whole(0, (1, 2, 3))), present=chosen) == chosen
    assert needed(topic(whole(0, (1, 2))), present=chosen) == chosen


def test_in_sync_replicas_of_internal_topics_follow_the_number_of_nodes() -> None:
    world = World(3, THREE)
    record = PartitionRecord(partition_id=0, topic_id=OWN, replicas=[1, 2, 3], isr=[1, 2, 3])
    world.then([TopicRecord(name="__consumer_offsets", topic_id=OWN), replace_fields(record, leader=1)])
    assert world.healing.actions(world.image, 0.0) == [SetMinInSync("__consumer_offsets", "2")]
    world.set_topic("__consumer_offsets", MIN_IN_SYNC, "2")
    assert world.healing.actions(world.image, 0.0) == []
