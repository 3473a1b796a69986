"""CPU limits as containers and systemd set them, in both versions of cgroups."""

from __future__ import annotations

import math
from pathlib import Path

import pytest

from sprawl.node.collectors.cpu_limit import cpu_limit

V2 = "0::/system.slice/sprawl.service"
V1 = "7:memory:/docker/abc\n4:cpu,cpuacct:/docker/abc\n0::/"


@pytest.mark.parametrize(
    ("groups", "files", "cores"),
    [
        (V2, {"system.slice/sprawl.service/cpu.max": "50000 100000"}, 0.5),
        (V2, {"system.slice/sprawl.service/cpu.max": "max 100000", "system.slice/cpu.max": "200000 100000"}, 2.0),
        (V2, {"system.slice/sprawl.service/cpu.max": "max 100000"}, math.inf),
        ("0::/", {"cpu.max": "25000 100000"}, 0.25),
        (V1, {"cpu/docker/abc/cpu.cfs_quota_us": "75000", "cpu/docker/abc/cpu.cfs_period_us": "50000"}, 1.5),
        (V1, {"cpu,cpuacct/cpu.cfs_quota_us": "30000", "cpu,cpuacct/cpu.cfs_period_us": "100000"}, 0.3),
        (V1, {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, math.inf),
        ("", {}, math.inf),
    ],
)
def test_the_smallest_limit_from_the_group_upwards_counts(
    tmp_path: Path, groups: str, files: dict[str, str], cores: float
) -> None:
    for name, content in {"proc/self/cgroup": groups, **{f"sys/fs/cgroup/{k}": v for k, v in files.items()}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{content}\n")
    assert cpu_limit(str(tmp_path)) == cores
