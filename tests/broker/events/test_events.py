"""Each event is in the topic once, also if its writer dies, and no request waits for it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, cast

from sprawl.base.reporting.repairs import FileRepairs
from sprawl.base.wire.client import NotConnectedError
from sprawl.broker.events.event_log import MAX_WAITING, EventLog
from sprawl.cluster.controller.brokers import fence, unfence
from sprawl.cluster.controller.leadership import LeadershipRules
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import MetadataBatch, MetadataRecord
from sprawl.cluster.metadata.voters import Voters
from sprawl.cluster.raft.history import Step
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.cluster.controller.placed import at, placed, rules
from tools.simulated_runtime import Simulation


def rules_of(_: object) -> LeadershipRules:
    return rules(1)


@dataclass
class FakeQuorum:
    image: MetadataImage
    node_id: int = 1
    leading: bool = True


@dataclass
class FakeTopic:
    """Takes events, unless it is down; may take them and not say so."""

    exists: bool = True
    down: bool = False
    forgets_to_answer: bool = False
    values: list[dict[str, Any]] = field(default_factory=list)
    made: int = 0
    reads: int = 0

    async def make(self) -> None:
        self.exists, self.made = True, self.made + 1

    async def write(self, events: list[tuple[str, bytes]]) -> None:
        if self.down:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, "nobody leads")
        if sum(len(value) for _, value in events) > 1_000_000:
            raise ApiError(ErrorCode.MESSAGE_TOO_LARGE, "a batch has 1 MB at most")
        self.values += [json.loads(value) for _, value in events]
        if self.forgets_to_answer:
            self.forgets_to_answer = False
            raise NotConnectedError("the answer was lost")

    async def last(self, count: int) -> list[dict[str, Any]]:
        if self.down:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, "nobody leads")
        self.reads += 1
        return self.values[-count:]

    def kinds(self) -> list[str]:
        return [each["kind"] for each in self.values]


class Writing:
    """One node's event log, and the metadata it witnesses."""

    def __init__(self, world: Simulation, topic: FakeTopic, *, leading: bool = True) -> None:
        self.clock = world.driver.runtime.clock
        self.quorum = FakeQuorum(placed(at([1, 2, 3], 1, [1, 2, 3])), leading=leading)
        self.topic = topic
        self.log = EventLog(world.driver.runtime, cast(MetadataQuorum, self.quorum), topic)
        self.task = asyncio.create_task(self.log.run())

    def commit(self, records: list[MetadataRecord], age_ms: int = 0) -> None:
        before = self.quorum.image
        after = apply(before, records, offset=before.offset + len(records))
        now_ms = self.clock.wall_ms() - age_ms
        batch = MetadataBatch(before.offset + 1, after.offset, 0, now_ms, records, [])
        self.quorum.image = after
        self.log.witness(Step(batch, before, after, Voters({}), Voters({})))

    def fence(self, node: int, age_ms: int = 0) -> None:
        self.commit(fence(self.quorum.image, node, rules_of), age_ms)

    def unfence(self, node: int, age_ms: int = 0) -> None:
        self.commit(unfence(self.quorum.image, node, node, rules_of), age_ms)


def run_story(story: Callable[[Simulation], Coroutine[None, None, None]]) -> None:
    with Simulation(3, strict=False) as world:
        world.run(story(world), limit=600)


def test_the_controller_writes_what_the_metadata_shows() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic(exists=False))
        one.fence(2)
        await asyncio.sleep(1)
        (event,) = one.topic.values
        assert one.topic.made == 1
        assert (event["kind"], event["subject"], event["broker"], event["id"]) == ("fenced", "node 2", 2, "12-0")

    run_story(story)


def test_events_are_queued_while_event_topic_is_unavailable() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic(down=True))
        one.fence(2)
        one.log.record("move", "t-0", "node left")
        await asyncio.sleep(100)
        one.unfence(2)
        assert (one.topic.values, one.log.due) == ([], 3)
        one.topic.down = False
        await asyncio.sleep(5)
        assert one.log.due == 0
        assert one.topic.kinds() == ["fenced", "move", "unfenced"]
        assert one.log.dropped == 0

    run_story(story)


def test_a_write_without_answer_is_not_repeated() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic())
        one.fence(3)
        await asyncio.sleep(1)
        one.topic.forgets_to_answer = True
        one.fence(2)
        await asyncio.sleep(5)
        assert len(one.topic.values) == 2
        assert one.topic.reads == 2, "only where there is doubt"

    run_story(story)


def test_the_next_controller_goes_on_where_the_one_before_died() -> None:
    async def story(world: Simulation) -> None:
        topic = FakeTopic()
        first, second = Writing(world, topic), Writing(world, topic, leading=False)
        for each in (first, second):
            each.fence(2)
        await asyncio.sleep(2)
        assert topic.kinds() == ["fenced"]
        topic.down = True
        for each in (first, second):
            each.unfence(2)
        first.task.cancel()
        topic.down = False
        await asyncio.sleep(2)
        assert topic.kinds() == ["fenced"]
        second.quorum.leading = True
        await asyncio.sleep(3)
        assert topic.kinds() == ["fenced", "unfenced"]

    run_story(story)


def test_new_controller_does_not_repeat_old_events() -> None:
    async def story(world: Simulation) -> None:
        topic = FakeTopic()
        follower = Writing(world, topic, leading=False)
        follower.fence(2)
        await asyncio.sleep(90)
        follower.quorum.leading = True
        await asyncio.sleep(5)
        assert topic.values == [], "the controller of the time has told it"
        follower.unfence(2, age_ms=3_600_000)
        await asyncio.sleep(5)
        assert topic.values == [], "an old log is read again"

    run_story(story)


def test_beyond_the_bound_the_oldest_are_lost_and_counted() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic(down=True))
        for number in range(MAX_WAITING + 7):
            one.log.record("move", f"t-{number}", "node left")
        assert one.log.dropped == 7
        one.topic.down = False
        await asyncio.sleep(5)
        assert [each["subject"] for each in one.topic.values] == [f"t-{n}" for n in range(7, MAX_WAITING + 7)]

    run_story(story)


def test_large_events_are_written_in_several_batches() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic(down=True))
        for number in range(5):
            one.log.record("move", f"t-{number}", "node left", partitions="x" * (700_000 if number == 2 else 300_000))
        one.topic.down = False
        await asyncio.sleep(5)
        assert [each["subject"] for each in one.topic.values] == [f"t-{n}" for n in range(5)]

    run_story(story)


def test_a_node_that_is_no_controller_writes_what_it_did_itself() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic(), leading=False)
        one.fence(2)
        one.log.record("move", "t-0", "node left")
        await asyncio.sleep(5)
        assert one.topic.kinds() == ["move"]

    run_story(story)


def test_a_cluster_that_only_forms_makes_no_topic() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic(exists=False))
        one.quorum.image = placed(at([1], 1, [1]), fenced=(2, 3))
        one.unfence(2)
        await asyncio.sleep(1)
        assert (one.topic.made, one.topic.values) == (0, [])
        one.fence(3)  # which it is
        one.fence(2)
        await asyncio.sleep(1)
        assert one.topic.kinds() == ["unfenced", "fenced"]

    run_story(story)


def test_a_node_alone_makes_no_topic() -> None:
    async def story(world: Simulation) -> None:
        one = Writing(world, FakeTopic(exists=False))
        alone = one.quorum.image
        one.quorum.image = MetadataImage(
            "cluster",
            offset=10,
            topics=alone.topics,
            topics_by_id=alone.topics_by_id,
            brokers={1: alone.brokers[1]},
        )
        one.fence(1)
        await asyncio.sleep(1)
        assert one.topic.made == 0

    run_story(story)


def test_any_broker_publishes_repairs_from_before_and_after_its_start() -> None:
    async def story(world: Simulation) -> None:
        repairs = FileRepairs()
        repairs.record("stamps", "checksum mismatch")
        follower = Writing(world, FakeTopic(exists=False), leading=False)
        repairs.publish_to(follower.log.record_repair)
        await world.driver.runtime.in_thread(lambda: repairs.record("index.rocksdb", "rebuilt"))
        await asyncio.sleep(1)
        assert [(event["kind"], event["broker"], event["path"]) for event in follower.topic.values] == [
            ("file-repaired", 1, "stamps"),
            ("file-repaired", 1, "index.rocksdb"),
        ]

    run_story(story)
