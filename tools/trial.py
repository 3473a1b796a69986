"""`python -m tools.trial "NAME" -- COMMAND`: runs any command, and stores its result as a row of `docs/evidence.md`.

It serves the trials that `make evidence` cannot run. The result is the exit code and the last line of the output.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tools.arguments import program_parser, run_program
from tools.evidence.catalog import EvidenceTrial
from tools.evidence.results import RESULTS, store_result
from tools.evidence.running import run_trial


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.trial", __doc__)
    parser.add_argument("name", help="Name of the row.")
    parser.add_argument("command", nargs="+", help="`python` means the Python that runs this tool.")
    parser.add_argument("--results", type=Path, default=RESULTS, help="File with the results of all trials.")
    return parser


def main(*, name: str, command: list[str], results: Path) -> None:
    result = run_trial(EvidenceTrial(name), command, Path(__file__).parents[1], sys.stdout)
    store_result(name, result, results)
    raise SystemExit(0 if result.passed else 1)


if __name__ == "__main__":
    run_program(main, command_line())
