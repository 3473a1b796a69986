"""A bounded set of simulated clusters with faults, and the tools around them. `python -m tools.simulate` runs more."""

from __future__ import annotations

import asyncio
import json
import random
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest
from tools.simulate.ledger import keep, told

from tools.simulate.catching import caught_by
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.damage import DiskDamage
from tools.simulate.faults import FaultKind, schedule
from tools.simulate.mutants import MUTANTS
from tools.simulate.paces import PACES
from tools.simulate.planting import Mutant, StaleMutantError, planted
from tools.simulate.run import WorldOutcome, plan, simulate
from tools.simulate.shrink import shrink
from tools.simulated_runtime import Simulation

COURSES = [
    ("dense", 7.0, 1),
    ("calm", 20.0, 6),
    ("quiet", 100.0, 8),
]


@pytest.mark.parametrize(("pace", "seconds", "seed"), COURSES)
def test_a_cluster_survives_its_faults(pace: str, seconds: float, seed: int) -> None:
    outcome = simulate(plan(seed, seconds, pace=pace))
    command = f"python -m tools.simulate --seed {seed} --seconds {seconds} --pace {pace}"
    assert not outcome.problem, f"{command}: {outcome.problem}"
    assert outcome.acknowledged
    assert outcome.read
    assert outcome.compared


def test_quiet_worlds_are_long_and_dense_ones_short() -> None:
    plans = [plan(seed, 100) for seed in range(300)]
    assert sum(each.seconds for each in plans) / 300 == pytest.approx(100, rel=0.15)
    assert {each.seconds for each in plans} == {100 * pace.stretch for pace in PACES.values()}
    assert sum(pace.share for pace in PACES.values()) == pytest.approx(1)


def test_the_same_seed_takes_the_same_course_whatever_was_simulated_before() -> None:
    first, _, second = (simulate(plan(seed, 3, pace="dense")) for seed in (2, 5, 2))
    assert (first.digest, first.events) == (second.digest, second.events)


def test_every_mutant_can_still_be_planted_and_leaves_no_trace() -> None:
    for mutant in MUTANTS:
        with planted(mutant):
            pass
        with planted(mutant):  # it is as it was, or it could not be planted again
            pass
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS) >= 25


def test_a_mutant_whose_target_is_gone_says_so() -> None:
    where = "sprawl.partitions.replica:Replica.lead"
    for stale in (Mutant("gone", f"{where}s", "a", "b"), Mutant("changed", where, "words that are not there", "")):
        with pytest.raises(StaleMutantError, match=stale.name), planted(stale):
            pass


def test_a_planted_bug_is_caught() -> None:
    assert caught_by("no-dedup", 5, 3, share=0.5).seed is not None  # small worlds


def test_reduced_fault_schedule_keeps_remaining_faults_unchanged() -> None:
    whole = plan(11, 60, pace="dense")
    some = plan(11, 60, pace="dense", only=[0, 3, 4])
    assert some.faults == tuple(whole.faults[number] for number in (0, 3, 4))
    assert (some.nodes, some.partitions, some.settings) == (whole.nodes, whole.partitions, whole.settings)


def test_every_kind_of_fault_is_drawn() -> None:
    drawn = {fault.kind for seed in range(40) for fault in plan(seed, 60, pace="dense").faults}
    assert drawn == set(FaultKind)
    assert {fault.kind for fault in schedule(random.Random(1), 60, [FaultKind.KILL], 1.0)} == {FaultKind.KILL}


def test_topics_for_acks_1_keep_eligible_leaders_where_a_disk_may_be_lost() -> None:
    """With min.insync.replicas=1 a partition has no leader after the disk of its last in-sync replica was lost."""
    lossy = {FaultKind.WIPE, FaultKind.VOTERS, FaultKind.CORRUPTION}
    for seed in range(40):
        drawn = plan(seed, 10, pace="dense")
        assert drawn.leader_acks_min_isr == (2 if lossy & {fault.kind for fault in drawn.faults} else 1)
        assert plan(seed, 10, pace="dense", only=[]).leader_acks_min_isr == drawn.leader_acks_min_isr
    assert {plan(seed, 10, pace="dense").leader_acks_min_isr for seed in range(40)} == {1, 2}


def test_shrinking_finds_the_two_faults_that_matter() -> None:
    def fails(numbers: Sequence[int]) -> bool:
        return {3, 17} <= set(numbers)

    assert shrink(range(40), fails).faults == (3, 17)


def test_shrinking_ends_after_so_many_runs() -> None:
    found = shrink(range(100), lambda numbers: set(range(0, 100, 2)) <= set(numbers), most_runs=10)
    assert found.runs == 10
    assert set(range(0, 100, 2)) <= set(found.faults)


def test_no_disk_is_wiped_while_a_replica_is_missing() -> None:
    with Simulation(1, strict=False) as world:
        cluster = SimulatedCluster(world, 3)
        disks = {node_id: member.machine.disk.names for node_id, member in cluster.members.items()}
        damage = DiskDamage(cluster, whole=lambda: False)

        async def story() -> bool:
            return await asyncio.wait_for(damage.wipe(random.Random(1), 2.0), 30)

        assert not world.run(story(), limit=60)
        assert {node_id: member.machine.disk.names for node_id, member in cluster.members.items()} == disks


def test_the_ledger_adds_up_what_was_simulated(tmp_path: Path) -> None:
    file = tmp_path / "ledger.jsonl"
    well = WorldOutcome(
        1, virtual_seconds=1800, cpu_seconds=6, events=10, acknowledged=3, fired=Counter({FaultKind.KILL: 2})
    )
    ill = WorldOutcome(2, problem="HistoryError: lost", virtual_seconds=1800, events=5)
    for outcome in (well, ill):
        keep(file, "abc", f"--seed {outcome.seed}", outcome)
    lines = list(told(json.loads(line) for line in file.read_text().splitlines()))
    assert "| all | 1-2 | 2 | 1.00 | 6 | 15 | 3 | 2 | 1 |" in lines
    assert "| kill | 2 |" in lines
    assert lines[-2:] == ["Failed at `abc`: HistoryError: lost", "`--seed 2`"]
