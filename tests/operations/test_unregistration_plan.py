"""The plan of `broker unregister` names the partitions whose records may be lost with the broker."""

from __future__ import annotations

from sprawl.base.contract.partitions import ListedPartition
from sprawl.operations.plans.cluster import unregistration_plan

SERVED = ListedPartition("orders-0", "orders", 0, 1, 0, [1, 3], [1], "under-replicated")
ONLY_REPLICA = ListedPartition("jobs-0", "jobs", 0, -1, 1, [3], [], "offline")
LAST_IN_SYNC = ListedPartition("jobs-1", "jobs", 1, -1, 1, [2, 3], [], "offline")


def test_offline_partitions_are_named_in_a_warning() -> None:
    assert unregistration_plan([SERVED, ONLY_REPLICA, LAST_IN_SYNC]).warnings == [
        "the broker may have the only copy of records in 2 offline partitions: jobs-0, jobs-1"
    ]


def test_partitions_with_a_leader_cause_no_warning() -> None:
    assert not unregistration_plan([SERVED]).warnings
