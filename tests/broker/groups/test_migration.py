"""Groups whose members move from one protocol to the other while they read (requirement B9)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from sprawl.base.config.consumer_groups import MigrationPolicy
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.migration import GroupMigration
from sprawl.broker.groups.requests import Instant, StoredGroup, StoredMember
from sprawl.broker.handlers.consumer_groups import ConsumerGroupHandlers
from sprawl.broker.handlers.groups import GroupHandlers
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeatRequest,
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    HeartbeatRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    OffsetCommitRequest,
    OffsetFetchRequest,
    SyncGroupRequest,
)
from sprawl_protocol.messages.parts import TopicPartition
from tests.broker.groups.consumer.members import at, image_of
from tests.broker.groups.fakes import GROUP, QUICK, Coordinating, on_virtual_time
from tests.broker.groups.readers import MOVED, ClassicReader, ConsumerReader, Reader, ReadRecords, error_of
from tests.broker.groups.settings import AT_ONCE, DEFAULTS, LIMITS
from tests.broker.handlers.offset_handlers import handlers_of as offset_handlers_of
from tests.broker.handlers.wired import Denying, call_handler

IMAGE = image_of({"t": 6})
TOPIC = ("t", IMAGE.topics["t"].id)


class Rolling(Coordinating):
    """A coordinator whose group is read by members of both protocols."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(settings=replace(QUICK, **settings))
        self.image = IMAGE
        self.records = ReadRecords(6)
        self._made = 0
        members, consumers = (
            GroupHandlers(self.coordinator, Denying()),
            ConsumerGroupHandlers(self.coordinator, lambda: IMAGE, Denying(), ["uniform", "range"]),
        )
        offsets = offset_handlers_of(self, image=IMAGE)  # type: ignore[arg-type]
        self._handlers: dict[type[Request], Callable[..., Any]] = {
            JoinGroupRequest: members.join_group,
            SyncGroupRequest: members.sync_group,
            HeartbeatRequest: members.heartbeat,
            LeaveGroupRequest: members.leave_group,
            ConsumerGroupHeartbeatRequest: consumers.consumer_group_heartbeat,
            ConsumerGroupDescribeRequest: consumers.consumer_group_describe,
            OffsetCommitRequest: offsets.offset_commit,
            OffsetFetchRequest: offsets.offset_fetch,
        }

    async def ask(self, request: Request, version: int) -> Any:
        while True:
            answer = await call_handler(self._handlers[type(request)], request, version)
            if error_of(answer) not in MOVED:
                return answer
            await asyncio.sleep(0.1)

    def reader(self, kind: str, pause: float = 0.2) -> Reader:
        wanted = (self.ask, GROUP, TOPIC, self.records, pause)
        if kind == "consumer":
            self._made += 1
            return ConsumerReader(*wanted, member_id=f"consumer-{self._made}")
        return ClassicReader(*wanted, cooperative=kind == "cooperative")

    async def until_shared(self, readers: list[Reader]) -> None:
        """Waits until each partition has one reader, and all of them read on."""
        minimum = self.records.minimum() + 2
        while (
            sorted(each for reader in readers for each in reader.positions) != list(range(6))
            or max(len(reader.positions) for reader in readers) > -(-6 // len(readers))
            or self.records.minimum() < minimum
        ):
            await asyncio.sleep(0.1)

    def restart_coordinator(self) -> None:
        self.led.resign(0)
        self.log.epoch += 1
        self.led.lead(0, self.log.epoch)

    async def consumer(self, epoch: int = 0) -> str:
        """Sends a heartbeat of a member that reads nothing. Returns the error."""
        request = ConsumerGroupHeartbeatRequest(
            group_id=GROUP,
            member_id="consumer",
            member_epoch=epoch,
            rebalance_timeout_ms=1000,
            subscribed_topic_names=["t"],
            topic_partitions=[],
        )
        return error_of(await self.ask(request, 1)).name

    @property
    def group_type(self) -> str:
        (group,) = self.coordinator.list_groups()[0]
        return group.group_type


def on_time(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Runs a test on virtual time, of which it has 10 minutes."""

    async def run(*args: Any, **kwargs: Any) -> None:
        async with asyncio.timeout(600):
            await test(*args, **kwargs)

    run.__wrapped__ = test  # type: ignore[attr-defined]
    run.__name__ = test.__name__
    return on_virtual_time(run)


@pytest.mark.parametrize("kind", ["eager", "cooperative"])
@pytest.mark.parametrize("interval_ms", [0, 1000])
@on_time
async def test_rolling_upgrade_and_downgrade_read_each_record_once(kind: str, interval_ms: int) -> None:
    async with Rolling(consumers=replace(DEFAULTS.consumers, assignment_interval_ms=interval_ms)) as it:
        readers = [it.reader(kind) for _ in range(3)]
        await it.until_shared(readers)
        assert it.group_type == "classic"
        for new in ("consumer", kind):
            for _ in range(3):
                await readers.pop(0).stop()
                readers.append(it.reader(new))
                await it.until_shared(readers)
            assert it.group_type == ("consumer" if new == "consumer" else "classic")
        it.records.check()


@pytest.mark.parametrize("seed", range(8))
@on_time
async def test_members_come_and_go_while_the_coordinator_restarts(seed: int) -> None:
    random = Random(seed)
    interval_ms = random.choice([0, 500])
    async with Rolling(consumers=replace(DEFAULTS.consumers, assignment_interval_ms=interval_ms)) as it:
        readers: list[Reader] = []
        kinds = ["consumer", random.choice(["eager", "cooperative"])]
        for _ in range(25):
            match random.choice(["start", "start", "stop", "restart", "wait"]):
                case "start" if len(readers) < 4:
                    readers.append(it.reader(random.choice(kinds), random.random()))
                case "stop" if len(readers) > 1:
                    await readers.pop(random.randrange(len(readers))).stop()
                case "restart":
                    it.restart_coordinator()
                case _:
                    await asyncio.sleep(random.random() * 3)
        await it.until_shared(readers)
        it.records.check()


@on_time
async def test_next_coordinator_lets_members_of_a_former_consumer_group_join_again() -> None:
    """Otherwise nobody would read the partitions of the member that left last."""
    async with Rolling() as it:
        readers = [it.reader("consumer"), it.reader("eager")]
        await it.until_shared(readers)
        assert it.group_type == "consumer"
        await readers.pop(0).stop()
        it.restart_coordinator()
        await it.until_shared(readers)
        assert it.group_type == "classic"
        it.records.check()


@pytest.mark.parametrize("policy", list(MigrationPolicy))
@on_time
async def test_policy_decides_on_both_directions(policy: MigrationPolicy) -> None:
    async with Rolling(migration_policy=policy) as it:
        classic = it.reader("eager")
        await it.until_shared([classic])
        assert await it.consumer() == ("NONE" if policy.upgrades else "GROUP_ID_NOT_FOUND")
        if policy.upgrades:
            assert await it.consumer(epoch=-1) == "NONE"
            assert it.group_type == ("classic" if policy.downgrades else "consumer")
        await it.until_shared([classic])
        await classic.stop()
        it.records.check()


@on_time
async def test_member_never_gets_an_epoch_again_after_its_empty_group_has_changed_protocols() -> None:
    async def join_and_leave() -> int:
        assert await it.consumer() == "NONE"
        described = await it.ask(ConsumerGroupDescribeRequest(group_ids=[GROUP]), 1)
        assert await it.consumer(epoch=-1) == "NONE"
        return described.groups[0].members[0].member_epoch

    async with Rolling() as it:
        first_epoch = await join_and_leave()
        classic = it.reader("eager")
        await it.until_shared([classic])
        await classic.stop()
        assert it.group_type == "classic"
        assert await join_and_leave() > first_epoch + 2


@on_time
async def test_classic_members_join_a_group_that_began_with_the_consumer_protocol() -> None:
    async with Rolling() as it:
        readers = [it.reader("consumer")]
        await it.until_shared(readers)
        readers += [it.reader("cooperative"), it.reader("cooperative")]
        await it.until_shared(readers)
        refused = await it.ask(JoinGroupRequest(group_id=GROUP, session_timeout_ms=10_000, protocol_type="connect"), 7)
        assert error_of(refused).name == "INCONSISTENT_GROUP_PROTOCOL"
        described = await it.ask(ConsumerGroupDescribeRequest(group_ids=[GROUP]), 1)
        assert sorted(each.member_type for each in described.groups[0].members) == [0, 0, 1]
        it.records.check()


@pytest.mark.parametrize(("assignor", "moves"), [("cooperative-sticky", True), ("stream", False)])
def test_only_data_of_sticky_assignors_may_be_lost(assignor: str, moves: bool) -> None:
    topics = [TopicPartition(topic="t", partitions=[1, 2])]
    assignment = ConsumerProtocolAssignment(assigned_partitions=topics, user_data=b"data")
    subscription = ConsumerProtocolSubscription(topics=["t"])
    member = StoredMember(
        "m", None, "client", "/h", 1000, 1000, b"\0\0" + subscription.encode(0), b"\0\0" + assignment.encode(0)
    )
    stored = StoredGroup("consumer", 3, assignor, "m", 0, (member,))
    group = ClassicGroup.restore(GROUP, LIMITS, stored, Instant(0, 0))
    migration = GroupMigration(MigrationPolicy.BIDIRECTIONAL, 10, 10)
    if moves:
        assert migration.consumer_group(group, IMAGE).target == {"m": at(IMAGE, "t", 1, 2)}
    else:
        with pytest.raises(ApiError) as refused:
            migration.consumer_group(group, IMAGE)
        assert refused.value.code is ErrorCode.GROUP_ID_NOT_FOUND


@on_time
async def test_disabled_policy_keeps_classic_members_out_of_consumer_groups() -> None:
    async with Rolling(migration_policy=MigrationPolicy.DISABLED) as it:
        consumer = it.reader("consumer")
        await it.until_shared([consumer])
        assert (await it.join()).error.name == "INCONSISTENT_GROUP_PROTOCOL"


@pytest.mark.parametrize(
    ("limit", "settings"),
    [
        ("upgrade", {"consumers": replace(DEFAULTS.consumers, max_size=1)}),
        ("downgrade", {"limits": replace(AT_ONCE, max_size=1)}),
    ],
)
@on_time
async def test_group_keeps_its_protocol_if_the_other_one_takes_fewer_members(limit: str, settings: Any) -> None:
    async with Rolling(**settings) as it:
        if limit == "upgrade":
            readers = [it.reader("eager"), it.reader("eager")]
            await it.until_shared(readers)
            assert await it.consumer() == "GROUP_ID_NOT_FOUND"
        else:
            readers = [it.reader("consumer"), it.reader("eager"), it.reader("eager")]
            await it.until_shared(readers)
            await readers.pop(0).stop()
            await it.until_shared(readers)
            assert it.group_type == "consumer"
        it.records.check()
