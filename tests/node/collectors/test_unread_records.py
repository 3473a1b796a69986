"""The coordinator asks leaders little, and only about groups that are behind."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

from sprawl.base.contract.unread import NextRecord, UnreadFacts, UnreadQuery
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.node.collectors.unread_records import UnreadPart, UnreadRecords

PART = UnreadPart("orders", 0, 0)
RECORD = NextRecord(0, 1000, 0)


class Leader:
    """Another node, which leads the partition."""

    def __init__(self, record: NextRecord) -> None:
        self.record = record
        self.reads: list[int] = []
        self.questions = 0
        self.silent = False
        image: Any = SimpleNamespace(topics={"orders": SimpleNamespace(partitions=[SimpleNamespace(leader=2)])})
        self.unread = UnreadRecords(lambda: image, cast(NodeCalls, self))

    async def ask_node(self, _: int, __: object, query: UnreadQuery) -> list[UnreadFacts]:
        if self.silent:
            raise ClientError("no answer")
        reads = [question.read_from for question in query.questions]
        self.questions += len(reads)
        self.reads += [offset for offset in reads if offset is not None]
        return [UnreadFacts(10**6, next_record=None if at is None else self.record) for at in reads]

    async def next_record(self, end: int) -> NextRecord | None:
        facts = await self.unread.facts({PART: end}, 0.0)
        return facts[PART].next_record if facts else None


async def test_an_idle_partition_is_read_once() -> None:
    leader = Leader(RECORD)
    assert [await leader.next_record(5) for _ in range(3)] == [RECORD] * 3
    assert leader.reads == [0]


async def test_records_behind_a_marker_are_read_when_they_come() -> None:
    leader = Leader(NextRecord(1, None, 1))
    assert [await leader.next_record(1) for _ in range(2)] == [leader.record] * 2
    leader.record = NextRecord(1, 1000, 1)
    assert await leader.next_record(2) == leader.record
    assert leader.reads == [0, 1]


async def test_a_leader_that_does_not_answer_is_asked_again() -> None:
    leader = Leader(RECORD)
    leader.silent = True
    assert await leader.next_record(1) is None
    leader.silent = False
    assert await leader.next_record(1) == RECORD


async def test_many_groups_are_asked_about_in_turn() -> None:
    leader = Leader(RECORD)
    ends = {UnreadPart("orders", 0, offset): 1000 for offset in range(1000)}
    await leader.unread.facts(ends, 0.0)
    assert (leader.questions, len(leader.reads)) == (300, 50)
    for poll in range(1, 20):
        await leader.unread.facts(ends, poll * 10.0)
    assert sorted(leader.reads) == list(range(1000))


async def test_a_group_with_members_does_not_wait_behind_abandoned_ones() -> None:
    leader = Leader(RECORD)
    ends = {UnreadPart("orders", 0, offset): 1000 for offset in range(1000)}
    urgent = UnreadPart("orders", 0, 999)
    assert (await leader.unread.facts(ends, 0.0, {urgent}))[urgent].next_record == RECORD
