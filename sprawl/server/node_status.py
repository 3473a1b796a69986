"""A pipe through which a broker reports readiness and liveness to its supervisor, as a single broker does to
systemd.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from sprawl.base.reporting.service_manager import Send

GIVEN_UP_EXIT_CODE: Final = 78
"""The cluster has permanently excluded the broker, so a restart cannot succeed. The systemd units name this
code, too."""
_VARIABLE: Final = "NODE_STATUS_FD"
_OF_SYSTEMD: Final = ("NOTIFY_SOCKET", "WATCHDOG_PID")
"""Without `WATCHDOG_PID`, the timeout in `WATCHDOG_USEC` applies to each node."""


class NodeStatusPipe:
    """The supervisor's side, for one run of a node. The node's first message says that it is ready."""

    def __init__(self, watchdog: float | None) -> None:
        """Opens the status pipe. `watchdog` is how many seconds a ready broker may be silent, or None for no limit."""
        self._watchdog = watchdog
        self._own_end, self.node_end = os.pipe()
        os.set_blocking(self.node_end, False)
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def environment(self, inherited: Mapping[str, str]) -> dict[str, str]:
        """Returns the variables for the node's process."""
        kept = {name: value for name, value in inherited.items() if name not in _OF_SYSTEMD}
        return {**kept, _VARIABLE: str(self.node_end)}

    def watch(self, on_message: Callable[[], None], on_silence: Callable[[], None]) -> None:
        def read() -> None:
            os.read(self._own_end, 4096)
            if self._timer is not None:
                self._timer.cancel()
            if self._watchdog is not None:
                self._timer = self._loop.call_later(self._watchdog, on_silence)
            on_message()

        self._loop.add_reader(self._own_end, read)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._loop.remove_reader(self._own_end)
        os.close(self._own_end)
        os.close(self.node_end)


def notifier_of_supervisor(environment: Mapping[str, str]) -> Send | None:
    """Returns the node's side of the pipe; None if there is none."""
    descriptor = environment.get(_VARIABLE, "")
    if not descriptor.isdecimal():
        return None

    def send(message: bytes) -> None:
        with suppress(BlockingIOError, BrokenPipeError):  # the lifeline stops a node whose supervisor is gone
            os.write(int(descriptor), message)

    return send
