"""Computes a query's memory limit, so that a query cannot exhaust a small container."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

_MIB: Final = 1024 * 1024
_MINIMUM: Final = 256 * _MIB
"""Python, Arrow and DuckDB take 100 MB before the first record."""
_MAXIMUM: Final = 1024 * _MIB
_MEMORY_DIVISOR: Final = 4
RESERVED_BYTES: Final = 1024 * _MIB
"""Address space that threads and allocators may reserve without using it."""


def memory_share(root: str = "") -> int:
    """Returns a quarter of what this machine or container has, within limits. `root` replaces the root directory in
    tests."""
    return min(max(min(_limits(root), default=_MAXIMUM) // _MEMORY_DIVISOR, _MINIMUM), _MAXIMUM)


def record_bytes(share: int) -> int:
    """Returns the part of a query's memory for rows from logs. Files from a bucket may take as much."""
    return share // 4


def max_concurrent_queries(root: str = "") -> int:
    """Returns the limit on concurrent queries, which is 1 if two minimal queries would take over half of the memory."""
    return 2 if min(_limits(root), default=_MAXIMUM) >= _MINIMUM * _MEMORY_DIVISOR else 1


def _limits(root: str) -> Iterator[int]:
    for line in _read(f"{root}/proc/meminfo").splitlines()[:1]:
        yield int(line.split()[1]) * 1024
    groups = [line.split(":", 2)[2] for line in _read(f"{root}/proc/self/cgroup").splitlines()]
    for group in {"", *groups}:  # a container may see its own cgroup as the root
        for limit in (f"{group}/memory.max", f"memory{group}/memory.limit_in_bytes"):
            text = _read(f"{root}/sys/fs/cgroup/{limit.lstrip('/')}").strip()
            if text.isdecimal():
                yield int(text)


def _read(path: str) -> str:
    try:
        return Path(path).read_text("ascii")
    except OSError:
        return ""
