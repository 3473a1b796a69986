"""A broker as a child process over a directory that outlives restarts.

What Sprawl (`sprawl_server.py`) and Apache Kafka (`kafka_dist.py`) have in common, so that a test or a benchmark can
hold either. A context manager: entering starts it, leaving stops it.
"""

from __future__ import annotations

import json
import os
import subprocess
import time
import urllib.error
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, ClassVar, Self

import psutil

from tools.ports import free_port

_STOP_SECONDS = 30.0


class UnavailableError(Exception):
    """The broker did not come up; the message carries the end of its output."""


def _environment() -> dict[str, str]:
    """Returns this process's environment. Python may keep what it compiles, as pip does when it installs Sprawl."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}


class Server(ABC):
    start_seconds: ClassVar[float] = 120.0
    unavailable: ClassVar[type[UnavailableError]] = UnavailableError

    def __init__(self, directory: Path, port: int | None) -> None:
        self.directory = directory
        self.port = port or free_port()
        self.process: subprocess.Popen[bytes] | None = None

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
    def pids(self) -> list[int]:
        """Processes that were started, one for each node unless it is a child of another."""
        return [self.pid]

    def start(self, *, wait: bool = True) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=_environment()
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
            if self.process is None or self.process.poll() is not None:
                raise self.unavailable(f"it ended while starting; its output ends with:\n{self._tail()}")
            if time.monotonic() > deadline:
                raise self.unavailable(f"not ready within {seconds:.0f} s; its output ends with:\n{self._tail()}")
            time.sleep(0.02)

    def stop(self) -> None:
        """SIGTERM, and SIGKILL if it is still there after half a minute."""
        if self.process is None:
            return
        self.process.terminate()
        try:
            self.process.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.kill()
        self.process = None

    def kill(self) -> None:
        """SIGKILL, as a power cut would (but for what the kernel already holds)."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def _tail(self) -> str:
        return "\n".join(self.log_path.read_text(errors="replace").splitlines()[-30:]) if self.log_path.exists() else ""


def call(port: int, method: str, path: str, body: object = None) -> Any:
    """Calls an HTTP API with JSON on the loopback. Raises `OSError`, with the reason of a refusal."""
    data = None if body is None else json.dumps(body).encode()
    url, headers = f"http://127.0.0.1:{port}{path}", {"Content-Type": "application/json"}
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


def memory_bytes(processes: list[psutil.Process]) -> int:
    return sum(each.memory_info().rss for each in processes)
