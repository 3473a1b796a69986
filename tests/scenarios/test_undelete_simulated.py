"""Deleted topics in a simulated cluster: with nodes that are down, full disks, the cloud tier and the journal."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.contract.deleted_topics import LIST_DELETED, PURGE_TOPIC, UNDELETE_TOPIC
from sprawl.tiers.diskless import partitions as diskless_partitions
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.scenarios.deleted_topics import DISKLESS, KEEPING, PLAIN, kept_on, order
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC, ProducerHistory, SimulatedProducer, check, read_whole


async def fill(world: TieredWorld, replicas: int, settings: dict[str, str]) -> None:
    await world.start(replicas, settings)
    world.produce()
    await world.acknowledged(100)
    await world.stop_producing()


@pytest.mark.long
@pytest.mark.parametrize("settings", [PLAIN, {}, DISKLESS], ids=["plain", "tiered", "diskless"])
def test_topic_comes_back_after_a_power_failure_while_a_node_is_down(settings) -> None:
    async def story(world: TieredWorld) -> None:
        await fill(world, 3, settings)
        late = world.cluster.members[3]
        late.crash()
        await world.delete_topic()
        await asyncio.sleep(40)  # longer than the tier and the journal keep what belongs to no topic
        for member in world.cluster.up:
            member.crash()
            member.start()
        await asyncio.sleep(10)
        await order(world, UNDELETE_TOPIC, new_name="renamed")
        until = max(world.seen.acknowledged.values()) + 1
        check(0, world.seen, await read_whole(world.operator.links, 0, until, topic="renamed"))
        late.start()
        quorum = world.cluster.members[1].node.services.quorum
        await world.until(lambda: len(quorum.image.topics["renamed"].partitions[0].isr) == 3)
        assert not any(map(kept_on, world.cluster.up))

    run_tiered_cluster(1, story, nodes=3, settings=KEEPING)


@pytest.mark.long
def test_only_replica_is_named_while_it_is_down_and_keeps_what_was_deleted_meanwhile() -> None:
    async def story(world: TieredWorld) -> None:
        await fill(world, 1, PLAIN)
        (holder,) = (world.cluster.members[node] for node in world.replicas())
        holder.crash()
        await world.delete_topic()
        await asyncio.sleep(10)
        with raises_code(ErrorCode.REPLICA_NOT_AVAILABLE, "partition 0", f"broker {holder.node_id}", "respond"):
            await order(world, UNDELETE_TOPIC)
        holder.start()
        await asyncio.sleep(10)
        assert [topic.copies for topic in (await order(world, LIST_DELETED)).topics] == [[[holder.node_id]]]
        await order(world, UNDELETE_TOPIC)
        await world.read_back()

    run_tiered_cluster(2, story, nodes=3, settings=KEEPING)


@pytest.mark.parametrize("full", [2, 3])
def test_full_disks_free_deleted_topics_and_the_other_replicas_lead(full) -> None:
    async def story(world: TieredWorld) -> None:
        await fill(world, 3, PLAIN)
        await world.until(lambda: len({replica.log.log_end_offset for replica in world.replicas().values()}) == 1)
        await world.delete_topic()
        await world.until(lambda: all(map(kept_on, world.cluster.up)))
        members = world.cluster.up[:full]
        for member in members:
            member.machine.disk.capacity = member.machine.disk.used + 1_000_000
        await world.until(lambda: not any(map(kept_on, members)))
        if full == 3:
            with raises_code(ErrorCode.REPLICA_NOT_AVAILABLE, "partition 0"):
                await order(world, UNDELETE_TOPIC)
            return
        await order(world, UNDELETE_TOPIC)
        await world.read_back()

    run_tiered_cluster(3, story, nodes=3, settings=KEEPING)


@pytest.mark.long
def test_purge_frees_the_tier() -> None:
    async def story(world: TieredWorld) -> None:
        await fill(world, 1, {})
        await world.until(world.left_disk)
        await world.delete_topic()
        await asyncio.sleep(40)
        assert world.names() != ["cluster.json"]
        await order(world, PURGE_TOPIC)
        await world.until(lambda: world.names() == ["cluster.json"])

    run_tiered_cluster(4, story, settings=KEEPING)


@pytest.mark.long
def test_deleted_diskless_topic_does_not_let_the_journal_grow(monkeypatch) -> None:
    monkeypatch.setattr(diskless_partitions, "_MAX_OBJECTS", 150)

    async def story(world: TieredWorld) -> None:
        await fill(world, 1, DISKLESS)
        await world.make_topic(1, DISKLESS, "busy")
        await world.delete_topic()
        seen = ProducerHistory()
        producer = SimulatedProducer(world.world.driver.runtime, world.operator.names, 0, seen, topic="busy")
        producing = asyncio.create_task(producer.run())
        diskless = world.tiering(1).diskless
        first = diskless.writer
        await world.until(lambda: diskless.writer is not first)
        count = len(seen.acknowledged)
        await asyncio.sleep(40)
        producing.cancel()
        assert len(seen.acknowledged) > count
        check(0, seen, await read_whole(world.operator.links, 0, max(seen.acknowledged.values()) + 1, topic="busy"))
        await order(world, UNDELETE_TOPIC)
        await world.read_back()

    run_tiered_cluster(5, story, settings=KEEPING)


@pytest.mark.long
@pytest.mark.parametrize("settings", [PLAIN, {}, DISKLESS], ids=["plain", "tiered", "diskless"])
def test_swap_keeps_both_topics_although_a_node_misses_it(settings) -> None:
    async def story(world: TieredWorld) -> None:
        await fill(world, 3, settings)
        former = world.seen
        await world.delete_topic()
        await world.make_topic(3, settings)
        world.seen = ProducerHistory()
        world.produce()
        await world.acknowledged(30)
        await world.stop_producing()
        newer, world.seen = world.seen, former
        late = world.cluster.members[3]
        late.crash()
        await asyncio.sleep(15)
        swapped = await order(world, UNDELETE_TOPIC, replace=True)
        await world.read_back()
        late.start()
        quorum = world.cluster.members[1].node.services.quorum
        await world.until(lambda: len(quorum.image.topics[TOPIC].partitions[0].isr) == 3)
        await order(world, UNDELETE_TOPIC, str(swapped.replaced), new_name="meanwhile")
        until = max(newer.acknowledged.values()) + 1
        check(0, newer, await read_whole(world.operator.links, 0, until, topic="meanwhile"))
        await world.read_back()

    run_tiered_cluster(7, story, nodes=3, settings=KEEPING)
