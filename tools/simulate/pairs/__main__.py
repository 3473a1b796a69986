"""`PYTHONHASHSEED=0 python -m tools.simulate.pairs --seeds 300 --jobs 2`"""

from __future__ import annotations

import logging
from functools import partial
from typing import Annotated

import typer

from tools.simulate.pairs.judge import difference
from tools.simulate.pairs.mutants import RELAY_MUTANTS, first_catch
from tools.simulate.pairs.scenes import FAULTS, LOADS
from tools.simulate.workers import results


def main(
    seeds: Annotated[int, typer.Option(help="Number of pairs.", min=1)] = 20,
    first: Annotated[int, typer.Option(help="The first seed.", min=0)] = 0,
    jobs: Annotated[int, typer.Option(help="Processes.", min=1)] = 1,
    scene: Annotated[str | None, typer.Option(help="Play only the scene with this name.")] = None,
    mutants: Annotated[bool, typer.Option("--mutants", help="Plant bugs, and check that pairs catch them.")] = False,
) -> None:
    logging.disable(logging.CRITICAL)
    numbers, failures = range(first, first + seeds), 0
    if mutants:
        for revealing, mutant in RELAY_MUTANTS:
            catch = first_catch(revealing, mutant, numbers)
            print(f"{mutant.name}: {catch[:150] or 'NOT CAUGHT'}", flush=True)
            failures += not catch
        print(f"{len(RELAY_MUTANTS) - failures} of {len(RELAY_MUTANTS)} planted bugs are caught within {seeds} seeds")
        raise typer.Exit(bool(failures))
    scenes = [known for known in (*LOADS, *FAULTS) if known.__name__ == scene]
    if scene and not scenes:
        raise typer.BadParameter(f"the scenes are {', '.join(known.__name__ for known in (*LOADS, *FAULTS))}")
    for problem in filter(None, results([partial(difference, seed, scenes) for seed in numbers], jobs)):
        print(problem[:500], flush=True)
        failures += 1
    print(f"{seeds - failures} of {seeds} pairs of worlds agree")
    raise typer.Exit(bool(failures))


if __name__ == "__main__":
    typer.run(main)
