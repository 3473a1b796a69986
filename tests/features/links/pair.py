"""Two simulated single-broker clusters, of which one follows the other through a link."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.simulated_cluster import run_cluster
from tests.tiers.world import POLICY
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.link_incidents import eventually
from tools.simulate.links import log_bounds, order, order_until_done, send
from tools.simulate.objects import Bucket, InMemory

NOW = {"topics": [TOPIC], "quiet": 0, "plan": False}


class Pair:
    def __init__(self, source: SimulatedCluster, settings: Mapping[str, str]) -> None:
        world = source.world
        bucket = Bucket()

        async def open_store(url: str, runtime: Runtime) -> ObjectStore:
            return ObjectStore(InMemory(bucket, runtime), runtime, POLICY)

        self.runtime = world.driver.runtime
        self.source = source
        self.copy = SimulatedCluster(
            world, 1, settings, machines="m", cluster_id="Zm9sbG93aW5nLWNsdXN0ZX", open_store=open_store
        )
        self.at_source, self.at_copy = ClientLinks(self.runtime, ["n1"]), ClientLinks(self.runtime, ["m1"])

    async def begin(self, topic: Mapping[str, str]) -> None:
        self.source.start()
        self.copy.start()
        await create(self.at_source, partitions=1, replicas=1, min_isr=1, settings=topic)

    async def follow(self, **settings: str) -> None:
        await order_until_done(self.copy, "create", settings={"bootstrap.servers": "n1:9092", **settings})

    async def ask(self, name: str, **given: Any) -> Any:
        return await order(self.copy, name, link_name="source", **given)

    async def write(self, links: ClientLinks, count: int = 1) -> int:
        return await eventually("a record", lambda: send(links, 0, self.runtime.clock.wall_ms(), count))

    async def put(
        self,
        links: ClientLinks,
        value: bytes | None,
        topic: str = TOPIC,
        *,
        key: bytes = b"key",
        ahead_ms: int = 0,
        **producer: int,
    ) -> None:
        batch = build_batch([Record(0, self.runtime.clock.wall_ms() + ahead_ms, key, value)], **producer)
        data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(records=bytes(batch))])
        answer: Any = await (await links.any()).request(ProduceRequest(acks=-1, timeout_ms=999, topic_data=[data]), 12)
        assert not answer.responses[0].partition_responses[0].error_code

    async def until(
        self, bounds: tuple[int, int], links: ClientLinks | None = None, *, committed: bool = False
    ) -> None:
        at = links or self.at_copy
        await eventually(str(bounds), lambda: log_bounds(at, TOPIC, 0, committed=committed), bounds.__eq__)


def run_linked_pair(
    story: Callable[[Pair], Coroutine[Any, Any, None]],
    settings: Mapping[str, str] | None = None,
    topic: Mapping[str, str] | None = None,
    at_source: Mapping[str, str] | None = None,
) -> None:
    """Runs a story on two linked clusters. Only the source's brokers get the settings `at_source`."""

    async def scenario(cluster: SimulatedCluster) -> None:
        pair = Pair(cluster, settings or {})
        await pair.begin(topic or {})
        await story(pair)

    run_cluster(scenario, 1, {**(settings or {}), **(at_source or {})}, limit=1000, start=False)
