"""Share groups with `sprawl.routing=any`: a member asks one node for the records of two leaders."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, cast
from uuid import UUID

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ConnectionLostError
from sprawl.base.wire.dispatch import ConnectionState, Handler, RequestContext
from sprawl.base.wire.memory import ResponseMemory
from sprawl.broker.any_node.shares import AnyNodeShares
from sprawl.broker.routing.isolation import Isolation
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from tests.broker.groups.fakes import FakeClock
from tests.broker.handlers.access_world import filled
from tests.broker.handlers.sharing import ACCEPT, LONG_MS, Shared, produce, shared
from tests.broker.share.states import TOPIC

LINK = 1000
"""Connections of the first node to the second one have this number and more."""


class Links:
    """Partition n is led by node n. The member is connected to node 0."""

    node_id = 0
    clock = FakeClock()
    isolation = Isolation()

    def __init__(self, nodes: Mapping[int, Shared]) -> None:
        self._nodes = nodes
        self.connection = ConnectionState("", ANONYMOUS, "PLAINTEXT", LINK)
        """The connection to node 1 for this client."""
        self.lost = False

    def leader_of(self, name: str, topic_id: UUID, index: int) -> int:
        return index

    async def ask(self, node: int, handler: Handler, context: RequestContext, request: Any, timeout: float) -> Any:
        if node == self.node_id:
            return await cast(Any, handler(context, request))
        if self.lost:
            raise ConnectionLostError("node 1 is gone")
        there = self._nodes[node].handlers
        other: Any = there.share_fetch if isinstance(request, ShareFetchRequest) else there.share_acknowledge
        inside = replace(self.connection.new_context(2, "client"), is_forwarded=True)
        return await other(inside, request)


class Member:
    def __init__(self, links: Links, node: Shared) -> None:
        self.memory = ResponseMemory(1 << 24)
        self._shares = AnyNodeShares(node.handlers, cast(Any, links), self.memory)
        self.context = RequestContext(2, "client", "", ANONYMOUS, "PLAINTEXT", 1)
        self.epoch = 0

    def _request(self, kind: type[Any], acks: Mapping[int, tuple[int, int, int]], **fields: Any) -> Any:
        batches = {
            index: [{"first_offset": first, "last_offset": last, "acknowledge_types": [how]}]
            for index, (first, last, how) in acks.items()
        }
        asked = range(2) if kind is ShareFetchRequest else batches
        partitions = [{"partition_index": at, "acknowledgement_batches": batches.get(at, [])} for at in asked]
        topics = [{"topic_id": TOPIC, "partitions": partitions}]
        given = {"group_id": "g", "member_id": "m", "share_session_epoch": self.epoch, "topics": topics, **fields}
        return filled(kind, given)

    async def fetch(self, acks: Mapping[int, tuple[int, int, int]] | None = None, **fields: Any) -> dict[int, Any]:
        """Returns what each partition answered."""
        limits = {"max_wait_ms": 0, "max_bytes": 1 << 20, "max_records": 500, "batch_size": 500, **fields}
        response: ShareFetchResponse = await self._shares.share_fetch(
            self.context, self._request(ShareFetchRequest, acks or {}, **limits)
        )
        assert not response.error_code, response.error_message
        self.epoch += 1
        return {each.partition_index: each for topic in response.responses for each in topic.partitions}

    async def acknowledge(
        self, acks: Mapping[int, tuple[int, int, int]], epoch: int | None = None
    ) -> dict[int, ErrorCode]:
        fields = {} if epoch is None else {"share_session_epoch": epoch}
        response: ShareAcknowledgeResponse = await self._shares.share_acknowledge(
            self.context, self._request(ShareAcknowledgeRequest, acks, **fields)
        )
        assert not response.error_code, response.error_message
        self.epoch += 1
        return {each.partition_index: ErrorCode(each.error_code) for t in response.responses for each in t.partitions}


@asynccontextmanager
async def two_nodes(directory: Path) -> AsyncIterator[tuple[Shared, Shared, Links]]:
    async with shared(directory / "0") as first, shared(directory / "1") as second:
        assert await second.states.client.initialize("g", 1, {(TOPIC, 1): 0}) == {(TOPIC, 1): None}
        yield first, second, Links({0: first, 1: second})


def offsets(answers: Mapping[int, Any]) -> dict[int, list[tuple[int, int]]]:
    return {
        index: [(each.first_offset, each.last_offset) for each in answer.acquired_records]
        for index, answer in sorted(answers.items())
        if answer.acquired_records
    }


async def test_records_of_all_leaders_come_through_one_node_and_are_acknowledged_there(tmp_path: Path) -> None:
    async with two_nodes(tmp_path) as (first, second, links):
        await produce(first.led, 2)
        await produce(second.led, 3)
        member = Member(links, first)
        assert offsets(await member.fetch()) == {0: [(0, 1)], 1: [(0, 2)]}
        answers = await member.fetch({0: (0, 1, ACCEPT), 1: (0, 1, ACCEPT)})
        assert [each.acknowledge_error_code for each in answers.values()] == [0, 0]
        assert await member.acknowledge({1: (2, 2, ACCEPT)}) == {1: ErrorCode.NONE}
        assert await member.acknowledge({1: (2, 2, ACCEPT)}) == {1: ErrorCode.INVALID_RECORD_STATE}


async def test_a_member_never_gets_more_records_than_it_asked_for(tmp_path: Path) -> None:
    async with two_nodes(tmp_path) as (first, second, links):
        await produce(first.led, 2)
        await produce(second.led, 2)
        member, got = Member(links, first), 0
        while got < 4:
            found = offsets(await member.fetch(max_records=1, share_acquire_mode=1, max_wait_ms=LONG_MS))
            assert sum(last - begin + 1 for each in found.values() for begin, last in each) == 1
            got += 1


async def test_a_fetch_waits_for_the_other_leader(tmp_path: Path) -> None:
    async with two_nodes(tmp_path) as (first, second, links):
        waiting = asyncio.create_task(Member(links, first).fetch(max_wait_ms=LONG_MS))
        await asyncio.sleep(0.01)
        await produce(second.led, 1)
        assert offsets(await waiting) == {1: [(0, 0)]}


async def test_all_leaders_release_records_when_the_session_or_the_connection_ends(tmp_path: Path) -> None:
    async with two_nodes(tmp_path) as (first, second, links):
        await produce(first.led, 1)
        await produce(second.led, 1)
        member = Member(links, first)
        await member.fetch()
        assert (first.partitions.locked_records(), second.partitions.locked_records()) == (1, 1)
        await member.acknowledge({}, epoch=-1)
        assert (first.partitions.locked_records(), second.partitions.locked_records()) == (0, 0)

        member = Member(links, first)
        await member.fetch()
        for callback in links.connection.at_close or ():  # the first node ends it with that of the client
            callback()
        assert (first.partitions.locked_records(), second.partitions.locked_records()) == (1, 0)


async def test_a_leader_that_does_not_answer_leaves_the_others_at_work(tmp_path: Path) -> None:
    async with two_nodes(tmp_path) as (first, second, links):
        await produce(first.led, 1)
        await produce(second.led, 1)
        member = Member(links, first)
        await member.fetch()
        links.lost = True
        found = await member.acknowledge({0: (0, 0, ACCEPT), 1: (0, 0, ACCEPT)})
        assert found == {0: ErrorCode.NONE, 1: ErrorCode.REQUEST_TIMED_OUT}


async def test_a_member_that_disconnects_releases_its_reserved_memory(tmp_path: Path) -> None:
    async with two_nodes(tmp_path) as (first, _, links):
        member = Member(links, first)
        fetching = asyncio.create_task(member.fetch(max_wait_ms=LONG_MS))
        while member.memory.is_idle and not fetching.done():
            await asyncio.sleep(0)

        fetching.cancel()
        await asyncio.wait([fetching])
        assert fetching.cancelled()
        assert member.memory.is_idle
