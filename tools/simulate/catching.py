"""Looks for the first seed whose world fails once a bug is planted, and is clean without it."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from tools.simulate.mutants import MUTANTS
from tools.simulate.planting import planted
from tools.simulate.run import plan, simulate

_PACES: Final = (("dense", 25.0), ("calm", 60.0))
"""Paces in turn, with their seconds of faults. Some bugs need quiet phases, because disks are wiped only then."""


@dataclass(frozen=True, slots=True)
class MutantVerdict:
    mutant: str
    seed: int | None
    """Seed that catches the bug; None if no tried one does."""
    problem: str


def caught_by(name: str, first: int, seeds: int, share: float = 1.0) -> MutantVerdict:
    """Tries `seeds` seeds from `first` on. `share`: of the usual time of a world."""
    (mutant,) = (each for each in MUTANTS if each.name == name)
    for seed in range(first, first + seeds):
        pace, seconds = _PACES[seed % len(_PACES)]
        world = replace(plan(seed, share * seconds, pace=pace, kinds=mutant.kinds), **mutant.world)
        with planted(mutant):
            problem = simulate(world).problem
        if problem and not simulate(world).problem:
            return MutantVerdict(name, seed, problem)
    return MutantVerdict(name, None, "")
