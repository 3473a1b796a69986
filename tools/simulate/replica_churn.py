"""Adds and removes replicas and moves leaders all the time, as a balancer may do in the middle of any operation."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import PartitionImage, TopicImage
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ReassignablePartition,
    ReassignableTopic,
)
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.link_incidents import eventually
from tools.simulate.links import clients_of

_TIMEOUT_MS: Final = 2000


class ReplicaChurn:
    def __init__(self, cluster: SimulatedCluster, rng: random.Random, done: Counter[str]) -> None:
        self._cluster = cluster
        self._rng = rng
        self._done = done
        self._links = clients_of(cluster)
        self._mean_pause = rng.choice([0.4, 1.0, 2.0])

    @asynccontextmanager
    async def running(self, selects: Callable[[str], bool], *, keep: Collection[int] = ()) -> AsyncIterator[None]:
        """Moves the partitions of the selected topics while the block runs. Brokers in `keep` are never removed."""
        async with asyncio.TaskGroup() as tasks:
            task = tasks.create_task(self._run(selects, keep))
            yield
            task.cancel()

    async def place(self, topic: str, replicas: Sequence[int], index: int = 0) -> None:
        """Returns once a partition has exactly these replicas, all in sync, and the first one leads."""

        async def attempt() -> PartitionImage:
            await self._reassign(topic, index, replicas)
            await self._elect()
            return self._topics()[topic].partitions[index]

        def is_placed(state: PartitionImage) -> bool:
            return state.leader == replicas[0] and set(state.replicas) == set(state.isr) == set(replicas)

        await eventually(f"{topic}-{index} on the brokers {replicas}", attempt, is_placed)

    async def _run(self, selects: Callable[[str], bool], keep: Collection[int]) -> None:
        previous: dict[tuple[str, int], PartitionImage] = {}
        while True:
            topics = [topic for name, topic in sorted(self._topics().items()) if selects(name)]
            current = {(topic.name, state.index): state for topic in topics for state in topic.partitions}
            for key in current.keys() & previous.keys():
                self._count(previous[key], current[key])
            previous = current

            with suppress(ClientError, OSError):
                if current:
                    await self._reassign(*self._rng.choice(list(current)), self._draw_replicas(keep))
                await self._elect()
            await asyncio.sleep(self._rng.expovariate(1 / self._mean_pause))

    def _draw_replicas(self, keep: Collection[int]) -> list[int]:
        drawn = self._rng.sample(sorted(self._cluster.members), self._rng.choice([2, 2, 3]))
        return list(dict.fromkeys([*drawn, *keep]))

    def _count(self, before: PartitionImage, after: PartitionImage) -> None:
        self._done["churn: leader moved"] += before.leader != after.leader
        self._done["churn: replica added"] += len(set(after.replicas) - set(before.replicas))
        self._done["churn: replica removed"] += len(set(before.replicas) - set(after.replicas))

    def _topics(self) -> dict[str, TopicImage]:
        images = (member.node.image for member in self._cluster.up if member.node is not None)
        image = max(filter(None, images), key=lambda image: image.offset, default=None)
        return {} if image is None else dict(image.topics)

    async def _reassign(self, topic: str, index: int, replicas: Sequence[int]) -> None:
        partition = ReassignablePartition(partition_index=index, replicas=list(replicas))
        request = AlterPartitionReassignmentsRequest(
            timeout_ms=_TIMEOUT_MS, topics=[ReassignableTopic(name=topic, partitions=[partition])]
        )
        await (await self._links.any()).request(request, expect=AlterPartitionReassignmentsResponse)

    async def _elect(self) -> None:
        request = ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=_TIMEOUT_MS)
        await (await self._links.any()).request(request, expect=ElectLeadersResponse)
