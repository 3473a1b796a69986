"""A broker replaces its own backup sections and stamps if the store reports them as corrupt."""

import asyncio

import pytest

from sprawl.tiers.backup.backup import BACKUP
from sprawl.tiers.bucket.fence import STAMPS
from sprawl.tiers.objects.directory import Directory
from sprawl.tiers.objects.store import ObjectStore
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulated_runtime.disk import SimulatedDisk


def directory_store(runtime):
    return ObjectStore(Directory("/bucket", runtime), runtime)


@pytest.mark.parametrize("damage", [SimulatedDisk.corrupt, SimulatedDisk.truncate])
@pytest.mark.parametrize("prefix", [BACKUP, STAMPS])
def test_corrupt_object_in_a_directory_store_is_replaced_after_a_restart(monkeypatch, prefix, damage):
    async def open_store(world, url, runtime):
        return directory_store(runtime)

    async def read_first_object(runtime):
        store = directory_store(runtime)
        key = (await store.list(prefix)).objects[0].key
        await store.get(key)
        return key

    async def story(world):
        await world.start()
        member = world.cluster.members[1]
        await world.until(lambda: world.tiering(1).counters.last_backup > 0)
        key = await member.machine.run(read_first_object(member.machine.runtime))

        member.kill()
        damage(member.machine.disk, f"/bucket/{key}", 5)
        member.start()

        async with asyncio.timeout(30):
            await world.until(lambda: world.leader is not None and world.tiering(1).counters.last_backup > 0)
        assert await member.machine.run(read_first_object(member.machine.runtime)) == key

    monkeypatch.setattr(TieredWorld, "open_store", open_store)
    run_tiered_cluster(1, story)
