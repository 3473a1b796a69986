"""Three real nodes live through the morning of docs/inside/forecast.md in fast motion: five minutes are one step.

Each step's traffic is produced, and measured in the logs. The forecaster knows the days before and predicts the next
step, and the balancer acts. Only the forecaster's clock is scaled.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import numpy as np
import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.controller.brokers import RAMP
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.intelligence.balancer.projection import Outlook
from sprawl.intelligence.feature import IntelligenceFeature
from sprawl.intelligence.forecast.grid import Array
from sprawl.intelligence.forecast.online import Online
from sprawl.server.data_directory import prepare
from sprawl_protocol.messages import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests.node.collectors.watched import Watched, watched
from tests.server.api.test_elsewhere import CLUSTER_ID, SECRET
from tools.balancer_day import CAPACITY, GRID, NUMBERS, PARTITIONS, carried, foreseen, outlook_of, places, traffic

DAYS = 3
FROM, TO = 8.5, 10.75
"""Hours of the last day."""
STEP_BYTES = 300_000
"""Bytes that a full node carries in a step."""
SETTINGS = {
    "sprawl_balancer_mode": "auto",
    "sprawl_balancer_interval_ms": "100",
    "sprawl_capacity_network_bytes": str(int(CAPACITY)),
    "sprawl_forecast_enable": "false",
    "sprawl_weight_ramp_step_ms": "1",
    "broker_session_timeout_ms": "30000",
    "replica_lag_time_max_ms": "60000",
}


class Morning:
    def __init__(self, nodes: list[Watched]) -> None:
        self.nodes = nodes
        self.services = [each.built[0] for each in nodes]
        self._checked_at = asyncio.Event()
        for each in self.services:
            each.feature(IntelligenceFeature).balancer.evaluated = lambda *_: self._checked_at.set()

    async def begin(self) -> None:
        await self.services[0].quorum.until(self._complete)
        assignments = [
            CreatableReplicaAssignment(partition_index=each, broker_ids=list(places(each)))
            for each in range(PARTITIONS)
        ]
        topic = CreatableTopic(name="orders", num_partitions=-1, replication_factor=-1, assignments=assignments)
        request = CreateTopicsRequest(topics=[topic], timeout_ms=60_000)
        answer = await self.nodes[0].client.request(request, expect=CreateTopicsResponse, timeout=60.0)
        assert answer.topics[0].error_code == 0, answer
        for each in self.services:
            await each.quorum.until(lambda now: "orders" in now.topics)
            await each.records.partitions.settled(each.image().offset)

    def _complete(self, image: MetadataImage) -> bool:
        """Returns whether all nodes are registered and have their shares."""
        given = [RAMP not in image.config(ConfigKind.BROKER, str(each)) for each in image.brokers]
        return all(given) and sum(each.active for each in image.brokers.values()) == len(self.nodes)

    @property
    def image(self) -> MetadataImage:
        """The newest that any node has."""
        return max((each.image() for each in self.services), key=lambda image: image.offset)

    def leaders(self) -> list[int]:
        return [each.leader for each in self.image.topics["orders"].partitions]

    def sizes(self) -> Array:
        """Returns the size of each partition's log."""
        logs = [[each.records.partitions.find("orders", at) for each in self.services] for at in range(PARTITIONS)]
        return np.array([max(each.log.size_bytes for each in found if each is not None) for found in logs], float)

    async def send(self, load: Array) -> Array:
        """One step's traffic; what the logs have grown by, as bytes a second of the day that is played."""
        before = self.sizes()
        left = dict(enumerate((load / CAPACITY * STEP_BYTES).astype(int).tolist()))
        while left:
            led = self.leaders()
            refused = await asyncio.gather(
                *(self._produce(node, {at: size for at, size in left.items() if led[at] == node}) for node in NUMBERS)
            )
            left = {at: size for at, size in left.items() if led[at] not in NUMBERS or at in set().union(*refused)}
            await asyncio.sleep(0.05 if left else 0)  # another node leads, and not everybody knows
        return (self.sizes() - before) / STEP_BYTES * CAPACITY

    async def _produce(self, node: int, sizes: dict[int, int]) -> set[int]:
        """The partitions that the node does not lead."""
        data = [
            PartitionProduceData(index=at, records=build_batch([Record(0, 0, None, bytes(size))]))
            for at, size in sizes.items()
        ]
        topics = [TopicProduceData(name="orders", partition_data=data)]
        request = ProduceRequest(acks=-1, timeout_ms=60_000, topic_data=topics)
        answer = await self.nodes[node - 1].client.request(request, expect=ProduceResponse, version=12, timeout=60.0)
        return {each.index for topic in answer.responses for each in topic.partition_responses if each.error_code}

    async def polls(self, outlook: Outlook) -> None:
        """Returns once the balancer has seen the outlook and made its moves."""
        for each in self.services:
            each.feature(IntelligenceFeature).balancer.outlook = lambda: outlook
        for _ in range(2):  # the first look may have begun before
            self._checked_at.clear()
            await self._checked_at.wait()
        for each in self.services:
            if each.quorum.leading:
                await each.feature(IntelligenceFeature).balancer.history()  # which waits for the moves


@pytest.mark.long
@pytest.mark.timeout(400)
async def test_leaders_move_before_the_peak_of_a_day_that_runs_fast(tmp_path: Path) -> None:
    load = traffic(1, DAYS)
    first, last = (int(((DAYS - 1) * 24 + hour) * GRID.hour) for hour in (FROM, TO))
    online = Online(PARTITIONS, GRID)
    online.warm(load[:, :first], range(first))
    async with AsyncExitStack() as stack:
        nodes: list[Watched] = []
        for number in NUMBERS:
            settings = {"log.dirs": str(tmp_path / str(number) / "data"), "node.id": str(number)}
            prepare(BrokerConfig.of(settings), CLUSTER_ID, SECRET)
            seeds = ",".join(f"127.0.0.1:{each.node.addresses[0][2]}" for each in nodes)
            own = {"node_id": str(number), "sprawl_seeds": seeds, **SETTINGS}
            nodes.append(await stack.enter_async_context(watched(tmp_path / str(number), **own)))
        morning = Morning(nodes)
        await morning.begin()
        began, seen = morning.leaders(), []
        for step in range(first, last):
            led = morning.leaders()
            measured = await morning.send(load[:, step])
            seen.append((carried(began, measured).max(), carried(led, measured).max(), led != began))
            outlook = outlook_of(morning.image, step, measured, foreseen(online, step, measured))
            await morning.polls(outlook)
    alone, balanced, moved = (list(each) for each in zip(*seen, strict=True))
    assert max(alone) > 1, "without the balancer a node would have too much"
    assert moved.index(True) < next(at for at, used in enumerate(alone) if used > 1)
    assert max(balanced) < 1
