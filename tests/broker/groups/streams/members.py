"""Members of a streams group as Kafka Streams behaves: they give up tasks late, lose answers, and restart."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from sprawl.broker.groups.consumer.members import JOIN_EPOCH, LEAVE_EPOCH
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.groups.streams.members import StreamsGroupSettings, StreamsHeartbeat, StreamsHeartbeatResult
from sprawl.broker.groups.streams.state import StreamsGroupState
from sprawl.broker.groups.streams.topic_plan import StreamsStatus
from sprawl.broker.groups.streams.topology import (
    NO_TASKS,
    AssignedTasks,
    InternalTopic,
    StreamsSubtopology,
    StreamsTopology,
)
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.consumer.members import Coordinated, image_of
from tests.broker.groups.settings import DEFAULTS

SETTINGS = replace(DEFAULTS.streams, assignment_interval_ms=0, initial_delay_ms=0)
COUNTING = StreamsTopology(0, (StreamsSubtopology("0", ("in",), changelogs=(InternalTopic("app-count-changelog"),)),))
"""Counts the records of a topic, and keeps the counts."""
IMAGE = image_of({"in": 4, "app-count-changelog": 4})


class Application(Coordinated):
    """A streams group with its topology."""

    def __init__(
        self,
        image: MetadataImage = IMAGE,
        settings: StreamsGroupSettings = SETTINGS,
        topology: StreamsTopology = COUNTING,
    ) -> None:
        super().__init__(image)
        self.topology = topology
        self.group = StreamsGroup.of(StreamsGroupState("g"), settings)


@dataclass
class StreamThread:
    application: Application
    member_id: str
    process_id: str = ""
    """A process of its own if empty."""
    instance_id: str | None = None
    endpoint: tuple[str, int] | None = None
    epoch: int = JOIN_EPOCH
    owned: AssignedTasks = NO_TASKS
    assigned: AssignedTasks = NO_TASKS
    endpoints_epoch: int = -1
    reports: bool = field(default=True)
    """Sends its tasks, because they have changed or an answer was lost."""

    def request(self) -> StreamsHeartbeat:
        beat = StreamsHeartbeat(
            self.member_id,
            self.epoch,
            "client",
            "/127.0.0.1",
            instance_id=self.instance_id,
            owned=self.owned if self.reports else None,
            endpoints_epoch=self.endpoints_epoch,
        )
        if self.epoch != JOIN_EPOCH:
            return beat
        return replace(
            beat,
            rebalance_timeout_ms=60_000,
            topology=self.application.topology,
            process_id=self.process_id or self.member_id,
            endpoint=self.endpoint,
            client_tags=(),
        )

    def beat(self, *, answer_lost: bool = False) -> StreamsHeartbeatResult | None:
        """Sends a heartbeat. A member that is fenced gives up everything and joins again with the next one."""
        try:
            answer = self.application.beat(self.request())
        except ApiError as refusal:
            assert refusal.code in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID), refusal
            self.epoch, self.owned, self.assigned, self.reports = JOIN_EPOCH, NO_TASKS, NO_TASKS, True
            return None
        if answer_lost:
            self.reports = True
            return None
        self.reports = False
        self.epoch, self.endpoints_epoch = answer.epoch, answer.endpoints_epoch
        if answer.tasks is not None:
            self.assigned = answer.tasks
        return answer

    def settle(self) -> None:
        """Gives up what it must and takes what it got."""
        self.reports = self.reports or self.owned != self.assigned
        self.owned = self.assigned

    def statuses(self) -> list[StreamsStatus]:
        answer = self.beat()
        assert answer is not None, "the member is fenced"
        return [each.status for each in answer.statuses]

    def leave(self) -> None:
        self.application.beat(StreamsHeartbeat(self.member_id, LEAVE_EPOCH, "client", "", instance_id=self.instance_id))
        self.epoch, self.owned, self.assigned = JOIN_EPOCH, NO_TASKS, NO_TASKS
