"""Fetch error codes for out-of-range offsets, uncertain leadership and storage errors."""

from __future__ import annotations

import random
from typing import Any
from uuid import UUID

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import AllowAll, Principal
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from tests.broker.handlers.fetching import Router
from tests.broker.partitions.building import partition, woken
from tests.unguarded import fetch_handlers


class Refusing:
    """A router whose partitions all fail in the same way."""

    def __init__(self, code: ErrorCode) -> None:
        self.code = code

    def name_to_authorize(self, name: str, topic_id: UUID) -> str:
        return name

    def find(self, *_: Any, **__: Any) -> Any:
        raise ApiError(self.code)

    replica = find


async def verdict(failure: ErrorCode, version: int = 11) -> int:
    return await verdict_by(Refusing(failure), version)


async def verdict_by(router: Any, version: int = 11) -> int:
    sessions = FetchSessions(10, 60.0, random.Random(1))
    handlers = fetch_handlers(router, sessions, AllowAll(), RealRuntime().clock, 1 << 20)
    wanted = FetchPartition(partition=0, fetch_offset=100, partition_max_bytes=1000)
    request = FetchRequest(max_bytes=1000, session_epoch=-1, topics=[FetchTopic(topic="orders", partitions=[wanted])])
    context = RequestContext(version, "test", "", Principal("User", "one"), "PLAINTEXT", 0)
    answer = await response_of(handlers.fetch(context, request))
    assert isinstance(answer, FetchResponse)
    return answer.responses[0].partitions[0].error_code


async def test_leader_without_a_lease_returns_not_leader_instead_of_offset_out_of_range(tmp_path):
    async with woken(tmp_path) as (led, lease):
        assert await verdict_by(Router([led])) == ErrorCode.NOT_LEADER_OR_FOLLOWER
        lease.renew()
        assert await verdict_by(Router([led])) == ErrorCode.OFFSET_OUT_OF_RANGE


async def test_leader_in_handover_returns_not_leader_instead_of_offset_out_of_range(tmp_path):
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        assert await verdict_by(Router([led])) == ErrorCode.OFFSET_OUT_OF_RANGE
        led.replica.hand_over(hold_seconds=1)
        assert await verdict_by(Router([led])) == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_storage_error_maps_to_not_leader_before_fetch_v6() -> None:
    assert await verdict(ErrorCode.KAFKA_STORAGE_ERROR, 5) == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert await verdict(ErrorCode.KAFKA_STORAGE_ERROR, 6) == ErrorCode.KAFKA_STORAGE_ERROR
