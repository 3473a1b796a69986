"""A restore has, or names, all that came to the bucket after the backup was written."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest

from sprawl.base.config.identity import SECRET_FILE, establish, open_kept_twice
from sprawl.cluster.metadata.image import TIER_TOPIC, ConfigKind
from sprawl.operations.errors import ClusterRefusedError
from sprawl.tiers.catalog.segments import MANIFEST
from sprawl.tiers.catalog.topic import catalog_partition_for
from sprawl_protocol.messages import CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic
from tests.tiers.backups import RARELY, backup, backup_stands_still, lose_disk_and_restore
from tests.tiers.diskless.diskless_cluster import DISKLESS, SETTINGS
from tests.tiers.world import TieredWorld, run_tiered_cluster, write
from tools.simulate.clients import TOPIC, check, read_whole
from tools.simulate.cluster import DIRECTORY


async def add_partitions(world: TieredWorld, count: int) -> None:
    topic = CreatePartitionsTopic(name=TOPIC, count=count, assignments=None)
    request = CreatePartitionsRequest(topics=[topic], timeout_ms=2000)
    assert (await world.operator.ask(request, CreatePartitionsResponse)).results[0].error_code == 0


def test_diskless_partitions_that_the_backup_lacks_are_restored() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs={**DISKLESS, "internal.segment.bytes": "1000000"})
        await asyncio.sleep(5)
        with backup_stands_still():
            await add_partitions(world, 3)
            written = {partition: await write(world, partition, 5) for partition in (0, 2)}
            report = await lose_disk_and_restore(world)
        assert report.grown_topics == [TOPIC]
        assert [(row.partition, row.missing) for row in report.partitions] == [(0, []), (1, []), (2, [])]
        for partition, seen in written.items():
            check(partition, seen, await read_whole(world.operator.links, partition, len(seen.acknowledged)))

    run_tiered_cluster(1, story, settings=SETTINGS | RARELY)


def test_manifests_tell_the_number_of_partitions_also_of_those_without_records() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        await asyncio.sleep(5)
        with backup_stands_still():
            await add_partitions(world, 4)
            await write(world, 1, 100)
            await world.until(lambda: any(name.endswith(MANIFEST) and f"/{0:020d}-" in name for name in world.names()))
            report = await lose_disk_and_restore(world)
        assert [row.partition for row in report.partitions] == [0, 1, 2, 3]
        end = report.partitions[1].next_offset
        assert len(await read_whole(world.operator.links, 1, end)) == end > 0

    run_tiered_cluster(2, story, settings=RARELY)


def test_a_tiered_topic_that_the_backup_lacks_is_named() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        await asyncio.sleep(5)
        with backup_stands_still():
            await world.make_topic(1, {}, "later")
            await write(world, 0, 100, "later")
            await world.until(lambda: any(name.endswith(MANIFEST) for name in world.names()))
            with pytest.raises(ClusterRefusedError, match="all of topic later"):
                await lose_disk_and_restore(world)

    run_tiered_cluster(3, story, settings=RARELY)


def test_added_partitions_and_changed_settings_are_in_the_backup_within_seconds() -> None:
    """With the former retention, the restored cluster would delete records."""

    async def story(world: TieredWorld) -> None:
        async def backed_up():
            await asyncio.sleep(4.2)
            return next(topic for topic in (await backup(world)).cluster.topics if topic.name == TOPIC)

        await world.start(configs={"retention.ms": "60000"})
        await asyncio.sleep(10)
        await add_partitions(world, 2)
        assert len((await backed_up()).leader_epochs) == 2
        await world.operator.set(ConfigKind.TOPIC, TOPIC, "retention.ms", "-1")
        assert (await backed_up()).configs["retention.ms"] == "-1"

    run_tiered_cluster(4, story, settings=RARELY)


@pytest.mark.long
def test_a_replaced_leader_of_the_tiers_topic_deletes_no_segments_of_its_successor() -> None:
    """It reaches the bucket and no other node, so it does not know that its own copy of the topic is outdated."""

    async def story(world: TieredWorld) -> None:
        await world.start(3)
        world.produce(0.1)
        await world.until(lambda: world.tier_end() > 0)
        image = world.cluster.members[1].node.services.quorum.image
        former = image.topics[TIER_TOPIC].partitions[catalog_partition_for(image.topics[TOPIC].id, 0)].leader
        name = world.cluster.members[former].name
        world.world.links.isolate(name)
        await asyncio.sleep(60)
        assert world.tiering(former).counters.orphans_deleted == 0
        world.world.links.heal()
        await world.stop_producing()
        await world.read_back()

    run_tiered_cluster(5, story, nodes=3, settings=RARELY)


@pytest.mark.long
def test_restored_topic_gets_its_former_replicas_as_nodes_join() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(replicas=3)
        world.produce()
        await world.until(lambda: world.tier_end() > 0 and world.tiering(1).backup_age >= 0)
        await world.stop_producing()
        await asyncio.sleep(5)
        first, *others = world.cluster.members.values()
        for member in others:
            member.crash()
            member.machine.disk.wipe()
        report = await lose_disk_and_restore(world)
        assert [(row.replicas, row.replicas_before) for row in report.partitions] == [(1, 3)]
        secret = first.machine.runtime.files.read_bytes(f"{DIRECTORY}/{SECRET_FILE}")
        for member in others:
            runtime = member.machine.boot()
            runtime.files.make_dirs(DIRECTORY)
            with closing(open_kept_twice(runtime, DIRECTORY)) as state:
                establish(state, runtime, node_id=member.node_id, cluster_id=report.new_cluster_id)
            runtime.files.write_atomic(f"{DIRECTORY}/{SECRET_FILE}", secret)
            member.start()
        await world.until(lambda: len(world.replicas()) == 3 and len(world.leader.replica.insync.isr) == 3)

    run_tiered_cluster(9, story, nodes=3, limit=100)
