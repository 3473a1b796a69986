"""Partition reassignments: start, completion, cancellation and validation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller import brokers
from sprawl.cluster.controller.elections import Reassignment, ongoing_reassignments, reassign
from sprawl.cluster.controller.isr_changes import alter_partition
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.controller.topic_changes import DecisionContext, NewPartitions, create_partitions
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.cluster.controller.placed import at, directory, first, isr_change, placed, rules, then
from tests.cluster.controller.world import Spread


def one(_: TopicImage) -> LeadershipRules:
    return rules()


def two(_: TopicImage) -> LeadershipRules:
    return rules(2)


def move(image: MetadataImage, target: Sequence[int] | None) -> MetadataImage:
    return then(image, reassign(image, Reassignment("t", 0, target), one))


def in_sync(image: MetadataImage, *isr: int) -> MetadataImage:
    return then(image, alter_partition(image, first(image).leader, isr_change(image, isr), one))


def without(image: MetadataImage, *fenced: int) -> MetadataImage:
    for each in fenced:
        image = then(image, brokers.fence(image, each, one))
    return image


def test_reassignment_removes_replicas_only_after_the_new_ones_join_the_isr() -> None:
    image = placed(at([1, 2], 1, [1, 2]))
    image = move(image, [3, 4])
    now = first(image)
    assert (now.replicas, now.adding_replicas, now.removing_replicas) == ((3, 4, 1, 2), (3, 4), (1, 2))
    assert (now.leader, now.leader_epoch, now.isr) == (1, 4, (1, 2)), "clients notice nothing"
    assert now.directories == tuple(map(directory, (3, 4, 1, 2)))
    assert [(topic.name, each.index) for topic, each in ongoing_reassignments(image)] == [("t", 0)]
    image = in_sync(image, 1, 2, 3)
    assert first(image).replicas == (3, 4, 1, 2), "one of two is not enough"
    image = in_sync(image, 1, 2, 3, 4)
    now = first(image)
    assert (now.replicas, now.adding_replicas, now.removing_replicas) == ((3, 4), (), ())
    assert (now.leader, now.leader_epoch, now.isr) == (3, 5, (3, 4))
    assert now.directories == (directory(3), directory(4))
    assert not list(ongoing_reassignments(image))


def test_leader_that_stays_after_reassignment_drops_removed_replica_in_new_epoch() -> None:
    image = in_sync(move(placed(at([1, 2], 1, [1, 2])), [1, 3]), 1, 2, 3)
    assert (first(image).leader, first(image).leader_epoch, first(image).isr) == (1, 5, (1, 3))


@pytest.mark.parametrize(
    ("target", "expected"),
    [([2, 1, 3], (2, 1, 3)), ([1, 2], (1, 2)), ([3], (3,))],
    ids=["another order", "fewer", "one"],
)
def test_reassignment_without_new_replicas_finishes_at_once(target: list[int], expected: tuple[int, ...]) -> None:
    now = first(move(placed(at([1, 2, 3], 1, [1, 2, 3])), target))
    assert (now.replicas, now.adding_replicas, now.removing_replicas) == (expected, (), ())
    assert set(now.isr) == set(expected)
    assert now.leader in expected


def test_reassignment_to_current_replicas_changes_nothing() -> None:
    assert reassign(placed(at([1, 2], 1, [1, 2])), Reassignment("t", 0, [1, 2]), one) == []


def test_reassignment_keeps_old_replica_until_new_one_is_in_sync() -> None:
    """Broker 3 is alive and catching up: 2, which has everything, stays until 3 has it too."""
    image = move(placed(at([1, 2, 3], 1, [1, 2])), [1, 3])
    assert first(image).replicas == (1, 3, 2)
    assert first(in_sync(image, 1, 2, 3)).replicas == (1, 3)


def test_offline_retained_replica_does_not_block_a_reassignment() -> None:
    image = move(placed(at([1, 2, 3], 1, [1, 3]), fenced=[2]), [1, 2, 4])
    assert first(in_sync(image, 1, 3, 4)).replicas == (1, 2, 4)


def test_reassignment_does_not_complete_below_min_isr() -> None:
    image = placed(at([1, 2, 3], 1, [1, 3]), fenced=[2])
    image = then(image, reassign(image, Reassignment("t", 0, [1, 2]), two))
    assert first(image).removing_replicas == (3,), "min.insync.replicas is 2, and 1 would be alone"


def test_reassignment_completes_when_the_removed_replica_leaves_the_isr() -> None:
    image = move(placed(at([1, 2, 3], 1, [1, 2])), [1, 3])
    assert first(without(image, 3)).replicas == (1, 3, 2), "the fenced broker was in sync nowhere: nothing is decided"
    assert first(in_sync(without(image, 3), 1)).replicas == (1, 3)


def test_cancelling_a_reassignment_removes_the_adding_replicas() -> None:
    image = in_sync(move(placed(at([1, 2], 1, [1, 2])), [3, 4]), 1, 2, 3)
    now = first(move(image, None))
    assert (set(now.replicas), now.adding_replicas, now.removing_replicas) == ({1, 2}, (), ())
    assert (now.leader, now.leader_epoch, now.isr) == (1, 5, (1, 2))


def test_cancellation_that_would_lose_records_is_rejected() -> None:
    image = in_sync(move(placed(at([1], 1, [1])), [3, 4]), 1, 3)
    image = without(image, 1)
    assert (first(image).leader, first(image).isr) == (3, (3,))
    with pytest.raises(ApiError) as refusal:
        move(image, None)
    assert refusal.value.code is ErrorCode.INVALID_REPLICA_ASSIGNMENT


def test_new_reassignment_drops_adding_replicas_of_previous_one() -> None:
    now = first(move(move(placed(at([1, 2], 1, [1, 2])), [3, 4]), [5, 1]))
    assert (now.replicas, now.adding_replicas, now.removing_replicas) == ((5, 1, 2), (5,), (2,))


def test_leader_failure_during_a_reassignment_elects_an_isr_member() -> None:
    image = without(in_sync(move(placed(at([1, 2], 1, [1, 2])), [3, 4]), 1, 2, 3), 1)
    assert (first(image).leader, first(image).isr) == (3, (2, 3))
    image = in_sync(image, 2, 3, 4)
    assert (first(image).leader, first(image).replicas) == (3, (3, 4))


@pytest.mark.parametrize(
    ("asked", "code"),
    [
        (Reassignment("missing", 0, [1]), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (Reassignment("t", 1, [1]), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (Reassignment("t", -1, [1]), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (Reassignment("t", 0, None), ErrorCode.NO_REASSIGNMENT_IN_PROGRESS),
        (Reassignment("t", 0, []), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (Reassignment("t", 0, [1, 1]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (Reassignment("t", 0, [1, 9]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (Reassignment("t", 0, [-1, 1]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (Reassignment("t", 0, [1, 2, 3], may_change_replication_factor=False), ErrorCode.INVALID_REPLICATION_FACTOR),
    ],
)
def test_invalid_reassignment_returns_the_matching_error_code(asked: Reassignment, code: ErrorCode) -> None:
    with pytest.raises(ApiError) as refusal:
        reassign(placed(at([1, 2], 1, [1, 2])), asked, one)
    assert refusal.value.code is code


def test_replication_factor_check_uses_the_target_replicas() -> None:
    image = move(placed(at([1, 2], 1, [1, 2])), [3, 4])
    assert reassign(image, Reassignment("t", 0, [3, 5], may_change_replication_factor=False), one)


def test_partitions_added_during_reassignment_use_the_target_replication_factor() -> None:
    image = move(placed(at([1, 2], 1, [1, 2])), [3, 4])
    context = DecisionContext(image, BrokerConfig.of({}), Spread())
    image = then(image, create_partitions(context, NewPartitions("t", 2)))
    assert len(image.topics["t"].partitions[1].replicas) == 2


def test_replicas_can_be_reassigned_off_an_unregistered_broker() -> None:
    image = placed(at([1, 2], 1, [1]), fenced=[2])
    image = then(image, brokers.unregister(image, 2, one))
    assert first(in_sync(move(image, [1, 3]), 1, 3)).replicas == (1, 3)


def test_replicas_on_a_broker_with_several_directories_are_not_assigned_to_one() -> None:
    image = placed(at([1, 2], 1, [1, 2]))
    several: BrokerImage = replace(image.brokers[3], directories=(directory(3), directory(4)))
    image = replace(image, brokers={**image.brokers, 3: several})
    assert first(move(image, [3])).directories[0].int == 0
