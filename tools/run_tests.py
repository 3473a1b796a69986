"""Runs pytest, then repeats failed tests that start real processes: `python -m tools.run_tests ARGUMENTS`.

A test with the marker `real_processes` can fail because other tests kept its processes from the CPU. So it runs once
more, alone, if at most `MOST` tests failed. Any other failure fails the run, because a rare race also passes at its
second try. The last lines name each repetition. They are also appended to the file that `REPEATED_TESTS` names, which
`make test` prints at its end.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

MOST: Final = 8
MARKER: Final = "real_processes"
_PLUGINS: Final = ("xdist", "timeout", "hypothesispytest", "sprawl.testing.plugin")
"""Plugins are named here, because pytest rewrites the assertions in all modules of a package that registers one. Sprawl
does, which costs each worker 5 s of CPU time."""


class _Failures:
    """A pytest plugin that collects the tests that failed."""

    def __init__(self) -> None:
        self.tests: list[str] = []
        self.all_marked = True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = _without_group(report.nodeid)
        if report.failed and test not in self.tests:
            self.tests.append(test)
            self.all_marked &= MARKER in report.keywords


def run(arguments: list[str]) -> int:
    """Returns pytest's exit code, or 0 if all that failed passed at the second try."""
    failures = _Failures()
    named = [argument for plugin in _PLUGINS for argument in ("-p", plugin)]
    code = int(pytest.main(["--disable-plugin-autoload", *named, *arguments], plugins=[failures]))
    if code != pytest.ExitCode.TESTS_FAILED or not failures.all_marked or not 0 < len(failures.tests) <= MOST:
        return code
    print(f"\n{len(failures.tests)} tests failed. Each runs once more, alone.", flush=True)
    failed_twice = [test for test in failures.tests if not _passes_alone(test)]
    summary = "".join(
        f"{'FAILED TWICE' if test in failed_twice else 'UNSTABLE: failed, then passed alone'}: {test}\n"
        for test in failures.tests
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
