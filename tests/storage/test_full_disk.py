"""A disk without any room: what makes room can be done all the same, and is done at once."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from sprawl.base.runtime import Runtime
from sprawl.storage.log.log import Log
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl_protocol.errors import ErrorCode
from tests import unguarded
from tests.api_errors import raises_code
from tests.storage.conftest import TOPIC_ID, append, config
from tools.simulated_runtime import SimulatedNode, Simulation

MIB = 1024 * 1024
RESERVE = 4 * MIB
SETTINGS = StorageSettings(
    memory_bytes=1 << 16, disk_reserve_bytes=RESERVE, retention_check_ms=300_000, producer_expiration_ms=86_400_000
)
SEGMENTS = {"segment_bytes": str(MIB), "retention_ms": "-1"}
Story = Callable[[LogManager, SimulatedNode], Awaitable[None]]


def run_story(*stories: Story) -> None:
    """Each with a manager of its own, one after the other, on the same disk of 16 MiB."""
    with Simulation(1) as world:
        node = world.node("broker")
        node.disk.capacity = 16 * MIB

        async def run(runtime: Runtime, story: Story) -> None:
            manager = LogManager(runtime, "/data", SETTINGS)
            manager.retention.limit(unguarded.retention_limits(lambda: SETTINGS.producer_expiration_ms))
            await manager.start()
            await story(manager, node)
            await manager.close()

        for story in stories:
            world.run(run(node.runtime, story), on=node)


async def fill(log: Log) -> None:
    """Appends until the disk is full."""
    while not log.full:
        append(log, size=100_000)
        await asyncio.sleep(0)


async def resume_writes(log: Log, seconds: float) -> None:
    async with asyncio.timeout(seconds):
        while log.full:
            await asyncio.sleep(0.1)


async def opened(manager: LogManager, partition: int = 0, **settings: str) -> Log:
    return await manager.open(TOPIC_ID, "orders", partition, config(**SEGMENTS, **settings))


def test_records_deleted_on_a_full_disk_make_room_within_seconds() -> None:
    async def story(manager: LogManager, node: SimulatedNode) -> None:
        log = await opened(manager)
        await fill(log)
        node.disk.capacity = node.disk.used
        log.start.advance(log.log_end_offset - 1)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            append(log)
        await resume_writes(log, seconds=6)
        append(log)
        assert log.size_bytes < 2 * MIB

    run_story(story)


def test_records_deleted_on_a_nearly_full_disk_leave_it_within_seconds() -> None:
    async def story(manager: LogManager, node: SimulatedNode) -> None:
        log = await opened(manager)
        while node.disk.capacity - node.disk.used > 0.04 * node.disk.capacity:
            append(log, size=100_000)
            await asyncio.sleep(0)
        assert not manager.full
        log.start.advance(log.log_end_offset - 1)
        async with asyncio.timeout(6):
            while node.disk.used > 6 * MIB:
                await asyncio.sleep(0.1)

    run_story(story)


def test_a_manager_tells_that_its_disk_is_full_until_there_is_room() -> None:
    async def story(manager: LogManager, node: SimulatedNode) -> None:
        log = await opened(manager)
        await fill(log)
        async with asyncio.timeout(3):
            await manager.until_full()
        assert manager.full
        node.disk.capacity *= 2
        await resume_writes(log, seconds=6)
        assert not manager.full

    run_story(story)


def test_a_shorter_retention_makes_room_within_seconds() -> None:
    async def story(manager: LogManager, node: SimulatedNode) -> None:
        log = await opened(manager)
        await asyncio.sleep(40)  # retention is not looked at before
        await fill(log)
        log.apply_config(config(**SEGMENTS, retention_bytes=str(2 * MIB)))
        await resume_writes(log, seconds=6)

    run_story(story)


def test_the_reserve_is_for_nothing_but_what_makes_room() -> None:
    async def story(manager: LogManager, node: SimulatedNode) -> None:
        first, second = await opened(manager), await opened(manager, partition=1)
        metadata = await manager.open(TOPIC_ID, "orders", 2, config(**SEGMENTS), may_use_reserve=lambda: True)
        await fill(first)
        node.disk.capacity = node.disk.used
        for _ in range(10):
            append(metadata)
            await metadata.make_stable()
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            append(second)
        first.start.advance(first.log_end_offset - 1)

    run_story(story)


def test_after_a_start_on_a_full_disk_records_still_wait_for_room() -> None:
    async def before(manager: LogManager, node: SimulatedNode) -> None:
        log = await opened(manager)
        await fill(log)
        node.disk.capacity = node.disk.used
        log.start.advance(1)

    async def after(manager: LogManager, node: SimulatedNode) -> None:
        log = await opened(manager)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            append(log)
        log.start.advance(log.log_end_offset - 1)
        await resume_writes(log, seconds=6)
        append(log)

    run_story(before, after)
