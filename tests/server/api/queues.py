"""Produces to a queue, and consumes from it through the HTTP API."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from sprawl.operations.configs import KINDS
from sprawl_protocol.messages import (
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
)
from tests.server.api.asked import Asked, asked

RECEIVE = "/v1/groups/invoices/receive"
ACKNOWLEDGE = "/v1/groups/invoices/acknowledge"
LONG_MS = 30_000
SETTINGS = {
    "share_coordinator_state_topic_num_partitions": "1",
    "transaction_state_log_num_partitions": "1",
    "group_share_min_record_lock_duration_ms": "1000",
}


@asynccontextmanager
async def queue(tmp_path: Path, group: dict[str, str] | None = None, **settings: str) -> AsyncIterator[Asked]:
    async with asyncio.timeout(120), asked(tmp_path, **SETTINGS, **settings) as api:
        await api.world.create("orders")
        own = {"share.auto.offset.reset": "earliest", "share.key.order.mode": "strict", **(group or {})}
        # Unlike the HTTP API, Kafka's accepts a dead-letter topic that the test creates later.
        configs = [IncrementalAlterConfigsRequestAlterableConfig(name=key, value=own[key]) for key in own]
        resource = IncrementalAlterConfigsRequestAlterConfigsResource(
            resource_type=KINDS["group"], resource_name="invoices", configs=configs
        )
        request = IncrementalAlterConfigsRequest(resources=[resource])
        response = await api.world.client.request(request, expect=IncrementalAlterConfigsResponse)
        assert not response.responses[0].error_code
        with (  # a busy machine stores slowly
            patch.multiple("sprawl.broker.handlers.share_fetch", _LOADING_SECONDS=30.0, _LOCKING_SECONDS=30.0),
            patch("sprawl.server.api.queue_leaders._FETCH_SECONDS", 90.0),
        ):
            yield api


async def produce(api: Asked, keys: str, topic: str = "orders", **fields: Any) -> None:
    records = [{"key": key, "value": f"{key}{number}", **fields} for number, key in enumerate(keys)]
    status, answer = await api.ask("POST", f"/v1/topics/{topic}/records", {"records": records})
    assert status == 200, answer


async def receive(api: Asked, **fields: Any) -> dict[str, Any]:
    """Returns the records by value."""
    status, answer = await api.ask("POST", RECEIVE, {"topics": ["orders"], **fields})
    assert status == 200, answer
    assert answer["unavailable"] == []
    return {record["value"]: record for record in answer["records"]}


async def acknowledge(api: Asked, **records: list[dict[str, Any]]) -> tuple[int, Any]:
    receipts = {kind: [record["receipt"] for record in some] for kind, some in records.items()}
    return await api.ask("POST", ACKNOWLEDGE, receipts)
