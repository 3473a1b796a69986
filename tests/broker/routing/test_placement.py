"""New partitions are placed on eligible nodes. With too few of them, only that request fails."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.broker.healing.healing import RingPlacement
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.placed import at, placed, with_slow

NEW = UUID(int=77)


def placement(
    drained: set[int], fenced: Collection[int] = (), stopped: Collection[int] = ()
) -> tuple[RingPlacement, list[int]]:
    image = placed(at([1], 1, [1]), fenced=fenced)
    brokers = {each.id: replace(each, shutting_down=each.id in stopped) for each in image.brokers.values()}
    image = replace(image, brokers=brokers)
    ring = RingPlacement(lambda: image, lambda broker: str(broker.id), lambda each: 0.0 if each in drained else 1.0)
    homes = ring.propose(NEW, range(6), 3, list(image.brokers.values()))
    return ring, sorted({each for nodes in homes for each in nodes})


def test_drained_nodes_get_no_replicas() -> None:
    assert placement({1, 2})[1] == [3, 4, 5, 6]


def test_placement_fails_with_too_few_undrained_nodes() -> None:
    with raises_code(ErrorCode.INVALID_REPLICATION_FACTOR, "factor 3", "(2)", "Drained"):
        placement({1, 2, 3, 4})


def test_placement_uses_a_fenced_node_if_the_others_are_drained() -> None:
    assert placement({1, 2, 3}, fenced={4})[1] == [4, 5, 6]


def test_placement_uses_a_stopped_node_if_the_others_are_drained() -> None:
    assert placement({1, 2, 3}, fenced={4}, stopped={4})[1] == [4, 5, 6]


@pytest.mark.parametrize(("replicas", "nodes"), [(3, {3, 4, 5, 6}), (5, {1, 2, 3, 4, 5, 6})])
def test_placement_uses_a_node_with_a_slow_disk_only_as_a_last_resort(replicas: int, nodes: set[int]) -> None:
    image = with_slow({1, 2}, at([1], 1, [1]))
    ring = RingPlacement(lambda: image, lambda broker: str(broker.id), lambda _: 1.0)
    homes = ring.propose(NEW, range(6), replicas, list(image.brokers.values()))
    assert {node for home in homes for node in home} == nodes
