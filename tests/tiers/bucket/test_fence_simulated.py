"""A directory that is behind its bucket changes nothing there."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import new_secret
from sprawl.server.recover_quorum import recover_nodes
from sprawl.storage.files.directory_stamps import STAMPS_FILE
from sprawl.tiers.bucket.fence import STAMPS
from sprawl.tiers.objects.marker import MARKER
from sprawl.tiers.objects.probe import TRIALS
from tests.tiers.world import run_tiered_cluster, write
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY
from tools.simulate.operators.mistakes import READERS, commit
from tools.simulate.transactions import stable_offset

SOON = {"sprawl.tier.backup.age.ms": "4000", "broker.heartbeat.interval.ms": "2000"}


async def revert(world):
    """Leaves the node off, with the disk that it had between two writes."""
    await world.start()
    member = world.cluster.members[1]
    await write(world, 0, 40)
    await asyncio.sleep(5)
    snapshot = member.machine.disk.copy()
    await world.make_topic(1, {}, "later")
    await write(world, 0, 40)
    await asyncio.sleep(8)
    member.crash()
    member.machine.disk = snapshot
    snapshot.lose_power()
    return member


def test_old_copy_serves_without_its_bucket_and_stops_when_the_bucket_is_back():
    async def story(world):
        member = await revert(world)
        before = dict(world.bucket.objects)
        world.faults.down = True
        for number in range(3):  # its counters overtake those of the original
            member.restart()
            await world.make_topic(1, {}, f"further-{number}")
            await write(world, 0, 40)
        world.faults.heal()
        await world.until(lambda: not member.up)
        assert "old copy" in member.endings[-1]
        assert world.bucket.objects == before

    run_tiered_cluster(1, story, settings=SOON)


def test_recovery_of_a_copy_from_before_the_first_group_has_the_offsets_of_the_bucket():
    async def story(world):
        await world.start()
        member = world.cluster.members[1]
        await write(world, 0, 40)
        await asyncio.sleep(5)
        fixture = member.machine.disk.copy()
        await commit(world.operator.links, TOPIC, 20)
        await asyncio.sleep(15)
        member.crash()
        member.machine.disk = fixture
        fixture.lose_power()
        member.restart()
        await world.until(lambda: not member.up)
        member.kill()
        config, runtime = BrokerConfig.of({"log.dirs": DIRECTORY}), member.machine.boot()
        await member.machine.run(
            recover_nodes(config, runtime, [DIRECTORY], (), print, world.open_store, execute=True, accept_loss=False)
        )
        member.restart()
        assert await stable_offset(world.operator.links, READERS, TOPIC) == 20

    run_tiered_cluster(5, story, settings=SOON)


def test_old_copy_stops_also_if_an_older_version_has_left_no_stamp():
    async def story(world):
        member = await revert(world)
        await world.store.delete_many([name for name in world.bucket.names() if name.startswith(STAMPS)])
        member.restart()
        await world.until(lambda: not member.up)
        assert "old copy" in member.endings[-1]

    run_tiered_cluster(2, story, settings=SOON)


@pytest.mark.parametrize("same_id", [True, False])
def test_new_cluster_leaves_the_records_of_another_alone(same_id):
    async def story(world):
        member = await revert(world)
        if not same_id:
            await world.store.delete(MARKER)
            world.cluster.become("b3RoZXItY2x1c3Rlci1pZA", new_secret(world.world.driver.runtime))
        before = dict(world.bucket.objects)
        member.machine.disk.wipe()
        member.machine.boot()
        world.cluster.prepare(member)
        member.start()
        for number in range(20):
            await world.make_topic(1, {}, f"new-{number}")
        await asyncio.sleep(45)
        assert {name: held for name, held in world.bucket.objects.items() if not name.startswith(TRIALS)} == before
        assert "cluster restore" in world.tiering(1).report.problems[0]

    run_tiered_cluster(3, story, settings=SOON)


@pytest.mark.parametrize(("harm", "arguments"), [("corrupt", [30]), ("make_unreadable", [0]), ("delete", [])])
def test_damaged_stamps_do_not_stop_the_node(harm, arguments):
    async def story(world):
        await world.start()
        await write(world, 0, 40)
        member = world.cluster.members[1]
        await asyncio.sleep(30)  # until the bucket has a stamp
        await member.stop()
        getattr(member.machine.disk, harm)(f"{DIRECTORY}/{STAMPS_FILE}", *arguments)
        for _ in range(2):
            member.restart()
            await world.until(lambda: member.ready and world.tiering(1).usable)

    run_tiered_cluster(4, story, settings=SOON)
