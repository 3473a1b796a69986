"""Finds the first seed whose world fails with a planted bug and passes without it."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import dataclass
from time import process_time
from typing import Final

from tools.simulate.planting import Mutant, StaleMutantError, planted
from tools.simulate.run import STORIES, simulate
from tools.simulate.stories.faults import FaultsStory
from tools.simulate.world import WorldPlan

_FAULT_STORY_OPTIONS: Final = {"pace": "dense", "seconds": 25.0, "workloads": ("records", "offsets", "recreated")}
"""Default options for stories with random faults. A bug can override them."""
_clean_worlds: dict[str, bool] = {}
"""Caches whether a world passes without a bug, because many bugs share a world."""


@dataclass(frozen=True, slots=True)
class MutantVerdict:
    mutant: str
    seed: int | None
    """The seed that catches the bug, or None if none of the tried seeds does."""
    problem: str
    cpu_seconds: float


def revealing_world(mutant: Mutant, seed: int) -> WorldPlan:
    options = dict(mutant.world)
    if issubclass(STORIES[mutant.story], FaultsStory):
        options = {**_FAULT_STORY_OPTIONS, "kinds": mutant.kinds, **options}
    plan_fields = {name: options.pop(name) for name in ("seconds", "workloads") if name in options}
    return WorldPlan(mutant.story, seed, options=options, **plan_fields)


def caught_by(mutant: Mutant, seeds: Iterable[int]) -> MutantVerdict:
    began = process_time()
    reason = "no world fails"
    with planted(mutant.beside) if mutant.beside else nullcontext():
        for seed in seeds:
            world = revealing_world(mutant, seed)
            try:
                with planted(mutant):
                    problem = simulate(world).problem
            except StaleMutantError as stale:
                reason = str(stale)
                break
            if problem and _is_clean(world, mutant.beside):
                return MutantVerdict(mutant.name, seed, problem, process_time() - began)
            if problem:
                reason = f"seed {seed} fails without the bug, too"
    return MutantVerdict(mutant.name, None, reason, process_time() - began)


def _is_clean(world: WorldPlan, harmless: Mutant | None) -> bool:
    key = repr((world, harmless))
    if key not in _clean_worlds:
        _clean_worlds[key] = not simulate(world).problem
    return _clean_worlds[key]
