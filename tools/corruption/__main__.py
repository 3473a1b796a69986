"""The corruption matrix: `python -m tools.corruption`. Exits with code 1 if a case loses data or does not heal."""

from __future__ import annotations

import argparse
import json
import os
import sys
from contextlib import closing
from pathlib import Path

from tools.arguments import UsageError, program_parser, run_program
from tools.corruption.bucket import LONE_SEGMENT
from tools.corruption.cases import DamageCase, DamageMoment, DamageRound
from tools.corruption.matrix import BrokerKind, MatrixJob, RealMatrix, plan, real_only_cases, reduced, simulated_cases
from tools.corruption.remedies.cases import PREFIX, RemedyCase, remedy_cases
from tools.corruption.remedies.jobs import RemedyJob
from tools.corruption.remedies.trial import RemedyResult
from tools.corruption.trial import RoundResult
from tools.simulate.workers import results


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.corruption", __doc__)
    parser.add_argument(
        "--seed", type=int, default=1, help="Determines the simulated cluster, the rounds and the damaged bytes."
    )
    parser.add_argument("--only", default="", help="Run only the cases whose name has this prefix.")
    parser.add_argument("--case", action="append", help="Run only this case, as a failure prints it. Repeatable.")
    parser.add_argument(
        "--brokers", type=BrokerKind, choices=list(BrokerKind), help="Run only the cases on this kind of brokers."
    )
    parser.add_argument(
        "--moment", type=DamageMoment, choices=list(DamageMoment), help="Run only the cases of this moment."
    )
    parser.add_argument(
        "--remedies", action=argparse.BooleanOptionalAction, help="Run only the cases that test the advice, or none."
    )
    parser.add_argument("--variants", type=int, default=2, help="Multiplies the number of cases that test the advice.")
    parser.add_argument("--exhaustive", action="store_true", help="Damage every file at every moment.")
    parser.add_argument("--sample", type=int, help="Run only this number of rounds and remedies.")
    parser.add_argument("--jobs", type=int, default=1, help="Number of parallel processes.")
    parser.add_argument("--logs", type=Path, help="Keep the brokers' logs in this directory.")
    parser.add_argument("--json", dest="as_json", action="store_true", help="Print one object for each case.")
    return parser


def main(
    *,
    seed: int,
    only: str,
    case: list[str] | None,
    brokers: BrokerKind | None,
    moment: DamageMoment | None,
    remedies: bool | None,
    variants: int,
    exhaustive: bool,
    sample: int | None,
    jobs: int,
    logs: Path | None,
    as_json: bool,
) -> None:
    """Damage each kind of file on one of three brokers. Then damage several brokers, and follow the doctor's advice."""
    moments = [moment] if moment else list(DamageMoment)
    rounds_by_kind: dict[BrokerKind, list[DamageRound]] = {}
    selected_remedies: list[RemedyCase] = []
    if case:
        selected_remedies = [RemedyCase.parse(name) for name in case if name.startswith(PREFIX)]
        if cases := tuple(DamageCase.parse(name) for name in case if not name.startswith(PREFIX)):
            rounds_by_kind[brokers or BrokerKind.SIMULATED] = [DamageRound(cases[0].moment, cases)]
    else:
        if remedies is not False and brokers is not BrokerKind.REAL:
            selected_remedies = [
                remedy
                for remedy in remedy_cases(variants, seed)
                if str(remedy).startswith(only) and remedy.moment in moments
            ][:sample]
        if not remedies and not only.startswith(PREFIX):
            for kind, all_cases in _discover(seed, brokers).items():
                cases = all_cases if exhaustive else reduced(all_cases, kind, seed)
                selected = [case for case in cases if str(case).startswith(only) and case.moment in moments]
                if rounds := plan(selected, seed):
                    controls = [] if only else list(map(DamageRound, moments))
                    rounds_by_kind[kind] = controls + rounds[:sample]
    if not rounds_by_kind and not selected_remedies:
        raise UsageError(f"--only: no case begins with {only!r}")

    work = [
        MatrixJob(kind, rounds[job::jobs], seed, logs).run
        for kind, rounds in rounds_by_kind.items()
        for job in range(min(jobs, len(rounds)))
    ]
    outcomes = [result for job_results in results(work, jobs) for result in job_results]
    remedy_work = [
        RemedyJob(selected_remedies[job::jobs], seed, logs).run for job in range(min(jobs, len(selected_remedies)))
    ]
    remedy_outcomes = [result for job_results in results(remedy_work, jobs) for result in job_results]

    rows = [_row(case, result) for result in outcomes for case in result.applied]
    failures = sum(bool(result.failure) for result in outcomes)
    if as_json:
        print(json.dumps(rows + list(map(_remedy_row, remedy_outcomes)), indent=1))
    else:
        if outcomes:
            kinds = len({row["kind"] for row in rows})
            cases_text = f"{len(rows):,} cases of {kinds} kinds of files"
            print(f"One of three brokers had damage in {cases_text}. {failures} failed.")
        if remedy_outcomes:
            print(_remedy_summary(remedy_outcomes))
    raise SystemExit(int(failures > 0 or any(result.failures for result in remedy_outcomes)))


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


def _remedy_row(result: RemedyResult) -> dict[str, object]:
    return {
        "kind": f"{PREFIX}{result.case.story}",
        "case": str(result.case),
        "moment": result.case.moment,
        "wrong": "; ".join(result.wrong),
        "repaired": not result.failures,
        "message": result.unhealed,
        "actions": result.actions,
        "crashes": result.crashes,
        "lost_records": result.lost_records,
    }


def _remedy_summary(outcomes: list[RemedyResult]) -> str:
    actions = sum(len(result.actions) for result in outcomes)
    crashes = sum(result.crashes for result in outcomes)
    failures = sum(bool(result.failures) for result in outcomes)
    return (
        f"An operator followed the doctor's advice in {len(outcomes):,} cases, with {actions:,} actions and "
        f"{crashes:,} crashes. {failures} failed."
    )


if __name__ == "__main__":
    if "PYTHONHASHSEED" not in os.environ:  # the order of sets changes a simulated run, which must be repeatable
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    run_program(main, command_line())
