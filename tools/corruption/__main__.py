"""The corruption matrix: `python -m tools.corruption`. Exits with code 1 if a case loses data or does not heal."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from typing import Annotated

import typer

from tools.corruption.bucket import LONE_SEGMENT
from tools.corruption.cases import DamageCase, DamageMoment, DamageRound
from tools.corruption.matrix import BrokerKind, MatrixJob, RealMatrix, plan, real_only_cases, reduced, simulated_cases
from tools.corruption.trial import RoundResult
from tools.simulate.workers import results


def main(
    seed: Annotated[int, typer.Option(help="Determines the simulated cluster, the rounds and the damaged bytes.")] = 1,
    only: Annotated[str, typer.Option(help="Run only the cases whose name has this prefix.")] = "",
    case: Annotated[
        list[str] | None, typer.Option(help="Run only this case, as a failure prints it. Repeatable.")
    ] = None,
    brokers: Annotated[BrokerKind | None, typer.Option(help="Run only the cases on this kind of brokers.")] = None,
    moment: Annotated[DamageMoment | None, typer.Option(help="Run only the cases of this moment.")] = None,
    exhaustive: Annotated[bool, typer.Option("--exhaustive", help="Damage every file at every moment.")] = False,
    sample: Annotated[int | None, typer.Option(help="Run only this number of rounds, and the controls.")] = None,
    jobs: Annotated[int, typer.Option(help="Number of parallel processes.")] = 1,
    logs: Annotated[Path | None, typer.Option(help="Keep the brokers' logs in this directory.")] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one object for each case.")] = False,
) -> None:
    """Damage each kind of file on one of three brokers, in each way and at each moment."""
    if case:
        cases = tuple(map(DamageCase.parse, case))
        rounds_by_kind = {brokers or BrokerKind.SIMULATED: [DamageRound(cases[0].moment, cases)]}
    else:
        moments = [moment] if moment else list(DamageMoment)
        rounds_by_kind = {}
        for kind, all_cases in _discover(seed, brokers).items():
            cases = all_cases if exhaustive else reduced(all_cases, kind, seed)
            selected = [case for case in cases if str(case).startswith(only) and case.moment in moments]
            if rounds := plan(selected, seed):
                controls = [] if only else list(map(DamageRound, moments))
                rounds_by_kind[kind] = controls + rounds[:sample]
    if not rounds_by_kind:
        raise typer.BadParameter(f"no case begins with {only!r}", param_hint="--only")

    work = [
        MatrixJob(kind, rounds[job::jobs], seed, logs).run
        for kind, rounds in rounds_by_kind.items()
        for job in range(min(jobs, len(rounds)))
    ]
    outcomes = [result for job_results in results(work, jobs) for result in job_results]

    rows = [_row(case, result) for result in outcomes for case in result.applied]
    failures = sum(bool(result.failure) for result in outcomes)
    if as_json:
        print(json.dumps(rows, indent=1))
    else:
        kinds = len({row["kind"] for row in rows})
        print(f"One of three brokers had damage in {len(rows):,} cases of {kinds} kinds of files. {failures} failed.")
    raise typer.Exit(int(failures > 0))


def _discover(seed: int, brokers: BrokerKind | None) -> dict[BrokerKind, list[DamageCase]]:
    simulated = simulated_cases(seed)
    cases = {} if brokers is BrokerKind.REAL else {BrokerKind.SIMULATED: simulated}
    if brokers is not BrokerKind.SIMULATED:
        with closing(RealMatrix(seed)) as matrix:
            cases[BrokerKind.REAL] = real_only_cases(matrix.cases(), {case.kind for case in simulated})
    return cases


def _row(case: DamageCase, result: RoundResult) -> dict[str, object]:
    return {
        "kind": case.kind,
        "age": case.age,
        "damage": case.damage.value,
        "moment": case.moment,
        "wrong": result.wrong,
        "repaired": not result.failure and case.kind != LONE_SEGMENT,
        "message": result.unhealed,
        "actions": result.actions,
    }


if __name__ == "__main__":
    typer.run(main)
