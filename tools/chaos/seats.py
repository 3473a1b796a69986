"""The librdkafka clients of a chaos test: one program with the producers, and one for each group member.

librdkafka 2.16 can deadlock while a broker leaves. A member is therefore replaced if the
library's main thread has not run for a while. A member that stops consuming for any other reason fails the round.
"""

from __future__ import annotations

import contextlib
import itertools
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final, Protocol

from tools.chaos.clients import Program

DEADLOCKED_AFTER: Final = 30.0
"""Idle seconds that prove a deadlock, because the main thread normally wakes for its timers every second."""
_SEATS: Final = 2
_STACKS_SECONDS: Final = 30.0


class TimelineNote(Protocol):
    """The signature of `FaultTimeline.observe`."""

    def __call__(self, what: str, /, **details: object) -> None: ...


class MainThread:
    """Watches librdkafka's main thread in another process. Without `/proc`, it never reports the thread as idle."""

    def __init__(self, pid: int) -> None:
        self._tasks = Path(f"/proc/{pid}/task")
        self._runs = ""
        self._since = time.monotonic()

    def still(self) -> float:
        """Returns the seconds for which the thread has not run, as far as observed."""
        runs = self._context_switches()
        if runs != self._runs or not runs:
            self._runs, self._since = runs, time.monotonic()
        return time.monotonic() - self._since

    def _context_switches(self) -> str:
        """Returns the thread's context switches."""
        for task in self._tasks.glob("*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # threads end at any time
                if (task / "comm").read_text().strip() == "rdk:main":
                    status = (task / "status").read_text().splitlines()
                    return " ".join(line for line in status if "ctxt_switches" in line)
        return ""


class Seat:
    """One member of the group, whose process is replaced after a deadlock."""

    def __init__(
        self,
        command: list[str],
        journals: Path,
        numbers: Iterator[int],
        note: TimelineNote,
        *,
        wait_limit: float = DEADLOCKED_AFTER,
    ) -> None:
        self._command = command
        self._journals = journals
        self._numbers = numbers
        self._observe = note
        self._wait_limit = wait_limit
        self._former: Counter[str] = Counter()
        """The counters of the processes that were replaced."""
        self._start_member()

    @property
    def counts(self) -> Counter[str]:
        return self._former + self.member.counts

    def check(self) -> None:
        self.member.check()
        if self._main_thread.still() > self._wait_limit:
            self._replace_member()

    def _replace_member(self) -> None:
        stacks = self._journals / f"{self.member.name.replace(' ', '-')}.stacks"
        stacks.write_text(_stacks(self.member.pid))
        self.member.kill()
        self._former += self.member.counts + Counter(deadlocked=1)
        self._observe("a client is deadlocked by itself", client=self.member.name, stacks=stacks)
        self._start_member()

    def _start_member(self) -> None:
        number = next(self._numbers)
        command = [*self._command, "--directory", str(self._journals), "--number", str(number)]
        self.member = Program(f"librdkafka member {number}", command, self._journals.parent / "librdkafka.log")
        self._main_thread = MainThread(self.member.pid)


class Librdkafka:
    """Presents the producers and group members as one `Program`."""

    name: Final = "librdkafka"

    def __init__(
        self,
        bootstrap: str,
        topic: str,
        partitions: int,
        journals: Path,
        *,
        rate: float,
        padding: int,
        note: TimelineNote,
    ) -> None:
        place = ["--bootstrap", bootstrap, "--topic", topic]
        writers = [sys.executable, "-m", "tools.chaos.librdkafka", *place, "--partitions", str(partitions)]
        writers += ["--directory", str(journals), "--rate", str(rate), "--padding", str(padding)]
        self._writers = Program("librdkafka", writers, journals.parent / "librdkafka.log")
        member, numbers = [sys.executable, "-m", "tools.chaos.member", *place], itertools.count(1)
        self._seats = [Seat(member, journals, numbers, note) for _ in range(_SEATS)]

    @property
    def counts(self) -> Counter[str]:
        return sum((seat.counts for seat in self._seats), self._writers.counts)

    @property
    def halted(self) -> bool:
        return self._writers.halted

    def check(self) -> None:
        self._writers.check()
        for seat in self._seats:
            seat.check()

    def halt(self) -> None:
        self._writers.halt()

    def end(self) -> None:
        for program in self._programs():
            program.end()

    def kill(self) -> None:
        for program in self._programs():
            program.kill()

    def _programs(self) -> list[Program]:
        return [self._writers, *(seat.member for seat in self._seats)]


def _stacks(pid: int) -> str:
    """Returns the stack traces of a process's threads, which show the cause of a hang."""
    debugger = shutil.which("gdb")
    if debugger is None:
        return "there is no gdb here that could tell\n"
    command = [debugger, "-p", str(pid), "-batch", "-ex", "thread apply all backtrace"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_STACKS_SECONDS)
    except subprocess.TimeoutExpired as late:
        return f"{late}\n"
    return done.stdout + done.stderr
