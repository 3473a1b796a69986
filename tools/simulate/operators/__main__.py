"""Runs worlds with an operator: `PYTHONHASHSEED=0 python -m tools.simulate.operators --seeds 500 --jobs 2`."""

from __future__ import annotations

import logging
from collections import Counter
from functools import partial
from typing import Annotated

import typer

from tools.simulate.operators.mutants import OPERATOR_MUTANTS
from tools.simulate.operators.stories import first_catch, run_story, story_of
from tools.simulate.workers import results


def main(
    seeds: Annotated[int, typer.Option(help="Number of seeds.", min=1)] = 30,
    first: Annotated[int, typer.Option(help="The first seed.", min=0)] = 0,
    jobs: Annotated[int, typer.Option(help="Processes.", min=1)] = 1,
    seed: Annotated[int | None, typer.Option(help="Run this seed only, with the logs of the nodes.")] = None,
    mutants: Annotated[bool, typer.Option("--mutants", help="Plant bugs, and check that worlds catch them.")] = False,
    only: Annotated[list[str] | None, typer.Option(help="With --mutants: only this bug; may be repeated.")] = None,
) -> None:
    if seed is not None:
        logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s %(message)s")
        print(story_of(seed), flush=True)
        raise typer.Exit(_worlds(range(seed, seed + 1), 1))
    logging.disable(logging.CRITICAL)
    chosen = range(first, first + seeds)
    raise typer.Exit(_mutants(chosen, only or []) if mutants else _worlds(chosen, jobs))


def _worlds(seeds: range, jobs: int) -> int:
    done, failed, repaired, cpu_seconds = Counter[str](), 0, 0, 0.0
    for outcome in results([partial(run_story, seed) for seed in seeds], jobs):
        done += outcome.done
        cpu_seconds += outcome.cpu_seconds
        repaired += any(name.startswith(("recovery", "restore")) for name in outcome.done)
        if outcome.problem:
            failed += 1
            print(f"seed {outcome.seed}: {outcome.problem}", flush=True)
    print(", ".join(f"{name}: {count}" for name, count in sorted(done.items())))
    print(f"{len(seeds)} worlds, {repaired} with a recovery or a restore, {cpu_seconds:.0f} s of CPU: {failed} failed")
    return int(failed > 0)


def _mutants(seeds: range, names: list[str]) -> int:
    missed = 0
    for mutant in OPERATOR_MUTANTS:
        if not names or mutant.name in names:
            outcome = first_catch(mutant, seeds)
            missed += outcome is None
            verdict = "not caught" if outcome is None else f"seed {outcome.seed}: {outcome.problem[:100]}"
            print(f"{mutant.name}: {verdict}", flush=True)
    return int(missed > 0)


if __name__ == "__main__":
    typer.run(main)
