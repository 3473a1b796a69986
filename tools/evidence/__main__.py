"""`make evidence`: runs each trial that this host can run and that has no result for this release, one after another.

Each result is stored as soon as it is known, so a second run resumes after an interruption. A failure also counts as a
result, because repeating a trial with new seeds until it passes would hide bugs. After a fix, repeat the rows
that exercise the changed code with `--again`.
"""

from __future__ import annotations

import argparse
import random
import re
import shlex
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sprawl import __version__
from tools.arguments import UsageError, program_parser, run_program
from tools.evidence.catalog import CATALOG, EvidenceTrial
from tools.evidence.page import page
from tools.evidence.results import RESULTS, TrialResult, store_result, stored_results
from tools.evidence.running import run_trial
from tools.harness.needs import why_missing

_TOP: Final = Path(__file__).parents[2]
_SEEDS: Final = range(10**6, 10**9)
"""Tests and developers use lower seeds."""
_LIMIT_FACTOR: Final = 6
"""A trial that takes this many times its usual duration counts as hanging."""


class EvidenceRun:
    def __init__(self, top: Path, results: Path) -> None:
        self._top = top
        self._results = results

    def describe(self, trial: EvidenceTrial) -> str:
        result = stored_results(self._results).get(trial.name)
        if result is None:
            state = "never run"
        else:
            state = ("passed" if result.passed else "FAILED") + ("" if _is_current(result) else ", due")

        if result is not None and result.seconds is not None:
            duration = f"{result.seconds / 60:.0f} min"
        else:
            duration = f"about {trial.minutes} min" if trial.minutes else "unknown"
        return f"{trial.name:<44}  {state:<16}  {duration:>13}  {_obstacle(trial) or ''}".rstrip()

    def run(self, trials: Sequence[EvidenceTrial], *, again: bool = False) -> bool:
        """Returns False if a trial has a failed result for this release."""
        for trial in trials:
            result = stored_results(self._results).get(trial.name)
            if not _obstacle(trial) and (again or result is None or not _is_current(result)):
                self._run_and_store(trial)
            print(self.describe(trial), flush=True)

        results = stored_results(self._results)
        failed = [trial for trial in trials if trial.name in results and not results[trial.name].passed]
        return not any(_is_current(results[trial.name]) for trial in failed)

    def _run_and_store(self, trial: EvidenceTrial) -> None:
        command = trial.command.replace("{seed}", str(random.SystemRandom().choice(_SEEDS)))
        log = Path("build/evidence", re.sub(r"\W+", "-", trial.name.lower()) + ".log")
        (self._top / log).parent.mkdir(parents=True, exist_ok=True)
        print(f"Running {command} > {log}", flush=True)
        with (self._top / log).open("w") as output:
            result = run_trial(trial, shlex.split(command), self._top, output, _LIMIT_FACTOR * 60 * trial.minutes)
        store_result(trial.name, result, self._results)
        (self._top / "docs/evidence.md").write_text(page(self._results))


def _is_current(result: TrialResult) -> bool:
    return result.release == __version__


def _obstacle(trial: EvidenceTrial) -> str | None:
    if not trial.command:
        return "not in this repository; store its result with tools.trial"
    return next((f"cannot run here: {reason}" for need in trial.needs if (reason := why_missing(need))), None)


def select(words: Sequence[str]) -> list[EvidenceTrial]:
    """Returns the trials whose name or section contains one of the words, or all of them without words."""
    labels = {trial: f"{topic.name} {trial.name}".lower() for topic, trials in CATALOG.items() for trial in trials}
    for word in words:
        if not any(word.lower() in label for label in labels.values()):
            raise UsageError(f"no row or section contains {word!r}; --list shows the rows")
    return [trial for trial, label in labels.items() if not words or any(word.lower() in label for word in words)]


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.evidence", __doc__)
    parser.add_argument("words", nargs="*", help="Parts of row or section names. Default: all rows.")
    parser.add_argument("--list", dest="only_list", action="store_true", help="Show each row's state and duration.")
    parser.add_argument("--again", action="store_true", help="Also run the rows that have a result for this release.")
    return parser


def main(*, words: list[str], only_list: bool, again: bool) -> None:
    evidence = EvidenceRun(_TOP, RESULTS)
    trials = select(words or ())
    if only_list:
        print(*map(evidence.describe, trials), sep="\n")
        return
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)  # so that the running trial is stopped too
    raise SystemExit(0 if evidence.run(trials, again=again) else 1)


if __name__ == "__main__":
    run_program(main, command_line())
