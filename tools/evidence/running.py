"""Runs one trial without supervision, and derives its result from the exit code and the output."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final, TextIO

import psutil

from sprawl import __version__
from tools.evidence.catalog import EvidenceTrial
from tools.evidence.results import TrialResult
from tools.harness.server import family

_CLEANUP_SECONDS: Final = 30


def run_trial(
    trial: EvidenceTrial, command: Sequence[str], top: Path, output: TextIO, limit_seconds: float | None = None
) -> TrialResult:
    """Copies the trial's standard output to `output`. An interruption stops the trial, and is raised again."""
    commit = _commit(top)
    program = sys.executable if command[0] == "python" else command[0]
    environment = _environment(trial, top)

    began = time.monotonic()
    lines: list[str] = []
    process = subprocess.Popen(
        [program, *command[1:]],
        cwd=top,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=None if output is sys.stdout else output,
        text=True,
        errors="replace",
        start_new_session=True,
    )
    copier = threading.Thread(target=_copy_lines, args=(process.stdout, output, lines), daemon=True)
    copier.start()
    try:
        code = process.wait(limit_seconds)
    except subprocess.TimeoutExpired:
        code = None
    finally:
        _stop(process)
        copier.join(_CLEANUP_SECONDS)

    summary = f"The trial was stopped after {limit_seconds:,.0f} s." if code is None else _summary(trial, lines, code)
    seconds = round(time.monotonic() - began)
    return TrialResult(code == 0, summary, commit, f"{datetime.now(UTC):%F}", shlex.join(command), __version__, seconds)


def _commit(top: Path) -> str:
    """Returns the current commit, with `-dirty` if anything but results and the manual differs from it."""
    git = partial(subprocess.check_output, cwd=top, text=True)
    is_dirty = git(["git", "status", "--porcelain", "--", ".", ":!docs", ":!tools/evidence/results.json"])
    return git(["git", "rev-parse", "--short", "HEAD"]).strip() + "-dirty" * bool(is_dirty)


def _environment(trial: EvidenceTrial, top: Path) -> dict[str, str]:
    environment = os.environ | {
        "COLUMNS": "1000",  # so that the last line is not wrapped
        "ARGS": "",  # so that a nested make does not inherit the selection of rows
        "MAKEFLAGS": "",  # also contains ARGS
        "PYTHONUNBUFFERED": "1",
    }
    if trial.is_compiled:
        build = subprocess.check_output([sys.executable, "-m", "tools.compiled"], cwd=top, text=True).strip()
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, (build, os.environ.get("PYTHONPATH"))))
    return environment


def _copy_lines(source: TextIO, output: TextIO, lines: list[str]) -> None:
    with source:
        for line in source:
            print(line, end="", file=output, flush=True)
            if line.strip():
                lines.append(line.strip())


def _summary(trial: EvidenceTrial, lines: Sequence[str], code: int) -> str:
    try:
        return trial.summarize(lines)
    except LookupError, StopIteration, ValueError:
        return f"The trial exited with code {code} before it printed a result."


def _stop(process: subprocess.Popen[str]) -> None:
    """Lets a running trial clean up, and then kills whatever it left behind, so that the next one runs alone."""
    descendants = family(process.pid) if process.poll() is None else []
    with suppress(ProcessLookupError, subprocess.TimeoutExpired):
        os.killpg(process.pid, signal.SIGINT)
        process.wait(_CLEANUP_SECONDS)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    for descendant in descendants:
        with suppress(psutil.NoSuchProcess):
            descendant.kill()
    process.wait()
