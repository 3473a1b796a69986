"""Checks this machine, and moves the rig into namespaces that have no route to the outside.

All processes, mounts and addresses of a rig end with its first process, so nothing needs cleaning up.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

_SOURCES: Final = {
    "conda-forge": {
        "etcd": "etcd",
        "kube-apiserver": "kubernetes-server",
        "kube-controller-manager": "kubernetes-server",
        "kubectl": "kubernetes-client",
        "helm": "kubernetes-helm",
    },
    "Debian": {
        "ip": "iproute2",
        "nft": "nftables",
        "bwrap": "bubblewrap",
        **dict.fromkeys(("unshare", "nsenter", "setpriv"), "util-linux"),
    },
}
_UNSHARE: Final = ("unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child")
_BEGAN: Final = time.monotonic()


class RigError(Exception):
    """A trial cannot go on."""


def missing_requirements() -> list[str]:
    missing = [
        f"{program} is not on the PATH: install {source}'s {package}"
        for source, packages in _SOURCES.items()
        for program, package in packages.items()
        if not shutil.which(program)
    ]
    if sys.platform != "linux" or os.geteuid():
        missing.append("the rig needs Linux and root, because each pod gets its own network and user")
    elif not missing:
        try:
            execute(*_UNSHARE, "sh", "-c", "ip link add type veth && nft add table ip probe")
        except RigError as problem:
            missing.append(f"this kernel or container lacks namespaces, veth or nftables: {problem}")
    return missing


def run_isolated(arguments: Sequence[str]) -> int:
    """Runs Python as the first process of new namespaces. Returns its exit code."""
    return subprocess.call(["setpriv", "--pdeathsig=KILL", *_UNSHARE, sys.executable, *arguments])


def execute(*command: object, stdin: str = "", seconds: float = 600) -> str:
    """Returns the output. Raises `RigError`."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=seconds, check=False)
    except subprocess.TimeoutExpired as problem:
        raise RigError(str(problem)) from None
    if done.returncode:
        raise RigError(f"`{' '.join(words)}` ended with {done.returncode}: {done.stderr.strip()[-2000:]}")
    return done.stdout


def report(text: str) -> None:
    print(f"{time.monotonic() - _BEGAN:7.1f} s  {text}\n", end="", flush=True)


class RigThreads:
    """Owns the threads of a rig. A failure in any of them ends the next wait."""

    def __init__(self) -> None:
        self._failures: list[Exception] = []

    def start(self, work: Callable[[], None]) -> threading.Thread:
        def guarded() -> None:
            try:
                work()
            except Exception as problem:
                self._failures.append(problem)
                raise

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def wait_for(self, subject: str, holds: Callable[[], object], seconds: float, pause: float = 1) -> None:
        """Raises `RigError`."""
        deadline = time.monotonic() + seconds
        while not self._failures and not holds():
            if time.monotonic() > deadline:
                raise RigError(f"waited {seconds:.0f} s in vain for {subject}")
            time.sleep(pause)
        if self._failures:
            raise RigError(f"a part of the rig has failed: {self._failures[0]!r}")
