"""`python -m tools.trial "NAME" -- COMMAND`: runs a long trial, and stores its result for `docs/evidence.md`.

The result is the exit code and the last line of the output. A failure replaces an earlier success.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer

RESULTS: Final = Path(__file__).with_name("trials.json")


class TrialResult(msgspec.Struct, frozen=True):
    passed: bool
    summary: str
    commit: str
    day: str
    command: str


def stored_trials(results: Path = RESULTS) -> dict[str, TrialResult]:
    return msgspec.json.decode(results.read_bytes(), type=dict[str, TrialResult])


def main(
    name: Annotated[str, typer.Argument(help="Name of the row.")],
    command: Annotated[list[str], typer.Argument(help="`python` means the Python that runs this tool.")],
    results: Annotated[Path, typer.Option(help="File with the results of all trials.")] = RESULTS,
) -> None:
    described = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    commit = subprocess.run(described, capture_output=True, text=True, check=True).stdout.strip()
    program = sys.executable if command[0] == "python" else command[0]
    summary = ""
    environment = {**os.environ, "COLUMNS": "1000"}  # so that the last line is not wrapped
    with subprocess.Popen([program, *command[1:]], stdout=subprocess.PIPE, text=True, env=environment) as process:
        for line in process.stdout:
            print(line, end="", flush=True)
            summary = line.strip() or summary
    result = TrialResult(not process.returncode, summary, commit, f"{datetime.now(UTC):%F}", shlex.join(command))
    trials = stored_trials(results) | {name: result}
    results.write_bytes(msgspec.json.format(msgspec.json.encode(trials, order="deterministic")) + b"\n")
    raise typer.Exit(process.returncode)


if __name__ == "__main__":
    typer.run(main)
