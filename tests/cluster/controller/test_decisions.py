"""Decisions about registrations, leaders after a restart, and the placement of replicas."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.cluster.controller import brokers
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.metadata.features import RELEASE_FLOOR, SUPPORTED
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, TopicImage
from sprawl.cluster.metadata.records import MetadataRecord, PartitionRecord, TopicRecord
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.images import FIRST, IMAGE, alive, rules, then
from tests.cluster.controller.world import Spread


def test_a_broker_is_fenced_until_it_is_unfenced() -> None:
    registered = then(IMAGE, brokers.register(IMAGE, FIRST, rules))
    broker = registered.brokers[1]
    assert (broker.epoch, broker.fenced, broker.rack, broker.host, broker.port) == (11, True, "r1", "a", 9092)
    assert broker.epoch == IMAGE.offset + 1, "the epoch is the offset of the registration"
    assert not then(registered, brokers.unfence(registered, 1, 11, rules)).brokers[1].fenced
    assert brokers.unfence(alive(IMAGE, FIRST), 1, 11, rules) == [], "twice is once"


@pytest.mark.parametrize(
    ("registration", "code"),
    [
        (replace(FIRST, cluster_id="other"), ErrorCode.INCONSISTENT_CLUSTER_ID),
        (replace(FIRST, features={"metadata.version": (1, 28)}), ErrorCode.UNSUPPORTED_VERSION),
        (replace(FIRST, features={}), ErrorCode.UNSUPPORTED_VERSION),
        (
            replace(FIRST, incarnation=UUID(int=101), directories=(UUID(int=201),)),
            ErrorCode.DUPLICATE_BROKER_REGISTRATION,
        ),
        (replace(FIRST, incarnation=UUID(int=101)), None),
        (replace(FIRST, id=2, incarnation=UUID(int=101), directories=(UUID(int=201),)), None),
    ],
    ids=["other cluster", "too old", "knows nothing", "second with its id", "started again", "another"],
)
def test_broker_registration_is_validated(registration: BrokerRegistration, code: ErrorCode | None) -> None:
    image = alive(IMAGE, FIRST)
    if code is None:
        assert brokers.register(image, registration, rules)
        return
    with pytest.raises(ApiError) as refusal:
        brokers.register(image, registration, rules)
    assert refusal.value.code is code


def test_repeated_registration_is_idempotent() -> None:
    assert brokers.register(alive(IMAGE, FIRST), FIRST, rules) == []


def test_unfence_rejects_a_stale_epoch_or_unregistered_broker() -> None:
    image = alive(IMAGE, FIRST)
    for broker, epoch, code in ((1, 3, ErrorCode.STALE_BROKER_EPOCH), (9, 3, ErrorCode.BROKER_ID_NOT_REGISTERED)):
        with pytest.raises(ApiError) as refusal:
            brokers.unfence(image, broker, epoch, rules)
        assert refusal.value.code is code


def cluster(*states: tuple[list[int], int, list[int], list[int]]) -> MetadataImage:
    """Brokers 1 to 3 alive; a partition per (replicas, leader, in-sync set, eligible replicas), at leader epoch 4."""
    image = IMAGE
    for number in (1, 2, 3):
        image = alive(image, replace(FIRST, id=number, incarnation=UUID(int=100 + number), directories=(disk(number),)))
    topic = UUID(int=7)
    records: list[MetadataRecord] = [TopicRecord(name="t", topic_id=topic)]
    records += [
        PartitionRecord(
            partition_id=index,
            topic_id=topic,
            replicas=replicas,
            leader=leader,
            isr=isr,
            eligible_leader_replicas=eligible or None,
            leader_epoch=4,
        )
        for index, (replicas, leader, isr, eligible) in enumerate(states)
    ]
    return then(image, records)


def disk(number: int) -> UUID:
    return UUID(int=200 + number)


def outcome(image: MetadataImage) -> list[tuple[int, tuple[int, ...], tuple[int, ...]]]:
    return [(each.leader, each.isr, each.eligible_leader_replicas) for each in image.topics["t"].partitions]


def two(topic: TopicImage) -> LeadershipRules:
    """min.insync.replicas is 2."""
    return LeadershipRules(2, unclean_elections=False)


def unclean(topic: TopicImage) -> LeadershipRules:
    return LeadershipRules(1, unclean_elections=True)


def test_fencing_moves_leadership_to_an_isr_member() -> None:
    image = cluster(
        ([1, 2, 3], 1, [1, 2], []), ([1, 2, 3], 2, [1, 2, 3], []), ([1, 2], 1, [1], []), ([2, 3], 2, [2], [])
    )
    after = then(image, brokers.fence(image, 1, rules))
    assert outcome(after) == [(2, (2,), ()), (2, (2, 3), ()), (-1, (), (1,)), (2, (2,), ())]
    assert [each.leader_epoch for each in after.topics["t"].partitions] == [5, 4, 5, 4]


def test_broker_that_left_undersized_isr_stays_eligible_leader() -> None:
    """Nothing was committed without it (KIP-966)."""
    image = cluster(([1, 2, 3], 1, [1, 2], []))
    image = then(image, brokers.fence(image, 2, two))
    assert outcome(image) == [(1, (1,), (2,))]
    image = then(image, brokers.fence(image, 1, two))
    assert outcome(image) == [(-1, (), (2, 1))]
    image = then(image, brokers.unfence(image, 2, image.brokers[2].epoch, two))
    assert outcome(image) == [(2, (2,), (1,))]


def test_a_replica_that_lags_never_leads() -> None:
    image = cluster(([1, 2, 3], 1, [1], []))
    image = then(image, brokers.fence(image, 1, rules))
    assert outcome(image) == [(-1, (), (1,))], "brokers 2 and 3 are alive, and lack what was committed"


def test_an_unclean_election_is_held_only_where_the_topic_allows_it() -> None:
    image = cluster(([1, 2, 3], 1, [1], []))
    image = then(image, brokers.fence(image, 1, unclean))
    assert outcome(image) == [(2, (2,), ())]
    assert image.topics["t"].partitions[0].recovering


def test_restarted_sole_replica_leads_in_a_new_epoch() -> None:
    image = cluster(([1, 2], 1, [1, 2], []), ([1], 1, [1], []), ([1, 2], 2, [1, 2], []))
    again = replace(FIRST, incarnation=UUID(int=500), directories=(disk(1),))
    image = then(image, brokers.register(image, again, rules))
    assert outcome(image) == [(2, (2,), ()), (-1, (), (1,)), (2, (2,), ())]
    image = then(image, brokers.unfence(image, 1, image.brokers[1].epoch, rules))
    assert outcome(image) == [(2, (2,), ()), (1, (1,), ()), (2, (2,), ())]
    assert image.topics["t"].partitions[1].leader_epoch == 6


def test_broker_with_a_new_disk_is_not_elected_for_its_former_partitions() -> None:
    image = cluster(([1, 2], 1, [1, 2], []), ([1], 1, [1], []))
    image = then(image, brokers.fence(image, 1, rules))
    wiped = replace(FIRST, incarnation=UUID(int=500), directories=(UUID(int=999),))
    image = then(image, brokers.register(image, wiped, rules))
    image = then(image, brokers.unfence(image, 1, image.brokers[1].epoch, rules))
    assert outcome(image) == [(2, (2,), ()), (-1, (), ())]


def test_controlled_shutdown_moves_leadership_to_isr_members() -> None:
    image = cluster(([1, 2], 1, [1, 2], []), ([1], 1, [1], []))
    image = then(image, brokers.begin_shutdown(image, 1, image.brokers[1].epoch, rules))
    assert outcome(image) == [(2, (2,), ()), (-1, (), (1,))]


def broker(number: int, *, fenced: bool = False, leaving: bool = False) -> BrokerImage:
    return BrokerImage(number, (), None, 1, fenced, UUID(int=number), shutting_down=leaving)


def test_replicas_are_spread() -> None:
    homes = Spread().propose(UUID(int=5), range(6), 2, [broker(number) for number in (3, 1, 2)])
    assert all(len(set(each)) == 2 for each in homes)
    assert sorted(each[0] for each in homes) == [1, 1, 2, 2, 3, 3], "each leads as many"
    assert Spread().propose(UUID(int=5), range(4, 6), 2, [broker(number) for number in (1, 2, 3)]) == homes[4:]


def test_broker_that_restarts_gets_replicas_only_if_there_are_too_few_others() -> None:
    brokers = [broker(1), broker(2), broker(3, leaving=True)]
    assert {each for homes in Spread().propose(UUID(int=5), range(6), 2, brokers) for each in homes} == {1, 2}
    assert [sorted(each) for each in Spread().propose(UUID(int=5), range(1), 3, brokers)] == [[1, 2, 3]]


@pytest.mark.parametrize(
    ("candidates", "replicas", "fact"),
    [
        ([], 1, "fenced"),
        ([broker(1, fenced=True)], 1, "fenced"),
        ([broker(1), broker(2)], 3, "2 broker"),
    ],
)
def test_impossible_placement_returns_invalid_replication_factor(
    candidates: list[BrokerImage], replicas: int, fact: str
) -> None:
    with raises_code(ErrorCode.INVALID_REPLICATION_FACTOR, fact):
        Spread().propose(UUID(int=5), range(1), replicas, candidates)


def test_cluster_rejects_older_releases_once_the_last_one_has_stopped() -> None:
    older = replace(alive(IMAGE, FIRST).brokers[1], id=2, features=SUPPORTED)
    for is_stopped in (False, True):
        image = replace(IMAGE, brokers={2: replace(older, fenced=is_stopped)})
        assert (RELEASE_FLOOR in then(image, brokers.register(image, FIRST, rules)).features) == is_stopped
    with raises_code(ErrorCode.UNSUPPORTED_VERSION, "before 0.10.0"):
        brokers.register(IMAGE, replace(FIRST, features=SUPPORTED), rules)
