"""The meter in slow motion reads layouts, sets quotas, notices a compiling JVM, and reports medians."""

from __future__ import annotations

import math

import pytest

from tools.bench.capacity.layouts import ClusterLayout, NodesEstimate
from tools.bench.capacity.quotas import CpuQuotas, QuotasUnavailableError
from tools.bench.capacity.table import CapacityRound, CapacityTable
from tools.bench.versus_kafka.jvm import CompilerWatch


def test_a_layout_names_machines_cores_and_broker():
    assert ClusterLayout.parse("alone") == ClusterLayout(1, 1)
    assert ClusterLayout.parse("4:any") == ClusterLayout(3, 4, is_any=True)
    assert str(ClusterLayout.parse("2:kafka")) == "3 hosts, 2 cores each, Kafka"
    with pytest.raises(ValueError, match="'4:other'"):
        ClusterLayout.parse("4:other")


def test_quotas_need_the_cpu_controller(tmp_path):
    (tmp_path / "cgroup.subtree_control").write_text("cpuset memory\n")
    with pytest.raises(QuotasUnavailableError, match="no cgroups with the CPU controller"):
        CpuQuotas(tmp_path)


def test_a_quota_is_a_part_of_the_period(tmp_path):
    (tmp_path / "cgroup.subtree_control").write_text("cpu memory\n")
    CpuQuotas(tmp_path).limit(7, 1 / 16)
    assert (tmp_path / "sprawl-capacity-7/cpu.max").read_text() == "1250 20000"
    assert (tmp_path / "sprawl-capacity-7/cgroup.procs").read_text() == "7"


def test_compiling_counts_since_the_last_look(tmp_path):
    def use(thread, name, ticks):
        directory = tmp_path / f"7/task/{thread}"
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "stat").write_text(f"{thread} ({name}) S {'0 ' * 10}{ticks - 1} 1 0 0")

    compilers = CompilerWatch([7], tmp_path)
    use(8, "C2 CompilerThre", 300)
    use(9, "data-plane (1)", 100)
    assert compilers.compiling_part() == 0.75
    use(8, "C2 CompilerThre", 302)
    use(9, "data-plane (1)", 198)
    assert compilers.compiling_part() == 0.02


def test_the_table_has_medians_and_says_what_is_missing():
    table = CapacityTable(within_ms=100)
    sprawl = ClusterLayout.parse("1")
    for rate, times in ((1000, (40, 50, 90)), (4000, (200,)), (8000, (math.inf,))):
        for time in times:
            table.add(CapacityRound(sprawl, rate, time, time, 0.9, machine_busy=rate / 8000))
    table.add(CapacityRound(ClusterLayout.parse("1:kafka"), 1000, 5, 9, 0.5, compiling=0.2))
    assert table.markdown().splitlines()[4:8] == [
        "| 1,000 | 50 (40 to 90) | 5.0 (5.0 to 5.0), JIT still active (20% of CPU) |",
        "| 4,000 | 200 (200 to 200) |  |",
        "| 8,000 | not sustained, benchmark host saturated |  |",
        "| max records/s with p50 within 100 ms | 2,000 | not reached |",
    ]


def test_the_estimate_of_the_nodes_stands_beside_the_measurement():
    table = CapacityTable(within_ms=100)
    for estimate in (NodesEstimate([0.4, 0.5, None], has_alert=False), NodesEstimate([0.5, 0.5, 1.1], has_alert=True)):
        table.add(CapacityRound(ClusterLayout.parse("1"), 1000, 50, 90, 0.9, estimate=estimate))
    assert table.markdown().endswith("| 1,000 | load 50%, 2,000 records/s; alert in 1 of 2 rounds |")
