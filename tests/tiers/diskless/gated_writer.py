"""A journal writer whose uploads complete only when the test allows it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from uuid import UUID

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Buffer, Runtime
from sprawl.storage.log.log import Log
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl.tiers.diskless.writer import JournalLimits, JournalWriter
from sprawl.tiers.objects.contract import Condition, ObjectInfo
from sprawl.tiers.objects.errors import AccessDenied, StoreUnavailable
from sprawl.tiers.objects.store import ObjectStore
from tools.simulate.objects import Bucket, InMemory
from tools.simulated_runtime import Simulation

LIMITS = JournalLimits(0.1, 1 << 20, 1 << 20)


class Gated(InMemory):
    """Holds back puts until they are let through."""

    def __init__(self, bucket: Bucket, runtime: Runtime) -> None:
        super().__init__(bucket, runtime)
        self.held: dict[str, asyncio.Event] = {}
        self.lose_answers = 0
        self.refuses = False

    async def put(self, key: str, data: Buffer, crc32c: int, condition: Condition, mark: str) -> ObjectInfo:
        if self.refuses:
            raise AccessDenied("the credentials have expired")
        if key in self.held:
            await self.held[key].wait()
        info = await super().put(key, data, crc32c, condition, "another mark")  # so that only the bytes tell
        if self.lose_answers:
            self.lose_answers -= 1
            raise StoreUnavailable("the connection broke")
        return info


def run_gated_writer(story: Callable[[Log, JournalWriter, Gated, Bucket], Awaitable[None]]) -> None:
    async def whole() -> None:
        runtime, bucket = world.driver.runtime, Bucket()
        logs = LogManager(runtime, "/data", StorageSettings(1 << 20, 0, 1 << 30, 1 << 30))
        await logs.start()
        log = await logs.open(UUID(int=5), "orders", 0, TopicConfig(diskless_enable=True))
        gated = Gated(bucket, runtime)

        async def sure() -> None:
            return None

        async def is_in_bucket(key: str) -> bool:
            return True

        writer = JournalWriter("1-2-ab", ObjectStore(gated, runtime), runtime, LIMITS, sure, is_in_bucket)
        writer.begin(1, log)
        running = asyncio.create_task(writer.run())
        await story(log, writer, gated, bucket)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await logs.close()

    with Simulation(3) as world:
        world.run(whole(), limit=2000)
