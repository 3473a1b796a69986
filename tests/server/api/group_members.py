"""Members of each group protocol, for tests of the HTTP API."""

from __future__ import annotations

from sprawl.admin.session import Session, Target
from sprawl.operations.groups.group_lags import group_lags
from sprawl.operations.groups.groups import describe_group
from sprawl_protocol.messages import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
)
from sprawl_protocol.messages.embedded import ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition
from sprawl_protocol.messages.streams_groups import Subtopology, TaskIds, Topology
from tests.server.api.asked import Asked

VERSION = (0).to_bytes(2)


async def deny(api: Asked, kind: str, name: str, operation: str) -> None:
    rule = {"resource_type": kind, "resource": name, "pattern": "literal", "host": "*", "principal": "User:ANONYMOUS"}
    for permission, denied in (("allow", "all"), ("deny", operation)):
        assert (await api.ask("POST", "/v1/acls", {**rule, "operation": denied, "permission": permission}))[0] == 201


async def behind(api: Asked, committed: int) -> None:
    await api.world.create("orders")
    await api.world.produce("orders", 10)
    await api.world.coordinated("billing")
    await api.world.commit("billing", "orders", committed)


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
