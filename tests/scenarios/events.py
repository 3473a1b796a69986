"""Reads the event log of a simulated cluster."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any

from sprawl.base.wire.client import ClientError
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from sprawl_protocol.records import headers, records_of
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.cluster import SimulatedCluster

EVENTS = "__sprawl_events"
ShimOutput = list[dict[str, Any]]
Story = Callable[[Operator, SimulatedCluster], Coroutine[None, None, None]]


async def told(operator: Operator) -> ShimOutput:
    """Everything that is committed in the topic; nothing if it cannot be read now."""
    found: ShimOutput = []
    try:
        while True:
            leaders = await operator.links.leaders(EVENTS)
            wanted = FetchPartition(partition=0, fetch_offset=len(found), partition_max_bytes=1 << 20)
            request = FetchRequest(session_epoch=-1, topics=[FetchTopic(topic=EVENTS, partitions=[wanted])])
            client = await operator.links.to(leaders[0])
            answer = await client.request(request, version=12, expect=FetchResponse)
            data = bytes(answer.responses[0].partitions[0].records or b"")
            if not data:
                return found
            found += [json.loads(bytes(each.value or b"")) for at, _ in headers(data) for each in records_of(data, at)]
    except ClientError, OSError, KeyError:
        return []


async def until_told(operator: Operator, holds: Callable[[ShimOutput], bool]) -> ShimOutput:
    while not holds(found := await told(operator)):
        await asyncio.sleep(0.5)
    assert max(Counter(each["id"] for each in found).values()) == 1, "an event is told once"
    return found


def run_with_operator(story: Story, seed: int = 7, nodes: int = 3, settings: dict[str, str] | None = None) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1, 2, 3)
        await operator.until(lambda now: now.leader_id == 1 and len(now.isr_nodes) == 3)
        while await operator.voters() != [1, 2, 3]:
            await asyncio.sleep(0.1)
        await story(operator, cluster)

    run_cluster(
        scenario, nodes, {"leader.imbalance.check.interval.seconds": "5", **(settings or {})}, seed=seed, limit=300
    )
