"""A query takes a part of a container's memory, and leaves the rest to the node."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.features.sql.memory_share import max_concurrent_queries, memory_share

MIB = 1024 * 1024


@pytest.mark.parametrize(
    ("limit", "share"), [("2147483648", 512), ("max", 1024), ("268435456", 256)], ids=["2 GB", "no limit", "256 MB"]
)
def test_the_share_follows_the_limit_of_the_container(tmp_path: Path, limit: str, share: int) -> None:
    files = {"proc/meminfo": "MemTotal: 33554432 kB\n", "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": limit}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert memory_share(str(tmp_path)) == share * MIB


def test_a_small_container_runs_one_query_at_a_time(tmp_path: Path) -> None:
    limit = tmp_path / "sys/fs/cgroup/memory.max"
    limit.parent.mkdir(parents=True)
    for megabytes, queries in ((512, 1), (1024, 2)):
        limit.write_text(str(megabytes << 20))
        assert max_concurrent_queries(str(tmp_path)) == queries
