"""Nodes write the tables of topics by themselves, also after the node that did so has died."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.contract.deleted_topics import PURGE_TOPIC, UNDELETE_TOPIC, UndeleteQuery
from sprawl.base.contract.topics import OneTopic
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.features.tables import alerts
from sprawl.features.tables.feature import TablesFeature
from sprawl.features.tables.iceberg.lake_table import LakeTable
from sprawl.features.tables.writer import node_requests
from sprawl.features.tables.writer.node_requests import NodeRequests
from sprawl.features.tables.writer.topic_reader import Fetched
from sprawl.node.services import Services
from sprawl.storage.files import batches_in_file
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
    ElectLeadersRequest,
    ElectLeadersResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    TopicPartition,
)
from tests import unguarded
from tests.api_errors import raises_code
from tests.features.tables.producing import produce
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster, services_of
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults
from tools.simulate.planting import Mutant, planted
from tools.simulate.tables import rows_of
from tools.simulated_runtime.files import SimulatedFileSystem

SETTINGS = {"sprawl.table.mode": "json", "sprawl.table.target.lag.ms": "1000"}


async def scenario(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
    world = cluster.world
    runtime = world.driver.runtime
    links = ClientLinks(runtime, list(map("n{}".format, cluster.members)))
    await create(links, partitions=2, replicas=3, min_isr=2, settings=SETTINGS)
    table = unguarded.lake_table(store, f"topics/{TOPIC}", "", runtime)
    await produce(links, 0, b'{"n": 1}')
    await until_written(table, store, {1})
    writer = next(
        each
        for each in cluster.up
        if each.node and each.node.services and each.node.services.feature(TablesFeature).service.writers
    )
    writer.kill()
    await produce(links, 1, b'{"n": 2}')
    await until_written(table, store, {1, 2})


async def deletion(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
    """The only replica of the topic is on a node that is down when the topic is deleted."""
    world = cluster.world
    links = ClientLinks(world.driver.runtime, list(map("n{}".format, cluster.members)))
    await create(links, partitions=1, replicas=1, min_isr=1, settings=SETTINGS)
    await produce(links, 0, b'{"n": 1}')
    await until_written(unguarded.lake_table(store, f"topics/{TOPIC}", "", world.driver.runtime), store, {1})
    leader = (await links.leaders(TOPIC))[0]
    next(each for at, each in cluster.members.items() if f"n{at}" == leader).kill()
    await delete(links)
    while (await store.list("")).objects:
        await asyncio.sleep(1)


async def deletion_without_store(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
    """The store is down when the topic is deleted, and all nodes restart before it is back."""
    world = cluster.world
    links = ClientLinks(world.driver.runtime, list(map("n{}".format, cluster.members)))
    await create(links, partitions=1, replicas=3, min_isr=1, settings=SETTINGS)
    await produce(links, 0, b'{"n": 1}')
    await until_written(unguarded.lake_table(store, f"topics/{TOPIC}", "", world.driver.runtime), store, {1})
    faults.down = True
    await delete(links)
    while any(TOPIC in each.node.services.image().topics for each in cluster.up if each.node and each.node.services):
        await asyncio.sleep(0.1)
    for each in cluster.members.values():
        each.kill()
    for each in cluster.members.values():
        each.restart()
    faults.heal()
    while (await store.list("topics/")).objects:
        await asyncio.sleep(1)


async def queries_at_once(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
    """The first table of a cluster, and a later one, have their records in the first query, on any node."""
    world = cluster.world
    links = ClientLinks(world.driver.runtime, list(map("n{}".format, cluster.members)))
    for _ in range(2):
        await create(links, partitions=1, replicas=1, min_isr=1, settings={"sprawl.table.mode": "json"})
        await produce(links, 0, b'{"n": 1}')
        for each in cluster.up:
            while TOPIC not in services_of(each).image().configs.get(ConfigKind.TOPIC, {}):
                await asyncio.sleep(0.01)
            began = world.driver.runtime.clock.monotonic()
            await each.machine.run(_caught_up(each.node.services))
            assert world.driver.runtime.clock.monotonic() - began < 5
            assert await rows_of(unguarded.lake_table(store, f"topics/{TOPIC}", "", world.driver.runtime), store)
        await delete(links)
        while (await store.list("topics/")).objects:
            await asyncio.sleep(1)


async def query_without_store(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
    """A query fails on every broker while the table lacks an acknowledged record."""
    links = ClientLinks(cluster.world.driver.runtime, list(map("n{}".format, cluster.members)))
    await create(links, partitions=1, replicas=1, min_isr=1, settings=SETTINGS)
    await produce(links, 0, b'{"n": 1}')
    table = unguarded.lake_table(store, f"topics/{TOPIC}", "", cluster.world.driver.runtime)
    await until_written(table, store, {1})
    faults.down = True
    await produce(links, 0, b'{"n": 2}')
    for member in cluster.up:
        with raises_code(ErrorCode.REQUEST_TIMED_OUT):
            await member.machine.run(_caught_up(services_of(member)))
    faults.heal()
    await until_written(table, store, {1, 2})
    for member in cluster.up:
        await member.machine.run(_caught_up(services_of(member)))


@pytest.mark.long
def test_query_fails_while_the_table_is_behind() -> None:
    play(query_without_store, kept_ms=0)


async def _caught_up(services: Services) -> None:
    tables = await services.feature(TablesFeature).begun()
    assert tables is not None
    await tables.catch_up(TOPIC)


async def old_records(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
    world = cluster.world
    links = ClientLinks(world.driver.runtime, list(map("n{}".format, cluster.members)))
    await asyncio.sleep(5)  # until leaders can be on all nodes
    await create(links, partitions=6, replicas=3, min_isr=1)
    expected = set(range(60))
    for number in expected:
        await produce(links, number % 6, b'{"n": %d}' % number)
    await asyncio.sleep(2)  # until all replicas know that the records are committed
    await make_table(links)
    await until_written(unguarded.lake_table(store, f"topics/{TOPIC}", "", world.driver.runtime), store, expected)


async def make_table(links: ClientLinks) -> None:
    configs = [
        IncrementalAlterConfigsRequestAlterableConfig(name=name, value=value) for name, value in SETTINGS.items()
    ]
    resource = IncrementalAlterConfigsRequestAlterConfigsResource(resource_type=2, resource_name=TOPIC, configs=configs)
    request = IncrementalAlterConfigsRequest(resources=[resource])
    answer = await (await links.any()).request(request, expect=IncrementalAlterConfigsResponse)
    assert not answer.responses[0].error_code


async def delete(links: ClientLinks, topic: str = TOPIC) -> None:
    while True:
        try:
            request = DeleteTopicsRequest(topics=[DeleteTopicState(name=topic)], timeout_ms=2000)
            answer = await (await links.any()).request(request, expect=DeleteTopicsResponse)
            if answer.responses[0].error_code in (0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
                return
        except ClientError, OSError:
            pass
        await asyncio.sleep(0.1)


async def until_written(table: LakeTable, store: ObjectStore, expected: set[int]) -> None:
    """Each record must be there once. Producing may have written a value twice, because it tries again."""
    rows = await rows_of(table, store)
    while {row["n"] for row in rows} != expected:
        await asyncio.sleep(0.5)
        rows = await rows_of(table, store)
    places = [(row["kafka"]["partition"], row["kafka"]["offset"]) for row in rows]
    assert len(places) == len(set(places))


@pytest.mark.long
@pytest.mark.parametrize("story", [scenario, deletion, deletion_without_store, queries_at_once])
def test_another_node_takes_care_of_the_table(story: Callable[..., Coroutine[Any, Any, None]]) -> None:
    play(story, kept_ms=0)


async def undeletion(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
    """The topic is undeleted under another name after all brokers have restarted, and is then purged."""
    world = cluster.world
    links = ClientLinks(world.driver.runtime, list(map("n{}".format, cluster.members)))
    await create(links, partitions=1, replicas=3, min_isr=1, settings=SETTINGS)
    await produce(links, 0, b'{"n": 1}')
    table = unguarded.lake_table(store, f"topics/{TOPIC}", "", world.driver.runtime)
    await until_written(table, store, {1})
    await delete(links)
    for member in cluster.members.values():
        member.kill()
        member.restart()
    await asyncio.sleep(90)  # longer than any broker waits before it deletes a table
    assert (await store.list(f"topics/{TOPIC}/data/")).objects

    member = cluster.up[0]
    calls = member.node.services.metadata.calls
    await member.machine.run(calls.ask_controller(UNDELETE_TOPIC, UndeleteQuery(TOPIC, "renamed"), CallUser(ANONYMOUS)))
    await produce(links, 0, b'{"n": 2}', "renamed")
    await until_written(table, store, {1, 2})
    assert not (await store.list("topics/renamed")).objects

    await delete(links, "renamed")
    await member.machine.run(calls.ask_controller(PURGE_TOPIC, OneTopic("renamed"), CallUser(ANONYMOUS)))
    while (await store.list("")).objects:
        await asyncio.sleep(1)


@pytest.mark.long
def test_deleted_topic_keeps_its_table_until_it_is_purged() -> None:
    play(undeletion, kept_ms=86_400_000)


@pytest.mark.long
def test_undeletion_finds_a_planted_early_deletion() -> None:
    bug = Mutant(
        "the table is deleted with its topic",
        "sprawl.features.tables.node_tables:NodeTables._deletable",
        "not kept.obstacle",
        "False",
    )
    with planted(bug), pytest.raises(AssertionError):
        play(undeletion, kept_ms=86_400_000)


def play(story: Callable[..., Coroutine[Any, Any, None]], *, kept_ms: int) -> None:
    bucket, faults = Bucket(), StoreFaults()

    async def opened(url: str, runtime: Runtime) -> ObjectStore:
        assert url == "s3://lake/prod"
        return ObjectStore(Faulty(InMemory(bucket, runtime), faults, runtime), runtime)

    async def scenario(cluster: SimulatedCluster) -> None:
        store = ObjectStore(InMemory(bucket, cluster.world.driver.runtime), cluster.world.driver.runtime)
        await story(cluster, store, faults)

    settings = {"sprawl.table.url": "s3://lake/prod", "sprawl.deleted.topic.retention.ms": str(kept_ms)}
    run_cluster(scenario, 3, settings, open_store=opened, limit=300, strict=True)


@pytest.mark.parametrize("damaged", [False, True])
def test_table_writer_reads_old_records_from_segment_files(damaged: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """If a file is damaged, the leader of its partition reads the records."""
    bucket, found, find = Bucket(), {}, NodeRequests.find_in_file
    led: set[bool] = set()

    def find_noted(cluster: NodeRequests, topic: UUID, partition: int, *rest: Any) -> Fetched | None:
        fetched, kept = find(cluster, topic, partition, *rest), cluster._partitions.find_by_id(topic, partition)
        if fetched is not None and kept is not None:
            file = kept.log.segments.active.file
            found[file.path] = file, kept.leading
        return fetched

    def read_part(path: str, offset: int, size: int) -> bytes:
        file, leading = found[path]
        data = file.read_now(offset, size)
        if data is None:
            raise OSError("the simulated disk needs time")
        led.add(leading)
        return bytes(len(data)) if damaged else bytes(data)

    async def opened(url: str, runtime: Runtime) -> ObjectStore:
        return ObjectStore(InMemory(bucket, runtime), runtime)

    monkeypatch.setattr(node_requests, "_MAX_FILE_READ_BYTES", 4000)
    monkeypatch.setattr(NodeRequests, "find_in_file", find_noted)
    monkeypatch.setattr(batches_in_file, "read_part", read_part)

    async def scenario(cluster: SimulatedCluster) -> None:
        store = ObjectStore(InMemory(bucket, cluster.world.driver.runtime), cluster.world.driver.runtime)
        await old_records(cluster, store, StoreFaults())

    run_cluster(scenario, 3, {"sprawl.table.url": "s3://lake/prod"}, open_store=opened, limit=200, strict=True)
    assert led == {False, True}, "also those of partitions that other nodes lead"


@pytest.mark.long
def test_retention_waits_for_a_stalled_table_on_a_nearly_full_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimulatedFileSystem, "total_bytes", lambda files, path: 50 * files.free_bytes(path))

    async def story(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
        links = ClientLinks(cluster.world.driver.runtime, list(map("n{}".format, cluster.members)))
        faults.down = True
        await create(links, partitions=1, replicas=3, min_isr=1, settings={**SETTINGS, "retention.ms": "1000"})
        await produce(links, 0, b'{"n": 1}')

        async def log_start() -> int:
            member = cluster.members[int((await links.leaders(TOPIC))[0].removeprefix("n"))]
            services = services_of(member)
            log = services.records.partitions.find(TOPIC, 0).log
            await member.machine.run(services.logs.retention.apply(log, services.runtime.clock.wall_ms() + 10**10))
            return log.log_start_offset

        await asyncio.sleep(70)
        assert await log_start() == 0
        faults.down = False
        await asyncio.sleep(180)
        assert await log_start() == 1

    play(story, kept_ms=0)


@pytest.mark.long
def test_table_that_is_ahead_of_its_topic_raises_an_alert_with_the_fix() -> None:
    async def story(cluster: SimulatedCluster, store: ObjectStore, faults: StoreFaults) -> None:
        runtime = cluster.world.driver.runtime
        links = ClientLinks(runtime, list(map("n{}".format, cluster.members)))
        await eventually(lambda: all(member.ready for member in cluster.members.values()))
        await create(links, partitions=1, replicas=2, min_isr=1, settings=SETTINGS)
        await produce(links, 0, b'{"n": 1}')
        image = services_of(cluster.members[1]).image
        await eventually(lambda: TOPIC in image().topics)
        leader, follower = (cluster.members[broker] for broker in image().topics[TOPIC].partitions[0].replicas)
        await follower.stop()
        await produce(links, 0, b'{"n": 2}')
        await until_written(unguarded.lake_table(store, f"topics/{TOPIC}", "", runtime), store, {1, 2})
        await leader.stop()
        follower.restart()

        async def elect_uncleanly() -> bool:
            partitions = [TopicPartition(topic=TOPIC, partitions=[0])]
            request = ElectLeadersRequest(election_type=1, topic_partitions=partitions)
            await (await links.to(follower.name)).request(request, expect=ElectLeadersResponse)
            return services_of(follower).image().topics[TOPIC].partitions[0].leader == follower.node_id

        await eventually(lambda: follower.ready, 60)
        await eventually(elect_uncleanly, 60, pause=1)
        await asyncio.sleep(60)

        feature = services_of(follower).feature(TablesFeature)
        assert TOPIC not in feature.service.lags(), "a stopped table has no lag of zero"
        (alert,) = alerts.table_stopped.new_condition()(feature)
        assert alert.command == f"sprawl-admin topic accept-loss {TOPIC}"
        with raises_code(ErrorCode.BROKER_NOT_AVAILABLE):
            await follower.machine.run(_caught_up(services_of(follower)))

    play(story, kept_ms=0)
