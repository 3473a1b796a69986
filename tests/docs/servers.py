"""A command of a page that goes on: a node, several nodes, an object store.

In: the command. Out: whether it is up, and the last that it said.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import threading
from collections import deque

_KINDS = {
    re.compile(r"\b(?:make|sprawl) start\b(?!.*--help)"): "ready in",
    re.compile(r"\bminio server\b"): "Running on",
}
_NODES = re.compile(r"--nodes (\d+)")


def ready_sign(command: str) -> str | None:
    """Returns the output that shows that a server is ready; None if the command is no server."""
    return next((sign for kind, sign in _KINDS.items() if kind.search(command)), None)


class Server:
    def __init__(self, command: str, sign: str) -> None:
        command = command.replace("--nodes auto", "--nodes 1")  # the machines of a page share the cores of this one
        nodes = _NODES.search(command)
        self.said: deque[str] = deque(maxlen=60)
        self.sign, self._left = sign, int(nodes[1]) if nodes else 1
        self._settled = threading.Event()
        self._process = subprocess.Popen(
            ["bash", "-c", command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0
        )
        self._reading = threading.Thread(target=self._read, daemon=True)
        self._reading.start()

    def comes_up(self, wait_limit: float) -> bool:
        return self._settled.wait(wait_limit) and self._left <= 0

    def stop(self, wait_limit: float) -> None:
        """Sends the signal of Ctrl-C."""
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGINT)
        self._process.wait(wait_limit)
        self._reading.join()

    def _read(self) -> None:
        assert self._process.stdout is not None, "a pipe"
        for line in self._process.stdout:
            self.said.append(line)
            self._left -= self.sign in line
            if self._left <= 0:
                self._settled.set()
        self._settled.set()
