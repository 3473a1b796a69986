"""The controller detects and handles network partitions between brokers."""

from __future__ import annotations

from sprawl.cluster.controller.network_cuts import (
    CUT_SECONDS,
    CutEvidence,
    NetworkCutDetector,
    NetworkCuts,
    cut_off_changes,
)
from tests.cluster.controller.placed import at, placed, rules

CONTROLLER = 3


def judged(detector, reports, begin, end, silent=(), evidence=None):
    """Lets brokers 1 to 5 send heartbeats and their reports twice a second. Returns the last verdict."""
    for step in range(int(2 * begin), int(2 * end) + 1):
        now = step / 2
        for broker, unreachable in reports.items():
            detector.report(broker, unreachable, now)
        heard = {broker: 0.0 if broker in silent else now for broker in range(1, 6)}
        cuts = detector.detect(heard, CONTROLLER, now, evidence or CutEvidence())
    return cuts


def cut(cut_off, *others):
    return NetworkCuts(frozenset(frozenset((cut_off, other)) for other in others), frozenset({cut_off}))


def test_brief_connection_failure_is_not_a_network_partition():
    assert judged(NetworkCutDetector(2.0), {1: [2]}, 0, CUT_SECONDS - 0.5) == NetworkCuts()


def test_partition_between_two_brokers_isolates_one_that_is_not_the_controller():
    assert judged(NetworkCutDetector(2.0), {1: [2]}, 0, CUT_SECONDS) == cut(2, 1)
    assert judged(NetworkCutDetector(2.0), {1: [CONTROLLER]}, 0, CUT_SECONDS) == cut(1, CONTROLLER)


def test_controller_is_isolated_if_several_brokers_cannot_reach_it():
    assert judged(NetworkCutDetector(2.0), {4: [CONTROLLER], 5: [CONTROLLER]}, 0, CUT_SECONDS) == cut(CONTROLLER, 4, 5)


def test_broker_whose_other_links_stall_is_isolated_instead_of_its_healthy_peer():
    stalls = CutEvidence(stalled_seconds={1: 9, 2: 5})
    assert judged(NetworkCutDetector(2.0), {1: [2]}, 0, CUT_SECONDS, evidence=stalls) == cut(1, 2)
    assert judged(NetworkCutDetector(2.0), {1: [2]}, 0, CUT_SECONDS, evidence=CutEvidence({1})) == cut(1, 2)


def test_paused_broker_is_not_treated_as_a_network_partition():
    detector = NetworkCutDetector(2.0)
    assert judged(detector, {1: [2]}, 0, 8, silent={2}) == NetworkCuts()
    assert judged(detector, {1: [2]}, 8.5, 10) == NetworkCuts()


def test_network_partition_clears_when_reports_stop():
    detector = NetworkCutDetector(2.0)
    assert judged(detector, {1: [2], 4: [5]}, 0, 4).cut_off == {2, 5}
    assert judged(detector, {1: []}, 4.5, 5).cut_off == {5}
    assert judged(detector, {}, 5.5, 10) == NetworkCuts()
    assert judged(detector, {}, 10, 11) == NetworkCuts()
    assert not detector.has_reports


def changes(partition, cuts):
    return cut_off_changes(placed(partition), cuts, lambda _: rules(), 10)


def test_isolated_leader_hands_over_to_a_reachable_follower():
    (record,) = changes(at([1, 2, 3], 1, [1, 2, 3]), cut(1, 2))
    assert (record.leader, record.isr) == (3, None)


def test_follower_that_cannot_reach_its_leader_leaves_the_isr():
    (record,) = changes(at([2, 1, 3], 2, [2, 1, 3]), cut(1, 2))
    assert record.isr == [2, 3]
    assert changes(at([3, 1, 2], 3, [3, 1, 2]), cut(1, 2)) == []


def test_isolated_sole_isr_member_stays_leader():
    assert changes(at([1], 1, [1]), cut(1, 2)) == []
    assert changes(at([1, 2, 3], 1, [1]), cut(1, 2, 3)) == []


def test_host_that_is_separated_from_two_others_is_isolated_with_all_its_brokers():
    evidence = CutEvidence(hosts={1: "a", 2: "a", 3: "b", 4: "c", 5: "d"})
    cuts = judged(NetworkCutDetector(2.0), {4: [1, 2], 5: [1, 2]}, 0, CUT_SECONDS, evidence=evidence)
    assert cuts.cut_off == {1, 2}


def test_leader_without_enough_reachable_replicas_hands_over_even_to_an_isolated_one():
    cuts = NetworkCuts(frozenset({frozenset((1, 2)), frozenset((1, 3))}), frozenset({2, 3}))

    def changes_of(partition):
        return cut_off_changes(placed(partition), cuts, lambda _: rules(min_isr=2), 10)

    (record,) = changes_of(at([1, 2, 3], 1, [1, 2, 3]))
    assert record.leader == 2
    (record,) = changes_of(at([1, 2, 3], 2, [1, 2, 3]))
    assert record.isr == [2, 3]
    assert changes_of(at([1, 2, 3], 2, [2, 3])) == []
