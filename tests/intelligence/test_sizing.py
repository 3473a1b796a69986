"""Advised number of nodes: more in time, fewer late, never fewer than the replicas need."""

from __future__ import annotations

import math
from dataclasses import replace

from sprawl.intelligence.scaling.advice import Advice, Demand, ResourceUsage, ScalingAdvisor, ScalingRules

LOOK = 300.0
RULES = ScalingRules()


def demand(soon: float, nodes: int = 4, now: float | None = None, replicas: int = 3) -> Demand:
    return Demand(nodes, replicas, {"cpu": ResourceUsage(soon if now is None else now, soon)})


def after(sizing: ScalingAdvisor, needs: Demand, polls: int, begin: float = 0.0, rules: ScalingRules = RULES) -> Advice:
    for at in range(polls):
        advice = sizing.poll(begin + at * LOOK, needs, rules)
    assert advice is not None
    return advice


def test_nothing_is_advised_while_nothing_is_known() -> None:
    assert ScalingAdvisor().poll(0, Demand(3, 3, {}), RULES) is None


def test_sizing_adds_nodes_only_after_two_high_measurements() -> None:
    sizing = ScalingAdvisor()
    assert after(sizing, demand(4.0), 1).nodes == 4
    assert after(sizing, demand(2.0), 1).nodes == 4
    grown = after(sizing, demand(4.0), 2)
    assert grown.nodes == 6, "4.0 of 0.85 each are five, and one may be away"
    assert "CPU" in grown.reason


def test_sizing_names_reason_while_nodes_are_missing() -> None:
    sizing = ScalingAdvisor()
    assert after(sizing, demand(2.9), 6).reason.startswith(
        "forecast: 2.9 brokers' worth of CPU needed within 30 minutes, plus one spare"
    )
    assert after(sizing, demand(2.0), 1, 6 * LOOK).reason == "5 brokers were needed recently"
    assert after(sizing, demand(2.0, nodes=5), 1, 7 * LOOK).reason == "5 brokers are sufficient"


def test_wording_of_headline_explains_a_shortage_at_low_load() -> None:
    sizing = ScalingAdvisor()
    sale = Demand(3, 3, {"cpu": ResourceUsage(0.6, 0.6), "network": ResourceUsage(0.5, 2.2)})
    assert after(sizing, sale, 1).headline == ""
    assert after(sizing, sale, 1).headline == "Network forecast needs 4 brokers (1 spare)"
    assert after(sizing, demand(0.6, nodes=3), 1).headline == "A recent forecast needed 4 brokers"
    assert after(ScalingAdvisor(), demand(0.6, nodes=2), 2).headline == "Replication factor requires 3 brokers"


def test_sizing_removes_one_node_after_each_calm_hour() -> None:
    sizing = ScalingAdvisor()
    quiet = demand(0.5, nodes=6)
    assert after(sizing, quiet, 12).nodes == 6
    assert after(sizing, quiet, 1, 12 * LOOK).nodes == 5
    assert after(sizing, quiet, 100, 13 * LOOK).nodes == 3, "partitions have three replicas"


def test_sizing_keeps_node_count_between_low_and_high_threshold() -> None:
    sizing = ScalingAdvisor()
    assert after(sizing, demand(2.5), 100).nodes == 4


def test_without_replicas_no_node_may_be_away() -> None:
    assert after(ScalingAdvisor(), demand(0.4, nodes=1, replicas=1), 5).nodes == 1


def test_sizing_respects_minimum_and_maximum_node_count() -> None:
    assert after(ScalingAdvisor(), demand(9.0), 3, rules=ScalingRules(maximum=5)).nodes == 5
    asked = after(ScalingAdvisor(), demand(0.1), 50, rules=ScalingRules(minimum=5))
    assert (asked.nodes, asked.reason) == (5, "sprawl.autoscale.nodes.min is 5")


def test_sizing_forecasts_next_hours_from_yesterday() -> None:
    """It is six in the morning, and the peak is at noon. Units do not matter, only that yesterday has a peak."""

    def used(hour: float) -> float:
        return 2 - 1.5 * math.cos(2 * math.pi * hour / 24)

    course = [(ago * 600.0, 70 * used(6 - ago / 6)) for ago in range(150, 0, -1)]
    needs = demand(used(6), nodes=6)
    advice = ScalingAdvisor().poll(0, needs, RULES, {"cpu": course})
    assert advice is not None
    assert list(advice.hours) == [1, 2, 3, 4, 5, 6]
    assert advice.hours[1] < advice.hours[6] == 5, "3.2 of 0.85 each are four, and one may be away"
    young = ScalingAdvisor().poll(0, needs, RULES, {"cpu": course[-100:]})
    assert young is not None
    assert not young.hours, "nobody knows what came after this time yesterday"


def test_sizing_forecast_keeps_current_demand_without_history() -> None:
    full = Demand(5, 2, {"cpu": ResourceUsage(0.1, 0.1), "disk": ResourceUsage(3.0, 3.0)})
    advice = ScalingAdvisor().poll(0, full, RULES, {"cpu": [(ago * 600.0, 5.0) for ago in range(150, 0, -1)]})
    assert advice is not None
    assert set(advice.hours.values()) == {5}, "disks of 3.0 nodes need four, and one may be away"


def test_no_node_is_let_go_while_loads_are_not_known() -> None:
    blind = Demand(5, 2, {"disk": ResourceUsage(0.1, 0.1)}, known=False)
    assert after(ScalingAdvisor(), blind, 100).nodes == 5


def test_a_node_that_an_operator_adds_is_not_sent_away_at_once() -> None:
    sizing = ScalingAdvisor()
    assert after(sizing, demand(0.5, nodes=3), 20).nodes == 3
    assert after(sizing, demand(0.5, nodes=4), 1, 20 * LOOK).nodes == 4
    assert after(sizing, demand(0.5, nodes=4), 13, 21 * LOOK).nodes == 3, "an hour later it is"
    assert after(sizing, demand(0.5, nodes=4), 3, 34 * LOOK).nodes == 3, "while it is being emptied"


def test_advice_is_void_once_nodes_came_or_went_on_their_own() -> None:
    """A cluster that forms is looked at while two of three nodes are there: the third is not one too many."""
    forming = after(ScalingAdvisor(), demand(0.5, nodes=2, replicas=1), 1)
    assert (forming.nodes, forming.is_valid_for(2), forming.is_valid_for(3)) == (2, True, False)
    growing = after(ScalingAdvisor(), demand(4.0, nodes=4), 2)
    assert [growing.is_valid_for(nodes) for nodes in (3, 4, 5, 6, 7)] == [False, True, True, True, False]


def test_full_nodes_are_never_called_enough() -> None:
    advice = after(ScalingAdvisor(), demand(2.9, nodes=3), 1)
    assert advice.nodes == 3
    assert advice.reason.endswith("5 brokers will be recommended if this persists")
    capped = after(ScalingAdvisor(), demand(2.9, nodes=3), 3, rules=ScalingRules(maximum=3))
    assert capped.reason.endswith("that requires 5 brokers, but sprawl.autoscale.nodes.max is 3")


def test_advice_is_never_below_the_replicas_while_a_node_is_down() -> None:
    advice = after(ScalingAdvisor(), replace(demand(0.1, nodes=2), down=1), 1)
    assert (advice.nodes, advice.reason) == (3, "partitions have 3 replicas, and 1 broker is offline")


def test_wording_of_enough_nodes_says_what_is_unknown_or_uneven() -> None:
    blind = Demand(3, 3, {"disk": ResourceUsage(0.1, 0.1)}, known=False)
    assert after(ScalingAdvisor(), blind, 1).reason.endswith("the load is not known yet")
    uneven = replace(demand(1.5, nodes=3), fullest=1.08)
    assert (
        after(ScalingAdvisor(), uneven, 1).reason
        == "3 brokers are sufficient only if load is balanced: the busiest is at 108%"
    )


def test_only_regular_evaluations_add_nodes() -> None:
    sizing = ScalingAdvisor()
    advised = [sizing.poll(20.0 * at, demand(4.0), RULES, is_regular=False) for at in range(5)]
    assert {advice and advice.nodes for advice in advised} == {4}


def test_work_of_replicas_goes_with_a_node_that_is_down() -> None:
    assert ResourceUsage(2.2, 2.2).nodes_for(2.2, 0.85, offline=1) == 4
    assert ResourceUsage(2.2, 2.2, by_replicas=0.8).nodes_for(2.2, 0.85, offline=1) == 3


def test_fixed_work_is_not_shared_by_more_nodes() -> None:
    assert ResourceUsage(1.6, 1.6).nodes_for(1.6, 0.85, offline=0) == 2
    assert ResourceUsage(1.6, 1.6, fixed=0.1).nodes_for(1.6, 0.85, offline=0) == 3
