"""`python -m tools.trial "NAME" -- COMMAND`: runs any command, and stores its result as a row of `docs/evidence.md`.

It serves the trials that `make evidence` cannot run. The result is the exit code and the last line of the output.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from tools.evidence.catalog import EvidenceTrial
from tools.evidence.results import RESULTS, store_result
from tools.evidence.running import run_trial


def main(
    name: Annotated[str, typer.Argument(help="Name of the row.")],
    command: Annotated[list[str], typer.Argument(help="`python` means the Python that runs this tool.")],
    results: Annotated[Path, typer.Option(help="File with the results of all trials.")] = RESULTS,
) -> None:
    result = run_trial(EvidenceTrial(name), command, Path(__file__).parents[1], sys.stdout)
    store_result(name, result, results)
    raise typer.Exit(0 if result.passed else 1)


if __name__ == "__main__":
    typer.run(main)
