"""The tier's topic stays short, however long the cluster has run; who starts late reads little and knows all."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest

from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl.tiers.catalog.catalog import Catalog
from tests.tiers.world import TieredWorld, run_tiered_cluster

FEW = 15


def partitions(world: TieredWorld) -> list[Partition]:
    """Returns the topic's partitions at their leaders."""
    services = [member.node.services for member in world.cluster.members.values() if member.node is not None]
    every = [each for one in services if one is not None for each in one.records.partitions]
    return [each for each in every if each.topic == TIER_TOPIC and each.leading]


def catalog_of(world: TieredWorld, node_id: int) -> Catalog:
    assert world.leader is not None
    return world.tiering(node_id).catalogs[(world.leader.topic_id, 0)]


def same(one: Catalog, other: Catalog) -> bool:
    return len(one) > 0 and (one.leader_epoch, one.entries, one.chain) == (
        other.leader_epoch,
        other.entries,
        other.chain,
    )


@pytest.mark.long
def test_nodes_that_start_late_come_to_the_same_catalog() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3, {"retention.bytes": "8000"})
        world.produce()
        for node in (1, 2, 3):
            await world.until(lambda: any(each.log.log_start_offset for each in partitions(world)))
            await world.acknowledged(len(world.seen.acknowledged) + 150)
            world.cluster.members[node].restart()
        await world.acknowledged(len(world.seen.acknowledged) + 100)
        await world.stop_producing()
        await world.settled()
        await asyncio.sleep(15)
        assert max(each.log.log_end_offset for each in partitions(world)) > 100
        lengths = [each.log.log_end_offset - each.log.log_start_offset for each in partitions(world)]
        assert max(lengths) < 3 * FEW, "far fewer than were written"
        await world.until(lambda: world.leader is not None)
        for node in (1, 2, 3):
            assert same(catalog_of(world, node), world.catalog())
        world.check_bucket()

    with mock.patch("sprawl.tiers.catalog.condensing.MIN_RECORDS", FEW):
        run_tiered_cluster(71, story, nodes=3, limit=1000)
