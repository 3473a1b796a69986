"""Stalled probes become reports, and the reports select a host to demote and a better controller."""

from __future__ import annotations

from itertools import combinations
from uuid import UUID

import pytest

from sprawl.cluster.gossip.digest import MAX_LINKS, Digest, HotPartition, LinkFault, LinkReport, decode, encode
from sprawl.cluster.gossip.link_health import HostDemotion, LinkTable, better_controller
from sprawl.cluster.gossip.link_stalls import WINDOW_SECONDS, LinkStalls, LoopPauses
from sprawl.cluster.gossip.packets import MAX_DIGEST_BYTES
from sprawl.cluster.gossip.probation import FIRST_PROBATION

DOWN, UNSTABLE = LinkFault.DOWN, LinkFault.UNSTABLE


def hosts_of(count):
    return {broker: f"host-{broker}" for broker in range(1, count + 1)}


def outage(stalls, start, seconds, longest_pause=0.0, peer=2):
    stalls.probe_failed(peer, start)
    stalls.probe_answered(peer, start + seconds, start + seconds, longest_pause)


def faults(stalls, now):
    return [report.fault for report in stalls.reports(hosts_of(3), now)]


def test_link_is_unstable_after_a_second_outage_until_the_window_has_passed():
    stalls = LinkStalls()
    outage(stalls, 0, 20)
    assert faults(stalls, 20) == [LinkFault.NONE]
    outage(stalls, 30, 3)
    assert faults(stalls, 33) == [UNSTABLE]
    assert faults(stalls, 34 + WINDOW_SECONDS) == []
    assert not stalls.needs_probes(2, 34 + WINDOW_SECONDS)


def test_stall_that_a_pause_explains_is_not_reported():
    stalls = LinkStalls()
    outage(stalls, 0, 6, longest_pause=5.5)
    outage(stalls, 12, 6, longest_pause=5.5)
    assert faults(stalls, 18) == []


def test_loop_counts_as_paused_before_its_start_and_while_its_timer_is_overdue():
    pauses = LoopPauses()
    assert pauses.longest(4, now=100) == 4
    for tick in range(20):
        pauses.expect_timer(100 + tick / 2, 0.5)
    assert pauses.longest(4, now=110) == 0
    assert pauses.longest(30, now=110) == 30
    assert pauses.longest(4, now=113) == 3
    pauses.expect_timer(113, 0.5)
    assert pauses.longest(4, now=113.2) == 3


def test_digest_stays_bounded_with_a_thousand_bad_links_and_lists_different_hosts():
    stalls, hosts = LinkStalls(), {broker: f"host-{broker // 32}" for broker in range(1000)}
    for peer in hosts:
        stalls.probe_failed(peer, 0.0)
    hottest = tuple(HotPartition(UUID(int=index), index, 1e6) for index in range(6))
    digest = Digest(0.5, 1, 1, 1, 1, 1, hottest, 2**40, 1.0, tuple(stalls.reports(hosts, 9.0)), is_steady=True)
    data = encode(digest)
    assert len(data) <= MAX_DIGEST_BYTES
    decoded = decode(data)
    assert len({hosts[link.peer] for link in decoded.links}) == MAX_LINKS
    assert decoded.omitted_links == 1000 - MAX_LINKS
    assert decoded.links[0] == LinkReport(0, DOWN, 9.0, 9.0)


class Observed:
    """One broker's table and decisions, with a new digest from every running broker each second."""

    def __init__(self, hosts):
        self.hosts, self.now = hosts, 0
        self.table, self.demotion = LinkTable(), HostDemotion()
        self.history = [frozenset()]

    def run(self, seconds, fault=UNSTABLE, pairs=(), *, down=(), stopped=(), paused=()):
        faults = dict.fromkeys(pairs, fault) | dict.fromkeys(down, DOWN)
        links = [(*ends, fault) for pair, fault in faults.items() for ends in (pair, pair[::-1])]
        for _ in range(seconds):
            self.now += 1
            digests = {
                broker: Digest(
                    wall_ms=self.now,
                    links=tuple(
                        LinkReport(peer, fault, 9.0, 20.0) for source, peer, fault in links if source == broker
                    ),
                    is_steady=broker not in paused,
                )
                for broker in self.hosts.keys() - set(stopped)
            }
            self.table.update(digests, self.now)
            self.demotion.update(self.table, self.hosts, self.history[-1], self.now)
            self.history.append(self.demotion.wanted)
        return self.demotion.wanted

    def successor(self, controller=1, voters=(1, 2, 3)):
        return better_controller(self.table, controller, voters, self.hosts, self.demotion.wanted)


def test_all_brokers_of_the_host_that_explains_the_links_are_demoted():
    observed = Observed({1: "a", 2: "a", 3: "b", 4: "b", 5: "c"})
    assert observed.run(3, pairs=[(1, 3), (2, 5)]) == {1, 2}


def test_single_unstable_link_demotes_neither_end():
    observed = Observed(hosts_of(5))
    observed.run(120, pairs=[(1, 2)])
    assert not any(observed.history)


def test_link_that_is_down_is_the_second_witness_against_a_host_with_an_unstable_link():
    assert Observed(hosts_of(4)).run(6, pairs=[(1, 4)], down=[(2, 4), (3, 4)]) == {4}


@pytest.mark.parametrize(
    "evidence",
    [
        {"down": [(1, 4), (2, 4), (3, 4)]},
        {"pairs": [(1, 2)], "down": [(1, 4), (3, 4), (4, 5)]},
        {"pairs": [(1, 4)], "down": [(2, 4)], "paused": [2]},
        {"pairs": [(1, 4)], "down": [(2, 4)], "paused": [4]},
        {"pairs": [(1, 4)], "down": [(2, 4)], "stopped": [2]},
    ],
    ids=["cut", "cut of another host", "paused witness", "paused suspect", "stopped witness"],
)
def test_links_that_are_down_demote_nobody_without_proof(evidence):
    observed = Observed(hosts_of(5))
    observed.run(60, **evidence)
    assert not any(observed.history)


def test_cut_of_one_host_does_not_hide_the_unstable_links_of_another():
    assert Observed(hosts_of(6)).run(20, pairs=[(1, 2), (1, 3)], down=[(4, 6), (5, 6), (3, 6)]) == {1}


def test_stopped_host_is_no_witness():
    observed = Observed(hosts_of(3))
    observed.run(60, pairs=[(1, 2), (2, 3)], stopped=[3])
    assert not any(observed.history)


def test_hosts_with_equal_evidence_are_not_demoted():
    observed = Observed(hosts_of(9))
    observed.run(60, pairs=[(1, 2), (1, 3), (1, 4), (2, 5), (2, 6)])
    assert not any(observed.history)


@pytest.mark.parametrize("count", [2, 3, 5, 9])
def test_no_host_is_demoted_if_all_links_are_unstable(count):
    observed = Observed(hosts_of(count))
    observed.run(60, pairs=list(combinations(observed.hosts, 2)))
    assert not any(observed.history)


def test_stalls_of_an_earlier_incident_do_not_count_against_a_broker():
    table = LinkTable()
    earlier, current = (LinkReport(peer, UNSTABLE, 9.0, 50.0, calm) for peer, calm in ((2, 30.0), (3, 0.0)))
    table.update({1: Digest(wall_ms=1, links=(earlier, current))}, 100.0)
    assert table.stalled_seconds() == {1: 9, 3: 9}


def test_links_within_one_host_demote_nobody():
    observed = Observed(dict.fromkeys((1, 2, 3), "a"))
    assert observed.run(60, pairs=[(1, 2), (1, 3)]) == set()


def test_second_host_is_demoted_only_after_the_first_is_restored():
    observed = Observed(hosts_of(5))
    assert observed.run(5, pairs=[(1, 3), (1, 4)]) == {1}
    assert observed.run(60, pairs=[(2, 3), (2, 4)]) == {2}
    assert max(map(len, observed.history)) == 1


def test_probation_doubles_after_a_relapse():
    observed = Observed(hosts_of(3))
    for probation in (int(FIRST_PROBATION), 2 * int(FIRST_PROBATION)):
        assert observed.run(5, pairs=[(1, 2), (1, 3)]) == {1}
        assert observed.run(probation) == {1}
        assert observed.run(2) == set()


@pytest.mark.parametrize("state", ["stopped", "paused"])
def test_link_to_a_broker_that_does_not_run_is_not_impaired(state):
    observed = Observed(hosts_of(3))
    observed.run(20, DOWN, [(1, 3)], **{state: [3]})
    assert observed.table.impaired() == []
    assert observed.successor() is None


def test_controller_resigns_only_for_a_voter_that_reaches_more_hosts():
    observed = Observed(hosts_of(5))
    observed.run(1, DOWN, [(1, 4), (1, 5), (2, 4)])
    assert observed.successor() is None, "the fault is not confirmed yet"
    observed.run(3, DOWN, [(1, 4), (1, 5), (2, 4)])
    assert observed.successor() == 3
    observed.run(3, DOWN, [(voter, 4) for voter in (1, 2, 3)])
    assert observed.successor() is None


def test_unstable_links_count_only_against_a_demoted_controller():
    observed = Observed(hosts_of(5))
    assert observed.run(5, pairs=[(1, 2), (1, 4)]) == {1}
    assert observed.successor(controller=1) == 2
    assert observed.successor(controller=2) is None
