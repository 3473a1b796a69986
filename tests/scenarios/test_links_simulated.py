"""A simulated cluster mirrors another one while nodes of both fail."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ClientError
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)
from tests.scenarios.two_clusters import TwoClusters, leading, run_two_clusters
from tests.simulated_cluster import run_cluster
from tests.tiers.world import POLICY
from tests.tiers.world import SETTINGS as TIER
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.links import following_cluster, log_bounds
from tools.simulate.objects import Bucket, InMemory


@pytest.mark.long
def test_mirror_matches_its_source_after_leader_failures_on_both_sides() -> None:
    async def story(both: TwoClusters) -> None:
        for cluster, links in ((both.copy, both.at_copy), (both.source, both.at_source), (both.copy, both.at_copy)):
            member = await leading(cluster, links)
            member.kill()
            await asyncio.sleep(12)
            member.restart()
            await asyncio.sleep(3)

    run_two_clusters(story, seed=1)


def test_producers_cannot_write_to_a_mirror() -> None:
    async def story(both: TwoClusters) -> None:
        await leading(both.copy, both.at_copy)
        names = [member.name for member in both.copy.members.values()]
        with pytest.raises(AssertionError, match=f"{ErrorCode.POLICY_VIOLATION.name}: {TOPIC} is read-only here"):
            await SimulatedProducer(both.world.driver.runtime, names, 0, ProducerHistory()).run()

    run_two_clusters(story, nodes=1)


async def until_bounds(links: ClientLinks, wanted: tuple[int, int]) -> None:
    found = None
    while found != wanted:
        await asyncio.sleep(0.5)
        with suppress(ClientError, KeyError, OSError):  # the leader changes
            found = await log_bounds(links, TOPIC, 0)


def test_a_diskless_cluster_follows_a_topic_whose_first_records_are_deleted() -> None:
    """Its journal begins at offset 0, and has no gaps."""

    async def scenario(source: SimulatedCluster) -> None:
        world = source.world
        bucket = Bucket()

        async def open_store(url: str, runtime: Runtime) -> ObjectStore:
            return ObjectStore(InMemory(bucket, runtime), runtime, POLICY)

        settings = {**TIER, "diskless.storage.system.enable": "true", "log.diskless.enable": "true"}
        copy = following_cluster(world, source, 1, settings, open_store=open_store)
        at_source, at_copy = ClientLinks(world.driver.runtime, ["n1"]), ClientLinks(world.driver.runtime, ["m1"])
        source.start()
        await create(at_source, partitions=1, replicas=1, min_isr=1)
        seen = ProducerHistory()
        producing = asyncio.create_task(SimulatedProducer(world.driver.runtime, ["n1"], 0, seen).run())
        while len(seen.acknowledged) < 100:
            await asyncio.sleep(0.1)
        producing.cancel()
        wanted = DeleteRecordsTopic(name=TOPIC, partitions=[DeleteRecordsPartition(offset=50)])
        client = await at_source.to((await at_source.leaders(TOPIC))[0])
        await client.request(DeleteRecordsRequest(topics=[wanted]), expect=DeleteRecordsResponse)
        copy.start()
        await leading(copy, at_copy)
        bounds = await log_bounds(at_source, TOPIC, 0)
        assert bounds[0] == 50
        await until_bounds(at_copy, bounds)
        copy.members[1].restart()  # raises the leader epoch
        await until_bounds(at_copy, bounds)
        gone = DeleteTopicsRequest(topics=[DeleteTopicState(name=TOPIC)], topic_names=[TOPIC], timeout_ms=2000)
        client = await at_copy.to((await at_copy.leaders(TOPIC))[0])
        assert not (await client.request(gone, expect=DeleteTopicsResponse)).responses[0].error_code
        await asyncio.sleep(1)
        await until_bounds(at_copy, bounds)  # the link creates it again, with the same id

    run_cluster(scenario, 1, seed=3, limit=150, start=False)
