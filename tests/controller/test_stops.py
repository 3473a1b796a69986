"""The rule for stops, on three pods that share a machine. Pod N has the brokers N and N + 10."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.controller import departures
from sprawl.controller.leadership import LeadershipRules
from sprawl.controller.stops import ReplicaCensus, StopJudge
from sprawl.metadata.addresses import HOST_LABEL
from sprawl.metadata.image import BrokerImage, ListenerImage, MetadataImage, PartitionImage, TopicImage
from sprawl.metadata.voters import ReplicaKey, Voters
from sprawl.runtime.turns import finish
from sprawl_protocol.errors import ApiError

PODS = (1, 2, 3)
TWO_IN_SYNC = LeadershipRules(2, unclean_elections=False)


def partition(replicas: tuple[int, ...], in_sync: tuple[int, ...]) -> PartitionImage:
    return PartitionImage(0, in_sync[0] if in_sync else -1, 0, 0, replicas, in_sync)


def census(
    *partitions: PartitionImage, down: Collection[int] = (), rules: LeadershipRules = TWO_IN_SYNC
) -> ReplicaCensus:
    def broker(number: int) -> BrokerImage:
        listeners = ListenerImage("PLAINTEXT", f"pod-{number % 10}", number, 0), ListenerImage(HOST_LABEL, "all", 0, 0)
        return BrokerImage(number, listeners, None, number, number in down, UUID(int=0), (UUID(int=number),))

    image = MetadataImage(
        "cluster",
        topics={"orders": TopicImage("orders", UUID(int=9), partitions, internal=False)},
        brokers={number: broker(number) for number in (1, 2, 3, 11, 12, 13)},
    )
    return finish(ReplicaCensus(image).count(lambda _: rules))


def judge(counted: ReplicaCensus, voting: Collection[int] = PODS) -> StopJudge:
    voters = Voters(())
    for number in voting:
        voters = voters.with_voter(ReplicaKey(number, UUID(int=number)), None)
    return StopJudge(counted, voters, controller=1, most_voters=3)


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
    "diskless": (judge(census(partition(PODS, (1,)), rules=replace(TWO_IN_SYNC, diskless_hosts=PODS))), [], []),
    "all pods are behind": (judge(census(partition(PODS, (1,)), partition(PODS, (2, 3)))), [1, 2, 3], [2, 3]),
    "a voter is down": (judge(census(down=[3])), [1, 2], [3]),
    "a voter is still to join": (judge(census(), voting=(1, 2)), [1, 2], [3]),
}


@pytest.mark.parametrize(("rule", "waiting", "unavailable"), CASES.values(), ids=CASES)
def test_pods_wait_for_those_that_are_unavailable(rule: StopJudge, waiting: list[int], unavailable: list[int]) -> None:
    assert [pod for pod in PODS if rule.stop_obstacle(pod)] == waiting
    assert [pod for pod in PODS if rule.availability_obstacle(pod)] == unavailable


def test_harm_that_waiting_cannot_prevent_is_named() -> None:
    rule = judge(census(partition((11,), (11,))))
    assert [rule.lasting_harm(pod) for pod in PODS] == ["1 partition will stop, for lack of replicas elsewhere", "", ""]


def test_a_pod_leaves_only_when_all_its_nodes_are_empty() -> None:
    assert judge(census(partition((13,), (13,)))).departure_obstacle(3, {}) == "draining, replicas left: 1"


def test_a_departure_is_refused_if_a_topic_needs_the_brokers() -> None:
    counted = census(partition((1, 2, 11, 12, 13), (1, 2)))
    with pytest.raises(ApiError, match="5 replicas, and 4 brokers would stay"):
        departures.begin(counted.image, 3, counted, voters=1)
