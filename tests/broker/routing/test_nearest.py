"""Consumers are sent to another replica if the nearest node is overloaded."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import cast

import pytest

from sprawl.broker.partitions.insync import FollowerState
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.routing.router import Congestion, NearestReplica
from sprawl.cluster.gossip.digest import Digest
from sprawl.cluster.metadata.image import MetadataImage
from tests.cluster.controller.placed import at, placed

RACKS = {1: "a", 2: "b", 3: "b", 4: "a"}
LEADER = 1


def image() -> MetadataImage:
    found = placed(at([1, 2, 3, 4], LEADER, [1, 2, 3, 4]))
    return replace(found, brokers={each: replace(found.brokers[each], rack=rack) for each, rack in RACKS.items()})


def chosen(rack: str, *busy: int, offset: int = 10) -> int | None:
    logs = {2: (6, 20), 3: (4, 15), 4: (0, 20)}
    followers = {each: FollowerState(start=start, end_offset=end) for each, (start, end) in logs.items()}
    insync = SimpleNamespace(isr=frozenset(RACKS), followers=followers)
    partition = cast(Partition, SimpleNamespace(replica=SimpleNamespace(insync=insync)))
    return NearestReplica(LEADER, image, lambda node: node in busy).of(partition, rack, offset)


@pytest.mark.parametrize(
    ("rack", "busy", "expected"),
    [
        ("b", (), 2),
        ("b", (2,), 3),
        ("b", (2, 3), None),
        ("b", (1, 2, 3), 2),
        ("a", (), None),
        ("a", (1,), 4),
        ("a", (1, 4), None),
        ("c", (1,), None),
        ("", (1,), None),
    ],
)
def test_read_replica_selection_avoids_overloaded_brokers(
    rack: str, busy: tuple[int, ...], expected: int | None
) -> None:
    assert chosen(rack, *busy) == expected


def test_consumer_is_not_sent_to_follower_without_requested_offset() -> None:
    assert chosen("b", 2, offset=16) is None
    assert chosen("b", offset=21) is None
    assert [chosen("b", offset=offset) for offset in (3, 4, 5, 6)] == [None, 3, 3, 2]


def test_congestion_state_has_hysteresis() -> None:
    digests: dict[int, Digest] = {}
    congestion = Congestion(lambda: digests)
    seen = []
    for cpu, lag in ((0.8, 10.0), (0.95, 10.0), (0.8, 10.0), (0.7, 150.0), (0.7, 10.0), (None, 300.0), (None, None)):
        digests[1] = Digest(cpu=cpu, loop_lag_ms=lag)
        seen.append(congestion.of(1))
    assert seen == [False, True, True, True, False, True, False]
    assert not congestion.of(2), "nothing is heard of it"
