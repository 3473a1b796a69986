"""Whole clusters with faults, seed after seed: `python -m tools.simulate --seeds 100 --hours 2 --jobs 2`.

Each seed is a world of its own (`run.py`), with its share of the hours. A seed that fails is printed with the command
that replays it, after it was made smaller. `--mutants` plants bugs instead, and tells which seeds catch which.
"""

from __future__ import annotations

import logging
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Annotated, Final, TypeVar

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table

from tools.simulate.catching import MutantVerdict, caught_by
from tools.simulate.faults import FaultKind
from tools.simulate.ledger import keep
from tools.simulate.mutants import MUTANTS
from tools.simulate.run import WorldOutcome, WorldPlan, plan, simulate
from tools.simulate.shrink import shrink
from tools.simulate.workers import results

_USUAL_SECONDS: Final = 60.0
_ENOUGH: Final = 0.95
"""Share of the planted bugs that must be caught."""

console = Console()
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Worlds:
    """Common options of all seeds of a run."""

    seconds: float
    pace: str | None
    kinds: list[FaultKind] | None
    diskless: bool
    queues: bool = False
    undelete: bool = False
    machines: bool = False
    limping: bool = False
    firewalls: bool = False

    def plan(self, seed: int, only: list[int] | None = None) -> WorldPlan:
        return plan(
            seed,
            self.seconds,
            pace=self.pace,
            only=only,
            kinds=self.kinds,
            diskless=self.diskless,
            queues=self.queues,
            undelete=self.undelete,
            machines=self.machines,
            limping=self.limping,
            firewalls=self.firewalls,
        )

    def command(self, seed: int, only: Iterable[int] | None = None) -> str:
        kinds = "" if self.kinds is None else " --kinds " + ",".join(kind.value for kind in self.kinds)
        pace = "" if self.pace is None else f" --pace {self.pace}"
        parts = " --diskless" * self.diskless + " --queues" * self.queues + " --undelete" * self.undelete
        parts += " --machines" * self.machines
        parts += " --limping" * self.limping + " --firewalls" * self.firewalls
        narrowed = "" if only is None else " --only '" + ",".join(map(str, only)) + "'"
        return f"python -m tools.simulate --seed {seed} --seconds {self.seconds!r}{pace}{kinds}{parts}{narrowed}"


def main(
    seeds: Annotated[int, typer.Option(help="Number of seeds.", min=1)] = 20,
    first: Annotated[int, typer.Option(help="The first seed.", min=0)] = 0,
    hours: Annotated[
        float | None, typer.Option(help="Virtual hours with faults for all seeds together. Default: a minute per seed.")
    ] = None,
    jobs: Annotated[int, typer.Option(help="Processes.", min=1)] = 1,
    seed: Annotated[int | None, typer.Option(help="Run this seed only.")] = None,
    seconds: Annotated[
        float | None, typer.Option(help="Average virtual seconds with faults per seed.", min=1.0)
    ] = None,
    only: Annotated[str | None, typer.Option(help="With --seed: only the faults with these numbers.")] = None,
    kinds: Annotated[str | None, typer.Option(help="Kinds of faults, separated by commas.")] = None,
    pace: Annotated[
        str | None, typer.Option(help="Pace of all worlds: dense, calm or quiet; by default drawn for each.")
    ] = None,
    diskless: Annotated[
        bool, typer.Option("--diskless", help="Only worlds with diskless topics, and a store that is away for long.")
    ] = False,
    queues: Annotated[
        bool, typer.Option("--queues", help="Only worlds with an order by key and a delay topic.")
    ] = False,
    undelete: Annotated[
        bool, typer.Option("--undelete", help="Add a topic that is deleted and undeleted to each world.")
    ] = False,
    machines: Annotated[
        bool, typer.Option("--machines", help="Only worlds in which nodes share machines or racks, and fail together.")
    ] = False,
    limping: Annotated[bool, typer.Option("--limping", help="Only worlds with disks that limp or hang.")] = False,
    firewalls: Annotated[
        bool,
        typer.Option("--firewalls", help="Only worlds with firewalls and moving coordinators."),
    ] = False,
    ledger: Annotated[Path | None, typer.Option(help="Append a line per seed to this file.")] = None,
    commit: Annotated[str, typer.Option(help="Name of the tested version, for the ledger.")] = "",
    verbose: Annotated[bool, typer.Option("--verbose", help="With --seed: print the logs of the nodes.")] = False,
    no_shrink: Annotated[
        bool, typer.Option("--no-shrink", help="Do not search for the fewest faults of a failing seed.")
    ] = False,
    mutants: Annotated[
        bool, typer.Option("--mutants", help="Plant bugs, and check that the simulation catches them.")
    ] = False,
    within: Annotated[
        list[str] | None, typer.Option(help="With --mutants: only bugs in this package or module; may be repeated.")
    ] = None,
) -> None:
    if not verbose:
        logging.disable(logging.CRITICAL)
    drawn = None if kinds is None else [FaultKind(each) for each in kinds.split(",")]
    if mutants:
        raise typer.Exit(_mutants(tuple(within or ["sprawl"]), first, seeds, jobs))
    length = seconds or (hours * 3600 / seeds if hours is not None and seed is None else _USUAL_SECONDS)
    worlds = Worlds(length, pace, drawn, diskless, queues, undelete, machines, limping, firewalls)
    if seed is not None:
        numbers = None if only is None else [int(each) for each in only.split(",") if each]
        raise typer.Exit(_one(worlds.plan(seed, numbers), verbose=verbose))
    note = None if ledger is None else partial(keep, ledger, commit)
    raise typer.Exit(_many(range(first, first + seeds), worlds, jobs, note, shrinking=not no_shrink))


# -- one seed ---------------------------------------------------------------------------------------------------------


def _one(wanted: WorldPlan, *, verbose: bool) -> int:
    if verbose:
        logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s %(message)s")
    console.print(f"seed {wanted.seed}: {wanted.nodes} nodes, {wanted.partitions} partitions, {wanted.settings}")
    for fault in wanted.faults:
        console.print(f"  {fault.at:8.3f} s  {fault.kind.value:<15} for {fault.length:.3f} s")
    for limp in wanted.limps:
        console.print(f"  {limp.at:8.3f} s  {limp.kind.value + ' disk':<15} for {limp.length:.3f} s")
    began = perf_counter()
    outcome = simulate(wanted)
    _report([outcome], perf_counter() - began)
    return 1 if outcome.problem else 0


# -- many -------------------------------------------------------------------------------------------------------------


def _many(
    seeds: Iterable[int],
    worlds: Worlds,
    jobs: int,
    note: Callable[[str, WorldOutcome], None] | None,
    *,
    shrinking: bool,
) -> int:
    began = perf_counter()
    outcomes: list[WorldOutcome] = []
    work = [partial(simulate, worlds.plan(seed)) for seed in seeds]
    for outcome in _shown(work, jobs, "seeds"):
        outcomes.append(outcome)
        if note is not None:
            note(worlds.command(outcome.seed), outcome)
        if outcome.problem:
            console.print(f"[red]seed {outcome.seed}[/]: {outcome.problem}", highlight=False)
            console.print(f"  {worlds.command(outcome.seed)}", highlight=False, soft_wrap=True)
    _report(outcomes, perf_counter() - began)
    failed = [outcome for outcome in outcomes if outcome.problem]
    if shrinking and failed:
        _smaller(min(failed, key=lambda outcome: outcome.virtual_seconds), worlds)
    return 1 if failed else 0


def _smaller(outcome: WorldOutcome, worlds: Worlds) -> None:
    sort = _sort(outcome.problem)

    def fails(numbers: Iterable[int]) -> bool:
        return _sort(simulate(worlds.plan(outcome.seed, list(numbers))).problem) == sort

    whole = worlds.plan(outcome.seed).faults
    with console.status(f"making seed {outcome.seed} smaller: {len(whole)} faults"):
        found = shrink(range(len(whole)), fails)
    console.print(f"seed {outcome.seed} fails with {len(found.faults)} of its {len(whole)} faults:", highlight=False)
    for number in found.faults:
        fault = whole[number]
        console.print(f"  {number}: at {fault.at:.3f} s {fault.kind.value} for {fault.length:.3f} s", highlight=False)
    console.print(f"  {worlds.command(outcome.seed, found.faults)}", highlight=False, soft_wrap=True)


def _sort(problem: str) -> str:
    """Failures of one sort: the same error, whatever the numbers in it."""
    return "".join(each for each in problem.split(":")[0] if not each.isdigit())


def _report(outcomes: list[WorldOutcome], took: float) -> None:
    fired: Counter[FaultKind] = Counter()
    for outcome in outcomes:
        fired.update(outcome.fired)
    table = Table("fault", "fired", title="faults")
    for kind in FaultKind:
        table.add_row(kind.value, str(fired[kind]))
    console.print(table)
    virtual = sum(outcome.virtual_seconds for outcome in outcomes)
    cpu = sum(outcome.cpu_seconds for outcome in outcomes)
    failed = [outcome for outcome in outcomes if outcome.problem]
    console.print(
        f"{len(outcomes)} seeds, {virtual / 3600:.2f} simulated hours in {took:.0f} s "
        f"({virtual / took:.0f} x real time; {virtual / max(cpu, 1e-9):.0f} x a core's own), "
        f"{sum(outcome.events for outcome in outcomes)} events, {sum(fired.values())} faults; "
        f"{sum(outcome.acknowledged for outcome in outcomes)} records acknowledged, "
        f"{sum(outcome.commits for outcome in outcomes)} offsets committed, "
        f"{sum(outcome.transactions for outcome in outcomes)} transactions committed, "
        f"{sum(outcome.schemas for outcome in outcomes)} schemas registered, "
        f"{sum(outcome.delayed for outcome in outcomes)} delayed records delivered, "
        f"{sum(outcome.undeleted for outcome in outcomes)} topics undeleted and "
        f"{sum(outcome.not_undeleted for outcome in outcomes)} refused, "
        f"{sum(outcome.steps_aside for outcome in outcomes)} steps aside, "
        f"{sum(outcome.compared for outcome in outcomes)} batches compared",
        highlight=False,
    )
    for outcome in failed:
        console.print(f"[red]failed[/]: seed {outcome.seed}: {outcome.problem}", highlight=False)
    if not failed:
        extent = f"{len(outcomes)} worlds, {virtual / 3600:.1f} simulated hours, {sum(fired.values()):,} faults"
        console.print(f"{extent}: [green]all was well[/]", highlight=False)


def _shown(work: Sequence[Callable[[], T]], jobs: int, what: str) -> Iterator[T]:
    """Results as they come, with progress."""
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    with Progress(*columns, console=console) as progress:
        bar = progress.add_task(what, total=len(work))
        for result in results(work, jobs):
            progress.advance(bar)
            yield result


# -- planted bugs -----------------------------------------------------------------------------------------------------


def _mutants(modules: tuple[str, ...], first: int, seeds: int, jobs: int) -> int:
    mutants = [mutant for mutant in MUTANTS if mutant.where.startswith(modules)]
    if not mutants:
        raise typer.BadParameter(f"no planted bug is within {', '.join(modules)}")
    work = [partial(caught_by, mutant.name, first, seeds) for mutant in mutants]
    found: dict[str, MutantVerdict] = {}
    for verdict in _shown(work, jobs, "mutants"):
        found[verdict.mutant] = verdict
        by = "[red]no seed[/]" if verdict.seed is None else f"seed {verdict.seed}: {verdict.problem[:70]}"
        console.print(f"{verdict.mutant} is caught by {by}", highlight=False, soft_wrap=True)
    caught = sum(verdict.seed is not None for verdict in found.values())
    console.print("| planted bug | caught by seed | as |\n|---|---:|---|")
    for mutant in mutants:
        verdict = found[mutant.name]
        by = "none" if verdict.seed is None else str(verdict.seed)
        console.print(
            f"| {mutant.name} | {by} | {verdict.problem[:70]} |", markup=False, highlight=False, soft_wrap=True
        )
    console.print(f"{caught} of {len(mutants)} planted bugs are caught within {seeds} seeds", highlight=False)
    return 0 if caught >= _ENOUGH * len(mutants) else 1


def _fix_order_of_sets() -> None:
    """Starts this program again if Python has drawn the order of sets, because a world follows from that too."""
    if "PYTHONHASHSEED" not in os.environ:
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, "-m", "tools.simulate", *sys.argv[1:]])


if __name__ == "__main__":
    _fix_order_of_sets()
    typer.run(main)
