"""A member that uses the classic protocol in a consumer group."""

from __future__ import annotations

from dataclasses import dataclass
from struct import pack

from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.requests import JoinRequest, JoinResult, Strategy, SyncRequest
from sprawl.broker.groups.subscription import assigned_partitions
from sprawl_protocol.messages import ConsumerProtocolSubscription
from sprawl_protocol.messages.parts import TopicPartition
from tests.broker.groups.consumer.members import Coordinated, image_of

IMAGE = image_of({"t": 4})


@dataclass
class ClassicMember:
    coordinated: Coordinated
    member_id: str = ""
    instance_id: str | None = None
    strategy: str = "range"
    generation: int = -1
    owned: tuple[int, ...] = ()

    @property
    def group(self) -> ConsumerGroup:
        return self.coordinated.group

    def join(self) -> JoinResult:
        owned = [TopicPartition(topic="t", partitions=list(self.owned))]
        metadata = ConsumerProtocolSubscription(topics=["t"], owned_partitions=owned if self.owned else [])
        request = JoinRequest(
            self.member_id,
            self.instance_id,
            "client",
            "/127.0.0.1",
            session_timeout_ms=10_000,
            rebalance_timeout_ms=20_000,
            protocol_type="consumer",
            strategies=(Strategy(self.strategy, pack(">h", 1) + metadata.encode(1)),),
            fresh_id="fresh",
        )
        answers: list[JoinResult] = []
        now = self.coordinated.now
        self.coordinated.decide(lambda draft: answers.append(draft.classic.join(request, now, IMAGE)))
        self.member_id, self.generation = answers[0].member_id, answers[0].generation
        return answers[0]

    def sync(self, **fields: str) -> tuple[int, ...]:
        request = SyncRequest(
            self.member_id,
            self.instance_id,
            self.generation,
            fields.get("protocol_type", "consumer"),
            fields.get("protocol_name", self.strategy),
            (),
        )
        answer = self.group.classic.sync(request, self.coordinated.now, IMAGE)
        self.owned = tuple(assigned_partitions(answer.assignment).get("t", ()))
        return self.owned

    def heartbeat(self) -> None:
        self.group.classic.heartbeat(self.member_id, self.instance_id, self.generation, self.coordinated.now)
