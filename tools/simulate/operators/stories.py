"""Draws the story of a seed, and runs it."""

from __future__ import annotations

import gc
import logging
import random
import warnings
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import process_time
from typing import Final

from tools.simulate.operators.maintenance import maintenance_story
from tools.simulate.operators.repairs import repair_story
from tools.simulate.operators.world import OperatorStory, OperatorWorld
from tools.simulate.planting import Mutant, planted
from tools.simulated_runtime import Simulation

STORIES: Final[Sequence[Callable[[random.Random], OperatorStory]]] = (
    repair_story,
    repair_story,
    repair_story,
    repair_story,
    maintenance_story,
    maintenance_story,
)
"""The seeds take these in turn."""
_LIMIT_SECONDS: Final = 900.0


@dataclass(frozen=True, slots=True)
class StoryOutcome:
    seed: int
    problem: str
    done: Counter[str]
    cpu_seconds: float


def story_of(seed: int) -> OperatorStory:
    return STORIES[seed % len(STORIES)](random.Random(f"story {seed}"))


def run_story(seed: int) -> StoryOutcome:
    began, problem = process_time(), ""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", RuntimeWarning)  # of coroutines that the end of the world left unawaited
        with Simulation(seed, strict=False) as simulation:
            world = OperatorWorld(simulation, story_of(seed), random.Random(f"operator {seed}"))
            try:
                simulation.run(world.run(), limit=_LIMIT_SECONDS)
            except* Exception as failures:
                problem = repr(failures.exceptions[0])
                logging.getLogger(__name__).exception("seed %d has failed", seed)
        done = world.done + Counter(fault=world.nemesis.fired.total())
        del world, simulation
        gc.collect()
    return StoryOutcome(seed, problem, done, process_time() - began)


def first_catch(mutant: Mutant, seeds: range) -> StoryOutcome | None:
    """Returns the first world that fails with the bug, and is clean without it."""
    for seed in seeds:
        with planted(mutant):
            outcome = run_story(seed)
        if outcome.problem and not run_story(seed).problem:
            return outcome
    return None
