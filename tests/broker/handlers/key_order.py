"""Produces keyed records to a share partition that delivers each key in order."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.records import Record, build_batch, read_header
from tests.broker.handlers.sharing import Shared, shared


@asynccontextmanager
async def ordered(tmp_path: Path, **settings: Any) -> AsyncIterator[Shared]:
    async with shared(tmp_path, **{"share.key.order.mode": "strict", **settings}) as node:
        yield node


async def produce(led: Partition, *keys: str | None, size: int = 1, **batch: Any) -> None:
    """Writes one batch with a record for each key."""
    records = [Record(0, 1_000, None if key is None else key.encode(), b"v" * size) for key in keys]
    view = memoryview(build_batch(records, **batch))
    await led.append(view, read_header(view), all_replicas=True).wait()


def offsets(acquired: Sequence[tuple[int, int, int]]) -> list[int]:
    return [offset for first, last, _ in acquired for offset in range(first, last + 1)]
