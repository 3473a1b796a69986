"""Producers move from one cluster to the other while both have faults, and the topic's home changes under load.

The judge demands that each acknowledged record is in both clusters once, at its offset and in order.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from itertools import product
from typing import Final

from sprawl.wire.client import ClientError
from sprawl_protocol.messages import InitProducerIdRequest, InitProducerIdResponse
from tools.simulate.clients import PAUSE, TOPIC, ClientLinks, Seen, SimulatedProducer, check, read_whole
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.link_incidents import MovingGroup, eventually
from tools.simulate.links import log_bounds, order_until_done, replica_batches
from tools.simulated_runtime import SimulatedRuntime

AMBUSHES: Final = ("lagging_follower", "isolated_leader", "slow_source", "distant_source")
_QUIET: Final = 3
"""Seconds for which no producer may have written to the source directly."""


class MovingProducer(SimulatedProducer):
    """Keeps its producer id and its sequence when it moves, as after a change in the DNS."""

    def __init__(self, runtime: SimulatedRuntime, partition: int, pause: float) -> None:
        self.seen = Seen()
        super().__init__(runtime, [], partition, self.seen, pause=pause)

    def move(self, cluster: SimulatedCluster) -> None:
        self._links = ClientLinks(self._runtime, [member.name for member in cluster.members.values()])
        self._leader, self._epoch = "", -1

    async def _step(self) -> None:
        links = self._links
        await super()._step()
        if links is not self._links:  # it has moved while it asked the other cluster for the leader
            self._leader, self._epoch = "", -1

    @contextmanager
    def slowly(self) -> Iterator[None]:
        """Lets the link catch up, which writes batches back no faster than this producer sends them."""
        before, self._wait = self._wait, 0.3
        yield
        self._wait = before


class SimulatedMove:
    """Moves the topic from `source` to `copy`."""

    def __init__(
        self,
        runtime: SimulatedRuntime,
        source: SimulatedCluster,
        copy: SimulatedCluster,
        partitions: int,
        rng: random.Random,
        ambush: str = "",
    ) -> None:
        """`ambush`: one of `AMBUSHES`, for all promotions; empty: any."""
        self._ambush = ambush
        self._source = source
        self._copy = copy
        self._rng = rng
        self._at_copy = ClientLinks(runtime, [member.name for member in copy.members.values()])
        self._at_source = ClientLinks(runtime, [member.name for member in source.members.values()])
        pauses = (0.005,) if ambush else (0.02, 0.1)
        self._producers = [MovingProducer(runtime, index, rng.choice(pauses)) for index in range(partitions)]
        for each in self._producers if ambush else ():
            each.patiences_ms = (2000,)  # a repeated batch would make up for a lost one

    async def run(self, strike: Callable[[], Awaitable[None]]) -> None:
        """`strike` lets faults happen, and returns when they are healed. Raises `AssertionError`."""
        await order_until_done(self._copy, "alter", settings={"writes": "forward"})
        async with asyncio.TaskGroup() as tasks:
            for each in self._producers:
                each.move(self._rng.choice((self._source, self._copy)))
            producing = [tasks.create_task(each.run()) for each in self._producers]
            changing = tasks.create_task(self._change())
            await strike()
            await changing
            await self._until_acknowledged()
            for each in producing:
                each.cancel()

    async def _until_acknowledged(self) -> None:
        """Waits until each producer has written ten more records."""
        for each in self._producers:
            wanted = len(each.seen.acknowledged) + 10
            while len(each.seen.acknowledged) < wanted:
                await asyncio.sleep(PAUSE)

    async def _change(self) -> None:
        """Promotes the topic. In most worlds, it then returns, and may be promoted again."""
        for step in range(self._rng.randint(1, 4)):
            if step % 2:
                await asyncio.sleep(self._rng.uniform(0, 3))
                with ExitStack() as slowly:
                    for each in self._producers:
                        slowly.enter_context(each.slowly())
                    await order_until_done(self._copy, "return", topics=[TOPIC], plan=False)
                continue
            for _ in range(self._rng.randint(0, 6)):
                await asyncio.sleep(self._rng.uniform(0.5, 3))
                self._rng.choice(self._producers).move(self._rng.choice((self._source, self._copy)))
            for each in self._producers:
                each.move(self._copy)
            if self._ambush:
                await self._until_acknowledged()
            quiet = 0 if self._ambush else self._rng.choice((0, _QUIET))
            async with getattr(self, f"_{self._ambush or self._rng.choice(AMBUSHES)}")():
                await order_until_done(self._copy, "promote", topics=[TOPIC], quiet=quiet, plan=False)

    # Faults that aim at a promotion. Random ones rarely meet its few milliseconds.

    @asynccontextmanager
    async def _lagging_follower(self) -> AsyncIterator[None]:
        """A follower here gets no records for a moment, and the leader dies right after the promotion."""
        leader, others = await self._leader(self._copy, self._at_copy)
        self._cut(leader, [self._rng.choice(others)], 0.9)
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
        for index, each in enumerate(self._producers):
            end = max(each.seen.acknowledged.values()) + 1
            for links in (self._at_copy, self._at_source):
                await eventually(
                    f"offset {end}", partial(log_bounds, links, TOPIC, index), lambda found, end=end: found[1] >= end
                )
                check(index, each.seen, await read_whole(links, index, end))
        here, there = MovingGroup(self._at_copy), MovingGroup(self._at_source)
        await here.commit(1)
        await eventually("the group's offset at the source", there.offset, lambda found: found == 1)
        ids = [await eventually("a producer id", partial(_new_id, each)) for each in (self._at_source, self._at_copy)]
        assert abs(ids[0] - ids[1]) > 2**31, f"the producer ids of both clusters will meet: {ids}"

    async def difference(self, index: int) -> str:
        """Returns how the replicas of a partition differ; empty if they do not."""
        try:
            bounds = await log_bounds(self._at_copy, TOPIC, index)
            names = [member.name for member in self._copy.members.values()]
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
