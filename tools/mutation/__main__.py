"""`python -m tools.mutation`: lists the random mutations that no test detects.

Many mutations are harmless, so read the survivors instead of judging their number. One can hide another: confirm a
survivor with `--only`. Brokers in other processes are not mutated.
"""

from __future__ import annotations

import argparse
import importlib
import os
import random
import sys
from typing import Final

import pytest

from tools.arguments import bounded, program_parser, run_program
from tools.mutation.runner import MutationRunner
from tools.mutation.sample import draw
from tools.mutation.switches import MutationSwitches

_TESTS: Final = [f"tests/{name}" for name in ("storage", "cluster", "base/security", "broker", "tiers", "scenarios")]


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.mutation", __doc__)
    parser.add_argument("tests", nargs="*", help="Run these tests instead of those of the core.")
    parser.add_argument("--seed", type=int, help="Repeat the sample of an earlier run on the same source.")
    parser.add_argument("--count", type=bounded(int, 1), default=120, help="Number of mutations.")
    parser.add_argument("--only", action="append", type=int, help="Try only this mutation. May be repeated.")
    parser.add_argument(
        "--long", action=argparse.BooleanOptionalAction, default=True, help="Include the tests that are marked `long`."
    )
    return parser


def main(*, tests: list[str], seed: int | None, count: int, only: list[int] | None, long: bool) -> None:
    seed = random.randrange(1_000_000) if seed is None else seed
    mutations = {number: mutation for number, mutation in enumerate(draw(seed, count)) if not only or number in only}
    print(f"seed {seed}", flush=True)

    os.environ["JE_ARROW_MALLOC_CONF"] = "background_thread:false"  # Python warns at each fork beside a thread
    switches = MutationSwitches(mutations)
    sys.meta_path.insert(0, switches)
    for mutation in mutations.values():  # before pytest's plugins add import hooks that would take precedence
        importlib.import_module(".".join(mutation.path.with_suffix("").parts))

    runner = MutationRunner(switches, mutations)
    markers = "not needs and not release" + ("" if long else " and not long")
    options = ["-qq", "--tb=no", "--assert=plain", "--timeout=0", "-o", "console_output_style=classic", "-m", markers]
    if exit_code := pytest.main([*options, *(tests or _TESTS)], plugins=[runner]):
        raise SystemExit(exit_code)

    for test in runner.failing_controls:
        print(f"fails without a mutation: {test}")
    for number in sorted(runner.survivors):
        print(f"survived {number}: {mutations[number]}")
    print(f"The tests detected {len(mutations) - len(runner.survivors)} of {len(mutations)} random mutations.")
    raise SystemExit(bool(runner.failing_controls))


if __name__ == "__main__":
    run_program(main, command_line())
