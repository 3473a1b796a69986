"""Requested leader elections and automatic preferred leader election."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller import brokers
from sprawl.cluster.controller.elections import Election, ElectionType, all_elections, elect, elect_preferred_leaders
from sprawl.cluster.controller.leadership import (
    LeadershipRules,
    handle_broker_inactive,
    handle_disk_replaced,
    rules_changed,
)
from sprawl.cluster.controller.topic_changes import (
    DecisionContext,
    NewPartitions,
    WantedTopic,
    create_partitions,
    create_topic,
)
from sprawl.cluster.metadata.image import PartitionImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.cluster.controller.placed import at, first, placed, rules, then, unclean_request
from tests.cluster.controller.world import Spread

PREFERRED, UNCLEAN = ElectionType.PREFERRED, ElectionType.UNCLEAN


def one(_: TopicImage) -> LeadershipRules:
    return rules()


def risky(_: TopicImage) -> LeadershipRules:
    return rules(unclean=True)


def test_preferred_election_restores_the_preferred_leader() -> None:
    image = placed(at([1, 2, 3], 2, [2, 1]))
    now = first(then(image, elect(image, Election("t", 0, PREFERRED), one)))
    assert (now.leader, now.leader_epoch, now.isr, now.recovering) == (1, 5, (2, 1), False)


def test_unclean_election_elects_an_out_of_sync_replica() -> None:
    image = placed(at([1, 2, 3], -1, []), fenced=[1])
    now = first(then(image, elect(image, unclean_request(image), one)))
    assert (now.leader, now.leader_epoch, now.isr, now.recovering) == (2, 5, (2,), True)


@pytest.mark.parametrize(
    ("partition", "fenced", "kind", "code"),
    [
        (at([1, 2], 1, [1, 2]), [], PREFERRED, ErrorCode.ELECTION_NOT_NEEDED),
        (at([1, 2], 2, [2]), [], PREFERRED, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE),
        (at([1, 2], 2, [2]), [1], PREFERRED, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE),
        (at([1, 2, 3], 3, [2, 3]), [], PREFERRED, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE),
        (at([1, 2], -1, []), [1], PREFERRED, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE),
        (at([1, 2], 2, [2]), [], UNCLEAN, ErrorCode.ELECTION_NOT_NEEDED),
        (at([1, 2], -1, []), [1, 2], UNCLEAN, ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE),
    ],
    ids=["leads", "lags", "fenced", "not the first", "nobody leads", "somebody leads", "nobody lives"],
)
def test_impossible_election_returns_the_matching_error_code(
    partition: PartitionImage, fenced: list[int], kind: ElectionType, code: ErrorCode
) -> None:
    image = placed(partition, fenced=fenced)
    for rules_of in (one, risky):
        with pytest.raises(ApiError) as refusal:
            elect(image, Election("t", 0, kind), rules_of)
        assert refusal.value.code is code


@pytest.mark.parametrize(("topic", "partition"), [("missing", 0), ("t", 1), ("t", -1)])
def test_election_for_an_unknown_partition_fails(topic: str, partition: int) -> None:
    with pytest.raises(ApiError) as refusal:
        elect(placed(at([1], 1, [1])), Election(topic, partition, PREFERRED), one)
    assert refusal.value.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_election_without_partitions_covers_all_partitions() -> None:
    image = placed(at([1], 1, [1]), at([2], 2, [2]))
    assert all_elections(image, UNCLEAN) == [Election("t", 0, UNCLEAN), Election("t", 1, UNCLEAN)]


def test_preferred_leaders_return_only_if_in_sync() -> None:
    image = placed(
        at([1, 2], 2, [2, 1]), at([1, 2], 2, [2]), at([1, 2], 1, [1, 2]), at([3, 2], 2, [2, 3]), at([1, 2], -1, [])
    )
    after = then(image, elect_preferred_leaders(image, one))
    assert [each.leader for each in after.topics["t"].partitions] == [1, 2, 1, 3, -1]
    assert elect_preferred_leaders(after, one) == []
    assert len(elect_preferred_leaders(image, one, limit=1)) == 1


def test_lower_min_insync_replicas_clears_eligible_leader_replicas() -> None:
    def two(_: TopicImage) -> LeadershipRules:
        return rules(2)

    image = placed(at([1, 2, 3], 1, [1, 2]), fenced=[2, 3])
    alone = then(image, handle_broker_inactive(image, 2, two))
    assert (first(alone).isr, first(alone).eligible_leader_replicas) == ((1,), (2,))
    now = first(then(alone, rules_changed(alone, two, one)))
    assert (now.leader, now.leader_epoch, now.isr, now.eligible_leader_replicas) == (1, 4, (1,), ())
    assert not rules_changed(alone, two, two)


def test_enabling_unclean_election_elects_a_leader_for_an_offline_partition() -> None:
    image = placed(at([1, 2, 3], -1, []), fenced=[1])
    now = first(then(image, rules_changed(image, one, risky)))
    assert (now.leader, now.recovering) == (2, True)


@pytest.mark.parametrize(("min_isr", "eligible", "leader"), [(2, (1,), 1), (1, (), -1)])
def test_new_partition_survives_losing_its_only_isr_member_if_nothing_was_committed(
    min_isr: int, eligible: tuple[int, ...], leader: int
) -> None:
    def rules_of(_: TopicImage) -> LeadershipRules:
        return rules(min_isr)

    image = placed(fenced=[1])
    context = DecisionContext(image, BrokerConfig.of({}), Spread())
    wanted = WantedTopic("new", assignments=[(0, [1, 2])], configs={"min.insync.replicas": str(min_isr)})
    image = then(image, create_topic(context, wanted, UUID(int=8)))
    context = replace(context, image=image)
    image = then(image, create_partitions(context, NewPartitions("new", 2, [[1, 2]])))
    for each in image.topics["new"].partitions:
        assert (each.leader, each.isr, each.eligible_leader_replicas) == (2, (2,), eligible)
    image = then(image, brokers.unfence(image, 1, image.brokers[1].epoch, rules_of))
    image = then(image, handle_disk_replaced(image, 2, rules_of))
    assert [each.leader for each in image.topics["new"].partitions] == [leader, leader]
