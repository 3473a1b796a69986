"""The pytest plugin of this repository: its markers, skips, the worker count and shuffling."""

from __future__ import annotations

import gc
import os
import random
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Final

import pytest

from tools.harness.needs import why_missing

# Each node that a test starts would compile 600 modules, in shells that forbid Python to keep them.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

_QUICK_LIST: Final = Path(__file__).parents[2] / "tests/quick.txt"
QUICK_PATHS: Final = tuple(line for line in _QUICK_LIST.read_text("utf-8").splitlines() if line[:1].islower())
_QUICK_PREFIXES: Final = tuple(path + separator for path in QUICK_PATHS for separator in ("/", "::", "["))
_NEVER_QUICK: Final = ("needs", "long", "release")
_MOST_WORKERS: Final = 12
"""Each worker imports all tests, and takes about half a gigabyte."""
_EXCUSES: Final = (
    "this file system does not tell what is in memory",
    "the kernel refuses",
    "threads cannot be halted here",
    "needs a single node",
    "the run above works here",
    "Kafka's cleaner was not quick enough",
)
"""Beginnings of the reasons for skips that no installation can avoid."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shuffle", metavar="SEED", help="run the files, and the tests of each file, in a random order")


@pytest.hookimpl(tryfirst=True, optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Returns one more than the cores that this process may use, because tests also wait."""
    from sprawl.server.supervisor import cores  # a run of one file need not import the broker

    return min(cores() + 1, _MOST_WORKERS)


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.path.name.endswith("_simulated.py"):
        item.add_marker("cpu_bound")
    if f"{item.nodeid}::".startswith(_QUICK_PREFIXES) and not any(map(item.get_closest_marker, _NEVER_QUICK)):
        item.add_marker("quick")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Checks the needs when a test runs rather than during collection, because a check may fetch or build a program."""
    needs = [need for marker in item.iter_markers("needs") for need in marker.args]
    if reason := next(filter(None, map(why_missing, needs)), None):
        pytest.skip(reason)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Function) -> None:
    """Destroys the librdkafka clients that a test left in reference cycles, before its broker stops.

    Their threads would otherwise keep reconnecting and logging errors during later tests.
    """
    if not {"Producer", "Consumer", "AdminClient"}.isdisjoint(vars(item.module)):
        gc.collect(1)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if seed := config.getoption("shuffle"):
        items.sort(
            key=lambda item: [random.Random(f"{seed} {name}").random() for name in (item.location[0], item.name)]
        )


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _with_strict_skips((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _with_strict_skips((yield))


def _with_strict_skips[Report: (pytest.TestReport, pytest.CollectReport)](report: Report) -> Report:
    """Turns a skip into a failure if `STRICT_SKIPS` is set, so that CI loses no test to a missing program."""
    if report.skipped and not hasattr(report, "wasxfail") and os.environ.get("STRICT_SKIPS"):
        assert isinstance(report.longrepr, tuple), "a skip is reported as path, line and reason"
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith(_EXCUSES):
            report.outcome = "failed"
            report.longrepr = f"skipped, which STRICT_SKIPS forbids: {reason}"
    return report
