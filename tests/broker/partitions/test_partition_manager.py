"""Partitions follow the metadata image, on real logs."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.errors import ErrorCode
from tests import unguarded
from tests.storage.conftest import TOPIC_ID, Disk, config

ORDERS = TopicImage("orders", TOPIC_ID, tuple(PartitionImage(i, 1, 0, 0, (1,), (1,)) for i in range(4)), internal=False)
IMAGE = MetadataImage("cluster", offset=7, topics={"orders": ORDERS}, topics_by_id={TOPIC_ID: ORDERS})


async def test_logs_are_opened_concurrently(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each waits for the disk: one after the other, thousands would keep a node from starting for minutes."""
    disk = Disk(tmp_path / "data")
    async with disk.manager() as logs:
        opened, together = logs.open, asyncio.Barrier(len(ORDERS.partitions))

        async def open_together(*of: Any) -> Any:
            await together.wait()
            return await opened(*of)

        monkeypatch.setattr(logs, "open", open_together)
        partitions = unguarded.partition_manager(
            1, logs, disk.runtime.clock, lambda image, topic: config(), frozenset()
        )
        async with asyncio.timeout(10):
            await partitions.start(IMAGE)
        assert {each.index for each in partitions if each.leading} == {0, 1, 2, 3}
        await partitions.stop()


async def test_bulk_role_changes_yield_to_other_tasks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node may have to lead thousands of partitions because another one has failed."""
    monkeypatch.setattr("sprawl.broker.partitions.manager._ROLES_PER_ITERATION", 1)
    disk, replicas = Disk(tmp_path / "data"), (1, 2)
    moved = replace(ORDERS, partitions=tuple(PartitionImage(i, 2, 1, 1, replicas, replicas) for i in range(4)))
    after = replace(IMAGE, offset=8, topics={"orders": moved}, topics_by_id={TOPIC_ID: moved})
    async with disk.manager() as logs:
        partitions = unguarded.partition_manager(
            1, logs, disk.runtime.clock, lambda image, topic: config(), frozenset()
        )
        await partitions.start(IMAGE)
        partitions.image_changed(IMAGE, after)
        led = set()
        async with asyncio.timeout(10):
            while partitions.applied_offset < after.offset:
                led.add(sum(each.leading for each in partitions))
                await asyncio.sleep(0)
        assert led == {0, 1, 2, 3, 4}
        await partitions.stop()


async def test_metadata_update_applies_roles_only_to_changed_partitions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a topic with thousands of partitions, in-sync sets change one by one while a node restarts."""
    disk, given = Disk(tmp_path / "data"), list[int]()
    changed = PartitionImage(2, 1, 0, 1, (1,), (1,))
    topic = replace(ORDERS, partitions=(*ORDERS.partitions[:2], changed, ORDERS.partitions[3]))
    after = replace(IMAGE, offset=8, topics={"orders": topic}, topics_by_id={TOPIC_ID: topic})
    async with disk.manager() as logs:
        partitions = unguarded.partition_manager(
            1, logs, disk.runtime.clock, lambda image, topic: config(), frozenset()
        )
        await partitions.start(IMAGE)
        monkeypatch.setattr(Partition, "lead", lambda self, _: given.append(self.index))
        partitions.image_changed(IMAGE, after)
        async with asyncio.timeout(10):
            await partitions.settled(after.offset)
        assert given == [2]
        await partitions.stop()


async def test_opening_partitions_is_retried_when_file_descriptors_run_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sprawl.broker.partitions.manager._RETRY_SECONDS", 0.01)
    disk, free = Disk(tmp_path / "data"), False
    monkeypatch.setattr(type(disk.runtime.files), "has_spare_descriptors", lambda _: free)
    async with disk.manager() as logs:
        partitions = unguarded.partition_manager(
            1, logs, disk.runtime.clock, lambda image, topic: config(), frozenset()
        )
        await partitions.start(IMAGE)
        refusal = partitions.open_error(TOPIC_ID, 0)
        assert refusal is not None
        assert refusal.code is ErrorCode.NOT_LEADER_OR_FOLLOWER, "clients try again"
        assert "ulimit -n" in str(refusal)
        free = True
        async with asyncio.timeout(10):
            while len(list(partitions)) < 4:
                await asyncio.sleep(0.01)
        assert partitions.open_error(TOPIC_ID, 0) is None
        await partitions.stop()


async def test_failure_to_apply_metadata_is_reported_to_the_broker(tmp_path, monkeypatch):
    disk = Disk(tmp_path / "data")
    async with disk.manager() as logs:
        partitions = unguarded.partition_manager(1, logs, disk.runtime.clock, lambda *_: config(), frozenset())
        empty = MetadataImage("cluster", offset=1)
        await partitions.start(empty)
        monkeypatch.setattr(Partition, "lead", Mock(side_effect=RuntimeError("a bug")))

        partitions.image_changed(empty, IMAGE)
        with pytest.raises(OSError, match="cannot apply metadata changes"):
            await asyncio.wait_for(partitions.until_failed(), 10)


async def test_topic_is_removed_if_a_broker_setting_changes_at_the_same_time(tmp_path):
    disk = Disk(tmp_path / "data")
    after = MetadataImage("cluster", offset=8, configs={ConfigKind.BROKER: {"": {"log.retention.ms": "1000"}}})
    async with disk.manager() as logs:
        partitions = unguarded.partition_manager(1, logs, disk.runtime.clock, lambda *_: config(), frozenset())
        await partitions.start(IMAGE)

        partitions.image_changed(IMAGE, after)
        await asyncio.wait_for(partitions.settled(after.offset), 10)

        assert not list(partitions) and not list(logs.logs)
        await partitions.stop()
