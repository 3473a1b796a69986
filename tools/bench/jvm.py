"""Tells how much of its CPU time a JVM still spends on compiling."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

FINISHED_PART: Final = 0.03
"""A JVM never stops compiling. Below this part of its CPU time, it has finished."""
_COMPILER_NAMES: Final = ("C1 Compiler", "C2 Compiler")


class CompilerWatch:
    def __init__(self, pids: Sequence[int], proc: Path = Path("/proc")) -> None:
        self._directories = [proc / str(pid) / "task" for pid in pids]
        self._ticks: dict[Path, int] = {}

    def compiling_part(self) -> float:
        """Returns the compilers' part of the CPU time since the last call, for the JVM that compiles most."""
        return max(self._part(directory) for directory in self._directories)

    def set_niceness(self, niceness: int) -> None:
        """Sets the priority of the compilers, if this user may. A negative number shortens a warm-up on few cores."""
        for directory in self._directories:
            for thread in directory.iterdir():
                with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
                    if (thread / "comm").read_text().startswith(_COMPILER_NAMES):
                        os.setpriority(os.PRIO_PROCESS, int(thread.name), niceness)

    def _part(self, directory: Path) -> float:
        compiling = 0
        total = 0
        for thread in directory.iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
                name, _, fields = (thread / "stat").read_text().partition("(")[2].rpartition(")")
                ticks = sum(map(int, fields.split()[11:13]))
                used = ticks - self._ticks.get(thread, 0)
                self._ticks[thread] = ticks
                total += used
                compiling += used if name.startswith(_COMPILER_NAMES) else 0
        return compiling / max(total, 1)
