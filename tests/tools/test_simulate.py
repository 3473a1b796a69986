"""A bounded set of simulated clusters with faults, and the tools around them. `python -m tools.simulate` runs more."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import pytest

from sprawl.cluster.metadata.records import NoOpRecord, encode
from sprawl.node.wiring.stamps_feature import stale_directory
from tests.simulated_cluster import run_cluster
from tools.simulate.__main__ import command_of, report
from tools.simulate.catching import caught_by, revealing_world
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.damage import DiskDamage
from tools.simulate.faults import FaultKind, SimulatedFault
from tools.simulate.losses import PlanPromise
from tools.simulate.mutants import MUTANTS
from tools.simulate.paces import PACES
from tools.simulate.pairs import scenes
from tools.simulate.planting import Mutant, StaleMutantError, planted
from tools.simulate.run import STORIES, WORKLOADS, WorldOutcome, compose, simulate
from tools.simulate.shrink import shrink
from tools.simulate.stories import restore
from tools.simulate.workload import Workload
from tools.simulate.world import WorldPlan
from tools.simulated_runtime import Simulation

pytestmark = pytest.mark.cpu_bound

SMALL = {"pace": "calm", "nodes": 3, "layout": None, "partitions": 1, "pause": 0.5, "diskless": False, "latency": 0.001}


def story_of(plan):
    with Simulation(plan.seed) as simulation:
        return compose(simulation, plan)[0]


def clean_outcome(plan):
    outcome = simulate(plan)
    assert not outcome.problem, command_of(plan)
    return outcome


@pytest.mark.parametrize("story", ["faults", "restore"])
def test_short_world_is_well(story):
    outcome = clean_outcome(WorldPlan(story, 1, 4, ["offsets", "transactions"], SMALL | {"pace": "dense"}))
    assert +outcome.checked and +outcome.done


@pytest.mark.long
@pytest.mark.parametrize("story", ["faults", "restore"])
def test_all_workloads_keep_their_promises(story):
    outcome = clean_outcome(WorldPlan(story, 2, 6, WORKLOADS, SMALL | {"pause": 1.5}))
    assert outcome.checked.keys() == WORKLOADS.keys()


@pytest.mark.long
def test_workloads_notice_losses_that_no_plan_has_named(monkeypatch):
    monkeypatch.setattr(restore, "promise_of_restore", lambda *_: PlanPromise())
    names = WORKLOADS.keys() - {"share-group", "recreated", "undeleted"}  # they may have nothing to lose just then
    names.remove("leader-acks")  # a lost leader may take such records with it
    store_gone = SimulatedFault(at=8, length=60, kind=FaultKind.STORE_GONE, salt=1)
    outcome = simulate(WorldPlan("restore", 1, 22, names, SMALL | {"faults": [store_gone], "pause": 1.5}))
    assert {problem.split(": HistoryError")[0] for problem in outcome.problems} == names


@pytest.mark.long
@pytest.mark.parametrize("story", STORIES)
def test_failing_check_of_any_workload_fails_the_story_and_nothing_else_does(story, monkeypatch):
    async def fail(workload, losses):
        raise AssertionError("checked")

    for kind in WORKLOADS.values():
        monkeypatch.setattr(kind, "check", fail)
        if kind.name != "records":  # the others only cost time here
            monkeypatch.setattr(kind, "begin", Workload.begin)
            monkeypatch.setattr(kind, "run", Workload.begin)
    options = {"pace": "quiet"} if issubclass(STORIES[story], STORIES["faults"]) else {}
    outcome = simulate(WorldPlan(story, 1, 5, WORKLOADS, options))
    assert set(outcome.problems) == {f"{name}: AssertionError: checked" for name in WORKLOADS}


@pytest.mark.long
@pytest.mark.parametrize("scene", [scene.__name__ for scene in (*scenes.LOADS, *scenes.FAULTS)])
def test_clients_get_through_any_node_what_they_get_directly(scene):
    clean_outcome(WorldPlan("routing", 1, workloads=(), options={"scenes": [scene]}))


@pytest.mark.long
def test_share_group_continues_after_its_state_is_lost():
    (mutant,) = (mutant for mutant in MUTANTS if mutant.name == "lost-share-state-is-not-recreated")
    clean_outcome(revealing_world(mutant, 2))


@pytest.mark.parametrize("side", ["source", "copy"])
def test_node_that_stops_as_an_old_copy_fails_its_world(side, monkeypatch):
    async def reject(story):
        getattr(story, side).members[2].endings.append(stale_directory("a wrong stamp"))
        raise TimeoutError

    monkeypatch.setattr(STORIES["link"], "begin", reject)
    assert "2 is no copy" in simulate(WorldPlan("link", 1, workloads=())).problem


def test_report_names_the_pairs_that_were_never_checked():
    checked = Counter(dict.fromkeys(WORKLOADS, 1) | {"delays": 0})
    lines = list(report([WorldOutcome(WorldPlan("link", 1), checked=checked)], ["link", "year"]))
    assert "never checked in link: delays" in lines
    assert f"never checked in year: {', '.join(WORKLOADS)}" in lines


@pytest.mark.parametrize("story", STORIES)
def test_nodes_differ_in_their_start_settings(story):
    cluster = story_of(WorldPlan(story, 1, options={"nodes_differ": True})).stage.cluster
    assert len({cluster.join().config["replica.fetch.max.bytes"] for _ in range(10)}) > 1


def test_unknown_option_is_refused():
    with pytest.raises(ValueError, match="no option paces"):
        simulate(WorldPlan("faults", 1, options={"paces": "calm"}))


def test_paces_keep_the_average_length_of_worlds():
    assert sum(pace.share for pace in PACES.values()) == pytest.approx(1)
    assert sum(pace.share * pace.stretch for pace in PACES.values()) == pytest.approx(1, rel=0.05)


@pytest.mark.long
def test_the_same_seed_takes_the_same_course_whatever_was_simulated_before():
    first, _, second = (simulate(WorldPlan("faults", seed, 1, ["offsets"], SMALL)) for seed in (2, 5, 2))
    assert (first.digest, first.events) == (second.digest, second.events)


def test_every_mutant_has_a_valid_world_and_a_unique_name():
    for mutant in MUTANTS:
        story_of(revealing_world(mutant, 0))
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)


def test_bug_is_planted_inside_a_decorated_function():
    bug = Mutant("decorated", "sprawl.cluster.metadata.records:encode", "record.MAX_VERSION", "1 // 0")
    with planted(bug), pytest.raises(ZeroDivisionError):
        encode(NoOpRecord())


def test_a_mutant_whose_target_is_gone_says_so() -> None:
    where = "sprawl.broker.partitions.replica:Replica.lead"
    for stale in (Mutant("gone", f"{where}s", "a", "b"), Mutant("changed", where, "words that are not there", "")):
        with pytest.raises(StaleMutantError, match=stale.name), planted(stale):
            pass


@pytest.mark.parametrize("words", ["plan.renamed", "renamed"])
def test_mutant_that_fails_by_a_missing_name_is_stale_and_not_caught(words):
    mutant = Mutant("misfit", "tools.simulate.__main__:command_of", "plan.story", words)
    with pytest.raises(StaleMutantError, match="renamed"), planted(mutant), suppress(AttributeError, NameError):
        command_of(WorldPlan("faults", 1))


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    [
        "no-epoch-check-on-fetch",
        "odd-name-ends-relay",
        "applied-before-it-is-encoded",
        "controller-stays-after-a-failed-write",
        "any-bucket-id-passes",
        "reset-keeps-the-former-catalog",
        "upload-leaves-a-gap",
        "missing-oldest-segments-count-as-deleted",
        "follower-truncates-committed-records",
        "unclean-election-ignores-the-log-end",
        "empty-leader-hides-the-tier",
        "lagging-leader-hides-the-end-of-the-tier",
        "last-known-address-is-unused",
        "transfer-times-out-on-its-duration",
        "pauses-look-like-a-network-fault",
        "later-recovery-serves-without-waiting",
    ],
)
def test_a_planted_bug_is_caught(name):
    (mutant,) = (mutant for mutant in MUTANTS if mutant.name == name)
    assert caught_by(replace(mutant, world={**mutant.world, "seconds": 5}), range(30)).seed is not None


def test_reduced_fault_schedule_keeps_all_else_unchanged():
    whole, some = (
        story_of(WorldPlan("faults", 11, 60, (), {"pace": "dense", **only})) for only in ({}, {"only": [0, 3]})
    )
    assert some.faults == [whole.faults[0], whole.faults[3]]
    assert some.plan == whole.plan


def test_every_kind_of_fault_is_drawn():
    stories = (story_of(WorldPlan("faults", seed, 60, (), {"pace": "dense"})) for seed in range(40))
    assert {fault.kind for story in stories for fault in story.faults} == set(FaultKind)


def test_shrinking_finds_the_two_faults_that_matter() -> None:
    def fails(numbers: Sequence[int]) -> bool:
        return {3, 17} <= set(numbers)

    assert shrink(range(40), fails).faults == (3, 17)


def test_shrinking_ends_after_so_many_runs() -> None:
    found = shrink(range(100), lambda numbers: set(range(0, 100, 2)) <= set(numbers), most_runs=10)
    assert found.runs == 10
    assert set(range(0, 100, 2)) <= set(found.faults)


def test_no_disk_is_wiped_while_a_replica_is_missing() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        disks = {node_id: member.machine.disk.names for node_id, member in cluster.members.items()}
        damage = DiskDamage(cluster, whole=lambda: False)
        assert not await asyncio.wait_for(damage.wipe(random.Random(1), 2.0), 30)
        assert {node_id: member.machine.disk.names for node_id, member in cluster.members.items()} == disks

    run_cluster(story, limit=60, start=False)
