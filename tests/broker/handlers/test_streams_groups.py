"""Heartbeats and descriptions of streams groups, by Kafka's requests, over a coordinator in memory."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import pytest

from sprawl.base.security.access import ANONYMOUS, AllowAll, Authorizer, Operation, Resource
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.streams_groups import StreamsGroupHandlers
from sprawl.cluster.controller.topic_changes import WantedTopic
from sprawl.cluster.metadata.image import TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest,
    StreamsGroupTopologyDescriptionUpdateRequest,
)
from tests.broker.groups.consumer.members import image_of
from tests.broker.groups.fakes import GROUP, QUICK, Coordinating, on_virtual_time
from tests.broker.groups.settings import DEFAULTS
from tests.broker.handlers.access_world import filled

COUNTING = {
    "subtopologies": [
        {"subtopology_id": "0", "source_topics": ["in"], "state_changelog_topics": [{"name": "app-changelog"}]}
    ]
}
SETTINGS = replace(DEFAULTS.streams, assignment_interval_ms=0, initial_delay_ms=0, rack_tags=("zone",))


class MayNotCreate(AllowAll):
    def authorize(self, context: Any, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
        return operation is not Operation.CREATE


class Asked:
    """A group coordinator, asked by handlers, and the controller of its topics."""

    def __init__(self, groups: Coordinating, authorizer: Authorizer) -> None:
        self._groups = groups
        self._topics = {"in": 3}
        self.refusal: ApiError | None = None
        self.created: list[WantedTopic] = []
        self._handlers = StreamsGroupHandlers(groups.coordinator, self, lambda: groups.image, authorizer).routes()
        groups.image = image_of(self._topics)

    async def create_topics(self, topics: Sequence[WantedTopic]) -> list[TopicImage | ApiError]:
        self.created += topics
        if self.refusal is not None:
            return [self.refusal for _ in topics]
        self._topics.update({each.name: each.partitions for each in topics})
        self._groups.image = image_of(self._topics)
        return [self._groups.image.topics[each.name] for each in topics]

    async def ask(self, kind: type[Request], version: int | None = None, **fields: Any) -> Any:
        request = filled(kind, fields)
        version = kind.MAX_VERSION if version is None else version
        answer: Any = self._handlers[kind.API_KEY](
            RequestContext(version, "client", "", ANONYMOUS, "PLAINTEXT", 1), request
        )
        return await answer if hasattr(answer, "__await__") else answer

    async def beat(self, epoch: int = 0, version: int | None = None, **fields: Any) -> Any:
        if epoch == 0:
            joining = {"topology": COUNTING, "rebalance_timeout_ms": 1000, "process_id": "p", "active_tasks": []}
            fields = {**joining, "standby_tasks": [], "warmup_tasks": [], **fields}
        fields = {"member_id": "m1", **fields}
        return await self.ask(StreamsGroupHeartbeatRequest, version, group_id=GROUP, member_epoch=epoch, **fields)


@asynccontextmanager
async def asked(authorizer: Authorizer | None = None) -> AsyncIterator[Asked]:
    async with Coordinating(settings=replace(QUICK, streams=SETTINGS)) as groups:
        yield Asked(groups, authorizer or AllowAll())


@on_virtual_time
async def test_the_broker_creates_internal_topics() -> None:
    async with asked() as it:
        answer = await it.beat(version=0)
        assert [(each.status_code, each.status_detail) for each in answer.status] == [
            (3, "Internal topics are missing: app-changelog")
        ]
        assert [(each.name, each.partitions) for each in it.created] == [("app-changelog", 3)]
        ready = await it.beat(answer.member_epoch, version=0)
        assert (ready.status, ready.error_code) == ([], 0), "members of version 0 do not know the status of tags"
        assert [(each.subtopology_id, each.partitions) for each in ready.active_tasks] == [("0", [0, 1, 2])]
        assert (ready.standby_tasks, ready.warmup_tasks) == ([], [])
        quiet = await it.beat(ready.member_epoch)
        assert (quiet.active_tasks, quiet.standby_tasks, quiet.warmup_tasks) == (None, None, None)
        assert [each.status_code for each in quiet.status] == [6]


@on_virtual_time
async def test_heartbeat_status_reports_internal_topic_creation_failures() -> None:
    async with asked(MayNotCreate()) as it:
        answer = await it.beat()
        assert "Unauthorized to CREATE on topics app-changelog" in answer.status[0].status_detail
        assert it.created == []
    async with asked() as it:
        it.refusal = ApiError(ErrorCode.INVALID_REPLICATION_FACTOR, "one broker only")
        answer = await it.beat()
        assert "Creation failed: app-changelog (one broker only)" in answer.status[0].status_detail
        assert answer.heartbeat_interval_ms == SETTINGS.heartbeat_interval_ms, "there is no hurry to fail again"


@pytest.mark.parametrize(
    ("epoch", "fields", "code"),
    [
        (0, {"topology": None}, ErrorCode.INVALID_REQUEST),
        (0, {"rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        (0, {"active_tasks": [{"subtopology_id": "0", "partitions": [0]}]}, ErrorCode.INVALID_REQUEST),
        (0, {"member_id": ""}, ErrorCode.INVALID_REQUEST),
        (1, {"topology": COUNTING}, ErrorCode.INVALID_REQUEST),
        (1, {"active_tasks": []}, ErrorCode.INVALID_REQUEST),
        (-2, {}, ErrorCode.INVALID_REQUEST),
        (1, {}, ErrorCode.GROUP_ID_NOT_FOUND),
        (
            0,
            {"topology": {"subtopologies": [{"source_topics": ["__consumer_offsets"]}]}},
            ErrorCode.STREAMS_INVALID_TOPOLOGY,
        ),
        (0, {"topology": {"subtopologies": [{"source_topics": ["no name"]}]}}, ErrorCode.STREAMS_INVALID_TOPOLOGY),
    ],
)
def test_invalid_streams_heartbeat_is_rejected(epoch: int, fields: dict[str, Any], code: ErrorCode) -> None:
    @on_virtual_time
    async def run() -> None:
        async with asked() as it:
            answer = await it.beat(epoch, **fields)
            assert answer.error_code == code, answer.error_message

    run()


@on_virtual_time
async def test_a_group_is_described_with_its_topology_and_tasks() -> None:
    async with asked() as it:
        answer = await it.beat(
            user_endpoint={"host": "here", "port": 7070}, client_tags=[{"key": "zone", "value": "1"}]
        )
        offsets = [{"subtopology_id": "0", "partition": 2, "offset": 9}]
        await it.beat(answer.member_epoch, task_offsets=offsets)
        (group,) = (
            await it.ask(StreamsGroupDescribeRequest, group_ids=[GROUP], include_topology_description=True)
        ).groups
        assert (group.group_state, group.assignor_name, group.topology_description_status) == ("Stable", "sticky", 1)
        (subtopology,) = group.topology.subtopologies
        assert [(each.name, each.partitions) for each in subtopology.state_changelog_topics] == [("app-changelog", 3)]
        (member,) = group.members
        assert (member.user_endpoint.port, member.client_tags[0].key) == (7070, "zone")
        assert member.assignment.active_tasks[0].partitions == member.target_assignment.active_tasks[0].partitions
        assert [(each.partition, each.offset) for each in member.task_offsets] == [(2, 9)]
        (missing,) = (await it.ask(StreamsGroupDescribeRequest, group_ids=["other"])).groups
        assert missing.error_code == ErrorCode.GROUP_ID_NOT_FOUND


@on_virtual_time
async def test_topology_description_update_returns_unsupported_version() -> None:
    async with asked() as it:
        answer = await it.ask(StreamsGroupTopologyDescriptionUpdateRequest, group_id=GROUP, member_id="m1")
        assert answer.error_code == ErrorCode.UNSUPPORTED_VERSION
