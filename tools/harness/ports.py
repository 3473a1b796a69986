"""Leases ports to the servers of a test or a tool. Needs the standard library only, as does `minio.py`.

A lease lasts until this process ends, so a node keeps its ports while it restarts. The lease is a lock on the port's
byte in a file that all processes of the user share.
"""

from __future__ import annotations

import fcntl
import functools
import os
import random
import socket
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

_PORTS: Final = range(15_000, 31_000)
"""Systems give these ports to no outgoing connection."""
_ATTEMPTS: Final = 1000
_locked: Final[set[int]] = set()
"""The locks of a process do not exclude each other."""


def leased_port() -> int:
    return lease([0])


def leased_ports(count: int) -> int:
    """Returns the first of `count` ports in a row."""
    return lease(range(count))


def lease(distances: Sequence[int], among: Sequence[int] = _PORTS) -> int:
    """Leases the ports at these distances from the returned number, for TCP and UDP. Raises `OSError`."""
    for _ in range(_ATTEMPTS):
        first = random.SystemRandom().choice(among)
        if all(_take(first + distance) for distance in distances):
            return first
    raise OSError(f"found no {len(distances)} free ports from {among[0]} to {among[-1]}")


def _take(port: int) -> bool:
    if port in _locked:
        return False
    leases = _lease_file()
    try:
        fcntl.lockf(leases, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
        _locked.add(port)
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(type=kind) as probe:
                probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


@functools.cache
def _lease_file() -> int:
    return os.open(Path(tempfile.gettempdir(), f"sprawl-ports-{os.getuid()}"), os.O_RDWR | os.O_CREAT, 0o600)
