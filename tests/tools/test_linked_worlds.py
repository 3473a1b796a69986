"""Worlds in which a simulated cluster follows another one."""

from __future__ import annotations

from tools.simulate.linked_worlds import MUTANTS, LinkedPlan, run_linked

from tools.simulate.planting import planted


def test_every_mutant_of_links_can_still_be_planted() -> None:
    for mutant in MUTANTS:
        with planted(mutant):
            pass


def test_a_short_world_is_well() -> None:
    assert run_linked(LinkedPlan(1, seconds=10)) == ""


def test_a_planted_bug_is_found() -> None:
    with planted(next(each for each in MUTANTS if each.name == "start-not-followed")):
        assert "the source has offsets" in run_linked(LinkedPlan(2, seconds=10, moves=False, unclean=False))
