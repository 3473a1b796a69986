"""Fuzzes parsers. A run may be ended at any time, because each minute of CPU time is entered in a ledger.

    python -m tools.fuzz                          lists the parsers with their CPU minutes
    python -m tools.fuzz manifests --seconds 60   fuzzes one
    python -m tools.fuzz --up-to 30               fuzzes each until it has had 30 CPU minutes

Uses atheris if it is installed (`pip install '.[fuzz]'`), and otherwise a mutator of its own. The exit
code is 1 if there are findings; their inputs are then in `tools/fuzz/corpus`. Ledger and inputs are in
`~/.local/state/sprawl-fuzz`, or in `SPRAWL_FUZZ_DIR`.
"""

from __future__ import annotations

import argparse
import importlib.util
import logging
import subprocess
import sys
import warnings

from tools.arguments import UsageError, bounded, program_parser, run_program
from tools.fuzz.corpus import keep
from tools.fuzz.ledger import FuzzEntry, FuzzLedger, present_commit, seconds_of
from tools.fuzz.runs import NOTED_SECONDS, FuzzReport, fuzz


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.fuzz", __doc__)
    parser.add_argument("name", nargs="?", default="", metavar="TARGET", help="A parser.")
    parser.add_argument("--seconds", type=bounded(float, 0), default=60.0, help="CPU time.")
    parser.add_argument(
        "--up-to", type=bounded(float, 0), default=0.0, help="CPU minutes in the ledger at which to end."
    )
    parser.add_argument(
        "--seed", type=bounded(int, 0), default=0, help="All random choices follow from it; 0 takes a new one."
    )
    parser.add_argument("--plain", action="store_true", help="Do not use atheris.")
    return parser


def main(*, name: str, seconds: float, up_to: float, seed: int, plain: bool) -> None:
    """Feed parsers with changed inputs, and keep those that they fail on."""
    logging.disable(logging.CRITICAL)
    warnings.simplefilter("ignore")
    guided = bool(name) and not plain and importlib.util.find_spec("atheris") is not None
    if guided:
        from tools.fuzz import coverage  # imports the targets in its own way
    from tools.fuzz.targets import TARGETS

    ledger = FuzzLedger()
    if not name:
        if up_to:
            raise SystemExit(_fuzz_each(list(TARGETS), up_to, plain=plain))
        _show(ledger, list(TARGETS))
        return
    if name not in TARGETS:
        raise UsageError(f"{name!r} is not one of {', '.join(TARGETS)}")
    before = ledger.of(name)
    if up_to:
        seconds = 60 * up_to - seconds_of(before)
    run = _FuzzRun(ledger, name)
    seed = seed or len(before) + 1
    if guided and seconds > 0:
        coverage.fuzz(TARGETS[name], seed, seconds, run.observe, run.end)
    while seconds > 0:
        report = fuzz(TARGETS[name], seed, seconds=min(seconds, NOTED_SECONDS))
        run.observe(report)
        seconds -= report.seconds
        seed += 1
    raise SystemExit(run.end())


class _FuzzRun:
    def __init__(self, ledger: FuzzLedger, target: str) -> None:
        self._ledger = ledger
        self._target = target
        self._commit = present_commit()
        self._places: set[str] = set()
        """Lines that have failed."""

    def observe(self, report: FuzzReport) -> None:
        """Prints the report, keeps new findings, and enters the time in the ledger."""
        new = [finding for finding in report.findings.values() if finding.place not in self._places]
        print(f"{self._target}: {report.inputs} inputs, {report.valid} valid, refused at {len(report.places)} lines")
        for finding in new:
            self._places.add(finding.place)
            print(f"{keep(finding)}: {finding.place}")
        sys.stdout.flush()
        self._ledger.add(FuzzEntry(self._target, self._commit, round(report.seconds, 1), report.inputs, len(new)))

    def end(self) -> int:
        """Returns the exit code."""
        return int(bool(self._places))


def _fuzz_each(names: list[str], up_to: float, *, plain: bool) -> int:
    """Uses a process for each parser, because atheris ends its own. Returns the exit code."""
    more = ["--up-to", str(up_to), *(["--plain"] if plain else [])]
    return max(
        subprocess.run([sys.executable, "-m", "tools.fuzz", name, *more], check=False).returncode for name in names
    )


def _show(ledger: FuzzLedger, names: list[str]) -> None:
    commit = present_commit()
    print(f"{'CPU minutes':24}{'in all':>8}{commit:>18}")
    for name in names:
        entries = ledger.of(name)
        at_commit = [entry for entry in entries if entry.commit == commit]
        print(f"{name:24}{seconds_of(entries) / 60:8.1f}{seconds_of(at_commit) / 60:18.1f}")


if __name__ == "__main__":
    run_program(main, command_line())
