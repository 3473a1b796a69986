"""A broker with a topic whose records must match their schema."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.features.validation.feature import ValidationFeature
from sprawl.operations.http.declarations import Caller
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.server.api.asked import Asked, asked

IDS = {"confluent.value.schema.validation": "true"}
CONTENT = {**IDS, "sprawl.schema.content.validation": "true"}
AVRO = json.dumps({"type": "record", "name": "shop.Order", "fields": [{"name": "books", "type": "int"}]})
JSON = json.dumps(
    {"title": "Order", "required": ["price"], "properties": {"price": {"type": "number", "multipleOf": 0.01}}}
)


def framed(schema: int, data: bytes = b"\2") -> bytes:
    return b"\0" + schema.to_bytes(4) + data


@dataclass
class Shop:
    api: Asked

    async def registry(self, method: str, path: str, body: Any = None) -> Any:
        request = RestRequest(method, path, body=json.dumps(body) if body else "")
        answer = await self.api.world.built[0].registry.service.answer(Caller(ANONYMOUS, "127.0.0.1"), request)
        assert answer.status == 200, answer
        return json.loads(answer.body)

    async def register(self, subject: str, schema: str = AVRO, kind: str = "AVRO") -> int:
        answer = await self.registry("POST", f"/subjects/{subject}/versions", {"schema": schema, "schemaType": kind})
        return int(answer["id"])

    async def send(
        self, *values: bytes | None, key: bytes | None = None, headers: Any = (), topic: str = "orders", **batch: Any
    ) -> Any:
        """Returns the answer for the partition."""
        now_ms = self.api.world.runtime.clock.wall_ms()
        records = [Record(offset, now_ms, key, value, list(headers)) for offset, value in enumerate(values)]
        data = PartitionProduceData(index=0, records=memoryview(build_batch(records, **batch)))
        request = ProduceRequest(
            acks=1, timeout_ms=60_000, topic_data=[TopicProduceData(name=topic, partition_data=[data])]
        )
        _, routes, listeners = self.api.world.built
        context = RequestContext(9, "till", "127.0.0.1", ANONYMOUS, listeners.name, 1)
        answer: Any = await response_of(routes[ApiKey.PRODUCE](context, request))
        return answer.responses[0].partition_responses[0]

    async def refusal(self, *values: bytes | None, **options: Any) -> str:
        """Returns an empty text if the records were appended."""
        answer = await self.send(*values, **options)
        assert answer.error_code in (ErrorCode.NONE, ErrorCode.INVALID_RECORD), answer
        return str(answer.error_message or "")

    async def refresh(self) -> None:
        await self.api.world.built[0].feature(ValidationFeature)._validator.refresh()


@asynccontextmanager
async def shop_with(directory: Path, configs: dict[str, str]) -> AsyncIterator[Shop]:
    async with asked(directory) as api:
        assert (await api.ask("POST", "/v1/topics", {"name": "orders", "configs": configs}))[0] == 201
        yield Shop(api)
