"""When a pod may stop, with three pods on one host. Pod N has the brokers N and N + 10."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.runtime.cooperative import finish
from sprawl.cluster.controller import departures
from sprawl.cluster.controller.brokers import RAMP
from sprawl.cluster.controller.leadership import LeadershipRules, partition_change
from sprawl.cluster.controller.stop_grants import GRANT_SECONDS, STOP_SECONDS, StopGrants
from sprawl.cluster.controller.stops import ReplicaCensus, StopSafety
from sprawl.cluster.metadata.addresses import HOST_LABEL
from sprawl.cluster.metadata.deleted_topics import mark_deletion
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import (
    BrokerImage,
    ConfigKind,
    ListenerImage,
    MetadataImage,
    PartitionImage,
    TopicImage,
)
from sprawl.cluster.metadata.voters import ReplicaKey, Voters
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code

PODS = (1, 2, 3)
TWO_IN_SYNC = LeadershipRules(2, unclean_elections=False)


def partition(replicas: tuple[int, ...], in_sync: tuple[int, ...]) -> PartitionImage:
    return PartitionImage(0, in_sync[0] if in_sync else -1, 0, 0, replicas, in_sync)


def census(
    *partitions: PartitionImage,
    down: Collection[int] = (),
    rules: LeadershipRules = TWO_IN_SYNC,
    wanted: int = 0,
    joining: Collection[int] = (),
) -> ReplicaCensus:
    def broker(number: int) -> BrokerImage:
        listeners = ListenerImage("PLAINTEXT", f"pod-{number % 10}", number, 0), ListenerImage(HOST_LABEL, "all", 0, 0)
        return BrokerImage(number, listeners, None, number, number in down, UUID(int=0), (UUID(int=number),))

    image = MetadataImage(
        "cluster",
        topics={"orders": TopicImage("orders", UUID(int=9), partitions, internal=False)},
        brokers={number: broker(number) for number in (1, 2, 3, 11, 12, 13)},
        configs={ConfigKind.BROKER: {str(number): {RAMP: "25"} for number in joining}},
    )
    return finish(ReplicaCensus(image).count(lambda _: rules, lambda _: wanted))


def judge(counted: ReplicaCensus, voting: Collection[int] = PODS) -> StopSafety:
    voters = Voters(())
    for number in voting:
        voters = voters.with_voter(ReplicaKey(number, UUID(int=number)), None)
    return StopSafety(counted, voters, controller=1, max_voters=3)


CASES = {
    "all in sync": (judge(census(partition(PODS, PODS))), [], []),
    "a second node is behind": (judge(census(partition((11, 2, 13), (11, 2)))), [1, 2], [3]),
    "a second node is down": (judge(census(partition((1, 2, 13), (1, 2, 13)), down=[13])), [1, 2], [3]),
    "one replica": (judge(census(partition((1,), (1,)))), [], []),
    "a lost partition": (judge(census(partition((1,), ()))), [], []),
    "the last copy of two": (judge(census(partition((1, 2), (1,)))), [1], [2]),
    "a spare replica is behind": (judge(census(partition((1, 2, 3, 13), PODS))), [], []),
    "the only replica moves": (
        judge(census(replace(partition((2, 1), (1,)), adding_replicas=(2,), removing_replicas=(1,)))),
        [1],
        [],
    ),
    "a lost replica is rebuilt": (
        judge(census(replace(partition((1, 2, 3, 4), (1, 2)), adding_replicas=(3,), removing_replicas=(4,)))),
        [1, 2],
        [],
    ),
    "the only copy waits for its move": (judge(census(partition((1,), (1,)), wanted=3)), [1], [2, 3]),
    "the only copy is being copied": (
        judge(census(replace(partition(PODS, (1,)), adding_replicas=(2, 3)))),
        [1],
        [2, 3],
    ),
    "the third copy is to come": (
        judge(census(partition((1, 2), (1, 2)), wanted=3, rules=replace(TWO_IN_SYNC, min_insync_replicas=1))),
        [1, 2],
        [],
    ),
    "a growing partition has lost a pod": (judge(census(partition((2, 3), (2,)), wanted=3, down=[3, 13])), [1, 2], [3]),
    "the last pod has the only copy": (judge(census(partition((3,), (3,)), wanted=3)), [3], [2]),
    "each pod has an only copy": (
        judge(census(*(partition((pod,), (pod,)) for pod in PODS), wanted=3)),
        [1, 2, 3],
        [2, 3],
    ),
    "the only copy is lost": (judge(census(partition((13,), ()), wanted=3, down=[13])), [], []),
    "replicas of one pod wait to be spread": (judge(census(partition((1, 11), (1, 11)), joining=[2])), [1], [2, 3]),
    "diskless": (judge(census(partition(PODS, (1,)), rules=replace(TWO_IN_SYNC, diskless_hosts=PODS))), [], []),
    "all pods are behind": (judge(census(partition(PODS, (1,)), partition(PODS, (2, 3)))), [1, 2, 3], [2, 3]),
    "a voter is down": (judge(census(down=[3])), [1, 2], [3]),
    "a voter is still to join": (judge(census(), voting=(1, 2)), [1, 2], [3]),
}


@pytest.mark.parametrize(("rule", "waiting", "unavailable"), CASES.values(), ids=CASES)
def test_pod_stop_waits_for_unavailable_pods(rule: StopSafety, waiting: list[int], unavailable: list[int]) -> None:
    assert [pod for pod in PODS if rule.stop_obstacle(pod)] == waiting
    assert [pod for pod in PODS if rule.availability_obstacle(pod)] == unavailable


def test_unavoidable_partition_outage_is_reported() -> None:
    rule = judge(census(partition((11,), (11,))))
    assert [rule.unavoidable_harm(pod) for pod in PODS] == [
        "1 partition will become unavailable, because other hosts have too few replicas",
        "",
        "",
    ]


def test_a_pod_leaves_only_when_all_its_nodes_are_empty() -> None:
    assert judge(census(partition((13,), (13,)))).departure_obstacle(3, {}) == "draining, replicas left: 1"


@pytest.mark.parametrize(
    ("replicas", "departing", "waits"),
    [((13,), (), True), ((13, 2), (2,), True), ((13, 2), (), False), ((2,), (2,), False)],
)
def test_a_pod_does_not_leave_with_the_last_copy_of_a_deleted_topic(replicas, departing, waits) -> None:
    image = census().image
    deleted = TopicImage("invoices", UUID(int=10), (partition(replicas, replicas),), internal=False)
    image = apply(image, mark_deletion(MetadataImage("cluster"), deleted, now_ms=1), offset=1, epoch=1)
    counted = finish(ReplicaCensus(image).count(lambda _: TWO_IN_SYNC, lambda _: 0))
    assert ("invoices" in (judge(counted).departure_obstacle(3, dict.fromkeys(departing)) or "")) == waits


def test_pod_removal_is_rejected_if_too_few_brokers_would_remain() -> None:
    counted = census(partition((1, 2, 11, 12, 13), (1, 2)))
    with raises_code(ErrorCode.POLICY_VIOLATION, "5 replicas", "4 brokers"):
        departures.begin(counted.image, 3, counted, voters=1)


def test_failure_of_an_adding_replica_does_not_block_writes() -> None:
    growing = replace(partition(PODS, (1, 2)), adding_replicas=(2, 3))
    record = partition_change(census(growing).image.topics["orders"], growing, TWO_IN_SYNC, lambda broker: broker != 2)
    assert record is not None
    assert (record.isr, record.eligible_leader_replicas) == ([1], None)


class Granting:
    def __init__(self) -> None:
        self.image = census().image
        self.grants = StopGrants(epoch=1, now=0)

    def may(self, pod: int, now: float) -> bool:
        self.image = apply(self.image, self.grants.end(self.image, now), offset=0)
        obstacle, records = self.grants.request(self.image, frozenset({pod, pod + 10}), now)
        self.image = apply(self.image, records, offset=0)
        return not obstacle


def test_stop_grant_ends_when_all_nodes_of_the_pod_have_restarted() -> None:
    world = Granting()
    assert world.may(1, now=0)
    for broker in (1, 11):
        assert not world.may(2, now=1)
        restarted = replace(world.image.brokers[broker], incarnation=UUID(int=1))
        world.image = replace(world.image, brokers={**world.image.brokers, broker: restarted})
    assert [world.may(pod, now=2) for pod in (3, 2)] == [False, True]


def test_repeated_requests_do_not_extend_a_stop_grant() -> None:
    world = Granting()
    granted = [(now, pod) for now in range(0, int(GRANT_SECONDS) + 1, 10) for pod in (1, 2) if world.may(pod, now)]
    assert granted[-2:] == [(GRANT_SECONDS - STOP_SECONDS, 1), (GRANT_SECONDS, 2)]


def test_new_controller_honors_a_stop_grant_for_its_full_duration() -> None:
    world = Granting()
    assert world.may(1, now=0)
    world.grants = StopGrants(epoch=2, now=500)
    assert [world.may(2, 500 + GRANT_SECONDS + late) for late in (-1, 0)] == [False, True]
