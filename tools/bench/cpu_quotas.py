"""Limits the CPU time of processes by cgroups, of version 1 or 2."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

_PERIOD_MICROSECONDS: Final = 20_000


class QuotasUnavailableError(Exception):
    """This process may not limit CPU time; the message says why."""


class CpuQuotas:
    """Makes a cgroup for each limited process. `close` removes the cgroups."""

    def __init__(self, mount: Path = Path("/sys/fs/cgroup")) -> None:
        """Raises `QuotasUnavailableError`."""
        controllers = mount / "cgroup.subtree_control"
        self._is_version_2 = controllers.exists() and "cpu" in controllers.read_text().split()
        self._top = mount if self._is_version_2 else mount / "cpu"
        self._groups: list[Path] = []
        if not self._is_version_2 and not (self._top / "cpu.cfs_quota_us").exists():
            raise QuotasUnavailableError(f"{mount} has no cgroups with the CPU controller")
        if not os.access(self._top, os.W_OK):
            raise QuotasUnavailableError(f"this user may not write to {self._top}")

    def limit(self, pid: int, cores: float) -> None:
        """Limits all threads of the process."""
        group = self._top / f"sprawl-bench-{pid}"
        group.mkdir()
        self._groups.append(group)
        quota = round(cores * _PERIOD_MICROSECONDS)
        if self._is_version_2:
            (group / "cpu.max").write_text(f"{quota} {_PERIOD_MICROSECONDS}")
        else:
            (group / "cpu.cfs_period_us").write_text(str(_PERIOD_MICROSECONDS))
            (group / "cpu.cfs_quota_us").write_text(str(quota))
        (group / "cgroup.procs").write_text(str(pid))

    def close(self) -> None:
        while self._groups:
            group = self._groups.pop()
            for pid in (group / "cgroup.procs").read_text().split():
                with suppress(ProcessLookupError):
                    (self._top / "cgroup.procs").write_text(pid)
            group.rmdir()
