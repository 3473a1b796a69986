"""Heartbeats, descriptions and offsets of share groups, by Kafka's requests, over coordinators in memory."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.share_groups import ShareGroupHandlers
from sprawl.broker.share.partition_state import SharePartitionKey, StateUpdate
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    AlterShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest,
)
from tests.broker.groups.consumer.members import image_of
from tests.broker.groups.fakes import GROUP, Coordinating, on_virtual_time
from tests.broker.handlers.access_world import filled
from tests.broker.share.states import ShareStates

IMAGE = replace(image_of({"t": 2}), features={"share.version": 1})
TOPIC = IMAGE.topics["t"].id
END = 10
"""Log end of every partition."""


class Asked:
    """A group coordinator and a share coordinator, asked by handlers."""

    def __init__(self, groups: Coordinating, states: ShareStates) -> None:
        self._groups = groups
        self.states = states
        self._handlers = ShareGroupHandlers(
            groups.coordinator, states.client, self._log_ends, lambda: groups.image, AllowAll()
        ).routes()

    def follow(self, image: MetadataImage) -> None:
        self._groups.image = image

    @staticmethod
    async def _log_ends(partitions: Iterable[tuple[str, int]]) -> Mapping[tuple[str, int], int]:
        return dict.fromkeys(partitions, END)

    async def ask(self, kind: type[Request], **fields: Any) -> Any:
        request = filled(kind, fields)
        context = RequestContext(kind.MAX_VERSION, "client", "", ANONYMOUS, "PLAINTEXT", 1)
        answer: Any = self._handlers[kind.API_KEY](context, request)
        return await answer if hasattr(answer, "__await__") else answer

    async def beat(self, epoch: int, topics: list[str] | None = None) -> Any:
        return await self.ask(
            ShareGroupHeartbeatRequest,
            group_id=GROUP,
            member_id="m1",
            member_epoch=epoch,
            subscribed_topic_names=topics,
        )

    async def offsets(self) -> dict[int, tuple[int, int]]:
        """Returns start offset and lag by partition."""
        answer = await self.ask(DescribeShareGroupOffsetsRequest, groups=[{"group_id": GROUP, "topics": None}])
        return {
            each.partition_index: (each.start_offset, each.lag)
            for topic in answer.groups[0].topics
            for each in topic.partitions
        }


@asynccontextmanager
async def asked() -> AsyncIterator[Asked]:
    async with ShareStates() as states, Coordinating(states=states.client) as groups:
        groups.image = states.image = IMAGE
        yield Asked(groups, states)


@on_virtual_time
async def test_a_member_gets_its_partitions_and_is_described() -> None:
    async with asked() as it:
        answer = await it.beat(0, ["t"])
        assert not answer.error_code, answer.error_message
        assert [(each.topic_id, each.partitions) for each in answer.assignment.topic_partitions] == [(TOPIC, [0, 1])]
        assert (await it.beat(answer.member_epoch)).assignment is None

        (group,) = (await it.ask(ShareGroupDescribeRequest, group_ids=[GROUP])).groups
        assert (group.group_state, group.assignor_name) == ("Stable", "simple")
        (member,) = group.members
        assert member.subscribed_topic_names == ["t"]
        assert [each.topic_name for each in member.assignment.topic_partitions] == ["t"]


@on_virtual_time
async def test_offsets_are_listed_set_and_deleted() -> None:
    async with asked() as it:
        await it.beat(0, ["t"])
        assert await it.offsets() == {0: (-1, -1), 1: (-1, -1)}, "members have read nothing yet"
        await it.beat(-1)
        wanted = {"topic_name": "t", "partitions": [{"partition_index": 0, "start_offset": 4}, {"partition_index": 7}]}
        altered = await it.ask(AlterShareGroupOffsetsRequest, group_id=GROUP, topics=[wanted])
        codes = [each.error_code for each in altered.responses[0].partitions]
        assert codes == [ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
        assert await it.offsets() == {0: (4, END - 4), 1: (-1, -1)}

        names = [{"topic_name": "t"}, {"topic_name": "missing"}]
        deleted = await it.ask(DeleteShareGroupOffsetsRequest, group_id=GROUP, topics=names)
        codes = [each.error_code for each in deleted.responses]
        assert codes == [ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
        assert await it.offsets() == {}


@on_virtual_time
async def test_a_partition_has_no_start_offset_until_a_member_has_finished_a_record() -> None:
    async with asked() as it:
        await it.beat(0, ["t"])
        key = SharePartitionKey(GROUP, TOPIC, 0)
        epoch = (await it.states.client.read(key, 1)).state_epoch
        await it.states.client.write(key, epoch, StateUpdate(1, 3))
        assert (await it.offsets())[0] == (-1, -1), "the leader has only chosen where to begin"
        await it.states.client.write(key, epoch, StateUpdate(1, 3, finished_records=2))
        assert (await it.offsets())[0] == (3, END - 5)


@on_virtual_time
async def test_a_group_that_does_not_exist_has_no_offsets() -> None:
    """Kafka's tool asks so before it sets the first offsets of a group."""
    async with asked() as it:
        groups = [{"group_id": GROUP, "topics": None}, {"group_id": GROUP, "topics": [{"topic_name": "t"}]}]
        answer = await it.ask(DescribeShareGroupOffsetsRequest, groups=groups)
        assert [(each.error_code, len(each.topics)) for each in answer.groups] == [(0, 0), (0, 1)]


@on_virtual_time
async def test_share_group_apis_return_unsupported_version_if_the_feature_is_off() -> None:
    """A cluster that an older version made has the feature at level 0."""
    async with asked() as it:
        it.follow(replace(IMAGE, features={}))
        assert (await it.beat(0, ["t"])).error_code == ErrorCode.UNSUPPORTED_VERSION
        (group,) = (await it.ask(ShareGroupDescribeRequest, group_ids=[GROUP])).groups
        assert group.error_code == ErrorCode.UNSUPPORTED_VERSION
        altered = await it.ask(AlterShareGroupOffsetsRequest, group_id=GROUP)
        assert altered.error_code == ErrorCode.UNSUPPORTED_VERSION
