"""The demo's terminal. Enter lends it to the TUI, and the narration is held back until the TUI exits."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress

from sprawl.base.runtime.pauses import wait_for_event


class DemoTerminal:
    def __init__(self, write: Callable[[str], None]) -> None:
        self._write = write
        self._held: list[str] | None = None

    @property
    def is_interactive(self) -> bool:
        """False for pipes, and for a background job, which the shell would stop as soon as it reads a key."""
        if not (sys.stdin and sys.stdin.isatty() and sys.stdout.isatty()):
            return False
        try:
            return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
        except OSError:  # not the controlling terminal
            return False

    @property
    def is_tui_open(self) -> bool:
        return self._held is not None

    def write(self, text: str) -> None:
        if self._held is None:
            self._write(text)
        else:
            self._held.append(text)

    async def entered(self, seconds: float | None = None) -> bool:
        """Waits for Enter. Returns False after the timeout, at the end of input, or if nobody can press it."""
        if not self.is_interactive:
            return False
        loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(sys.stdin, is_readable.set)
        try:
            await (is_readable.wait() if seconds is None else wait_for_event(is_readable, seconds))
        finally:
            loop.remove_reader(sys.stdin)
        return is_readable.is_set() and self.is_interactive and bool(sys.stdin.readline())

    async def offer_tui(self, command: Sequence[str]) -> None:
        """Runs the command each time that the user presses Enter."""
        while await self.entered():
            self._held = held = []
            try:
                await _run(command)
            except OSError as problem:
                held.append(f"Cannot start the terminal UI: {problem}")
            finally:
                self._held = None
                for text in held:
                    self._write(text)


async def _run(command: Sequence[str]) -> None:
    process = await asyncio.create_subprocess_exec(*command)
    try:
        await process.wait()
    finally:
        with suppress(ProcessLookupError):
            process.send_signal(signal.SIGINT)  # unlike SIGTERM, this lets the TUI restore the terminal
        await process.wait()
