"""Retention waits for the groups that a topic names, until the topic is too large or the disk fills."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from sprawl.admin.session import Session, Target
from sprawl.base.contract.topics import NewTopic
from sprawl.operations.configs import alter_settings
from sprawl.operations.topics.topics import create_topic
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.node.collectors.watched import Watched, watched


class Stage:
    """A partition with three closed segments of ten records, all of which are too old."""

    def __init__(self, world: Watched) -> None:
        self.world = world
        self.services = world.built[0]
        self.session = Session(world.client, Target((), 60.0), world.runtime)

    async def start_after_retention(self) -> int:
        log = self.services.records.partitions.find("orders", 0).log
        await self.services.groups.retention_waits.poll()
        await self.services.logs.retention.apply(log, self.world.runtime.clock.wall_ms())
        return log.log_start_offset


@asynccontextmanager
async def staged(directory: Path) -> AsyncIterator[Stage]:
    async with watched(directory, node_id="0") as world:  # the ID that is easiest to mistake for "no coordinator"
        stage = Stage(world)
        await create_topic(
            stage.session, NewTopic("orders", settings={"sprawl.retention.wait.groups": "billing,audit"})
        )
        for _ in range(3):
            await world.produce("orders", 10)
            stage.services.records.partitions.find("orders", 0).log.roll()
        await world.coordinated("billing")
        yield stage


async def test_retention_waits_for_the_slowest_named_group(tmp_path: Path) -> None:
    async with staged(tmp_path) as stage:
        await stage.world.commit("billing", "orders", 25)
        await stage.world.commit("unnamed", "orders", 0)
        assert await stage.start_after_retention() == 0, "audit has not begun"
        await stage.world.commit("audit", "orders", 15)
        assert await stage.start_after_retention() == 10
        await stage.world.commit("audit", "orders", 30)
        assert await stage.start_after_retention() == 20


async def test_retention_waits_up_to_its_limit(tmp_path: Path) -> None:
    async with staged(tmp_path) as stage:
        log = stage.services.records.partitions.find("orders", 0).log
        limit = log.size_bytes - 1
        await alter_settings(
            stage.session, "topic", "orders", {"sprawl.retention.wait.bytes": str(limit)}, only_check=False
        )
        while log.config.sprawl_retention_wait_bytes != limit:
            await asyncio.sleep(0.01)
        assert await stage.start_after_retention() == 10


async def test_a_full_disk_deletes_no_unread_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with staged(tmp_path) as stage:
        monkeypatch.setattr(type(stage.world.runtime.files), "free_bytes", lambda *_: 0)
        assert await stage.start_after_retention() == 0


async def test_retention_keeps_waiting_while_offsets_are_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with staged(tmp_path) as stage:
        for group in ("billing", "audit"):
            await stage.world.commit(group, "orders", 15)
        waits = stage.services.groups.retention_waits
        await waits.poll()

        loading = ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "loading")
        monkeypatch.setattr(waits._cluster, "ask", Mock(side_effect=loading))
        await waits.poll()
        monkeypatch.setattr(waits, "_coordinator_of", lambda group: -1)
        assert await stage.start_after_retention() == 10
