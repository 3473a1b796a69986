"""Creates delay topics, and produces to them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.server.api.asked import RESTRICTED, Asked, asked

HOUR = 3_600_000
FAR = 4_000_000_000_000 // HOUR * HOUR
DUE = "/v1/topics/later/due"


@asynccontextmanager
async def delaying(tmp_path: Path, policy: str = "delete") -> AsyncIterator[Asked]:
    async with asyncio.timeout(120), asked(tmp_path, transaction_state_log_num_partitions="1", **RESTRICTED) as api:
        await api.world.create("orders")
        await create(api, policy)
        yield api


async def create(api: Asked, policy: str = "delete") -> None:
    configs = {"sprawl.deliver.to": "orders", "sprawl.deliver.after.ms": "1", "cleanup.policy": policy}
    assert (await api.ask("POST", "/v1/topics", {"name": "later", "configs": configs}))[0] == 201


async def send(api: Asked, *records: tuple[bytes | None, bytes | None, int]) -> None:
    """`records`: key, value and due time."""
    now_ms = api.world.runtime.clock.wall_ms()
    batch = build_batch([Record(0, now_ms, key, value, [("deliverAt", b"%d" % at)]) for key, value, at in records])
    answer = await produce(api, batch)
    assert answer.error_code == 0, answer


async def produce(api: Asked, batch: bytearray) -> Any:
    data = TopicProduceData(name="later", partition_data=[PartitionProduceData(index=0, records=batch)])
    request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[data])
    answer = await api.world.client.request(request, expect=ProduceResponse, version=12)
    return answer.responses[0].partition_responses[0]


async def until(api: Asked, path: str, holds: Callable[[Any], object]) -> Any:
    while not holds(found := await api.get(path)):
        await asyncio.sleep(0.02)
    return found


async def waiting(api: Asked, count: int) -> Any:
    return await until(api, DUE, lambda found: found["records"] == count and not found["problems"])
