"""A few worlds with an operator. `python -m tools.simulate.operators` runs many, and `--mutants` all planted bugs."""

import pytest
from tools.simulate.operators.mutants import OPERATOR_MUTANTS
from tools.simulate.operators.stories import STORIES, first_catch, run_story

from tools.simulate.planting import planted


@pytest.mark.parametrize("seed", range(len(STORIES)))
def test_world_keeps_the_promises_of_its_plans(seed: int) -> None:
    outcome = run_story(seed)
    assert not outcome.problem
    assert outcome.done


def test_a_second_machine_that_was_cut_off_allows_no_eviction_of_the_first() -> None:
    assert not run_story(1036).problem


def test_a_second_recovery_skips_the_counters_of_a_first_one_that_left_no_backup() -> None:
    assert not run_story(1256).problem


def test_machines_that_join_wait_for_the_stop_of_a_lone_one() -> None:
    assert not run_story(2056).problem


def test_every_bug_can_be_planted() -> None:
    for mutant in OPERATOR_MUTANTS:
        with planted(mutant):
            pass


def test_worlds_catch_a_recovery_that_ignores_the_bucket() -> None:
    (mutant,) = (mutant for mutant in OPERATOR_MUTANTS if mutant.name == "recovery-ignores-the-bucket")
    assert first_catch(mutant, range(30)) is not None
