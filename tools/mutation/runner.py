"""A pytest plugin that finds the mutations that no test detects, in about one pass over the tests.

The tests run with all surviving mutations enabled. A test that fails is repeated without any, as a control, and then
with halves of them. Only a failure with a single mutation kills it. Each attempt runs in a forked process, because a
mutation may loop forever or corrupt shared state.
"""

from __future__ import annotations

import multiprocessing
import os
import resource
import signal
from collections.abc import Iterable, Sequence, Set
from contextlib import suppress
from itertools import groupby, zip_longest
from typing import Final

import psutil
import pytest
from hypothesis import Phase, settings

from tools.mutation.switches import MutationSwitches

_FORK: Final = multiprocessing.get_context("fork")
_MAX_MEMORY: Final = 6 << 30
_MAX_SLEEP_SECONDS: Final = 15.0
"""A test that sleeps for longer is taken to hang. Waits for a busy core do not count."""
_POLL_SECONDS: Final = 0.05
_CONTROL_CPU_SECONDS: Final = 120.0


class MutationRunner:
    def __init__(self, switches: MutationSwitches, numbers: Iterable[int]) -> None:
        self.survivors = set(numbers)
        self.failing_controls: list[str] = []
        """Tests that fail without a mutation, and therefore prove nothing."""
        self._switches = switches
        self._current = _FORK.RawValue("q")
        """The index of the test that the forked process runs."""

    def pytest_sessionstart(self) -> None:
        settings.register_profile("no-shrinking", settings(), phases=[Phase.explicit, Phase.generate])
        settings.load_profile("no-shrinking")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            pytest.exit("some tests cannot be collected")

        fast_first = sorted(session.items, key=lambda test: (_is_long(test), test.path.stem.endswith("_simulated")))
        for _, of_file in groupby(fast_first, key=lambda test: test.path):
            tests = list(of_file)
            while tests and self.survivors:
                if self._passes(tests, self.survivors, cpu_seconds=60 if any(map(_is_long, tests)) else 10):
                    break
                failed, *tests = tests[self._current.value :]
                self._attribute_failure(failed)
        return True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            os._exit(1)  # only forked processes run tests

    def _attribute_failure(self, test: pytest.Item) -> None:
        started_at = os.times().children_user
        if not self._passes([test], frozenset(), _CONTROL_CPU_SECONDS):
            self.failing_controls.append(test.nodeid)
            return

        cpu_seconds = 2 + 4 * (os.times().children_user - started_at)
        self._bisect(test, sorted(filter(self._switches.was_reached, self.survivors)), cpu_seconds)

    def _bisect(self, test: pytest.Item, suspects: Sequence[int], cpu_seconds: float) -> None:
        for half in (suspects[::2], suspects[1::2]):
            if not half or self._passes([test], set(half), cpu_seconds):
                continue
            if len(half) > 1:
                self._bisect(test, half, cpu_seconds)
            else:
                self.survivors.remove(half[0])
                print(f"killed {half[0]}: {test.nodeid}", flush=True)

    def _passes(self, tests: Sequence[pytest.Item], enabled: Set[int], cpu_seconds: float) -> bool:
        process = _FORK.Process(target=self._run, args=(tests, enabled, cpu_seconds))
        process.start()
        child = psutil.Process(process.pid)

        slept = [0.0] * len(tests)
        try:
            while process.is_alive() and max(slept) < _MAX_SLEEP_SECONDS:
                if child.status() == psutil.STATUS_SLEEPING:
                    slept[min(self._current.value, len(tests) - 1)] += _POLL_SECONDS
                process.join(_POLL_SECONDS)
        finally:
            with suppress(ProcessLookupError):  # the test left no process behind
                os.killpg(child.pid, signal.SIGKILL)
        process.join()
        return process.exitcode == 0

    def _run(self, tests: Sequence[pytest.Item], enabled: Set[int], cpu_seconds: float) -> None:
        os.setpgid(0, 0)
        resource.setrlimit(resource.RLIMIT_DATA, (_MAX_MEMORY, _MAX_MEMORY))
        self._switches.enabled = enabled

        for index, (test, following) in enumerate(zip_longest(tests, tests[1:])):
            self._current.value = index
            self._switches.reset_reached()
            signal.setitimer(signal.ITIMER_PROF, cpu_seconds)
            test.ihook.pytest_runtest_protocol(item=test, nextitem=following)
        os._exit(0)  # without waiting for threads

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self) -> tuple[str, str, str]:
        """Suppresses the progress dots."""
        return "", "", ""


def _is_long(test: pytest.Item) -> bool:
    return test.get_closest_marker("long") is not None
