"""Transactions that are open when their topic is deleted keep their outcome."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.contract.deleted_topics import PURGE_TOPIC, UNDELETE_TOPIC
from sprawl.cluster.metadata.deleted_topics import deleted_topics
from tests.scenarios.deleted_topics import DISKLESS, KEEPING, PLAIN, order
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.transactions import TransactionWriter, read_committed, stable_offset

SETTINGS = {**KEEPING, "transaction.state.log.num.partitions": "1", "offsets.topic.num.partitions": "1"}
both_protocols = pytest.mark.parametrize("version", [1, 2])
both_outcomes = pytest.mark.parametrize("commit", [True, False], ids=["commit", "abort"])


async def writing(world: TieredWorld, value: bytes, name: str = "payments", **options) -> TransactionWriter:
    producer = TransactionWriter(world.world.driver.runtime, world.operator.names, name, **options)
    await producer.start()
    await producer.write(0, value)
    return producer


async def visible(world: TieredWorld, topic: str = TOPIC) -> list[bytes]:
    """Returns all committed values, once no transaction is open before the end of the topic."""
    last = await writing(world, b"last", "other", topic=topic)
    await last.end(commit=True)
    return (await read_committed(world.operator.links, 0, until=b"last", topic=topic))[:-1]


async def restart_all(world: TieredWorld) -> None:
    for member in world.cluster.up:
        member.crash()
        member.start()
    await asyncio.sleep(10)


@both_protocols
@both_outcomes
@pytest.mark.parametrize("settings", [PLAIN, DISKLESS], ids=["plain", "diskless"])
def test_outcome_outlives_a_restart_and_is_not_mixed_with_the_next_one(version, commit, settings) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(1, settings)
        producer = await writing(world, b"first", version=version)
        await world.delete_topic()
        await producer.end(commit=commit)
        await asyncio.sleep(1)
        await restart_all(world)
        await order(world, UNDELETE_TOPIC)
        await producer.write(0, b"second")
        await producer.end(commit=not commit)
        assert await visible(world) == [b"first" if commit else b"second"]

    run_tiered_cluster(1, story, settings=SETTINGS)


@both_protocols
@both_outcomes
@pytest.mark.parametrize("ends_first", [True, False], ids=["ends while deleted", "ends afterwards"])
def test_records_and_offsets_follow_the_topic_to_another_name(version, commit, ends_first) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(1, PLAIN)
        producer = await writing(world, b"first", version=version)
        await producer.commit_offset("billing", 1)
        await producer.end(commit=True)
        await producer.write(0, b"second")
        await producer.commit_offset("billing", 2)
        await world.delete_topic()
        await world.make_topic(1, PLAIN)
        if ends_first:
            await producer.end(commit=commit)
        await asyncio.sleep(1)
        await order(world, UNDELETE_TOPIC, new_name="renamed")
        offset = asyncio.create_task(stable_offset(world.operator.links, "billing", "renamed"))
        await asyncio.sleep(1)
        if not ends_first:
            await producer.end(commit=commit)
        assert await offset == (2 if commit else 1)
        assert await visible(world, "renamed") == [b"first", b"second"][: 1 + commit]
        assert await stable_offset(world.operator.links, "billing") == -1

    run_tiered_cluster(2, story, settings=SETTINGS)


@both_protocols
def test_one_transaction_commits_in_a_deleted_topic_and_in_its_namesake(version) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(1, PLAIN)
        producer = await writing(world, b"old", version=version)
        await world.delete_topic()
        await world.make_topic(1, PLAIN)
        producer.forget_sequences()
        await producer.write(0, b"new")
        (old,) = deleted_topics(world.cluster.up[0].node.services.image())
        await world.delete_topic()
        await producer.end(commit=True)
        await asyncio.sleep(1)
        await order(world, UNDELETE_TOPIC, topic=str(old.id), new_name="renamed")
        await order(world, UNDELETE_TOPIC)
        assert (await visible(world, "renamed"), await visible(world)) == ([b"old"], [b"new"])

    run_tiered_cluster(3, story, settings=SETTINGS)


@pytest.mark.long
def test_next_coordinator_aborts_what_timed_out_and_commits_what_was_committed() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3, PLAIN)
        await writing(world, b"timed out", "silent", timeout_ms=2000)
        producer = await writing(world, b"committed")
        await world.delete_topic()
        await producer.end(commit=True)
        await asyncio.sleep(20)
        image = world.cluster.up[0].node.services.image()
        world.cluster.members[image.topics["__transaction_state"].partitions[0].leader].crash()
        await asyncio.sleep(15)
        await order(world, UNDELETE_TOPIC)
        assert await visible(world) == [b"committed"]

    run_tiered_cluster(4, story, nodes=3, settings=SETTINGS)


def test_batch_waits_for_the_owed_marker_although_the_producer_has_added_a_namesake(monkeypatch) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(1, PLAIN)
        producer = await writing(world, b"aborted")
        await world.delete_topic()
        await producer.end(commit=False)
        (old,) = deleted_topics(world.cluster.up[0].node.services.image())
        await world.make_topic(1, PLAIN)
        await producer.add(0)
        await world.delete_topic()
        with monkeypatch.context() as slow_coordinator:
            sender = world.cluster.up[0].node.services.transactions.service._sender
            slow_coordinator.setattr(sender, "image_changed", lambda old, new: None)
            await order(world, UNDELETE_TOPIC, topic=str(old.id))
            written = asyncio.create_task(producer.write(0, b"committed"))
            await asyncio.sleep(2)
        await order(world, PURGE_TOPIC)
        await written
        await producer.end(commit=True)
        assert await visible(world) == [b"committed"]

    run_tiered_cluster(5, story, settings=SETTINGS)


def test_purge_ends_the_debt() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(1, PLAIN)
        producer = await writing(world, b"first")
        await world.delete_topic()
        await producer.end(commit=True)
        ((_, shard),) = world.cluster.up[0].node.services.transactions.service.topic.led.loaded()
        await world.until(lambda: not shard.unfinished())
        assert sum(map(len, shard.snapshot())) == 2
        await order(world, PURGE_TOPIC)
        await world.until(lambda: sum(map(len, shard.snapshot())) == 1)

    run_tiered_cluster(6, story, settings=SETTINGS)
