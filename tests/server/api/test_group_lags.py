"""The lag of groups that have not committed an offset for each partition. Every way to see it says the same."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from sprawl.admin.operations.groups.group_lags import group_lags
from sprawl.admin.operations.groups.groups import describe_group
from sprawl.admin.session import Session, Target
from sprawl_protocol.messages import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
)
from sprawl_protocol.messages.embedded import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
)
from sprawl_protocol.messages.streams_groups import Subtopology, TaskIds, Topology
from tests.server.api.asked import Asked, asked

VERSION = (0).to_bytes(2)
COMMITTED, ALL = 3, 7


class ClassicMember:
    """A consumer that reads both partitions of `orders`."""

    def __init__(self, api: Asked) -> None:
        self._client = api.world.client

    async def join(self) -> None:
        subscription = VERSION + b"".join(ConsumerProtocolSubscription(topics=["orders"]).build(0))
        join = JoinGroupRequest(
            group_id="billing",
            session_timeout_ms=60_000,
            rebalance_timeout_ms=60_000,
            protocol_type="consumer",
            protocols=[JoinGroupRequestProtocol(name="range", metadata=subscription)],
        )
        joined = await self._client.request(join, expect=JoinGroupResponse, version=3)
        self._id = joined.member_id
        both = ConsumerProtocolAssignment(assigned_partitions=[TopicPartition(topic="orders", partitions=[0, 1])])
        assigned = SyncGroupRequestAssignment(member_id=self._id, assignment=VERSION + b"".join(both.build(0)))
        sync = SyncGroupRequest(
            group_id="billing", generation_id=joined.generation_id, member_id=self._id, assignments=[assigned]
        )
        assert (await self._client.request(sync, expect=SyncGroupResponse, version=3)).error_code == 0

    async def leave(self) -> None:
        leave = LeaveGroupRequest(group_id="billing", members=[MemberIdentity(member_id=self._id)])
        assert (await self._client.request(leave, expect=LeaveGroupResponse)).error_code == 0


class ConsumerMember:
    """The same with the consumer protocol (KIP-848)."""

    def __init__(self, api: Asked) -> None:
        self._client = api.world.client

    async def _beat(self, epoch: int) -> None:
        beat = ConsumerGroupHeartbeatRequest(
            group_id="billing",
            member_id="m" * 22,
            member_epoch=epoch,
            rebalance_timeout_ms=60_000 if epoch == 0 else -1,
            subscribed_topic_names=["orders"] if epoch == 0 else None,
            topic_partitions=[] if epoch == 0 else None,
        )
        assert (await self._client.request(beat, expect=ConsumerGroupHeartbeatResponse)).error_code == 0

    async def join(self) -> None:
        await self._beat(0)

    async def leave(self) -> None:
        await self._beat(-1)


class StreamsMember:
    """A Kafka Streams application that reads both partitions."""

    def __init__(self, api: Asked) -> None:
        self._client = api.world.client

    async def _beat(self, epoch: int) -> None:
        joins = epoch == 0
        tasks: list[TaskIds] | None = [] if joins else None
        topology = Topology(subtopologies=[Subtopology(subtopology_id="0", source_topics=["orders"])])
        beat = StreamsGroupHeartbeatRequest(
            group_id="billing",
            member_id="m",
            member_epoch=epoch,
            rebalance_timeout_ms=60_000 if joins else -1,
            topology=topology if joins else None,
            active_tasks=tasks,
            standby_tasks=tasks,
            warmup_tasks=tasks,
        )
        assert (await self._client.request(beat, expect=StreamsGroupHeartbeatResponse)).error_code == 0

    async def join(self) -> None:
        await self._beat(0)

    async def leave(self) -> None:
        await self._beat(-1)


async def lags(api: Asked) -> dict[str, int | None]:
    """Returns the lag of the group in records, as each way to see it tells."""
    await api.world.watch.measure()
    [measured] = await api.get("/v1/lags")
    parts = await api.get("/v1/groups/billing/lag")
    session = Session(api.world.client, Target((), 60.0), api.world.runtime)
    [listed] = await group_lags(session)
    described = await describe_group(session, "billing")
    sums = 'kafka_consumergroup_lag_sum{consumergroup="billing",topic="orders"}'
    return {
        "console": measured["records"],
        "api": sum(each["lag"] for each in parts),
        "list": listed.lag,
        "describe": sum(partition.lag for partition in described.partitions),
        "metrics": int(api.world.values()[sums]),
    }


@pytest.mark.parametrize("kind", [ClassicMember, ConsumerMember, StreamsMember])
async def test_records_of_a_partition_without_a_commit_are_unread(
    tmp_path: Path, kind: type[ClassicMember | ConsumerMember | StreamsMember]
) -> None:
    async with asked(
        tmp_path, group_initial_rebalance_delay_ms="0", group_streams_initial_rebalance_delay_ms="0"
    ) as api:
        await api.world.create("orders", partitions=2)
        for partition in (0, 1):
            await api.world.produce("orders", ALL, partition)
        await api.world.coordinated("billing")
        member = kind(api)
        await member.join()
        assert set((await lags(api)).values()) == {2 * ALL}, "nothing is committed"
        await member.leave()
        await api.world.commit("billing", "orders", COMMITTED)
        assert set((await lags(api)).values()) == {ALL - COMMITTED + ALL}, "a member read both partitions before"
        committed, new = await api.get("/v1/groups/billing/lag")
        assert (committed["committed_offset"], new["committed_offset"]) == (COMMITTED, None)


@pytest.mark.parametrize(("reset", "unread"), [("earliest", 2 * ALL), ("latest", 0)])
async def test_a_share_group_begins_where_its_setting_says(tmp_path: Path, reset: str, unread: int) -> None:
    async with asked(tmp_path, share_coordinator_state_topic_num_partitions="1") as api:
        await api.world.create("orders", partitions=2)
        for partition in (0, 1):
            await api.world.produce("orders", ALL, partition)
        await api.world.coordinated("billing")
        assert (await api.ask("PATCH", "/v1/groups/billing/configs", {"share.auto.offset.reset": reset}))[0] < 300
        join = ShareGroupHeartbeatRequest(
            group_id="billing", member_id="m" * 22, member_epoch=0, subscribed_topic_names=["orders"]
        )
        assert (await api.world.client.request(join, expect=ShareGroupHeartbeatResponse)).error_code == 0
        async with asyncio.timeout(30):  # until its states are made
            while len(await api.get("/v1/groups/billing/lag")) < 2:
                await asyncio.sleep(0.05)
        assert set((await lags(api)).values()) == {unread}


async def test_a_group_that_only_commits_chooses_its_partitions(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        for partition in (0, 1):
            await api.world.produce("orders", ALL, partition)
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", COMMITTED)
        assert set((await lags(api)).values()) == {ALL - COMMITTED}


async def test_old_records_of_a_partition_without_a_commit_have_no_age(tmp_path: Path) -> None:
    """A group with `auto.offset.reset=latest` passes over them, so their age must not raise an alert."""
    async with asked(tmp_path, group_initial_rebalance_delay_ms="0") as api:
        await api.world.create("orders", partitions=2)
        await api.world.produce("orders", ALL, 1)
        await api.world.coordinated("billing")

        async def ages() -> list[float | None]:
            await api.world.watch.measure()
            return [each["lag_seconds"] for each in await api.get("/v1/groups/billing/lag")]

        member = ClassicMember(api)
        await member.join()
        await api.world.produce("orders", 1, 1)
        assert await ages() == [0, None], "a group without any commit may keep its offsets elsewhere"
        await member.leave()
        await api.world.commit("billing", "orders", 0)
        await member.join()
        assert await ages() == [0, None]
        assert (await api.get("/v1/lags"))[0]["seconds"] is None
        await api.world.produce("orders", 1, 1)
        await ages()
        first, second = await ages()
        assert first == 0
        assert second is not None and second >= 0, "nobody has read this record"
