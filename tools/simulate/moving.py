"""Producers move from one cluster to the other while both have faults, and the topic's home changes under load.

The producers have five batches in flight, and two of them share a partition. The judge demands that each acknowledged
record is in both clusters once, at its offset, in order, and under its producer's id. `moving_consumers.py` moves too.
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
from tools.simulate.clients import PAUSE, TOPIC, ClientLinks, Seen, check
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
_QUIET: Final = 3
"""Seconds for which no producer may have written to the source directly."""


class MovingProducer(EagerProducer):
    """Keeps its producer id and its sequence when it moves, as after a change in the DNS."""

    def __init__(self, runtime: SimulatedRuntime, partition: int, pause: float) -> None:
        self.seen = Seen()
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
        """Raises `AssertionError` unless a cluster has this producer's acknowledged records."""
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
        """`ambush`: one of `AMBUSHES` for all promotions; empty: any. `consumers`: one of `CONSUMERS`, or empty."""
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
        """`strike` lets faults happen, and returns when they are healed. Raises `AssertionError`."""
        await order_until_done(self._copy, "alter", settings={"writes": "forward"})
        await self._until_metadata_is_applied()
        async with asyncio.TaskGroup() as tasks:
            for producer in self._producers:
                producer.move(self._rng.choice((self._source, self._copy)))
            producing = [tasks.create_task(producer.run()) for producer in self._producers]
            moving = [tasks.create_task(self._change())]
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
        """Writes batches without a producer id, which go back as those of the spare producer."""
        clock = self._runtime.clock
        until = clock.monotonic() + seconds
        while clock.monotonic() < until:
            with suppress(ClientError, OSError, KeyError):
                await send(self._at_copy, 0, clock.wall_ms(), self._rng.randint(1, 3))
            await asyncio.sleep(self._rng.uniform(0, 0.1))

    async def _change(self) -> None:
        """Promotes the topic. In most worlds, it then returns, and may be promoted again."""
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
            quiet = 0 if self._ambush else self._rng.choice((0, _QUIET))
            async with getattr(self, f"_{self._ambush or self._rng.choice(AMBUSHES)}")():
                await order_until_done(self._copy, "promote", topics=[TOPIC], quiet=quiet, plan=False)

    # Faults that aim at a promotion. Random ones rarely meet its few milliseconds.

    @asynccontextmanager
    async def _lagging_follower(self) -> AsyncIterator[None]:
        """The next leader here gets no records for a moment, and the leader dies right after the promotion."""
        leader, others = await self._leader(self._copy, self._at_copy)
        heir = self._rng.choice(others)
        with suppress(KeyError):
            heir = next((member for member in replicas_of(self._copy, 0) if member is not leader), heir)
        self._cut(leader, [heir], 0.9)
        await asyncio.sleep(0.3)
        yield
        if leader.up:
            leader.kill()
            await asyncio.sleep(1)
        if not leader.up:
            leader.restart()

    @asynccontextmanager
    async def _isolated_leader(self) -> AsyncIterator[None]:
        """The leader here reaches producers and the source, but not its cluster, which elects another one."""
        self._cut(*await self._leader(self._copy, self._at_copy), 25)
        await asyncio.sleep(12)
        yield

    @asynccontextmanager
    async def _slow_source(self) -> AsyncIterator[None]:
        """The source's leader takes a batch, but answers late, because a follower there is behind."""
        leader, others = await self._leader(self._source, self._at_source)
        self._cut(leader, [self._rng.choice(others)], 0.3)
        await asyncio.sleep(0.06)
        yield

    @asynccontextmanager
    async def _distant_source(self) -> AsyncIterator[None]:
        """Answers of the source take long, and those of one connection overtake those of another."""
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
        """The connections between the clusters end again and again, with batches and answers in flight."""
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

        def mend() -> None:
            for other in others:
                for link in (world.links.between(one.name, other.name), world.links.between(other.name, one.name)):
                    link.tcp_blocked = link.udp_blocked = False

        world.at(world.now + seconds, mend)

    async def judge(self) -> None:
        """Raises `AssertionError`."""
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
        ids = [await eventually("a producer id", partial(_new_id, each)) for each in (self._at_source, self._at_copy)]
        assert abs(ids[0] - ids[1]) > 2**31, f"the producer ids of both clusters will meet: {ids}"

    async def difference(self, index: int) -> str:
        """Returns how the replicas of a partition differ; empty if they do not."""
        try:
            bounds = await log_bounds(self._at_copy, TOPIC, index)
            names = names_of(self._copy)
            found = [await replica_batches(self._at_copy, name, index, *bounds) for name in names]
        except (ClientError, OSError, KeyError) as problem:
            return f"not readable: {problem!r}"
        different = [name for name, batches in zip(names, found, strict=True) if batches != found[0]]
        return f"{', '.join(different)} differs from {names[0]}" if different else ""


async def _new_id(links: ClientLinks) -> int:
    """Raises `ClientError`."""
    told = await (await links.any()).request(
        InitProducerIdRequest(transactional_id=None), expect=InitProducerIdResponse
    )
    if told.error_code:
        raise ClientError(f"the broker answers {told.error_code}")
    return told.producer_id
