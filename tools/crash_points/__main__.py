"""`python -m tools.crash_points --seeds 6`: tries each crash point of each operation, and prints their numbers."""

from __future__ import annotations

import argparse
import logging
from collections import Counter
from typing import Final

from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.crash_points.operations import OPERATIONS
from tools.crash_points.sweep import CrashKind, sweep

_EXAMPLES: Final = 3
"""Failures that are printed for each operation and seed."""


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.crash_points", __doc__)
    parser.add_argument("operations", nargs="*", help=f"Default: all of {', '.join(OPERATIONS)}.")
    parser.add_argument("--seeds", type=bounded(int, 1), default=3, help="Number of variants of settings and records.")
    parser.add_argument("--first", type=bounded(int, 0), default=0, help="The first seed.")
    parser.add_argument(
        "--again", action=argparse.BooleanOptionalAction, default=True, help="Crash at each step of each recovery, too."
    )
    return parser


def main(*, operations: list[str], seeds: int, first: int, again: bool) -> None:
    if unknown := set(operations or ()) - OPERATIONS.keys():
        raise UsageError(f"no such operation: {', '.join(sorted(unknown))}")
    logging.disable(logging.CRITICAL)
    total: Counter[str] = Counter()
    for operation in operations or OPERATIONS:
        counts: Counter[str] = Counter()
        for seed in range(first, first + seeds):
            points = [point for kind in CrashKind for point in sweep(operation, seed, kind, again=again)]
            failures = [point for point in points if point.problem]
            counts.update("in the operation" if len(point.crashes) == 1 else "in the recovery" for point in points)
            counts["failed"] += len(failures)
            for point in failures[:_EXAMPLES]:
                print(f"  {operation}, seed {seed}: {point}")
        print(f"{operation}: {_summary(counts)}", flush=True)
        total += counts
    print(_summary(total))
    raise SystemExit(1 if total["failed"] else 0)


def _summary(counts: Counter[str]) -> str:
    return (
        f"Storage crashed at {counts['in the operation']:,} steps of its operations, and again at "
        f"{counts['in the recovery']:,} steps of their recovery. {counts['failed']:,} crashes failed the check."
    )


if __name__ == "__main__":
    run_program(main, command_line())
