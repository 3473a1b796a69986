"""The benchmarks set CPU quotas, detect a compiling JVM, and configure Kafka's quorum."""

from __future__ import annotations

import pytest

from tools.bench.cpu_quotas import CpuQuotas, QuotasUnavailableError
from tools.bench.jvm import CompilerWatch
from tools.bench.kafka_cluster import KafkaCluster
from tools.bench.kafka_dist import KafkaDist


def test_quotas_need_the_cpu_controller(tmp_path):
    (tmp_path / "cgroup.subtree_control").write_text("cpuset memory\n")
    with pytest.raises(QuotasUnavailableError, match="no cgroups with the CPU controller"):
        CpuQuotas(tmp_path)


def test_a_quota_is_a_part_of_the_period(tmp_path):
    (tmp_path / "cgroup.subtree_control").write_text("cpu memory\n")
    CpuQuotas(tmp_path).limit(7, 1 / 16)
    assert (tmp_path / "sprawl-bench-7/cpu.max").read_text() == "1250 20000"
    assert (tmp_path / "sprawl-bench-7/cgroup.procs").read_text() == "7"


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


@pytest.mark.parametrize(("nodes", "voters"), [(1, 1), (2, 1), (4, 3)])
def test_a_quorum_of_kafka_has_one_or_three_voters(nodes, voters, tmp_path):
    cluster = KafkaCluster(KafkaDist("4.4.0", tmp_path, "java"), tmp_path, nodes)
    settings = [each.settings for each in cluster.members]
    assert [each["node.id"] for each in settings] == [str(number) for number in range(1, nodes + 1)]
    assert {each["controller.quorum.voters"].count("@") for each in settings} == {voters}
    assert [each["process.roles"] for each in settings].count("broker,controller") == voters
    assert sum("CONTROLLER://" in each["listeners"] for each in settings) == voters
