"""Runs pytest, repeats tests that timed out, and judges skipped tests: `python -m tools.run_tests ARGUMENTS`.

A test with the marker `real_processes` can time out because other tests kept its processes from the CPU. So it runs
once more, alone, if at most `MOST` tests failed. Any other failure fails the run, because a rare race also passes at
its second try. The last lines name each repetition. They are also appended to the file that `REPEATED_TESTS` names,
which `make test` prints at its end.

Skips whose reason is not in `_EXCUSES` are named. With the variable `STRICT_SKIPS`, they fail the run.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

MOST: Final = 8
MARKER: Final = "real_processes"
_TIMEOUT: Final = re.compile(
    r"[\w.]*Timed?[Oo]ut\w*\b|Failed: Timeout|cimpl.KafkaException: KafkaError.code=\w*TIMED_OUT"
)
"""Matches the type of an exception, at the start of pytest's report."""
_EXCUSES: Final = (
    "this file system does not tell what is in memory",
    "the kernel refuses",
    "threads cannot be halted here",
    "the run above works here",
    "Kafka's cleaner was not quick enough",
)
"""Beginnings of the reasons for skips that no installation can avoid."""
_PLUGINS: Final = ("xdist", "timeout", "hypothesispytest", "sprawl.testing.plugin")
"""Plugins are named here, because pytest rewrites the assertions in all modules of a package that registers one. Sprawl
does, which costs each worker 5 s of CPU time."""


class _TestOutcomes:
    """A pytest plugin that collects the tests that failed or were skipped."""

    def __init__(self) -> None:
        self.failed: list[str] = []
        self.only_timeouts = True
        self.unexcused: dict[str, str] = {}
        """The first test that was skipped for each reason."""

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.pytest_collectreport(report)

    def pytest_collectreport(self, report: pytest.CollectReport | pytest.TestReport) -> None:
        test = _without_group(report.nodeid)
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            self.only_timeouts &= MARKER in getattr(report, "keywords", ()) and bool(
                crash and _TIMEOUT.match(crash.message)
            )
            if test not in self.failed:
                self.failed.append(test)
        elif report.skipped and not hasattr(report, "wasxfail"):
            reason = report.longrepr[2].removeprefix("Skipped: ")
            if not reason.startswith(_EXCUSES):
                self.unexcused.setdefault(reason, test)


def run(arguments: list[str]) -> int:
    """Returns pytest's exit code, or 0 if all that failed passed at the second try."""
    outcomes = _TestOutcomes()
    named = [argument for plugin in _PLUGINS for argument in ("-p", plugin)]
    code = int(pytest.main(["--disable-plugin-autoload", *named, *arguments], plugins=[outcomes]))
    for reason, test in outcomes.unexcused.items():
        print(f"SKIPPED WITHOUT AN EXCUSE: {test}: {reason}")
    if os.environ.get("STRICT_SKIPS") and outcomes.unexcused:
        return code or int(pytest.ExitCode.TESTS_FAILED)
    if code != pytest.ExitCode.TESTS_FAILED or not outcomes.only_timeouts or not 0 < len(outcomes.failed) <= MOST:
        return code
    print(f"\n{len(outcomes.failed)} tests timed out. Each runs once more, alone.", flush=True)
    failed_twice = [test for test in outcomes.failed if not _passes_alone(test)]
    summary = "".join(
        f"{'FAILED TWICE' if test in failed_twice else 'UNSTABLE: failed, then passed alone'}: {test}\n"
        for test in outcomes.failed
    )
    print(summary, end="")
    if path := os.environ.get("REPEATED_TESTS"):
        with Path(path).open("a") as file:
            file.write(summary)
    return code if failed_twice else 0


def _passes_alone(test: str) -> bool:
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--timeout-method=thread", test]
    return subprocess.run(command, check=False).returncode == 0


def _without_group(test: str) -> str:
    """pytest-xdist adds `@group` to the names of tests that it keeps together."""
    name, bracket, group = test.rpartition("]")
    return name + bracket if bracket else group.partition("@")[0]


if __name__ == "__main__":
    sys.exit(run(sys.argv[1:]))
