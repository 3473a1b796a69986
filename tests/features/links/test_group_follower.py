"""Groups of a source, copied one by one."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from uuid import UUID

from sprawl.base.runtime.real import RealRuntime
from sprawl.broker.groups.offsets import GroupOffsets
from sprawl.cluster.metadata.image import StoredSettings
from sprawl.features.links.group_follower import GroupFollower
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)


class Source:
    """Has two groups, each with one committed offset."""

    settings = SimpleNamespace(follows_group=lambda group: True, writes="refuse")

    async def brokers(self) -> list[int]:
        return [1]

    async def version_of(self, request: Any, broker: int) -> int:
        return 9

    async def ask(self, request: Any, expect: Any, broker: int, **_: Any) -> Any:
        if isinstance(request, ListGroupsRequest):
            return ListGroupsResponse(
                groups=[ListedGroup(group_id=each, group_state="Empty") for each in ("jobs", "reports")]
            )
        committed = OffsetFetchResponsePartitions(partition_index=0, committed_offset=5)
        topic = OffsetFetchResponseTopics(name="orders", partitions=[committed])
        return OffsetFetchResponse(
            groups=[OffsetFetchResponseGroup(group_id=each.group_id, topics=[topic]) for each in request.groups]
        )


async def test_a_group_that_cannot_be_copied_holds_up_no_other() -> None:
    copied = asyncio.Event()

    class Coordinator:
        def listing_of(self, group: str) -> None:
            return None

        def iter_groups(self) -> Any:
            return iter(()), ErrorCode.NONE

        async def offsets(self, group: str, *, stable: bool) -> GroupOffsets:
            return GroupOffsets()

        async def commit(self, group: str, *_: Any) -> None:
            if group == "jobs":
                raise ApiError(ErrorCode.GROUP_ID_NOT_FOUND, "it is a share group here")
            copied.set()

    async def ends(asked: Any) -> dict[tuple[str, int], int]:
        return {("orders", 0): 9}

    services: Any = SimpleNamespace(
        node_id=1,
        coordinator=Coordinator(),
        topic=SimpleNamespace(partition_count=lambda: 1, leader_of=lambda group: 1),
        ends=ends,
        image=lambda: SimpleNamespace(
            config=lambda kind, name: StoredSettings({"sprawl.link": "old"}),
            topics={"orders": SimpleNamespace(id=UUID(int=7))},
        ),
        clock=RealRuntime().clock,
    )
    source: Any = Source()
    follower = GroupFollower("old", source, services)
    running = asyncio.create_task(follower.run())
    async with asyncio.timeout(4):
        await copied.wait()
    await asyncio.sleep(0)
    running.cancel()
    assert "jobs" in follower.problem
