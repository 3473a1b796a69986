"""Fuzzes a target with atheris, which keeps the inputs that reach new lines, and begins with them the next time.

Import this module before any of the project's, because atheris instruments modules as they are imported.
"""

from __future__ import annotations

import contextlib
import io
import os
import sys
from collections.abc import Callable
from random import Random
from time import process_time
from typing import Final, NoReturn

import atheris

from tools.fuzz.ledger import DIRECTORY
from tools.fuzz.runs import NOTED_SECONDS, FuzzReport
from tools.fuzz.verdicts import FuzzTarget

with contextlib.redirect_stderr(io.StringIO()), atheris.instrument_imports(include=["sprawl", "sprawl_protocol"]):
    from tools.fuzz.targets import TARGETS  # noqa: F401 - imported for its effect

_SAMPLES: Final = 300
_WAIT_LIMIT_SECONDS: Final = "-timeout=1000000"
"""`verdicts.py` limits the CPU time of an input. A limit of real time would end a run that was halted for a while."""


def fuzz(
    target: FuzzTarget, seed: int, seconds: float, note: Callable[[FuzzReport], None], end: Callable[[], int]
) -> NoReturn:
    """Calls `note` every minute, and ends the process with the code that `end` returns: libFuzzer never does."""
    inputs = DIRECTORY / "inputs" / target.name
    inputs.mkdir(parents=True, exist_ok=True)
    rng = Random(seed)
    for number in range(_SAMPLES):
        (inputs / f"sample-{number}").write_bytes(target.sample(rng))
    report, began = FuzzReport(), process_time()
    until = began + seconds

    def examine(data: bytes) -> None:
        nonlocal report, began
        report.examine(target, data)
        now = process_time()
        if now < min(until, began + NOTED_SECONDS):
            return
        report.seconds = now - began
        note(report)
        if now >= until:
            code = end()
            sys.stdout.flush()
            os._exit(code)
        report, began = FuzzReport(), process_time()

    options = [
        f"-seed={seed}",
        "-verbosity=0",
        "-rss_limit_mb=4096",
        _WAIT_LIMIT_SECONDS,
        f"-artifact_prefix={DIRECTORY}/",
    ]
    atheris.Setup([sys.argv[0], str(inputs), *options], examine)
    atheris.Fuzz()
    raise AssertionError("libFuzzer returned")
