"""`topic alter --replicas` keeps leaders, and spreads new replicas over racks and brokers."""

from __future__ import annotations

from typing import Any
from uuid import UUID

import pytest

from sprawl.operations import listings
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.layout import Placed
from sprawl.operations.topics import partitions
from sprawl.operations.topics.partitions import plan_replicas
from sprawl_protocol.messages import DescribeClusterBroker


@pytest.fixture(autouse=True)
def cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Four brokers in two racks, one of them fenced. Broker 3 has the most replicas."""
    placed = [
        Placed("t", UUID(int=1), 0, 2, 1, (1, 2), (1, 2)),
        Placed("t", UUID(int=1), 1, 3, 1, (3,), (3,)),
        Placed("other", UUID(int=2), 0, 3, 1, (3,), (3,)),
    ]
    racks = {1: "a", 2: "a", 3: "b", 4: "b"}
    brokers = [DescribeClusterBroker(broker_id=id, rack=rack, is_fenced=id == 4) for id, rack in racks.items()]

    async def layout(*_: Any) -> list[Placed]:
        return placed

    async def registered(*_: Any) -> tuple[int, list[DescribeClusterBroker]]:
        return 1, brokers

    async def machines(*_: Any) -> dict[int, str]:
        return {broker: f"machine-{broker}" for broker in racks}

    monkeypatch.setattr(partitions, "layout", layout)
    monkeypatch.setattr(listings, "registered_brokers", registered)
    monkeypatch.setattr(partitions, "known_machines", machines)


@pytest.mark.parametrize(("count", "targets"), [(1, {0: [2]}), (2, {1: [3, 1]}), (3, {0: [1, 2, 3], 1: [3, 1, 2]})])
async def test_present_replicas_stay_as_far_as_possible(count: int, targets: dict[int, list[int]]) -> None:
    rows = await plan_replicas(None, "t", count)  # type: ignore[arg-type]
    assert {row.partition: row.target for row in rows} == targets


async def test_more_replicas_than_active_brokers_are_refused() -> None:
    with pytest.raises(ClusterRefusedError, match=r"active brokers \(3\)"):
        await plan_replicas(None, "t", 4)  # type: ignore[arg-type]
    with pytest.raises(ClusterRefusedError, match="topic nothing does not exist"):
        await plan_replicas(None, "nothing", 1)  # type: ignore[arg-type]
