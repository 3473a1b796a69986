"""A member of a chaos run's group gets a successor only if its library is stuck."""

from __future__ import annotations

import ctypes
import itertools
import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tools.chaos.journal import read_journals
from tools.chaos.liveness import wait_for_checks
from tools.chaos.seats import Seat

_WAIT_LIMIT_SECONDS = 4.0
_MEMBER = [sys.executable, "-m", "tools.chaos.member", "--bootstrap", "127.0.0.1:1", "--topic", "orders"]
"""There is no node: its library runs all the same."""
_SEIZE, _INTERRUPT = 0x4206, 0x4207
"""Requests of `ptrace` that halt one thread of a process, as a lock would."""
_WALL = 0x40000000
"""Option of `waitpid` that includes threads of other processes."""


pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux", reason="threads are looked at in Linux's /proc"),
]


class Table:
    """One seat, and what was told of it."""

    def __init__(self, directory: Path) -> None:
        self.told: list[str] = []
        self.journals = directory / "journals"
        self.journals.mkdir()
        self.seat = Seat(_MEMBER, self.journals, itertools.count(1), self._observe, wait_limit=_WAIT_LIMIT_SECONDS)

    def _observe(self, what: str, /, **details: object) -> None:
        self.told.append(f"{what}: {details['client']}")

    def main_thread(self) -> int:
        """The library's, once there is one."""
        found: list[int] = []

        def missing() -> list[str]:
            for task in Path(f"/proc/{self.seat.member.pid}/task").iterdir():
                with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended meanwhile
                    found.extend([int(task.name)] * ((task / "comm").read_text().strip() == "rdk:main"))
            return [] if found else ["no main thread"]

        _, wrong = wait_for_checks([missing], 30, self.seat.check)
        assert not wrong
        return found[0]


@pytest.fixture
def table(tmp_path: Path) -> Iterator[Table]:
    made = Table(tmp_path)
    yield made
    made.seat.member.kill()


def halt(thread: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    for request in (_SEIZE, _INTERRUPT):
        if libc.ptrace(request, thread, None, None):
            pytest.skip(f"threads cannot be halted here: {os.strerror(ctypes.get_errno())}")
    threading.Thread(target=_mourn, args=(thread,), daemon=True).start()


def _mourn(thread: int) -> None:
    """A process is not gone before its halted thread is, of which only this one is told."""
    while os.WIFSTOPPED(os.waitpid(thread, _WALL)[1]):
        pass


def test_a_member_whose_library_is_stuck_gets_a_successor(table: Table, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")  # a debugger would wait for the halted thread
    stuck = table.seat.member
    halt(table.main_thread())
    _, wrong = wait_for_checks([lambda: ["no successor"] * (table.seat.member is stuck)], 60, table.seat.check)
    assert not wrong
    assert table.told == ["a client is deadlocked by itself: librdkafka member 1"]
    assert table.seat.counts["deadlocked"] == 1
    assert (table.journals / "librdkafka-member-1.stacks").stat().st_size
    table.main_thread()
    table.seat.member.end()
    assert "librdkafka-member-2" in read_journals(table.journals)


def test_a_member_whose_library_runs_keeps_its_seat(table: Table) -> None:
    table.main_thread()
    first, until = table.seat.member, time.monotonic() + 2 * _WAIT_LIMIT_SECONDS
    wait_for_checks([lambda: ["early"] * (time.monotonic() < until)], 60, table.seat.check)
    assert table.seat.member is first
    assert not table.told
