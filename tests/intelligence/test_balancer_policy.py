"""The balancer: cheap moves first, before it hurts, none that makes things worse, none that is regretted."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from sprawl.intelligence.balancer.cluster import (
    DEFAULT_FOLLOWER_SHARE,
    NOBODY,
    ClusterArrays,
    leader_moves,
    replica_moves,
)
from sprawl.intelligence.balancer.moves import BalancePlan, Goal, HoldReason, MoveKind, PlannedMove
from sprawl.intelligence.balancer.policy import BalancingPolicy, PolicySettings
from sprawl.intelligence.balancer.projection import ForecastQuantiles, Margin, NodeResource
from sprawl.intelligence.forecast.grid import Array
from tests.intelligence.balancer_inputs import cluster

MINUTES = (5, 15, 30)
CALM = PolicySettings(even=False)


def expected(*by_horizon: list[float], doubt: float = 0.0) -> ForecastQuantiles:
    median = np.array(by_horizon if len(by_horizon) == len(MINUTES) else by_horizon * len(MINUTES))
    return ForecastQuantiles(median, median * (1 + doubt))


def plan(
    on: ClusterArrays,
    what: ForecastQuantiles,
    settings: PolicySettings = CALM,
    balancer: BalancingPolicy | None = None,
    now: float = 0.0,
) -> BalancePlan:
    balancer = balancer or BalancingPolicy(MINUTES, 300, settings)
    return balancer.plan(now, on, {Goal.NETWORK: NodeResource(what, what.median[0], on.capacity)})


def carried(on: ClusterArrays, made: BalancePlan, load: Array) -> Array:
    for move in made.moves:
        on = (
            on.with_leader(move.partition, move.target)
            if move.what is MoveKind.LEADER
            else on.with_replica(move.partition, move.source, move.target)
        )
    return load @ on.shares()


BUSY_NODE_0 = [[0, 1, 2], [0, 1, 2], [1, 2, 0], [2, 0, 1]]


def test_a_leader_carries_its_whole_load_and_followers_a_part() -> None:
    shares = cluster([[0, 1, NOBODY]]).shares()
    np.testing.assert_array_equal(shares, [[1, DEFAULT_FOLLOWER_SHARE, 0]])


def test_nothing_moves_while_all_have_room() -> None:
    assert plan(cluster(BUSY_NODE_0), expected([30, 20, 20, 20])) == BalancePlan(worst=pytest.approx(0.6))


def test_nothing_moves_while_no_node_takes_partitions() -> None:
    drained = replace(cluster([[NOBODY]], nodes=1), alive=np.zeros(1, dtype=np.bool_))
    empty = replace(drained, **{name: getattr(drained, name)[:0] for name in ("replicas", "leader", "in_sync", "disk")})
    with np.errstate(all="raise"):
        made = BalancingPolicy(MINUTES, 300, PolicySettings(even=True)).plan(0.0, empty, {})
    assert made == BalancePlan()


@pytest.mark.parametrize("current", [1.0, 5.25], ids=["predicted", "current"])
def test_an_overloaded_broker_is_relieved_to_70_percent(current) -> None:
    on, peak = cluster([[0, 1, 2]] * 20), expected([5.25] * 20)
    resource = NodeResource(peak, np.full(20, current), on.capacity, follower=0.0)
    moves = BalancingPolicy(MINUTES, 300, CALM).plan(0.0, on, {Goal.NETWORK: resource}).moves
    assert 60 < 5.25 * (20 - len(moves)) <= 70


@pytest.mark.parametrize(
    ("replicas", "loads"),
    [
        pytest.param([[0, 1]] * 2 + [[1, 2]] * 20, [58.0] * 2 + [2.0] * 20, id="target"),
        pytest.param([[0, 2]] * 2 + [[1, 2]] * 20, [55.0] * 2 + [4.0] * 20, id="bystander"),
    ],
)
def test_one_overload_does_not_move_the_small_leaders_of_other_brokers(replicas, loads) -> None:
    on = cluster(replicas)
    resource = NodeResource(expected(loads), np.array([2.0, 2.0, *loads[2:]]), on.capacity, follower=0.0)
    moves = BalancingPolicy(MINUTES, 300, CALM).plan(0.0, on, {Goal.NETWORK: resource}).moves
    assert [move.source for move in moves] == [0]


def test_a_leader_moves_before_the_peak_that_is_expected_in_half_an_hour() -> None:
    now, peak = [20.0, 20, 5, 5], [75.0, 60, 5, 5]
    on = cluster(BUSY_NODE_0)
    made = plan(on, expected(now, now, peak))
    assert [(move.what, move.source, move.minutes) for move in made.moves] == [(MoveKind.LEADER, 0, 30)]
    assert carried(on, made, np.array(peak)).max() < 100 < carried(on, BalancePlan(), np.array(peak)).max()
    assert "in 30 minutes" in made.moves[0].reason


def test_a_doubtful_forecast_moves_what_a_certain_one_leaves() -> None:
    on = cluster(BUSY_NODE_0)
    median = [44.0, 36, 10, 10]
    assert not plan(on, expected(median)).moves
    assert plan(on, expected(median, doubt=0.4)).moves


def test_leaders_move_only_to_living_replicas_that_are_in_sync() -> None:
    on = replace(cluster([[0, 1, 2]]), in_sync=np.array([[True, False, True]]))
    assert leader_moves(on, 0).targets.tolist() == [2]
    assert not len(leader_moves(replace(on, alive=np.array([True, True, False])), 0).targets)


def test_nothing_moves_while_a_replica_is_out_of_sync() -> None:
    on = replace(cluster(BUSY_NODE_0), in_sync=np.array([[True, True, True]] * 3 + [[True, True, False]]))
    made = plan(on, expected([80, 60, 10, 10]))
    assert made.held is HoldReason.UNDER_REPLICATED
    assert not made.moves
    assert made.worst > 1


def test_nothing_moves_while_a_node_that_holds_replicas_is_dead() -> None:
    on = replace(cluster(BUSY_NODE_0), alive=np.array([True, True, False]))
    assert plan(on, expected([80, 60, 10, 10])).held is HoldReason.UNDER_REPLICATED


def test_a_replica_is_copied_only_if_moving_leaders_is_no_help() -> None:
    one_replica = cluster([[0], [0], [0]])
    made = plan(one_replica, expected([60, 50, 30]))
    assert [move.what for move in made.moves] == [MoveKind.REPLICA]
    assert made.moves[0].copied == 1
    several = cluster([[0, 1], [0, 1], [0, 1]])
    assert {move.what for move in plan(several, expected([60, 50, 30])).moves} == {MoveKind.LEADER}


def test_copies_stand_in_racks_of_their_own_and_on_disks_with_room() -> None:
    on = cluster([[0, 1], [0, 1], [0, 1]], nodes=4, racks=[0, 1, 1, 2])
    crowded = replace(on, disk_capacity=np.array([1000.0, 1000, 1000, 0.5]))
    settings = replace(CALM, leader_moves=0)
    assert {move.target for move in plan(on, expected([70, 60, 30]), settings).moves} == {3}
    assert not plan(crowded, expected([70, 60, 30]), settings).moves


def test_balancer_plan_respects_limit_of_leader_moves() -> None:
    on = cluster([[0, 1, 2]] * 12)
    assert len(plan(on, expected([12.0] * 12), replace(CALM, leader_moves=3, replica_moves=0)).moves) == 3


def test_a_partition_rests_after_a_move_and_does_not_return_within_the_hour() -> None:
    balancer = BalancingPolicy(MINUTES, 300, CALM)
    on = cluster([[0, 1], [0, 1], [1, 0]], nodes=2)
    to_1 = plan(on, expected([70, 50, 5]), balancer=balancer).moves[0]
    on = on.with_leader(to_1.partition, to_1.target)
    swapped = np.full(3, 5.0)
    swapped[to_1.partition], swapped[2] = 70, 40
    moved_at = [
        now
        for now in range(300, 7200, 300)
        for move in plan(on, expected(list(swapped)), balancer=balancer, now=now).moves
        if move.partition == to_1.partition and move.target == 0
    ]
    assert moved_at
    assert min(moved_at) >= CALM.return_seconds


def test_partitions_that_are_being_copied_are_left_alone_and_use_the_budget() -> None:
    on = cluster([[0], [0], [0]])
    resource = {Goal.NETWORK: NodeResource(expected([60, 50, 30]), np.array([60.0, 50, 30]), on.capacity)}
    first = BalancingPolicy(MINUTES, 300, replace(CALM, replica_moves=2)).plan(0, on, resource)
    second = BalancingPolicy(MINUTES, 300, replace(CALM, replica_moves=2)).plan(
        0, on, resource, under_way=[first.moves[0].partition]
    )
    assert first.moves[0].partition not in {move.partition for move in second.moves}
    assert not BalancingPolicy(MINUTES, 300, CALM).plan(0, on, resource, under_way=[0]).moves


def test_no_move_for_a_later_goal_worsens_an_earlier_one() -> None:
    on = cluster([[0, 1], [0, 1]], nodes=2)
    cpu = NodeResource(expected([70, 60]), np.array([70.0, 60]), on.capacity)
    full_at_1 = NodeResource(expected([90, 90]), np.array([90.0, 90]), np.array([1000.0, 90]))
    assert plan(on, expected([70, 60])).moves
    made = BalancingPolicy(MINUTES, 300, replace(CALM, replica_moves=0)).plan(
        0, on, {Goal.NETWORK: full_at_1, Goal.CPU: cpu}
    )
    assert not made.moves


def test_two_replicas_in_one_rack_are_taken_apart_first() -> None:
    on = cluster([[0, 1], [0, 2]], nodes=3, racks=[0, 0, 1])
    made = plan(on, expected([10, 10]))
    assert [(move.goal, move.partition, move.target) for move in made.moves] == [(Goal.RACK, 0, 2)]


def test_a_disk_beyond_its_limit_gives_a_replica_away() -> None:
    on = replace(cluster([[0], [0]], nodes=2), disk=np.array([500.0, 400]))
    (move,) = plan(on, expected([1, 1])).moves
    assert (move.goal, move.what, move.target) == (Goal.DISK, MoveKind.REPLICA, 1)


def test_calm_times_even_out_the_numbers_of_leaders() -> None:
    on = cluster([[0, 1, 2]] * 9)
    (move,) = plan(on, expected([1.0] * 9), PolicySettings(even=True)).moves
    assert (move.goal, move.source) == (Goal.LEADERS, 0)
    assert "more than its share of leaders" in move.reason


def test_doubtful_forecasts_of_low_loads_do_not_keep_numbers_uneven() -> None:
    on = cluster([[0, 1, 2]] * 9)
    (move,) = plan(on, expected([1.0] * 9, doubt=2.0), PolicySettings(even=True)).moves
    assert move.goal is Goal.LEADERS


def test_numbers_are_not_evened_out_onto_a_busy_node() -> None:
    on = cluster([[0, 1]] * 9 + [[1, 0]], nodes=2)
    made = plan(on, expected([1.0] * 9 + [92.0], doubt=0.02), PolicySettings(even=True))
    assert not [move for move in made.moves if move.goal is Goal.LEADERS]


def test_the_same_input_gives_the_same_plan() -> None:
    on = cluster([[0, 1, 2]] * 6)
    load = expected([30.0, 31, 32, 33, 34, 35], doubt=0.2)
    first: tuple[PlannedMove, ...] = plan(on, load).moves
    assert first == plan(on, load).moves
    assert first


@pytest.mark.parametrize(("truth", "grows"), [(1.5, True), (0.9, False)])
def test_the_margin_grows_with_loads_beyond_it_and_shrinks_without(truth: float, grows: bool) -> None:
    margin = Margin((1,))
    shares = np.eye(2)
    for _ in range(50):
        margin.learn(np.full(2, truth), shares, ForecastQuantiles(np.ones((1, 2)), np.full((1, 2), 1.1)))
    assert (margin.spreads[0] > 1) == grows


def test_the_margin_survives_a_time_without_partitions() -> None:
    margin = Margin((1,))
    margin.learn(np.ones(2), np.eye(2), ForecastQuantiles(np.ones((1, 2)), np.ones((1, 2))))
    margin.renumber(np.zeros(0, dtype=np.int64))
    margin.renumber(np.array([-1, -1]))
    margin.learn(np.ones(2), np.eye(2), ForecastQuantiles(np.ones((1, 2)), np.ones((1, 2))))


def test_no_replica_moves_onto_the_machine_of_another_or_into_a_fuller_rack() -> None:
    """Nodes 0 to 3 are in one rack, on two machines. Nodes 4 and 5 are in the other rack."""
    cluster = ClusterArrays(
        replicas=np.array([[0, 2, 4]]),
        leader=np.array([0]),
        in_sync=np.ones((1, 3), np.bool_),
        racks=np.array([0, 0, 0, 0, 1, 1]),
        alive=np.ones(6, np.bool_),
        capacity=np.ones(6),
        disk=np.ones(1),
        disk_capacity=np.full(6, 100.0),
        machines=np.array([0, 0, 1, 1, 2, 3]),
    )
    assert [replica_moves(0.9)(cluster, source).targets.tolist() for source in (0, 4)] == [[1, 5], [5]]


def test_overload_is_not_just_moved_to_another_node() -> None:
    made = plan(cluster([[0, 1], [0, NOBODY]], nodes=2), expected([115, 1]), replace(CALM, replica_moves=0))
    assert (made.moves, made.held) == ((), HoldReason.NO_HELP)


def test_no_move_overloads_its_target_even_if_the_source_is_far_worse() -> None:
    on = cluster([[0, 1], [0, 1], [1, 0]], nodes=2)
    assert not plan(on, expected([130, 30, 40])).moves
    assert plan(on, expected([130, 30, 30])).moves


def test_nearly_idle_leaders_do_not_follow_a_busy_one() -> None:
    made = plan(cluster([[0, 1, 2]] * 5), expected([110, 30, 2, 2, 2]))
    assert [move.partition for move in made.moves] == [1]


def test_no_leader_moves_to_a_broker_whose_disk_is_the_limit() -> None:
    on = replace(cluster([[0, 1, 2]] * 6), disk_bound=np.array([False, True, False]))
    assert {move.target for move in plan(on, expected([20.0] * 6)).moves} == {2}
