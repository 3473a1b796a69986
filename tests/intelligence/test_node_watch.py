"""An overload calls for a plan soon, and the clients' latency decides whether a plan has helped."""

from __future__ import annotations

import pytest

from sprawl.base.contract.loads import LoadAttribution, LoadLimit, NodeLoad
from sprawl.intelligence.balancer.node_watch import NodeWatch, PlanEffect


def node(full: float, latency_ms: float = 10.0, records: float = 200.0) -> NodeLoad:
    return NodeLoad(
        full=full, wait_ms=0.0, produce_p50_ms=latency_ms, records_per_second=records, bytes_per_second=90 * records
    )


def after_a_plan(*, is_for_load: bool = True) -> NodeWatch:
    watch = NodeWatch()
    for load in (node(0.3, 5), node(1.1, 46), node(1.1, 46)):
        watch.sample([load, NodeLoad(full=0.6)])
    watch.moved("first", is_for_load=is_for_load)
    return watch


def verdict_on(*loads: NodeLoad) -> PlanEffect:
    watch = after_a_plan()
    (verdict,) = filter(None, [watch.sample(loads) for _ in range(8)])
    assert watch.checked_plan is None
    return verdict


def test_overload_is_urgent_after_two_samples_and_then_once_a_minute() -> None:
    watch, urgent = NodeWatch(), []
    for sample, full in enumerate([0.3, 1.3, 0.3, *[1.3] * 13]):
        watch.sample([node(0.2), node(full)])
        urgent += [sample] if watch.is_urgent else []
    assert urgent == [4, 6, 8, 14]


def test_the_end_of_an_overload_calls_for_one_evaluation_with_recent_load() -> None:
    watch, recovered = NodeWatch(), []
    for sample, full in enumerate([*[0.4] * 4, 1.7, 1.7, *[0.4] * 6]):
        watch.sample([node(0.2), node(full)])
        recovered += [(sample, watch.needs_recent_load)] if watch.has_recovered else []
    assert recovered == [(8, True)]


def test_only_the_first_sample_of_an_overload_counts_as_a_surge() -> None:
    watch, surging = NodeWatch(), []
    for full in (0.3, 1.1, 1.6, 1.6):
        watch.sample([node(0.2), node(full)])
        surging.append(watch.is_surging)
    assert surging == [False, True, False, False]


@pytest.mark.parametrize(
    ("loads", "has_harmed"),
    [
        ([node(1.0, 70, 100), node(1.0, 70, 100)], True),
        ([node(1.0, 48)], False),
        ([node(0.8, 20, 190), node(0.8, 300, 10)], False),
        ([node(1.0, 70, 300)], False),
        ([node(0.4, 70)], False),
    ],
    ids=["slower", "the same", "faster for most", "more traffic", "no node is pressed"],
)
def test_plan_has_harmed_if_the_same_traffic_takes_longer(loads: list[NodeLoad], has_harmed: bool) -> None:
    verdict = verdict_on(*loads)
    assert (verdict.plan, verdict.before.latency_ms, verdict.has_harmed) == ("first", 46, has_harmed)


def test_check_waits_until_the_cluster_has_settled() -> None:
    watch = after_a_plan()
    assert not any(watch.sample([node(1.0, 70)], is_settled=False) for _ in range(20))
    assert [watch.sample([node(1.0, 30)]) is not None for _ in range(5)] == [False] * 4 + [True]


def test_slow_half_minute_does_not_condemn_a_plan() -> None:
    watch = after_a_plan()
    *waiting, verdict = [watch.sample([node(1.0, latency)]) for latency in [70] * 5 + [30] * 3]
    assert waiting == [None] * 7
    assert verdict is not None
    assert not verdict.has_harmed


@pytest.mark.parametrize(("load", "samples"), [(node(2.0, 140), 5), (node(2.0, 70), 8), (node(0.8, 140), 8)])
def test_doubled_latency_on_an_overloaded_broker_needs_no_confirmation(load: NodeLoad, samples: int) -> None:
    watch = after_a_plan()
    *waiting, verdict = [watch.sample([load]) for _ in range(samples)]
    assert not any(waiting)
    assert verdict.has_harmed


def test_other_plans_and_plans_without_a_known_latency_are_not_checked() -> None:
    assert after_a_plan(is_for_load=False).checked_plan is None
    watch = NodeWatch()
    watch.sample([NodeLoad(full=1.2)])
    watch.moved("first", is_for_load=True)
    assert watch.checked_plan is None


def test_reports_are_outdated_for_two_minutes_after_moves() -> None:
    watch, outdated = after_a_plan(), []
    for _ in range(14):
        watch.sample([node(0.5)])
        outdated.append(watch.needs_recent_load)
    assert outdated == [True] * 12 + [False] * 2


def test_the_death_of_a_node_is_not_blamed_on_a_plan():
    watch = after_a_plan()
    watch.observe_nodes({1, 2, 3})
    assert watch.checked_plan == "first"
    watch.observe_nodes({1, 2})
    assert not any(watch.sample([node(1.0, 70)]) for _ in range(20))


def disk_bound(full: float) -> NodeLoad:
    attribution = LoadAttribution(
        limit=LoadLimit.DISK, topics=[], partitions=[], clients=[], replication=0.0, unattributed=0.0
    )
    return NodeLoad(full=full, attribution=attribution)


@pytest.mark.parametrize(
    ("loads", "is_urgent"),
    [
        ([node(1.3), node(0.95)], False),
        ([disk_bound(1.3), node(0.3)], False),
        ([disk_bound(1.3), node(1.3), node(0.3)], True),
        ([node(1.3), NodeLoad()], True),
        ([node(0.97), node(0.92)], False),
        ([node(0.97), node(0.8)], True),
    ],
    ids=["all overloaded", "only a disk", "a disk and a CPU", "unknown load", "nearly even", "uneven"],
)
def test_overload_is_urgent_only_if_a_move_could_relieve_it(loads: list[NodeLoad], is_urgent: bool) -> None:
    watch, urgent = NodeWatch(), []
    for _ in range(12):
        watch.sample(loads)
        urgent.append(watch.is_urgent)
    assert any(urgent) == is_urgent
    assert watch.needs_recent_load


def test_plan_after_a_revert_is_compared_with_the_restored_latency() -> None:
    watch = after_a_plan()
    for _ in range(8):
        watch.sample([node(1.0, 70), node(0.6, 70)])
    watch.record_restored_placement()
    settling = []
    for latency in (300, 200, 46, 46):
        settling.append(watch.is_settling)
        watch.sample([node(1.1, latency), NodeLoad(full=0.6)])
    assert (settling, watch.is_settling, watch.is_urgent) == ([True] * 4, False, True)
    watch.moved("second", is_for_load=True)
    (verdict,) = filter(None, [watch.sample([node(1.0, 70)]) for _ in range(8)])
    assert (verdict.before.latency_ms, verdict.has_harmed) == (46, True)
