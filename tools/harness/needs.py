"""Finds out whether this machine has what a test's marker `needs` names."""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tools import compiled, minio
from tools.bench.kafka_dist import KafkaUnavailableError, obtain
from tools.chaos import isolation
from tools.kubernetes.host import missing_requirements

UNSHARE: Final = (
    "unshare",
    *(["--map-root-user"] if os.geteuid() else []),
    *("--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--"),
)
"""Runs a program with its own network and processes."""


@functools.cache
def why_missing(need: str) -> str | None:
    """Returns None if the need is met. A need that `_CHECKS` does not list is the name of a program."""
    if need in _CHECKS:
        return _CHECKS[need]()
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return None if shutil.which(need, path=path) else f"{need} is not installed"


def _java() -> str | None:
    """Java's tests use Apache Kafka's clients, tools or broker."""
    try:
        obtain()
    except KafkaUnavailableError as missing:
        return str(missing)
    return why_missing("javac")


def _minio() -> str | None:
    try:
        minio.program()
    except minio.NoMinioError as missing:
        return f"{missing}; MINIO=/path/to/minio names another one"
    return None


def _history() -> str | None:
    first_release = ["git", "-C", str(Path(__file__).parent), "cat-file", "-e", "f347bed"]
    return why_missing("git") or _unless_it_runs(first_release, "this copy lacks the git history of earlier releases")


def _namespaces() -> str | None:
    trial = [*UNSHARE, "ip", "link", "set", "lo", "up"]
    return why_missing("unshare") or why_missing("ip") or _unless_it_runs(trial, "namespaces are not allowed here")


def _switch() -> str | None:
    """The network of `tools.chaos`, in which each node has its own namespace."""
    return isolation.obstacle() or None


def _loop_devices() -> str | None:
    missing = (f"there is no {device}" for device in ("/dev/fuse", "/dev/loop-control") if not Path(device).exists())
    return why_missing("root") or next(missing, None) or why_missing("switch")


def _kubernetes() -> str | None:
    return next(iter(missing_requirements()), None)


def _postgres() -> str | None:
    return None if any(Path("/usr/lib/postgresql").glob("*/bin/initdb")) else why_missing("initdb")


def _unless_it_runs(command: list[str], reason: str) -> str | None:
    return reason if subprocess.run(command, capture_output=True, check=False).returncode else None


_CHECKS: Final[dict[str, Callable[[], str | None]]] = {
    "browser": lambda: why_missing("chromium") or why_missing("chromedriver"),
    "compiler": compiled.obstacle,
    "history": _history,
    "java": _java,
    "kubernetes": _kubernetes,
    "loop devices": _loop_devices,
    "minio": _minio,
    "namespaces": _namespaces,
    "postgres": _postgres,
    "root": lambda: "this user is not root" if os.geteuid() else None,
    "switch": _switch,
}
