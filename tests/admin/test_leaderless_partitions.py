"""Commands on topics whose partitions have lost their leaders."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import pytest
from msgspec import to_builtins

from sprawl.admin.output import print_table
from sprawl.admin.session import Session
from sprawl.admin.shims import topics
from sprawl.operations.errors import ClusterRefusedError, NoAnswerError
from sprawl.operations.groups.groups import describe_group
from sprawl.operations.offsets import EARLIEST, offsets_at
from sprawl.operations.topics.topics import plan_delete, trim
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DeleteRecordsRequest,
    DescribeConfigsRequest,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribedGroup,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
    ListOffsetsTopicResponse,
    MetadataRequest,
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
    OffsetFetchRequest,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)


class HalfLed:
    """Broker 1 leads partition 0 of each topic, whose records are 5 to 11. Partition 1 of `orders` has no leader.

    The group `billing` has committed 7 in both partitions of `orders`, and in a topic that was deleted.
    """

    async def coordinator(self, _: str) -> int:
        return 1

    def version_of(self, request: Any) -> int:
        return request.MAX_VERSION

    async def ask(self, message: Any, _: type[Any], broker: int | None = None, *, version: int = 0) -> Any:
        match message:
            case MetadataRequest():
                assert message.topics is not None
                return MetadataResponse(topics=[topic(each.name or "") for each in message.topics])
            case DescribeConfigsRequest():
                return DescribeConfigsResponse(results=[DescribeConfigsResult()])
            case DescribeGroupsRequest():
                return DescribeGroupsResponse(groups=[DescribedGroup(group_id="billing", group_state="Empty")])
            case OffsetFetchRequest():
                parts = [OffsetFetchResponsePartitions(partition_index=at, committed_offset=7) for at in (0, 1)]
                committed = {"deleted": parts[:1], "orders": parts}
                topics = [OffsetFetchResponseTopics(name=name, partitions=some) for name, some in committed.items()]
                return OffsetFetchResponse(groups=[OffsetFetchResponseGroup(group_id="billing", topics=topics)])
        assert isinstance(message, ListOffsetsRequest)
        assert broker == 1
        return ListOffsetsResponse(topics=[offsets(each) for each in message.topics])


def topic(name: str) -> MetadataResponseTopic:
    if name == "deleted":
        return MetadataResponseTopic(name=name, error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    leaders = (1, -1) if name == "orders" else (1,)
    parts = [MetadataResponsePartition(partition_index=at, leader_id=leader) for at, leader in enumerate(leaders)]
    return MetadataResponseTopic(name=name, partitions=parts)


def offsets(asked: ListOffsetsTopic) -> ListOffsetsTopicResponse:
    ((index, timestamp),) = ((each.partition_index, each.timestamp) for each in asked.partitions)
    found = ListOffsetsPartitionResponse(partition_index=index, offset=5 if timestamp == EARLIEST else 12)
    return ListOffsetsTopicResponse(name=asked.name, partitions=[found])


def test_the_plan_of_a_deletion_counts_what_can_be_read() -> None:
    plan = asyncio.run(plan_delete(cast(Session, HalfLed()), ["orders"]))
    assert to_builtins(plan) == [{"name": "orders", "partitions": 2, "records": 7, "without_leader": 1}]


def test_a_topic_is_trimmed_as_far_as_it_has_leaders() -> None:
    plan = asyncio.run(trim(cast(Session, HalfLed()), "orders", None, 90, execute=False))
    assert to_builtins(plan) == [
        {"id": 0, "begins_at": 12, "deleted": 7, "kept": 0},
        {"id": 1, "begins_at": None, "deleted": None, "kept": None},
    ]


def test_the_plan_of_several_deletions_is_a_table(capsys: pytest.CaptureFixture[str]) -> None:
    print_table(to_builtins(asyncio.run(plan_delete(cast(Session, HalfLed()), ["people", "orders"]))))
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert rows == [
        ["NAME", "PARTITIONS", "RECORDS", "WITHOUT_LEADER"],
        ["people", "1", "7", "0"],
        ["orders", "2", "7", "1"],
    ]


def test_a_group_is_described_as_far_as_leaders_tell() -> None:
    found = asyncio.run(describe_group(cast(Session, HalfLed()), "billing"))
    assert [(each.id, each.committed, each.end, each.lag) for each in found.partitions] == [
        ("deleted-0", 7, None, None),
        ("orders-0", 7, 12, 5),
        ("orders-1", 7, None, None),
    ]


def test_offsets_are_printed_as_far_as_leaders_tell(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def meant(*_: object, **__: object) -> list[str]:
        return ["orders"]

    monkeypatch.setattr(topics, "meant", meant)
    monkeypatch.setattr(topics, "run", lambda target, work: asyncio.run(work(HalfLed())))
    topics.get_offsets(["--bootstrap-server", "a:1"])
    assert capsys.readouterr() == ("orders:0:12\n", "orders-1 has no leader, and was skipped\n")
    with pytest.raises(ClusterRefusedError, match="--partitions 7,8"):
        topics.get_offsets(["--bootstrap-server", "a:1", "--partitions", "7,8"])


def test_a_partition_that_cannot_be_read_leads_to_the_doctor() -> None:
    with pytest.raises(ClusterRefusedError, match="orders-1 has no leader; run `cluster doctor` to find the cause"):
        asyncio.run(offsets_at(cast(Session, HalfLed()), [("orders", 1)], EARLIEST))


def test_trim_past_the_log_end_is_rejected_in_the_plan() -> None:
    with pytest.raises(ClusterRefusedError) as raised:
        asyncio.run(trim(cast(Session, HalfLed()), "orders", 0, 13, execute=False))
    assert raised.value.code is ErrorCode.OFFSET_OUT_OF_RANGE


def test_failed_trim_prints_a_retry_that_spares_newer_records() -> None:
    class Unanswering(HalfLed):
        timeout_ms = 1000

        async def ask(self, message, *arguments, **options):
            if isinstance(message, DeleteRecordsRequest):
                raise NoAnswerError("broker 1 does not respond")
            return await super().ask(message, *arguments, **options)

    with pytest.raises(ClusterRefusedError) as raised:
        asyncio.run(trim(cast(Session, Unanswering()), "orders", None, None, execute=True))
    assert "topic trim orders --partition 0 --before 12 --yes" in str(raised.value)
    assert not raised.value.retriable
