"""A short choice of `python -m tools.simulate.pairs`."""

from __future__ import annotations

import pytest
from tools.simulate.pairs.judge import difference
from tools.simulate.pairs.mutants import RELAY_MUTANTS, first_catch

from tools.simulate.pairs import scenes
from tools.simulate.planting import planted


@pytest.mark.parametrize("scene", [*scenes.LOADS, *scenes.FAULTS])
def test_clients_get_through_any_node_what_they_get_directly(scene: scenes.Scene) -> None:
    assert not difference(1, [scene])


def test_each_planted_bug_fits_the_code() -> None:
    for _, mutant in RELAY_MUTANTS:
        with planted(mutant):
            pass


def test_a_planted_bug_is_caught() -> None:
    assert first_catch(*RELAY_MUTANTS[1], [1])
