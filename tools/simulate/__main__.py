"""Runs one world per seed: `python -m tools.simulate --seeds 100 --jobs 2`.

Stories are assigned to seeds round-robin. A failed world is printed with the command that reproduces it. `--mutants`
plants bugs instead, and prints the seed that catches each.
"""

from __future__ import annotations

import argparse
import json
import logging
import os
import shlex
import sys
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.simulate.catching import caught_by
from tools.simulate.flow.mechanisms import MECHANISMS
from tools.simulate.mutants import MUTANTS
from tools.simulate.planting import Mutant
from tools.simulate.run import STORIES, WORKLOADS, WorldOutcome, compose, simulate
from tools.simulate.shrink import shrink
from tools.simulate.stories.faults import FaultsStory
from tools.simulate.stories.flow import FlowStory
from tools.simulate.workers import results
from tools.simulate.world import WorldPlan
from tools.simulated_runtime import Simulation


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.simulate", __doc__)
    parser.add_argument(
        "--seeds", type=bounded(int, 1), default=30, help="Number of worlds, or the most for each planted bug."
    )
    parser.add_argument("--first", type=bounded(int, 0), default=0, help="The first seed.")
    parser.add_argument("--seed", type=int, help="Run this seed only.")
    parser.add_argument("--story", action="append", help=f"May be repeated: {', '.join(STORIES)}.")
    parser.add_argument("--workload", action="append", help=f"May be repeated: all, none, {', '.join(WORKLOADS)}.")
    parser.add_argument(
        "--seconds", type=bounded(float, 1.0), default=60.0, help="Average virtual seconds with faults."
    )
    parser.add_argument(
        "--set",
        dest="choice",
        metavar="SET",
        action="append",
        help="NAME=VALUE replaces a choice of the seed, such as pace=calm.",
    )
    parser.add_argument("--jobs", type=bounded(int, 1), default=1, help="Processes.")
    parser.add_argument("--verbose", action="store_true", help="Print the logs of the nodes.")
    parser.add_argument(
        "--shrink", dest="shrinks", action="store_true", help="Find the fewest faults of each failing world."
    )
    parser.add_argument("--mutants", action="store_true", help="Plant bugs, and check that worlds catch them.")
    parser.add_argument(
        "--within", action="append", help="With --mutants: a bug's name, or its package; may be repeated."
    )
    return parser


def main(
    *,
    seeds: int,
    first: int,
    seed: int | None,
    story: list[str] | None,
    workload: list[str] | None,
    seconds: float,
    choice: list[str] | None,
    jobs: int,
    verbose: bool,
    shrinks: bool,
    mutants: bool,
    within: list[str] | None,
) -> None:
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s %(message)s")
    if not verbose:
        logging.disable(logging.CRITICAL)
    numbers = range(first, first + seeds) if seed is None else range(seed, seed + 1)
    stories = _validated_names(story or list(STORIES), STORIES)
    if mutants:
        wanted = tuple(within or [""])
        bugs = [bug for bug in MUTANTS if bug.story in stories and (bug.where.startswith(wanted) or bug.name in wanted)]
        raise SystemExit(_plant(bugs, numbers, jobs))
    workloads = None
    if workload:
        _validated_names(workload, ["all", "none", *WORKLOADS])
        workloads = [name for name in WORKLOADS if name in workload or "all" in workload]
    turns = [name for name in stories for _ in range(STORIES[name].turns)]
    options = dict(map(_parse_option, choice or ()))
    plans = [WorldPlan(turns[number % len(turns)], number, seconds, workloads, options) for number in numbers]
    outcomes = []
    for outcome in results([partial(simulate, plan) for plan in plans], jobs):
        outcomes.append(outcome)
        plan = outcome.plan
        print(f"seed {plan.seed}, {plan.story}, {outcome.cpu_seconds:.1f} s: {outcome.problem or 'well'}")
        if outcome.problems:
            print(f"  {command_of(_with_fewest_faults(outcome) if shrinks else plan)}")
    print("\n".join(report(outcomes, stories)))
    raise SystemExit(int(any(outcome.problems for outcome in outcomes)))


def _validated_names(names: list[str], known: Collection[str]) -> list[str]:
    if unknown := [name for name in names if name not in known]:
        raise UsageError(f"{unknown[0]} is not one of {', '.join(known)}")
    return names


def _parse_option(text: str) -> tuple[str, Any]:
    name, _, value = text.partition("=")
    try:
        return name, json.loads(value)
    except ValueError:
        return name, value


def command_of(plan: WorldPlan) -> str:
    words = ["--story", plan.story, "--seed", str(plan.seed), "--seconds", str(plan.seconds)]
    for name in () if plan.workloads is None else plan.workloads or ["none"]:
        words += ["--workload", name]
    for name, value in plan.options.items():
        words += ["--set", f"{name}={json.dumps(value)}"]
    return f"python -m tools.simulate {shlex.join(words)}"


def report(outcomes: Sequence[WorldOutcome], stories: Collection[str]) -> Iterator[str]:
    done = sum((outcome.done for outcome in outcomes), Counter[str]())
    checked = sum((outcome.checked for outcome in outcomes), Counter[str]())
    for title, counts in (("happened", done), ("acknowledged", checked)):
        yield f"{title}: {', '.join(f'{name} {count:,}' for name, count in sorted(counts.items())) or 'nothing'}"
    for mechanism in MECHANISMS.values() if FlowStory.name in stories else ():
        compared = [outcome for outcome in outcomes if outcome.done[mechanism.compared_event]]
        active = sum(outcome.done[mechanism.active_event] for outcome in compared)
        yield (
            f"{mechanism.name}: active in {active} of the {len(compared)} worlds that compared it, "
            f"and in {done[mechanism.active_event] - active} others"
        )
    pairs = {(outcome.plan.story, name) for outcome in outcomes for name in +outcome.checked}
    for story in stories:
        if unchecked := [name for name in WORKLOADS if (story, name) not in pairs]:
            yield f"never checked in {story}: {', '.join(unchecked)}"
    hours = sum(outcome.virtual_seconds for outcome in outcomes) / 3600
    yield (
        f"{len(pairs)} of {len(stories) * len(WORKLOADS)} pairs of story and workload, "
        f"{sum(outcome.cpu_seconds for outcome in outcomes):.0f} s of CPU"
    )
    failures = sum(bool(outcome.problems) for outcome in outcomes)
    yield f"{len(outcomes)} simulated clusters ran for {hours:.1f} hours of virtual time. {failures} failed a check."


def _with_fewest_faults(failed: WorldOutcome) -> WorldPlan:
    """Shrinks a failed plan to the fewest faults that still fail. Plans without a fault schedule stay unchanged."""
    plan = failed.plan
    with Simulation(plan.seed) as simulation:
        story, _ = compose(simulation, plan)
    if not isinstance(story, FaultsStory):
        return plan

    def narrowed(numbers: Sequence[int]) -> WorldPlan:
        return replace(plan, options={**plan.options, "only": list(numbers)})

    def fails_the_same_way(numbers: Sequence[int]) -> bool:
        return simulate(narrowed(numbers)).problem.split(":")[0] == failed.problem.split(":")[0]

    return narrowed(shrink(plan.options.get("only", range(len(story.faults))), fails_the_same_way).faults)


def _plant(mutants: Sequence[Mutant], seeds: range, jobs: int) -> int:
    if not mutants:
        raise UsageError("no planted bug fits --story and --within")
    caught = 0
    for verdict in results([partial(caught_by, mutant, seeds) for mutant in mutants], jobs):
        caught += verdict.seed is not None
        by = "NOT CAUGHT" if verdict.seed is None else f"seed {verdict.seed}"
        print(f"{verdict.mutant}, {verdict.cpu_seconds:.1f} s: {by}: {verdict.problem[:200]}")
    print(f"The simulator detected {caught} of {len(mutants)} planted bugs, with up to {len(seeds)} seeds each.")
    return int(caught < len(mutants))


if __name__ == "__main__":
    if "PYTHONHASHSEED" not in os.environ:  # a run also depends on the iteration order of sets
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tools.simulate", *sys.argv[1:]])
    run_program(main, command_line())
