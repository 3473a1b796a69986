"""A wrong clock neither blocks a restore nor hides a cluster that still writes to the bucket."""

import asyncio

import pytest

from sprawl.tiers.backup.backup import BACKUP, NODE
from sprawl.tiers.restore.bucket_writers import find_writer
from tools.simulate.tier import SimulatedTier
from tools.simulated_runtime import Simulation

SECTION = f"{BACKUP}cluster/{NODE}7.json"
DAY_MS = 86_400_000


@pytest.mark.parametrize("writer", [None, "7"], ids=["stopped", "running"])
def test_backup_from_the_future_is_watched_for_one_renewal_period(writer, monkeypatch):
    async def find(runtime):
        store = await SimulatedTier().open("", runtime)
        tomorrow_ms = runtime.clock.wall_ms() + DAY_MS
        with monkeypatch.context() as patch:
            patch.setattr(type(runtime.clock), "wall_ms", lambda _: tomorrow_ms)
            await store.put(SECTION, b"{}")

        finding = asyncio.create_task(find_writer(store, runtime, "cluster"))
        if writer:
            await asyncio.sleep(60)
            await store.put(SECTION, b"{}")
        return await finding

    with Simulation(1) as world:
        assert world.run(find(world.driver.runtime), limit=130) == writer
