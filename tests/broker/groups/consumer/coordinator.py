"""A coordinator of consumer groups on an in-memory log."""

from __future__ import annotations

from dataclasses import replace

from sprawl.broker.groups.consumer.members import JOIN_EPOCH, ConsumerHeartbeat, HeartbeatResult, Partitions
from sprawl.broker.groups.requests import JoinResult
from sprawl.cluster.metadata.image import MetadataImage
from tests.broker.groups.consumer.members import image_of
from tests.broker.groups.fakes import GROUP, QUICK, Coordinating, FakeLog
from tests.broker.groups.settings import DEFAULTS

IMAGE = image_of({"t": 4, "logs-a": 1, "__sprawl_load": 1})
SETTINGS = replace(QUICK, consumers=replace(DEFAULTS.consumers, assignment_interval_ms=0))


class Consumers(Coordinating):
    def __init__(self, log: FakeLog | None = None, image: MetadataImage = IMAGE) -> None:
        super().__init__(log, SETTINGS)
        self.image = image

    async def beat(
        self,
        member_id: str,
        epoch: int = JOIN_EPOCH,
        owned: Partitions | None = None,
        topics: frozenset[str] = frozenset({"t"}),
        regex: str | None = None,
    ) -> HeartbeatResult:
        beat = ConsumerHeartbeat(member_id, epoch, "client", "/127.0.0.1", owned=owned)
        if epoch == JOIN_EPOCH:
            beat = replace(beat, rebalance_timeout_ms=60_000, topics=topics, regex=regex, owned=frozenset())
        return await self.coordinator.consumer_heartbeat(GROUP, beat, lambda name: name != "logs-secret")


def member_of(member_id: str, answer: HeartbeatResult) -> JoinResult:
    """The member as `Coordinating.commit` takes it."""
    return JoinResult(member_id=member_id, generation=answer.epoch)
