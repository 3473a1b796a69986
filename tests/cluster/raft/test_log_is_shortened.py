"""Segments of the metadata log leave the disk once two snapshots cover them."""

from __future__ import annotations

import asyncio

from tests.simulated_cluster import run_cluster
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import DIRECTORY, SimulatedCluster

SETTINGS = {"metadata.log.max.record.bytes.between.snapshots": "300", "log.retention.check.interval.ms": "1000"}


def test_old_segments_are_deleted_and_the_node_starts_without_them() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        world = cluster.world
        member = cluster.members[1]
        links = ClientLinks(world.driver.runtime, [member.name])
        for number in range(20):
            await create(links, partitions=3, replicas=1, min_isr=1, topic=f"topic-{number}")
            await asyncio.sleep(1)
        await asyncio.sleep(70)
        names = member.machine.runtime.files.list(f"{DIRECTORY}/__cluster_metadata-0")
        segments = [name for name in names if ".log" in name]
        assert len(segments) <= 3, segments
        assert int(segments[0].partition(".")[0]) > 50
        member.restart()
        await asyncio.sleep(10)
        assert len(await links.leaders("topic-0")) == 3

    run_cluster(story, 1, SETTINGS)
