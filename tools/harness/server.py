"""A server as a child process, over a directory that outlives restarts.

Sprawl (`sprawl_server.py`) and Apache Kafka (`tools/bench/kafka_dist.py`) are subclasses, so that a test or a benchmark
can hold either. Entering the context starts the server, and leaving stops it.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, ClassVar, Self

import psutil

from tools.harness.ports import leased_port
from tools.harness.waiting import until

_STOP_SECONDS = 60.0


class UnavailableError(Exception):
    """The broker did not come up; the message carries the end of its output."""


class Server(ABC):
    start_seconds: ClassVar[float] = 120.0
    unavailable: ClassVar[type[UnavailableError]] = UnavailableError
    own_session: ClassVar[bool] = False
    """True keeps Ctrl-C from the server."""

    def __init__(self, directory: Path, port: int | None) -> None:
        self.directory = directory
        self.port = port or leased_port()
        self.process: subprocess.Popen[bytes] | None = None
        self.environment: dict[str, str] = {}
        """Variables beside those of this process."""

    @abstractmethod
    def command(self) -> list[str]: ...

    @abstractmethod
    def ready(self) -> bool:
        """Returns True once the server answers."""

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def log_path(self) -> Path:
        return self.directory / "server.out"

    @property
    def data_directory(self) -> Path:
        return self.directory / "data"

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def pids(self) -> list[int]:
        """Processes that were started, one for each node unless it is a child of another."""
        return [self.pid]

    def start(self, *, wait: bool = True) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", **self.environment}
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(),
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                env=environment,
                start_new_session=self.own_session,
            )
        if wait:
            try:
                self.wait_ready()
            except UnavailableError:
                self.kill()
                raise

    def wait_ready(self, seconds: float | None = None) -> None:
        seconds = self.start_seconds if seconds is None else seconds
        deadline = time.monotonic() + seconds
        while not self.ready():
            if not self.running:
                raise self.unavailable(f"it ended while starting; its output ends with:\n{self._tail()}")
            if time.monotonic() > deadline:
                raise self.unavailable(f"not ready within {seconds:.0f} s; its output ends with:\n{self._tail()}")
            time.sleep(0.02)

    def said(self) -> str:
        """Returns the output of all starts."""
        return self.log_path.read_text(errors="replace")

    def until_said(self, words: str) -> None:
        until(f"{words!r} in {self.log_path}", lambda: words in self.said(), self.start_seconds)

    def begin_stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        if self.running:
            self.thaw()
            os.kill(self.pid, number)

    def ended(self, seconds: float = _STOP_SECONDS) -> int | None:
        """Waits for the exit code. Returns None if there is none, because the server was not started or goes on."""
        if self.process is None:
            return None
        try:
            code = self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            return None
        self.process = None
        return code

    def stop(self, number: signal.Signals = signal.SIGTERM) -> int | None:
        """Returns the exit code as `ended` does. Kills a server that goes on."""
        self.begin_stop(number)
        code = self.ended()
        self.kill()
        return code

    def kill(self) -> None:
        """Kills the server with its children, as a power cut would, except that the kernel keeps written data."""
        self._signal_family(signal.SIGKILL)
        if self.process is not None:
            self.process.wait()
            self.process = None

    def freeze(self) -> None:
        self._signal_family(signal.SIGSTOP)

    def thaw(self) -> None:
        self._signal_family(signal.SIGCONT)

    def _signal_family(self, number: signal.Signals) -> None:
        for process in family(self.pid) if self.running else ():
            with suppress(psutil.NoSuchProcess):
                process.send_signal(number)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def _tail(self) -> str:
        return "\n".join(self.said().splitlines()[-30:]) if self.log_path.exists() else ""


def call(port: int, method: str, path: str, body: object = None, *, host: str = "127.0.0.1") -> Any:
    """Calls an HTTP API with JSON. Raises `OSError`, with the reason of a refusal."""
    data = None if body is None else json.dumps(body).encode()
    url, headers = f"http://{host}:{port}{path}", {"Content-Type": "application/json"}
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, headers, method=method), timeout=60) as answer:
            return json.loads(answer.read() or "null")
    except urllib.error.HTTPError as refusal:
        with refusal:
            reason = refusal.read().decode()
        is_problem = refusal.headers.get_content_type() == "application/problem+json"
        raise OSError(json.loads(reason)["detail"] if is_problem else reason) from None


def family(*pids: int) -> list[psutil.Process]:
    """Returns the processes, and those that they started and that still run."""
    firsts = [psutil.Process(pid) for pid in pids]
    return firsts + [child for first in firsts for child in first.children(recursive=True)]


def cpu_seconds(processes: Sequence[psutil.Process]) -> float:
    return sum(times.user + times.system for times in (each.cpu_times() for each in processes))


def exact_cpu_seconds(pid: int) -> float:
    """Counts nanoseconds on Linux, where `cpu_seconds` counts ticks of 10 ms."""
    if sys.platform != "linux":
        return cpu_seconds([psutil.Process(pid)])
    return time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid(3)


def memory_bytes(processes: list[psutil.Process]) -> int:
    return sum(each.memory_info().rss for each in processes)
