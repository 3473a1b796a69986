"""TxnOffsetCommit in every version, over real bytes, and the offsets that OffsetFetch then shows."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.runtime import Clock
from sprawl.base.security.access import Operation
from sprawl.broker.handlers.transactional_offsets import TransactionalOffsetHandlers
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    OffsetFetchRequest,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from tests.broker.groups.fakes import GROUP, Coordinating, on_virtual_time
from tests.broker.handlers.offset_handlers import IMAGE, NAMES, STRANGE, T, fetch
from tests.broker.handlers.offset_handlers import handlers_of as offset_handlers_of
from tests.broker.handlers.wired import Denying, call_handler, versions_of

VERSIONS = versions_of(TxnOffsetCommitRequest)


def handlers_of(it: Coordinating, denying: Denying | None = None) -> TransactionalOffsetHandlers:
    images = cast(Callable[[], MetadataImage], lambda: IMAGE)
    return TransactionalOffsetHandlers(it.coordinator, images, denying or Denying(), cast(Clock, it.runtime.clock))


async def commit(
    it: Coordinating,
    version: int,
    topic: UUID = T,
    partition: int = 0,
    denying: Denying | None = None,
    metadata: str = "note",
    **fields: Any,
) -> int:
    by_id = version >= 6
    asked = TxnOffsetCommitRequestTopic(
        name="" if by_id else NAMES[topic],
        topic_id=topic if by_id else UUID(int=0),
        partitions=[
            TxnOffsetCommitRequestPartition(partition_index=partition, committed_offset=42, committed_metadata=metadata)
        ],
    )
    request = TxnOffsetCommitRequest(
        transactional_id="id", group_id=GROUP, producer_id=1, producer_epoch=0, topics=[asked], **fields
    )
    answer = await call_handler(handlers_of(it, denying).txn_offset_commit, request, version)
    (answered,) = answer.topics
    assert (answered.topic_id if by_id else answered.name) == (topic if by_id else NAMES[topic])
    return int(answered.partitions[0].error_code)


@pytest.mark.parametrize("version", VERSIONS)
@on_virtual_time
async def test_offsets_are_committed_in_transactions_in_every_version(version: int) -> None:
    async with Coordinating() as it:
        handlers = offset_handlers_of(it)
        assert await commit(it, version) == ErrorCode.NONE
        assert await fetch(handlers, 9) == (ErrorCode.NONE, {"t": [(0, -1, ErrorCode.NONE)]})
        await it.end_transaction()
        assert await fetch(handlers, 9) == (ErrorCode.NONE, {"t": [(0, 42, ErrorCode.NONE)]})


@pytest.mark.parametrize("version", [each for each in versions_of(OffsetFetchRequest) if each >= 7])
@on_virtual_time
async def test_require_stable_returns_unstable_offset_commit_during_a_transaction(version: int) -> None:
    async with Coordinating() as it:
        handlers = offset_handlers_of(it)
        await it.commit(1)
        await commit(it, 5)
        unstable = (ErrorCode.NONE, {"t": [(0, -1, ErrorCode.UNSTABLE_OFFSET_COMMIT)]})
        assert await fetch(handlers, version, require_stable=True) == unstable
        assert await fetch(handlers, version, topic=None, require_stable=True) == unstable
        assert await fetch(handlers, version) == (ErrorCode.NONE, {"t": [(0, 1, ErrorCode.NONE)]})


@pytest.mark.parametrize("version", VERSIONS)
@on_virtual_time
async def test_txn_offset_commit_returns_version_specific_errors(version: int) -> None:
    async with Coordinating() as it:
        unknown = ErrorCode.UNKNOWN_TOPIC_ID if version >= 6 else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await commit(it, version, STRANGE) == unknown
        assert await commit(it, version, partition=7) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await commit(it, version, metadata="x" * 5000) == ErrorCode.OFFSET_METADATA_TOO_LARGE
        if version >= 3:
            missing = ErrorCode.GROUP_ID_NOT_FOUND if version >= 6 else ErrorCode.ILLEGAL_GENERATION
            assert await commit(it, version, member_id="m", generation_id_or_member_epoch=3) == missing
        it.led.lead(0, it.log.epoch + 1)
        loading = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if version >= 2 else ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert await commit(it, version) == loading


@on_virtual_time
async def test_txn_offset_commit_requires_transactional_id_group_and_topic_acls() -> None:
    async with Coordinating() as it:
        for operation, name, error in (
            (Operation.WRITE, "id", ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
            (Operation.READ, GROUP, ErrorCode.GROUP_AUTHORIZATION_FAILED),
        ):
            with pytest.raises(ApiError) as refused:
                await commit(it, 5, denying=Denying({(operation, name)}))
            assert refused.value.code is error
        denied = await commit(it, 5, denying=Denying({(Operation.READ, "t")}))
        assert denied == ErrorCode.TOPIC_AUTHORIZATION_FAILED
