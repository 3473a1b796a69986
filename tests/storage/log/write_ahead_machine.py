"""A simulated host with logs behind a write-ahead log."""

import asyncio
from dataclasses import replace

import pytest

from sprawl.storage.manager import LogManager
from sprawl.storage.wal.write_ahead_replay import RECEIPTS_DIRECTORY
from tests.storage.conftest import SETTINGS, TOPIC_ID, append, config, written
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.files import SimulatedFile

LAPS = "/data/write-ahead"
RECEIPTS = f"/data/{RECEIPTS_DIRECTORY}"


@pytest.fixture
def machine():
    with Simulation(1) as world:
        yield Machine(world)


class Machine:
    def __init__(self, world):
        self.world = world
        self.node = world.node("broker")

    def run(self, work):
        async def on_node():
            return await self.node.run(work)

        return self.world.run(on_node())

    async def start(self, partitions=1, *, power_failed=False, **configs):
        settings = replace(SETTINGS, wal_segment_bytes=1 << 20)
        self.manager = LogManager(self.node.runtime, "/data", settings, power_failed=power_failed)
        await self.manager.start()
        topic = config(**{"sprawl_durability": "fsync", **configs})
        return [await self.manager.open(TOPIC_ID, "orders", index, topic) for index in range(partitions)]

    async def start_warm(self, partitions=1, **configs):
        """Returns logs with one record each, which use the write-ahead log from now on."""
        logs = await self.start(partitions, **configs)
        await asyncio.sleep(0.1)
        for log in logs:
            append(log)
        while any(log.generation.key is None for log in logs):
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.1)
        return logs

    async def append_one_by_one(self, log, count):
        for _ in range(count):
            append(log)
            await written(log)

    def restart(self, *, power_failed):
        (self.node.crash if power_failed else self.node.kill)()
        self.node.boot()

    def flip_in_first_frame(self, position):
        self.node.disk.corrupt(f"{LAPS}/{self.node.disk.names.entries(LAPS)[0]}", position)


@pytest.fixture
def synced(monkeypatch):
    """Paths of the files that are synced."""
    paths, sync = [], SimulatedFile.sync
    monkeypatch.setattr(SimulatedFile, "sync", lambda file: paths.append(file.path) or sync(file))
    return paths
