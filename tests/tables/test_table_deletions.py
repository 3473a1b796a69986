"""A table goes with its topic, and only then."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.runtime.real import RealRuntime
from sprawl.tables.table_deletions import TableDeletions

ORDERS = UUID(int=7)


def image(offset: int, *topics: UUID, cluster: str = "one") -> Any:
    return cast(Any, SimpleNamespace(cluster_id=cluster, offset=offset, topics_by_id=dict.fromkeys(topics)))


@pytest.mark.parametrize(
    ("then", "is_deleted"),
    [(image(10), True), (image(10, ORDERS), False), (image(8), False), (image(10, cluster="other"), False)],
    ids=["topic is gone", "topic is there", "older metadata", "another cluster"],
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
