"""Scripted incidents for a world with a cluster link, each with its own checks.

They need a known order of events, so they run after the random faults. Each raises `AssertionError`.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from sprawl.base.wire.client import ClientError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
)
from sprawl_protocol.records import records_of
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.group_link import GroupLink, error_of
from tools.simulate.links import delete_records, log_bounds, order_until_done, replicas_of, send, stored_batches
from tools.simulate.transactions import TransactionWriter

_WAIT_LIMIT_SECONDS: Final = 120.0
THREE_POLLS_SECONDS: Final = 16.0
"""Seconds in which a link polls the source three times."""
_EVENTS: Final = "__sprawl_events"


async def eventually[T](
    what: str, poll: Callable[[], Awaitable[T]], holds: Callable[[T], object] = lambda _: True
) -> T:
    """Repeats `poll` until it succeeds and its result satisfies `holds`."""
    loop, found = asyncio.get_running_loop(), None
    until = loop.time() + _WAIT_LIMIT_SECONDS
    while loop.time() < until:
        with suppress(ClientError, OSError, KeyError):
            if holds(found := await poll()):
                return found
        await asyncio.sleep(0.5)
    raise AssertionError(f"expected {what}; found {str(found)[:200]}")


class MovingGroup:
    """A consumer group on one cluster, which commits offsets for partition 0 by default."""

    def __init__(self, links: ClientLinks, name: str = "movers") -> None:
        self._link, self._name = GroupLink(links, name), name
        self._member, self._epoch = "", -1

    async def beat(self, epoch: int) -> None:
        """Sends a heartbeat, which joins the group with epoch 0 and leaves it with -1."""
        request = ConsumerGroupHeartbeatRequest(group_id=self._name, member_id="member", member_epoch=epoch)
        if epoch == 0:
            request.rebalance_timeout_ms, request.subscribed_topic_names, request.topic_partitions = 1000, [TOPIC], []
        answer = await self._ask(request, ConsumerGroupHeartbeatResponse, 1)
        self._member, self._epoch = ("member", answer.member_epoch) if epoch == 0 else ("", -1)

    async def commit(self, offset: int, partition: int = 0) -> None:
        committed = OffsetCommitRequestPartition(partition_index=partition, committed_offset=offset)
        topic = OffsetCommitRequestTopic(name=TOPIC, partitions=[committed])
        request = OffsetCommitRequest(
            group_id=self._name, member_id=self._member, generation_id_or_member_epoch=self._epoch, topics=[topic]
        )
        await self._ask(request, OffsetCommitResponse, 9)

    async def offset(self) -> int | None:
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=self._name, topics=None)])
        (group_offsets,) = (await self._ask(request, OffsetFetchResponse, 8)).groups
        partitions = (partition for topic in group_offsets.topics for partition in topic.partitions)
        return next((each.committed_offset for each in partitions if each.partition_index == 0), None)

    async def _ask[R: Response](self, request: Request, expect: type[R], version: int) -> R:
        while (answer := await self._link.ask(request, expect, version)) is None:
            continue
        assert not error_of(answer), f"{type(request).__name__}: {error_of(answer).name}"
        return answer


class LinkIncidents:
    def __init__(
        self,
        source: SimulatedCluster,
        copy: SimulatedCluster,
        at_source: ClientLinks,
        at_copy: ClientLinks,
        rng: random.Random,
    ) -> None:
        self._source, self._copy, self._at_source, self._at_copy, self._rng = source, copy, at_source, at_copy, rng
        self._runtime = source.world.driver.runtime

    async def elect_uncleanly(self) -> None:
        """Forces an unclean election, so that the source loses records that the copy has. Needs two replicas."""
        await self._write()
        await asyncio.sleep(2)
        leader, follower = replicas_of(self._source, 0)
        follower.kill()
        await asyncio.sleep(15)
        leader.kill()
        follower.restart()
        await asyncio.sleep(20)
        leader.restart()

    async def expire_records(self) -> None:
        """Deletes records on the source while the link is paused, and checks that an event reports their offsets."""
        await order_until_done(self._copy, "alter", settings={"paused": "true"})
        await asyncio.sleep(3)
        _, begin = await eventually("the copy's end", lambda: log_bounds(self._at_copy, TOPIC, 0))
        await self._write()
        end = await self._write()
        await eventually("deleted records", lambda: delete_records(self._at_source, 0, end))
        if self._rng.random() < 0.5:
            await self._write()
        await order_until_done(self._copy, "alter", settings={"paused": None})
        named = f"offsets {begin} to {end - 1} are missing"
        await eventually(f"the event '{named}'", self._gap_events, lambda found: any(named in each for each in found))

    async def move_group(self) -> None:
        """Checks that a moved group resumes at its source offset, and then keeps its own offset, even a lower one."""
        source_group, copy_group = MovingGroup(self._at_source), MovingGroup(self._at_copy)
        await source_group.commit(0)
        await eventually("a copied offset", copy_group.offset, lambda found: found == 0)
        end = await self._write()
        await source_group.commit(end)
        await copy_group.beat(0)
        assert await copy_group.offset() == end, f"the group begins at offset {await copy_group.offset()}, not at {end}"
        await copy_group.commit(end - 1)
        await asyncio.sleep(self._rng.uniform(0, 6))
        await copy_group.beat(-1)
        await asyncio.sleep(THREE_POLLS_SECONDS)
        assert await copy_group.offset() == end - 1, "the source's offset has replaced that of the group's member"

    async def recreate_topic(self, partitions: int) -> None:
        """Recreates the source topic, and checks that its mirror stays unchanged until it is refreshed."""
        before = await eventually("the copy's offsets", lambda: log_bounds(self._at_copy, TOPIC, 0))
        request = DeleteTopicsRequest(topics=[DeleteTopicState(name=TOPIC)], topic_names=[TOPIC], timeout_ms=2000)
        await (await self._at_source.any()).request(request, expect=DeleteTopicsResponse)
        await create(self._at_source, partitions=partitions, replicas=3, min_isr=1)
        await self._write()
        await asyncio.sleep(THREE_POLLS_SECONDS)
        assert (await order_until_done(self._copy, "describe"))["topics"][TOPIC], "the mirror has not stopped"
        await eventually("the same copy", lambda: log_bounds(self._at_copy, TOPIC, 0), lambda found: found == before)
        await order_until_done(self._copy, "refresh", topics=[TOPIC])

    async def lose_source(self) -> None:
        """Checks that a failover unblocks read_committed consumers if the source is lost with an open transaction.

        A node of the copy is killed during the failover.
        """
        names = [member.name for member in self._source.members.values()]
        writer = TransactionWriter(self._runtime, names, "cashier", timeout_ms=600_000)
        await writer.start()
        first = await writer.write(0, b"never committed")
        await eventually("a copy", lambda: log_bounds(self._at_copy, TOPIC, 0), lambda found: found[1] > first)
        self._source.stop()
        victim = self._rng.choice(self._copy.up)
        self._copy.world.at(self._copy.world.now + self._rng.expovariate(20), victim.kill)
        await order_until_done(self._copy, "failover", topics=[TOPIC], plan=False)
        end = await eventually("a written record", lambda: send(self._at_copy, 0, self._runtime.clock.wall_ms()))
        await eventually(
            f"the last stable offset {end}",
            lambda: log_bounds(self._at_copy, TOPIC, 0, committed=True),
            lambda found: found[1] == end,
        )

    async def _write(self) -> int:
        """Produces one record to the source, and returns the offset after it."""
        return await eventually("a written record", lambda: send(self._at_source, 0, self._runtime.clock.wall_ms()))

    async def _gap_events(self) -> list[str]:
        _, end = await log_bounds(self._at_copy, _EVENTS, 0)
        batches = await stored_batches(self._at_copy, 0, end, topic=_EVENTS)
        events: list[Any] = [
            json.loads(bytes(each.value or b"")) for one in batches for each in records_of(one.content)
        ]
        return [each["reason"] for each in events if each["kind"] == "mirror-gap"]
