"""Reads the CPU limit of this process from its cgroup, as set by containers and systemd.

Supports cgroup v1 and v2. The result is infinite without a limit. The limits of parent groups apply too.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_V1_MOUNTS: Final = ("cpu", "cpu,cpuacct")


def cpu_limit(root: str = "") -> float:
    """Returns the number of cores. `root` replaces the root directory in tests."""
    return min(_limits(root), default=math.inf)


def _limits(root: str) -> Iterator[float]:
    for line in (_read(f"{root}/proc/self/cgroup") or "").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers:
            for group in _upwards(path):
                quota, _, period = (_read(f"{root}/sys/fs/cgroup{group}/cpu.max") or "").partition(" ")
                yield _cores(quota, period)
        elif "cpu" in controllers.split(","):
            for mount in _V1_MOUNTS:
                for group in _upwards(path):
                    directory = f"{root}/sys/fs/cgroup/{mount}{group}"
                    quota = _read(f"{directory}/cpu.cfs_quota_us") or ""
                    yield _cores(quota, _read(f"{directory}/cpu.cfs_period_us") or "")


def _upwards(path: str) -> Iterator[str]:
    """Yields the group and all its parents. A container may see only the topmost group, which is its own."""
    group = path.rstrip("/")
    while group:
        yield group
        group = group.rpartition("/")[0]
    yield ""


def _cores(quota: str, period: str) -> float:
    """Converts a CPU quota to cores. `max` and -1 mean no limit, and yield infinity."""
    try:
        allowed, of = int(quota), int(period)
    except ValueError:
        return math.inf
    return allowed / of if allowed > 0 and of > 0 else math.inf


def _read(path: str) -> str | None:
    try:
        return Path(path).read_text("ascii").strip()
    except OSError:
        return None
