"""Reads the events with which a simulated cluster reports its healing."""

from __future__ import annotations

import json
from typing import Any

from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from sprawl_protocol.records import headers, records_of
from tests.scenarios.operating import Operator

EVENTS = "__sprawl_events"


async def events(operator: Operator, kind: str) -> list[dict[str, Any]]:
    while not (leaders := await operator.links.leaders(EVENTS)):
        pass
    wanted = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
    request = FetchRequest(max_wait_ms=500, min_bytes=1, topics=[FetchTopic(topic=EVENTS, partitions=[wanted])])
    client = await operator.links.to(leaders[0])
    answer = await client.request(request, version=12, expect=FetchResponse)
    data = bytes(answer.responses[0].partitions[0].records or b"")
    found = [json.loads(bytes(each.value or b"")) for at, _ in headers(data) for each in records_of(data, at)]
    return [each for each in found if each["kind"] == kind]
