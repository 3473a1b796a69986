"""A table goes with its topic, and only then."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock
from uuid import UUID

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import TopicRecord
from sprawl.cluster.metadata.recoveries import ClusterRecovery
from sprawl.features.tables.table_deletions import TableDeletions

ORDERS = UUID(int=7)


def image(offset: int, *topics: UUID, cluster: str = "one", recovered: bool = False) -> MetadataImage:
    records = [TopicRecord(name=topic.hex, topic_id=topic) for topic in topics]
    recovery = ClusterRecovery("ab", 0, 1).records(0) if recovered else []
    return apply(MetadataImage(cluster), [*records, *recovery], offset=offset, epoch=1)


@pytest.mark.parametrize(
    ("then", "is_deleted"),
    [
        (image(10), True),
        (image(10, ORDERS), False),
        (image(8), False),
        (image(10, cluster="other"), False),
        (image(10, recovered=True), False),
    ],
    ids=["topic is gone", "topic is there", "older metadata", "another cluster", "lost in a recovery"],
)
async def test_a_restarted_node_deletes_tables_of_deleted_topics(tmp_path: Path, then: Any, is_deleted: bool) -> None:
    runtime, deleted = RealRuntime(), asyncio.Queue[str]()

    async def delete(topic: str, number: UUID) -> None:
        deleted.put_nowait(topic)

    before = TableDeletions(str(tmp_path), runtime, delete)
    await before.follow(image(9, ORDERS), {ORDERS: "orders"}, [])
    after = TableDeletions(str(tmp_path), runtime, delete)
    await after.open()
    await after.follow(then, {}, [ORDERS])
    if is_deleted:
        assert await deleted.get() == "orders"
    for _ in range(9):  # turns in which a wrong deletion would begin
        await asyncio.sleep(0)
    await after.stop()
    assert deleted.empty()
    runtime.close()


async def test_flipped_topic_id_deletes_no_table(tmp_path: Path) -> None:
    runtime = RealRuntime()
    delete = AsyncMock()
    await TableDeletions(str(tmp_path), runtime, delete).follow(image(9, ORDERS), {ORDERS: "orders"}, [])
    file = tmp_path / "tables.json"
    file.write_bytes(file.read_bytes().replace(b"0007", b"0006"))

    restarted = TableDeletions(str(tmp_path), runtime, delete)
    await restarted.open()
    await restarted.follow(image(10, ORDERS), {ORDERS: "orders"}, [UUID(int=6)])
    await restarted.stop()
    runtime.close()
    delete.assert_not_called()
    assert b"0006" not in file.read_bytes()
