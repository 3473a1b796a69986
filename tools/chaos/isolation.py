"""Runs a program again in its own network, mount and PID namespaces, which end with it and leave nothing behind."""

from __future__ import annotations

import ctypes
import fcntl
import os
import shutil
import signal
import struct
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

CLONE_NEWNET: Final = 0x40000000
_INSIDE_VARIABLE: Final = "CHAOS_OF_SPRAWL_INSIDE"
_TUN: Final = Path("/dev/net/tun")
_TUNSETIFF: Final = 0x400454CA
_IFF_TUN: Final = 0x0001
_IFF_NO_PI: Final = 0x1000
_PROBE: Final = "import sys; from tools.chaos.isolation import open_tun; open_tun('probe0')"

_libc = ctypes.CDLL(None, use_errno=True)


def inside() -> bool:
    """Returns True if this process runs in namespaces of its own."""
    return os.environ.get(_INSIDE_VARIABLE) == "1"


def obstacle() -> str:
    """Returns the reason why this machine cannot make namespaces; empty if it can."""
    if sys.platform != "linux":
        return "namespaces need Linux"
    for command in ("unshare", "nsenter", "ip"):
        if shutil.which(command) is None:
            return f"there is no {command} command here"
    if not _TUN.exists():
        return f"there is no {_TUN} here"
    probe = subprocess.run(
        [*_unshare(), sys.executable, "-c", _PROBE], capture_output=True, text=True, check=False, timeout=60
    )
    if probe.returncode:
        reason = (probe.stderr.strip().splitlines() or [f"exit code {probe.returncode}"])[-1]
        return f"no namespaces with a network device: {reason}"
    return ""


def run_in_namespaces(module: str, arguments: list[str]) -> int:
    """Runs `python -m module` in new namespaces, and returns its exit code."""
    command = [*_unshare(), sys.executable, "-m", module, *arguments]
    child = subprocess.Popen(command, env={**os.environ, _INSIDE_VARIABLE: "1"}, start_new_session=True)

    def forward_signal(number: int, _: object) -> None:
        with suppress(ProcessLookupError):
            os.killpg(child.pid, number)

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, forward_signal)
    return child.wait()


def _unshare() -> list[str]:
    """Returns the command prefix. The PID namespace ensures that all processes end with the first one."""
    user = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
    return ["unshare", *user, "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--"]


def open_tun(name: str) -> int:
    """Creates a TUN device in this namespace, and returns the descriptor for its packets. Raises `OSError`."""
    device = os.open(_TUN, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    return device


def current_network() -> int:
    """Returns a descriptor for this process's network namespace."""
    return os.open("/proc/self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


def new_network() -> None:
    """Moves this process into a new network namespace."""
    _check_result(_libc.unshare(CLONE_NEWNET))


def enter_network(network: int) -> None:
    _check_result(_libc.setns(network, CLONE_NEWNET))


def _check_result(result: int) -> None:
    if result:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
