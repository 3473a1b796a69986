"""OffsetCommit, OffsetFetch, OffsetDelete in every version, over real bytes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.runtime.real.runtime import RealClock
from sprawl.base.security.access import Operation
from sprawl.broker.handlers.offsets import OffsetHandlers
from sprawl.broker.handlers.served_by import CommittedOffsets
from sprawl.broker.routing.isolation import Isolation
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetDeleteRequest,
    OffsetDeleteRequestTopic,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    PartitionIndex,
)
from tests.broker.groups.fakes import GROUP, Coordinating, FakeLog, on_virtual_time
from tests.broker.handlers.offset_handlers import NAMES, STRANGE, T, U, fetch, handlers_of
from tests.broker.handlers.wired import Denying, FakeImage, FakeTopic, call_handler, versions_of


def commit_request(
    version: int, topic: UUID = T, partition: int = 0, offset: int = 42, metadata: str | None = "note", **fields: Any
) -> OffsetCommitRequest:
    by_id = version >= 10
    return OffsetCommitRequest(
        group_id=fields.pop("group_id", GROUP),
        topics=[
            OffsetCommitRequestTopic(
                name="" if by_id else NAMES[topic],
                topic_id=topic if by_id else UUID(int=0),
                partitions=[
                    OffsetCommitRequestPartition(
                        partition_index=partition,
                        committed_offset=offset,
                        committed_leader_epoch=3 if version >= 6 else -1,
                        committed_metadata=metadata,
                    )
                ],
            )
        ],
        **fields,
    )


async def commit(handlers: OffsetHandlers, version: int, *args: Any, **fields: Any) -> int:
    answer = await call_handler(handlers.offset_commit, commit_request(version, *args, **fields), version)
    ((partition,),) = [topic.partitions for topic in answer.topics]
    return int(partition.error_code)


@pytest.mark.parametrize("version", versions_of(OffsetCommitRequest))
@on_virtual_time
async def test_offsets_are_committed_in_every_version(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        assert await commit(handlers, version) == ErrorCode.NONE
        assert await fetch(handlers, 9) == (ErrorCode.NONE, {"t": [(0, 42, ErrorCode.NONE)]})
        offsets = await it.coordinator.offsets(GROUP, stable=False)
        found = offsets.get("t", 0)
        assert found is not None
        assert (found.metadata, found.leader_epoch, found.topic_id) == ("note", 3 if version >= 6 else -1, T)


@pytest.mark.parametrize("version", versions_of(OffsetFetchRequest))
@on_virtual_time
async def test_offsets_are_fetched_in_every_version(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        await commit(handlers, 9)
        assert await fetch(handlers, version) == (ErrorCode.NONE, {"t": [(0, 42, ErrorCode.NONE)]})
        assert await fetch(handlers, version, partition=2) == (ErrorCode.NONE, {"t": [(2, -1, ErrorCode.NONE)]})
        if version >= 2:
            assert await fetch(handlers, version, topic=None) == (ErrorCode.NONE, {"t": [(0, 42, ErrorCode.NONE)]})
        if version >= 7:
            stable = await fetch(handlers, version, require_stable=True)
            assert stable == (ErrorCode.NONE, {"t": [(0, 42, ErrorCode.NONE)]})


@pytest.mark.parametrize("version", [2, 7, 8, 9])
@on_virtual_time
async def test_offset_fetch_is_retriable_while_the_coordinator_is_unknown(version: int) -> None:
    async with Coordinating() as it:
        it.led.resign(0)
        told = handlers_of(it)
        coordinates: Any = SimpleNamespace(
            node_id=1, any_node=False, coordinator_of=lambda *_: 1, isolation=Isolation(), clock=RealClock()
        )
        told.offset_fetch = CommittedOffsets().route(told.offset_fetch, coordinates)  # type: ignore[method-assign]
        assert await fetch(told, version) == (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, {})


@pytest.mark.parametrize("version", versions_of(OffsetFetchRequest))
@on_virtual_time
async def test_offset_fetch_returns_minus_one_without_a_commit(version: int) -> None:
    async with Coordinating() as it:
        assert await fetch(handlers_of(it), version) == (ErrorCode.NONE, {"t": [(0, -1, ErrorCode.NONE)]})


@pytest.mark.parametrize("version", versions_of(OffsetFetchRequest))
@on_virtual_time
async def test_offset_fetch_from_wrong_coordinator_returns_error_of_its_version(version: int) -> None:
    async with Coordinating() as it:
        it.led.resign(0)
        answer = await fetch(handlers_of(it), version)
        if version >= 2:
            assert answer == (ErrorCode.NOT_COORDINATOR, {})
        else:
            assert answer[1] == {"t": [(0, -1, ErrorCode.NOT_COORDINATOR)]}


@on_virtual_time
async def test_offset_fetch_returns_a_result_for_each_group() -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it, Denying({(Operation.DESCRIBE, "secret")}))
        await commit(handlers, 9)
        groups = [OffsetFetchRequestGroup(group_id=each) for each in (GROUP, "other", "secret")]
        for group in groups:
            group.topics = None
        answer = await call_handler(handlers.offset_fetch, OffsetFetchRequest(groups=groups), 9)
        assert [(each.group_id, each.error_code, len(each.topics)) for each in answer.groups] == [
            (GROUP, ErrorCode.NONE, 1),
            ("other", ErrorCode.NONE, 0),
            ("secret", ErrorCode.GROUP_AUTHORIZATION_FAILED, 0),
        ]


@on_virtual_time
async def test_offset_apis_handle_unknown_topics_and_partitions() -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        assert await commit(handlers, 9, STRANGE) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await commit(handlers, 10, STRANGE) == ErrorCode.UNKNOWN_TOPIC_ID
        for version in (9, 10):
            assert await commit(handlers, version, T, 3) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            assert await commit(handlers, version, T, -1) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await fetch(handlers, 10, STRANGE) == (
            ErrorCode.NONE,
            {"strange": [(0, -1, ErrorCode.UNKNOWN_TOPIC_ID)]},
        )
        assert await fetch(handlers, 9, STRANGE) == (ErrorCode.NONE, {"strange": [(0, -1, ErrorCode.NONE)]})
        assert it.coordinator.list_groups()[0] == [], "nothing was committed, so there is no group"


@on_virtual_time
async def test_recreated_topic_has_no_committed_offsets() -> None:
    async with Coordinating() as it:
        await commit(handlers_of(it), 9)
        anew = handlers_of(it, image=FakeImage(FakeTopic("t", U, (0, 1, 2))))
        assert await fetch(anew, 9) == (ErrorCode.NONE, {"t": [(0, -1, ErrorCode.NONE)]})
        assert await fetch(anew, 9, topic=None) == (ErrorCode.NONE, {})


@on_virtual_time
async def test_oversized_offset_metadata_fails_only_its_partition() -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        request = commit_request(9, metadata="x" * 4097)
        request.topics[0].partitions.append(OffsetCommitRequestPartition(partition_index=1, committed_offset=5))
        answer = await call_handler(handlers.offset_commit, request, 9)
        assert [each.error_code for each in answer.topics[0].partitions] == [
            ErrorCode.OFFSET_METADATA_TOO_LARGE,
            ErrorCode.NONE,
        ]
        assert await it.committed(partition=1) == 5
        assert await commit(handlers, 9, metadata="x" * 4096) == ErrorCode.NONE
        assert await commit(handlers, 9, metadata=None) == ErrorCode.NONE


@pytest.mark.parametrize("version", versions_of(OffsetCommitRequest))
@on_virtual_time
async def test_offset_commit_validates_member_id_and_generation(version: int) -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        joined = await it.stable()
        whose = {"member_id": joined.member_id, "generation_id_or_member_epoch": joined.generation}
        assert await commit(handlers, version, **whose) == ErrorCode.NONE
        assert await commit(handlers, version) == ErrorCode.UNKNOWN_MEMBER_ID
        whose["generation_id_or_member_epoch"] = 9
        assert await commit(handlers, version, **whose) == ErrorCode.ILLEGAL_GENERATION
        missing = ErrorCode.GROUP_ID_NOT_FOUND if version >= 9 else ErrorCode.ILLEGAL_GENERATION
        assert await commit(handlers, version, group_id="nowhere", **whose) == missing


@on_virtual_time
async def test_a_retention_chosen_by_the_client_is_kept_over_a_restart() -> None:
    log = FakeLog()
    async with Coordinating(log) as it:
        assert await commit(handlers_of(it), 4, retention_time_ms=60_000) == ErrorCode.NONE
    async with Coordinating(log) as it:
        found = (await it.coordinator.offsets(GROUP, stable=False)).get("t", 0)
        assert found is not None and found.expires_ms == found.committed_ms + 60_000
        assert await commit(handlers_of(it), 4, retention_time_ms=2**63 - 1) == ErrorCode.NONE, "forever"


@on_virtual_time
async def test_offsets_are_deleted() -> None:
    async with Coordinating() as it:
        handlers = handlers_of(it)
        await commit(handlers, 9)
        request = OffsetDeleteRequest(
            group_id=GROUP,
            topics=[
                OffsetDeleteRequestTopic(
                    name="t", partitions=[PartitionIndex(partition_index=each) for each in (0, 1, 7)]
                ),
                OffsetDeleteRequestTopic(name="strange", partitions=[PartitionIndex(partition_index=0)]),
            ],
        )
        answer = await call_handler(handlers.offset_delete, request, 0)
        assert answer.error_code == ErrorCode.NONE
        assert [[each.error_code for each in topic.partitions] for topic in answer.topics] == [
            [ErrorCode.NONE, ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
            [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
        ]
        assert await it.committed() is None
        request.group_id = "nowhere"
        assert (await call_handler(handlers.offset_delete, request, 0)).error_code == ErrorCode.GROUP_ID_NOT_FOUND


@on_virtual_time
async def test_offset_apis_require_group_and_topic_acls() -> None:
    async with Coordinating() as it:
        await commit(handlers_of(it), 9)
        no_group = handlers_of(
            it, Denying({(each, GROUP) for each in (Operation.READ, Operation.DESCRIBE, Operation.DELETE)})
        )
        assert await commit(no_group, 9) == ErrorCode.GROUP_AUTHORIZATION_FAILED
        assert await fetch(no_group, 9) == (ErrorCode.GROUP_AUTHORIZATION_FAILED, {})
        assert (await fetch(no_group, 1))[1] == {"t": [(0, -1, ErrorCode.GROUP_AUTHORIZATION_FAILED)]}
        deleted = await call_handler(no_group.offset_delete, OffsetDeleteRequest(group_id=GROUP), 0)
        assert deleted.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED
        no_topic = handlers_of(it, Denying({(Operation.READ, "t"), (Operation.DESCRIBE, "t")}))
        for version in (9, 10):
            assert await commit(no_topic, version) == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            asked = await fetch(no_topic, version)
            assert asked == (ErrorCode.NONE, {"t": [(0, -1, ErrorCode.TOPIC_AUTHORIZATION_FAILED)]})
            assert await fetch(no_topic, version, topic=None) == (ErrorCode.NONE, {})
