"""A leader that lacks what the tier has: committed records are given up by an operator, or not at all."""

from __future__ import annotations

import asyncio
from uuid import UUID

import pytest

from sprawl.base.config.topics import ACCEPTED_LOSS, accepted_loss_text
from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY
from sprawl.storage.manager import INDEX_DIRECTORY
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY

TOPIC_KIND = 2
LOG_DIRECTORY = f"{DIRECTORY}/{TOPIC}-0"


def test_a_leader_that_lost_its_log_does_not_empty_the_tier() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start()
        world.produce()
        await world.acknowledged(300)
        await world.until(lambda: world.tier_end() > 150)
        await world.stop_producing()
        await world.settled()
        end, names = world.tier_end(), world.names()
        lose_log(world)
        await world.until(lambda: world.leader is not None and world.leader.replica.established)
        await asyncio.sleep(20)
        assert set(names) <= set(world.names())
        assert world.tier_end() == end, "nothing is cut"
        topic_id, epoch = world.leader.topic_id, world.leader.leader_epoch
        for other_loss in (accepted_loss_text(topic_id, [epoch - 1]), accepted_loss_text(UUID(int=1), [epoch])):
            await world.operator.set(TOPIC_KIND, TOPIC, ACCEPTED_LOSS, other_loss)
            await asyncio.sleep(20)
            assert world.tier_end() == end
        await world.operator.set(TOPIC_KIND, TOPIC, ACCEPTED_LOSS, accepted_loss_text(topic_id, [epoch]))
        await world.until(lambda: world.tier_end() < end and not world.doomed())
        assert len(world.names()) < len(names)

    run_tiered_cluster(13, story)


def test_tier_stays_readable_after_the_only_replica_loses_its_directory():
    async def story(world):
        await world.start()
        world.produce()
        await world.acknowledged(300)
        await world.stop_producing()
        await world.settled()
        end = world.tier_end()

        await restart_without(world, [LOG_DIRECTORY])
        await asyncio.sleep(20)  # the tier must not be truncated later

        records, _ = await world.read_from(0, end)
        assert [offset for offset, _ in records[:end]] == list(range(end))
        assert end > 0

    run_tiered_cluster(13, story)


@pytest.mark.parametrize("lost", ["folder", "newest", "two newest"])
def test_loss_of_local_segments_keeps_their_uploaded_records(lost):
    async def story(world):
        await world.start(configs={"local.retention.bytes": "-2"})
        world.produce()
        await world.acknowledged(300)
        await world.stop_producing()
        await world.settled()
        segments = [segment.file.path for segment in world.leader.log.segments if segment.size]
        paths = {"folder": [LOG_DIRECTORY], "newest": segments[-1:], "two newest": segments[-2:]}[lost]

        await restart_without(world, paths)
        end = world.tier_end()
        world.produce()
        await world.until(lambda: world.tier_end() > end + 50)
        await world.stop_producing()

        records, _ = await world.read_from(0, end + 50)
        assert [offset for offset, _ in records[: end + 50]] == list(range(end + 50))

    run_tiered_cluster(13, story)


async def restart_without(world, paths):
    """Restarts the only broker without these files, and waits until it has repaired its log."""
    member = world.cluster.members[1]
    await member.stop()  # uploads the active segment too
    for path in paths:
        member.machine.disk.delete(path)
    member.start()
    await world.until(lambda: world.tier_end() > 0 and world.leader.log.damaged is None)


def lose_log(world: TieredWorld) -> None:
    """Removes the partition's directory and all evidence of it, so that the broker detects no damage."""
    member = world.cluster.members[1]
    member.kill()
    member.machine.boot()
    files = member.machine.runtime.files
    for name in (f"{TOPIC}-0", BOUNDS_DIRECTORY, INDEX_DIRECTORY):
        files.remove_tree(f"{DIRECTORY}/{name}")
    files.sync_dir(DIRECTORY)
    member.start()
