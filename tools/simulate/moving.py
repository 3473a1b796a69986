"""Migrates producers and a topic between two clusters, under load and while both have faults.

The producers have five batches in flight, and two of them share a partition. Each acknowledged record must be in both
clusters once, at its offset, in order, and with its producer ID. `moving_consumers.py` migrates the consumers.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import product
from typing import Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.messages import InitProducerIdRequest, InitProducerIdResponse
from sprawl_protocol.records import read_header, records_of
from tools.simulate.clients import PAUSE, TOPIC, ClientLinks, ProducerHistory, check
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.eager import EagerProducer
from tools.simulate.link_incidents import MovingGroup, eventually
from tools.simulate.links import (
    clients_of,
    log_bounds,
    names_of,
    order_until_done,
    replica_batches,
    replicas_of,
    send,
    stored_batches,
    without_producer,
)
from tools.simulate.moving_consumers import MovingApplication, MovingShareGroup
from tools.simulated_runtime import SimulatedRuntime

AMBUSHES: Final = ("lagging_follower", "isolated_leader", "slow_source", "distant_source", "lost_connections")
CONSUMERS: Final = {"share": MovingShareGroup, "transactions": MovingApplication}
_QUIET_SECONDS: Final = 3
"""Seconds for which no producer may have written to the source directly."""


class MovingProducer(EagerProducer):
    """A producer that keeps its ID and sequence numbers when it switches clusters, as after a DNS change."""

    def __init__(self, runtime: SimulatedRuntime, partition: int, pause: float) -> None:
        self.seen = ProducerHistory()
        self.partition = partition
        self._moved_during_step = False
        super().__init__(runtime, [], partition, self.seen, pause=pause)

    def move(self, cluster: SimulatedCluster) -> None:
        self._links = clients_of(cluster)
        self._leader, self._epoch = "", -1
        self._moved_during_step = True

    async def _step(self) -> None:
        self._moved_during_step = False
        try:
            await super()._step()
        finally:
            if self._moved_during_step:  # the leader may be that of the other cluster
                self._leader, self._epoch = "", -1

    async def _send(self, client: KafkaClient) -> None:
        """Skips a connection from before the move, because a promotion requires that no client writes to the source."""
        if not self._moved_during_step:
            await super()._send(client)

    async def check(self, clients: ClientLinks) -> None:
        """Checks that a cluster has all of this producer's acknowledged records. Raises `AssertionError`."""
        end = max(self.seen.acknowledged.values()) + 1
        bounds = partial(log_bounds, clients, TOPIC, self.partition)
        await eventually(f"offset {end}", bounds, lambda offsets: offsets[1] >= end)
        own = [
            (record.offset, int(bytes(record.value or b"")))
            for batch in await stored_batches(clients, self.partition, end)
            if read_header(batch.content).producer_id == self._producer_id
            for record in records_of(batch.content)
        ]
        check(self.partition, self.seen, own)


class SimulatedMove:
    """Moves the topic from `source` to `copy`."""

    def __init__(
        self,
        runtime: SimulatedRuntime,
        source: SimulatedCluster,
        copy: SimulatedCluster,
        partitions: int,
        rng: random.Random,
        ambush: str,
        consumers: str,
        pauses: Sequence[float],
    ) -> None:
        """Prepares the producers.

        `ambush` is the fault from `AMBUSHES` that hits every promotion, or empty for a random one. `consumers` is a key
        of `CONSUMERS`, or empty.
        """
        self._consumers = consumers
        self._runtime = runtime
        self._ambush = ambush
        self._source = source
        self._copy = copy
        self._rng = rng
        self._at_copy = clients_of(copy)
        self._at_source = clients_of(source)
        self._producers = [MovingProducer(runtime, index, rng.choice(pauses)) for index in (0, *range(partitions))]
        for producer in self._producers if ambush else ():
            producer.patiences_ms = (2000,)  # a repeated batch would make up for a lost one

    async def run(self, strike: Callable[[], Awaitable[None]]) -> None:
        """Runs the migration while `strike` injects faults and heals them. Raises `AssertionError`."""
        await order_until_done(self._copy, "alter", settings={"writes": "forward"})
        await self._until_metadata_is_applied()
        async with asyncio.TaskGroup() as tasks:
            for producer in self._producers:
                producer.move(self._rng.choice((self._source, self._copy)))
            producing = [tasks.create_task(producer.run()) for producer in self._producers]
            moving = [tasks.create_task(self._promote_and_return())]
            if self._consumers:
                moving.append(
                    tasks.create_task(CONSUMERS[self._consumers](self._runtime, self._source, self._copy).run())
                )
            await strike()
            await asyncio.gather(*moving)
            await self._until_acknowledged()
            for task in producing:
                task.cancel()

    async def _until_metadata_is_applied(self) -> None:
        """Waits for the copy's brokers, because each rejects writes until it has applied the link's new setting."""
        nodes = [member.node for member in self._copy.up if member.ready]
        offset = max(node.image.offset for node in nodes)
        while any(node.image.offset < offset for node in nodes):
            await asyncio.sleep(PAUSE)

    async def _until_acknowledged(self) -> None:
        """Waits until each producer has written ten more records."""
        for producer in self._producers:
            wanted = len(producer.seen.acknowledged) + 10
            while len(producer.seen.acknowledged) < wanted:
                await asyncio.sleep(PAUSE)

    async def _write_without_id(self, seconds: float) -> None:
        """Produces batches without a producer ID, which the link writes back to the source with its spare
        producer ID.
        """
        clock = self._runtime.clock
        until = clock.monotonic() + seconds
        while clock.monotonic() < until:
            with suppress(ClientError, OSError, KeyError):
                await send(self._at_copy, 0, clock.wall_ms(), self._rng.randint(1, 3))
            await asyncio.sleep(self._rng.uniform(0, 0.1))

    async def _promote_and_return(self) -> None:
        """Promotes the topic. In most worlds, then returns it to the source, and may promote it again."""
        for step in range(self._rng.randint(1, 4)):
            if step % 2:
                await self._write_without_id(self._rng.uniform(0, 3))
                await order_until_done(self._copy, "return", topics=[TOPIC], plan=False)
                continue
            for _ in range(self._rng.randint(0, 6)):
                await asyncio.sleep(self._rng.uniform(0.5, 3))
                self._rng.choice(self._producers).move(self._rng.choice((self._source, self._copy)))
            for producer in self._producers:
                producer.move(self._copy)
            if self._ambush:
                await self._until_acknowledged()
            quiet = 0 if self._ambush else self._rng.choice((0, _QUIET_SECONDS))
            async with getattr(self, f"_{self._ambush or self._rng.choice(AMBUSHES)}")():
                await order_until_done(self._copy, "promote", topics=[TOPIC], quiet=quiet, plan=False)

    # Faults that target a promotion, because random faults rarely hit its few milliseconds.

    @asynccontextmanager
    async def _lagging_follower(self) -> AsyncIterator[None]:
        """Makes the copy's next leader lag briefly, and kills the current leader right after the promotion."""
        leader, others = await self._leader(self._copy, self._at_copy)
        successor = self._rng.choice(others)
        with suppress(KeyError):
            successor = next((member for member in replicas_of(self._copy, 0) if member is not leader), successor)
        self._cut(leader, [successor], 0.9)
        await asyncio.sleep(0.3)
        yield
        if leader.up:
            leader.kill()
            await asyncio.sleep(1)
        if not leader.up:
            leader.restart()

    @asynccontextmanager
    async def _isolated_leader(self) -> AsyncIterator[None]:
        """Isolates the copy's leader from its cluster, which elects another. Producers and the source still
        reach it.
        """
        self._cut(*await self._leader(self._copy, self._at_copy), 25)
        await asyncio.sleep(12)
        yield

    @asynccontextmanager
    async def _slow_source(self) -> AsyncIterator[None]:
        """Makes a follower on the source lag, so that its leader appends a batch but acknowledges it late."""
        leader, others = await self._leader(self._source, self._at_source)
        self._cut(leader, [self._rng.choice(others)], 0.3)
        await asyncio.sleep(0.06)
        yield

    @asynccontextmanager
    async def _distant_source(self) -> AsyncIterator[None]:
        """Delays the source's responses randomly, so that those of different connections are reordered."""
        world, pairs = self._copy.world, product(self._source.members.values(), self._copy.members.values())
        links = [world.links.between(one.name, other.name) for one, other in pairs]
        for each in links:
            each.jitter = 0.3
        await asyncio.sleep(1)
        yield
        for each in links:
            each.jitter = world.links.default.jitter

    @asynccontextmanager
    async def _lost_connections(self) -> AsyncIterator[None]:
        """Repeatedly resets the connections between the clusters, with requests and responses in flight."""
        world = self._copy.world
        for moment in (0.0, self._rng.uniform(0.8, 1), self._rng.uniform(1.6, 2), self._rng.uniform(2, 2.5)):
            for there, here in product(names_of(self._source), names_of(self._copy)):
                world.at(world.now + moment, partial(world.network.reset_connections, there, here))
        await asyncio.sleep(2)
        yield

    async def _leader(
        self, cluster: SimulatedCluster, links: ClientLinks
    ) -> tuple[SimulatedMember, list[SimulatedMember]]:
        """Returns the leader of the first partition, and the other nodes."""
        name = (await eventually("a leader", partial(links.leaders, TOPIC), lambda found: 0 in found))[0]
        leader, *others = sorted(cluster.members.values(), key=lambda each: each.name != name)
        return leader, others

    def _cut(self, one: SimulatedMember, others: Sequence[SimulatedMember], seconds: float) -> None:
        world = self._copy.world
        world.links.split([one.name], [each.name for each in others])

        def heal() -> None:
            for other in others:
                for link in (world.links.between(one.name, other.name), world.links.between(other.name, one.name)):
                    link.tcp_blocked = link.udp_blocked = False

        world.at(world.now + seconds, heal)

    async def judge(self) -> None:
        """Checks that both clusters have the same records and group offsets, and disjoint producer IDs."""
        for producer, clients in product(self._producers, (self._at_copy, self._at_source)):
            await producer.check(clients)
        end = max(self._producers[0].seen.acknowledged.values()) + 1
        logs = [await stored_batches(clients, 0, end) for clients in (self._at_copy, self._at_source)]
        differing = [
            two for two in zip(*(map(without_producer, log) for log in logs), strict=False) if two[0] != two[1]
        ]
        assert not differing, f"the clusters differ from offset {differing[0][0][0]} on"
        here, there = MovingGroup(self._at_copy), MovingGroup(self._at_source)
        await here.commit(1)
        await eventually("the group's offset at the source", there.offset, lambda found: found == 1)
        ids = [
            await eventually("a producer id", partial(_new_producer_id, each))
            for each in (self._at_source, self._at_copy)
        ]
        assert abs(ids[0] - ids[1]) > 2**31, f"the producer ids of both clusters will meet: {ids}"

    async def difference(self, index: int) -> str:
        """Describes how the replicas of a partition differ. Returns an empty string if they are identical."""
        try:
            bounds = await log_bounds(self._at_copy, TOPIC, index)
            names = names_of(self._copy)
            found = [await replica_batches(self._at_copy, name, index, *bounds) for name in names]
        except (ClientError, OSError, KeyError) as problem:
            return f"not readable: {problem!r}"
        different = [name for name, batches in zip(names, found, strict=True) if batches != found[0]]
        return f"{', '.join(different)} differs from {names[0]}" if different else ""


async def _new_producer_id(links: ClientLinks) -> int:
    """Allocates a producer ID. Raises `ClientError`."""
    response = await (await links.any()).request(
        InitProducerIdRequest(transactional_id=None), expect=InitProducerIdResponse
    )
    if response.error_code:
        raise ClientError(f"the broker answers {response.error_code}")
    return response.producer_id
