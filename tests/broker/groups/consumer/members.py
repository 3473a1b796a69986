"""Members of a consumer group as Kafka's clients behave: they give up partitions late, lose answers, and restart."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any
from uuid import UUID

from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import (
    JOIN_EPOCH,
    LEAVE_EPOCH,
    ConsumerGroupSettings,
    ConsumerHeartbeat,
    HeartbeatResult,
    Partitions,
)
from sprawl.broker.groups.consumer.state import ConsumerGroupState
from sprawl.broker.groups.requests import Instant
from sprawl.cluster.metadata.features import INITIAL
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.settings import DEFAULTS

SETTINGS = replace(DEFAULTS.consumers, assignment_interval_ms=0)


def image_of(topics: Mapping[str, int]) -> MetadataImage:
    found = {
        name: TopicImage(
            name,
            UUID(int=sum(name.encode())),
            tuple(PartitionImage(index, 1, 0, 0, (1,), (1,)) for index in range(count)),
            internal=False,
        )
        for name, count in topics.items()
    }
    by_id = {each.id: each for each in found.values()}
    return MetadataImage("cluster", features=INITIAL, topics=found, topics_by_id=by_id)


def at(image: MetadataImage, topic: str, *indexes: int) -> Partitions:
    return frozenset((image.topics[topic].id, index) for index in indexes)


class Coordinated:
    """A group whose decisions are kept at once, with a clock that tests move."""

    def __init__(self, image: MetadataImage, settings: ConsumerGroupSettings = SETTINGS) -> None:
        self.image = image
        self.group = ConsumerGroup.of(ConsumerGroupState("g"), settings)
        self.now = Instant(0.0, 1_000_000)

    def later(self, ms: int) -> None:
        self.now = Instant(self.now.monotonic_ms + ms, self.now.wall_ms + ms)
        self.decide(lambda draft: draft.membership.expire(self.now, self.image))

    def beat(self, beat: ConsumerHeartbeat) -> HeartbeatResult:
        """Raises `ApiError`."""
        quiet = self.group.respond_if_unchanged(beat, self.now, self.image)
        if quiet is not None:
            return quiet
        answers: list[HeartbeatResult] = []
        self.decide(lambda draft: answers.append(draft.heartbeat(beat, self.now, self.image)))
        return answers[0]

    def decide(self, decision: Callable[[ConsumerGroup], None]) -> None:
        draft = self.group.draft()
        decision(draft)
        self.group = draft


@dataclass
class Member:
    coordinated: Coordinated
    member_id: str
    topics: Collection[str] = ("t",)
    instance_id: str | None = None
    epoch: int = JOIN_EPOCH
    owned: Partitions = frozenset()
    assigned: Partitions = frozenset()
    rebalance_timeout_ms: int = 60_000
    sends_all: bool = field(default=True)

    def request(self) -> ConsumerHeartbeat:
        everything = self.sends_all or self.epoch == JOIN_EPOCH
        return ConsumerHeartbeat(
            self.member_id,
            self.epoch,
            "client",
            "/127.0.0.1",
            instance_id=self.instance_id,
            rebalance_timeout_ms=self.rebalance_timeout_ms if everything else None,
            topics=frozenset(self.topics) if everything else None,
            owned=self.owned,
        )

    def beat(self, *, answer_lost: bool = False) -> HeartbeatResult | None:
        """Sends a heartbeat. A member that is fenced gives up everything and joins again with the next one."""
        try:
            answer = self.coordinated.beat(self.request())
        except ApiError as refusal:
            assert refusal.code in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID), refusal
            self.epoch, self.owned, self.assigned, self.sends_all = JOIN_EPOCH, frozenset(), frozenset(), True
            return None
        if answer_lost:
            self.sends_all = True
            return None
        self.sends_all = False
        self.epoch = answer.epoch
        if answer.assigned is not None:
            self.assigned = frozenset(answer.assigned)
        return answer

    def settle(self) -> None:
        """Gives up what it must and takes what it got."""
        self.owned = self.assigned

    def leave(self) -> None:
        self.coordinated.beat(ConsumerHeartbeat(self.member_id, LEAVE_EPOCH, "client", "/127.0.0.1", self.instance_id))
        self.epoch, self.owned, self.assigned = JOIN_EPOCH, frozenset(), frozenset()


def run_until_stable(members: Collection[Any], rounds: int = 12) -> None:
    """Sends the heartbeats of all members, or of all stream threads, until nothing changes."""
    for _ in range(rounds):
        for member in members:
            member.beat()
            member.settle()
