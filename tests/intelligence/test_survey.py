"""The cluster in numbers: what is not known is not made up."""

from __future__ import annotations

import numpy as np
import pytest

from sprawl.base.contract.loads import LoadAttribution, LoadLimit, NodeLoad, PartitionShare
from sprawl.broker.healing.disk_room import NodeDisk
from sprawl.intelligence.balancer.moves import Goal
from tests.cluster.controller.placed import at, placed, with_slow
from tests.intelligence.surveys import of, outlook


def test_a_node_uses_what_it_leads_and_a_part_of_what_it_follows() -> None:
    used = of(seen=outlook([0.4, 0.2, 0.0])).used(Goal.CPU)
    assert used[1] == pytest.approx(0.4 + 0.25 * 0.2)
    assert used[4] == 0


def test_the_network_is_no_goal_until_its_capacity_is_known() -> None:
    assert set(of(seen=outlook([0.4, 0.2, 0.1])).resources) == {Goal.CPU}
    assert set(of(seen=outlook([0.4, 0.2, 0.1]), network=1e6).resources) == {Goal.CPU, Goal.NETWORK}


def test_partition_without_load_report_counts_as_average_unless_most_are_missing() -> None:
    found = of(seen=outlook([0.4, 0.2, np.nan])).resources[Goal.CPU]
    np.testing.assert_allclose(found.load, [0.4, 0.2, 0.3])
    assert not of(seen=outlook([0.4, np.nan, np.nan])).resources
    assert not of(seen=outlook([0.4])).resources


def test_broker_with_unknown_disk_space_gets_no_more_replicas() -> None:
    sizes = {("t", each): 100 for each in range(3)}
    cluster = of(disks={1: NodeDisk(sizes, 9_700), 2: NodeDisk(sizes, 9_700)}).cluster
    assert cluster.disk_capacity[:2].tolist() == [10_000, 10_000]
    assert cluster.stored()[2] + 100 > 0.85 * cluster.disk_capacity[2]
    assert cluster.stored()[2] < 0.85 * cluster.disk_capacity[2], "nor must it be emptied"


def test_cluster_is_not_settled_while_broker_is_drained() -> None:
    assert of().settled
    assert not of(drained=2).settled
    assert of(drained=5).settled, "it has nothing"


def test_broker_with_a_slow_disk_is_no_target_although_it_is_idle() -> None:
    assert of(with_slow({4}, at([1, 2, 3], 1, [1, 2, 3]))).cluster.alive.tolist() == [True] * 3 + [False] + [True] * 2


def attributed(limit: LoadLimit, *shares: float) -> NodeLoad:
    partitions = [PartitionShare("t", index, share, 0, 0) for index, share in enumerate(shares)]
    attribution = LoadAttribution(
        limit=limit, topics=[], partitions=partitions, clients=[], replication=0, unattributed=0
    )
    return NodeLoad(full=1.2, attribution=attribution)


def test_overloaded_broker_divides_its_work_as_its_attribution_does() -> None:
    image, seen = placed(*[at([1, 2, 3], 1, [1, 2, 3])] * 2), outlook([0.6, 0.6])
    surveyed = of(image, seen, loads={1: attributed(LoadLimit.CPU, 0.6, 0.3)})
    np.testing.assert_allclose(surveyed.resources[Goal.CPU].load, [0.8, 0.4])
    assert surveyed.used(Goal.CPU) == pytest.approx(of(image, seen).used(Goal.CPU))


def test_attribution_identifies_brokers_whose_disk_is_the_limit() -> None:
    loads = {1: attributed(LoadLimit.CPU), 2: attributed(LoadLimit.DISK)}
    assert of(loads=loads).cluster.disk_bound.tolist() == [False, True] + [False] * 4
