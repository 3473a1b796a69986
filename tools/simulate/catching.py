"""Looks for the first seed whose world fails once a bug is planted, and is clean without it."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Final

from tools.simulate.planting import Mutant, planted
from tools.simulate.run import STORIES, simulate
from tools.simulate.stories.faults import FaultsStory
from tools.simulate.world import WorldPlan

_PACES: Final = (("dense", 25.0), ("calm", 60.0))
"""Paces in turn, with their seconds of faults. Some bugs need quiet phases, because disks are wiped only then."""
_WORKLOADS: Final = ("records", "offsets", "recreated")
"""For bugs that name none."""
_clean_worlds: dict[str, bool] = {}
"""Many bugs share a world."""


@dataclass(frozen=True, slots=True)
class MutantVerdict:
    mutant: str
    seed: int | None
    """Seed that catches the bug; None if no tried one does."""
    problem: str


def revealing_world(mutant: Mutant, seed: int) -> WorldPlan:
    options = dict(mutant.world)
    if issubclass(STORIES[mutant.story], FaultsStory):
        pace, seconds = _PACES[seed % len(_PACES)]
        options = {"pace": pace, "seconds": seconds, "kinds": mutant.kinds, "workloads": _WORKLOADS} | options
    of_plan = {name: options.pop(name) for name in ("seconds", "workloads") if name in options}
    return WorldPlan(mutant.story, seed, options=options, **of_plan)


def caught_by(mutant: Mutant, seeds: Iterable[int]) -> MutantVerdict:
    with planted(mutant.beside) if mutant.beside else nullcontext():
        for seed in seeds:
            world = revealing_world(mutant, seed)
            with planted(mutant):
                problem = simulate(world).problem
            if problem and _is_clean(world, mutant.beside):
                return MutantVerdict(mutant.name, seed, problem)
    return MutantVerdict(mutant.name, None, "")


def _is_clean(world: WorldPlan, harmless: Mutant | None) -> bool:
    key = repr((world, harmless))
    if key not in _clean_worlds:
        _clean_worlds[key] = not simulate(world).problem
    return _clean_worlds[key]
