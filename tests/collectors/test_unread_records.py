"""A group that has read all records has no lag in seconds, although transaction markers follow."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.collectors.groups import UnreadPart, UnreadRecords
from sprawl.wire.client import ClientError
from sprawl_protocol.messages import FetchableTopicResponse, FetchResponse, PartitionData
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

MARKER = bytes(build_marker(TransactionMarker(commit=True, coordinator_epoch=0), 7, 0, 1000))
RECORD = bytes(build_batch([Record(0, 1000, None, b"x", [])]))
PART = UnreadPart("orders", 0, 0, 1)


class Leader:
    """Another node, which leads the partition."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.asked = 0
        self.silent = False

    async def ask(self, *_: object, **__: object) -> FetchResponse:
        self.asked += 1
        if self.silent:
            raise ClientError("no answer")
        partition = PartitionData(partition_index=0, records=self.data)
        return FetchResponse(responses=[FetchableTopicResponse(topic="orders", partitions=[partition])])


def records_at(leader: Leader) -> UnreadRecords:
    topic = SimpleNamespace(id=None, partitions=[SimpleNamespace(leader=2)])
    image: Any = SimpleNamespace(topics={"orders": topic})
    dependencies: Any = SimpleNamespace(quorum=SimpleNamespace(image=image), ask=leader.ask)
    return UnreadRecords(lambda *_: None, dependencies)


@pytest.mark.parametrize(("data", "times"), [(MARKER, {PART: None}), (RECORD, {PART: 1000}), (b"", {})])
async def test_the_next_record_tells_its_time_and_markers_have_none(data: bytes, times: dict[UnreadPart, Any]) -> None:
    leader = Leader(data)
    unread = records_at(leader)
    for _ in range(2):
        assert await unread.times([PART]) == times
    assert leader.asked == (1 if times else 2), "an idle partition is read once"


async def test_records_behind_a_marker_are_something_to_read() -> None:
    part = PART._replace(end=2)
    assert await records_at(Leader(MARKER)).times([part]) == {}
    assert await records_at(Leader(MARKER + RECORD)).times([part]) == {part: 1000}


async def test_a_leader_that_does_not_answer_is_asked_again() -> None:
    leader = Leader(MARKER)
    leader.silent = True
    unread = records_at(leader)
    assert await unread.times([PART]) == {}
    leader.silent = False
    assert await unread.times([PART]) == {PART: None}
