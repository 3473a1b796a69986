"""Notifies systemd through sd_notify that the broker is ready, alive or stopping.

A broker that hangs or has failed sends nothing, so the watchdog restarts it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass

Send = Callable[[bytes], None]


@dataclass(frozen=True, slots=True)
class HealthStatus:
    ok: bool
    reason: str = ""
    warning: str = ""
    """A problem that does not change the result."""


class ServiceManager:
    def __init__(self, send: Send | None, watchdog: float | None, live: Callable[[], bool]) -> None:
        """Sets up notifications. `send` is None without a service manager. `watchdog` is its timeout in seconds."""
        self._send = send
        self._every = None if watchdog is None else watchdog / 3
        self._live = live
        self._timer: asyncio.TimerHandle | None = None

    def ready(self, status: str) -> None:
        self._notify(f"READY=1\nSTATUS={status}")
        if self._send is not None and self._every is not None:
            self._show_life(asyncio.get_running_loop(), self._every)

    def stopping(self) -> None:
        """Reports the shutdown. Watchdog messages continue, because a drain may take long."""
        self._notify("STOPPING=1\nSTATUS=draining")

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _show_life(self, loop: asyncio.AbstractEventLoop, every: float) -> None:
        if self._live():
            self._notify("WATCHDOG=1")
        self._timer = loop.call_later(every, self._show_life, loop, every)

    def _notify(self, message: str) -> None:
        if self._send is not None:
            self._send(message.encode())


def watchdog_seconds(environment: Mapping[str, str], pid: int) -> float | None:
    """Returns the watchdog timeout as sd_watchdog_enabled(3) does; None if no watchdog applies to this process."""
    if environment.get("WATCHDOG_PID", str(pid)) != str(pid):
        return None
    usec = environment.get("WATCHDOG_USEC", "")
    return int(usec) / 1e6 if usec.isdigit() and int(usec) > 0 else None
