"""Describes groups of all kinds, their lag and their rebalances over HTTP, and sets their offsets."""

from __future__ import annotations

from functools import partial
from typing import Annotated

from msgspec import UNSET

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.cures import CureOptions, CurePlan
from sprawl.base.contract.deliveries import DELIVERIES, WAITING, PartitionDeliveries, WaitingQuery, WaitingRecord
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.groups import (
    BEFORE_SEEK,
    COMMIT_TIMES,
    LAG_SECONDS,
    MEMBER_CHANGES,
    REBALANCE_NOW,
    REBALANCES,
    AssignedMember,
    AssignedTopic,
    GroupDetails,
    GroupSummary,
    LagRow,
    OffsetBeforeSeek,
    OneGroup,
    PlannedOffset,
    Rebalance,
    RebalanceMember,
    RebalanceOptions,
    RebalanceQuery,
    SeekOptions,
    SoughtOffset,
)
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.contract.verdicts import GroupMemberChange, Verdict
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import may_see_topic
from sprawl.base.wire.client import ClientError
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.operations.groups.cures import cure_group
from sprawl.operations.groups.groups import SHARE, GroupMembers, delete_groups, existing_group, group_progress
from sprawl.operations.groups.pausing import GroupControl
from sprawl.operations.groups.seeking import Aim, seek_to
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, LongRunning, route
from sprawl.operations.http.problems import Problem
from sprawl.operations.listings import all_groups
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.plans.groups import reset_plan
from sprawl.server.api.group_pauses import NodePauseOrders
from sprawl_protocol.errors import ApiError, ErrorCode


class GroupRoutes(HttpRoutes):
    @route("GET", "/v1/groups")
    async def list_groups(self, call: ApiCall) -> list[GroupSummary]:
        """All groups of all brokers."""
        silent = await self._cluster.silent()
        call.silent.update(silent)
        return [
            GroupSummary(group.group_id, group.group_state, group.group_type, group.protocol_type)
            async for group in cooperatively(await all_groups(self._cluster.of(call.caller), silent))
        ]

    @route("GET", "/v1/verdicts", problems=(404,))
    async def list_verdicts(
        self, call: ApiCall, group: Annotated[str, "Return only the diagnoses of this group. Default: all groups."] = ""
    ) -> list[Verdict]:
        """Health of each group in each of its topics, with the cause and a fix for any problem.

        A broker with very many one-off groups omits most of them, unless `group` selects one.
        """
        cluster = self._cluster.of(call.caller)
        verdicts = await cluster.verdicts(group or None)
        call.silent.update(cluster.missed)
        return verdicts

    @route("GET", "/v1/groups/{group}", problems=(404,))
    async def describe_group(self, call: ApiCall, group: str) -> GroupDetails:
        """One group."""
        details = await self._members(call, group)
        members = []
        for member in details.members:
            assigned = [AssignedTopic(name, indexes) for name, indexes in member.assigned.items()]
            members.append(AssignedMember(member.id, member.client, member.host, member.instance, assigned))
        return GroupDetails(group, details.state, details.type, details.protocol, details.assignor, members)

    async def _members(self, call: ApiCall, group: str) -> GroupMembers:
        return await existing_group(self._cluster.of(call.caller), group)

    @route("DELETE", "/v1/groups/{group}", problems=(404, 409))
    async def delete_group(self, call: ApiCall, group: str) -> None:
        """Delete a group without members."""
        await delete_groups(self._cluster.of(call.caller), [group])

    @route("GET", "/v1/groups/{group}/lag", problems=(404,))
    async def describe_lag(self, call: ApiCall, group: str) -> list[LagRow]:
        """Lag of a group, by partition."""
        progress = await group_progress(self._cluster.of(call.caller), group, judged=True)
        ages = await self._if_told(LAG_SECONDS, call, group)
        commits = {(row.topic, row.partition): row.at_ms for row in await self._if_told(COMMIT_TIMES, call, group)}
        seconds = {(name, index): round(age, 3) for name, index, age in ages}
        return [
            LagRow(*part, position.offset, position.end, position.lag, seconds.get(part), commits.get(part))
            async for part, position in cooperatively(progress.positions.items())
        ]

    async def _if_told[Row](self, question: NodeCall[OneGroup, list[Row]], call: ApiCall, group: str) -> list[Row]:
        """Returns optional rows, or none from a new coordinator.

        The lag in records is known anyway.
        """
        try:
            return await self._cluster.ask_coordinator(question, OneGroup(group), call.caller)
        except ApiError, ClientError:
            return []

    @route("GET", "/v1/groups/{group}/member-changes", problems=(404,))
    async def list_member_changes(self, call: ApiCall, group: str) -> list[GroupMemberChange]:
        """The latest joins, departures and crashes of members, since the coordinator took over."""
        await self._cluster.of(call.caller).coordinator(group)  # fails if the cluster has no groups yet
        return await self._cluster.ask_coordinator(MEMBER_CHANGES, OneGroup(group), call.caller)

    @route("GET", "/v1/groups/{group}/deliveries", problems=(404,))
    async def describe_deliveries(self, call: ApiCall, group: str) -> list[PartitionDeliveries]:
        """Records that the members of a share group have acquired, by partition. Other groups have none."""
        if (await self._members(call, group)).type != SHARE:
            return []
        answers = await self._cluster.calls.ask(DELIVERIES, OneGroup(group), call.caller)
        call.silent.update(answers.silent)
        return sorted(answers.rows(), key=lambda row: (row.topic, row.partition))

    @route("GET", "/v1/groups/{group}/waiting", problems=(404,), long=LongRunning(WorkKind.REPORT))
    async def describe_waiting(
        self,
        call: ApiCall,
        group: str,
        limit: Annotated[int, "Number of records to list per partition, oldest first.", Spec(1, 1000)] = 100,
    ) -> list[WaitingRecord]:
        """Records of a share group that wait for an earlier one with their key, or back off after a failed delivery."""
        details = await self._members(call, group)
        if details.type != SHARE:
            return []
        query = WaitingQuery(group, limit)
        if not details.members:
            progress = await group_progress(self._cluster.of(call.caller), group)
            query.idle = [part for part, position in progress.positions.items() if position.lag]
        answers = await self._cluster.calls.ask(WAITING, query, call.caller)
        call.silent.update(answers.silent)
        records = sorted(answers.rows(), key=lambda record: (record.topic, record.partition, record.offset))
        topics = {record.topic for record in records}
        hidden = {name for name in topics if self._cluster.readers.hides_key(call.caller, name)}
        for record in records:
            if record.topic in hidden:
                record.key = None
        return records

    @route("GET", "/v1/groups/{group}/rebalances", problems=(404,))
    async def list_rebalances(self, call: ApiCall, group: str) -> list[Rebalance]:
        """The last rebalances of a group, newest last."""
        await self._cluster.of(call.caller).coordinator(group)  # fails if the cluster has no groups yet
        return await self._cluster.ask_coordinator(REBALANCES, OneGroup(group), call.caller)

    @route("POST", "/v1/groups/{group}/rebalances", problems=(404, 409))
    async def rebalance_group(self, call: ApiCall, group: str, body: RebalanceOptions) -> list[RebalanceMember]:
        """Trigger a rebalance of a group. Returns the affected members."""
        member_id = None if body.member is UNSET else body.member
        members = (await self._members(call, group)).members
        if not members:
            raise Problem(409, f"group {group} has no members, so it has nothing to rebalance")
        concerned = [member for member in members if member_id in (None, member.id)]
        if not concerned:
            raise Problem(404, f"group {group} has no member {member_id}: `group describe --members` lists the members")
        if not body.plan:
            await self._cluster.ask_coordinator(REBALANCE_NOW, RebalanceQuery(group, member_id), call.caller)
        return [RebalanceMember(member.id, member.client, member.host) for member in concerned]

    @route("POST", "/v1/groups/{group}/cures", problems=(404, 409, 501))
    async def cure_group(self, call: ApiCall, group: str, body: CureOptions) -> CurePlan:
        """Plan and apply a fix that a lag diagnosis offers. A fix that would have no effect is rejected."""

        async def rebalance(member_id: str | None) -> None:
            await self._cluster.ask_coordinator(REBALANCE_NOW, RebalanceQuery(group, member_id), call.caller)

        work = partial(cure_group, self._cluster.of(call.caller), group, body, rebalance)
        return await self._control(call, group).move(work, execute=not body.plan, live=body.live and body.moves_offsets)

    def _control(self, call: ApiCall, group: str) -> GroupControl:
        return GroupControl(self._cluster.of(call.caller), NodePauseOrders(self._cluster, call.caller, group))

    @route("GET", "/v1/groups/{group}/seek", problems=(404,))
    async def describe_last_seek(self, call: ApiCall, group: str) -> list[OffsetBeforeSeek]:
        """The offsets that a group had before a tool last set them. Setting them again undoes that."""
        cluster = self._cluster
        await cluster.of(call.caller).coordinator(group)  # fails if the cluster has no groups yet
        saved = await cluster.ask_coordinator(BEFORE_SEEK, OneGroup(group), call.caller)
        rows = []
        async for topic_id, partition, offset in cooperatively(saved):
            known = cluster.services.image().topics_by_id.get(topic_id)
            if known and may_see_topic(cluster.authorizer, call.caller, known.name):
                rows.append(OffsetBeforeSeek(known.name, partition, None if offset < 0 else offset))
        return sorted(rows, key=lambda row: (row.topic, row.partition))

    @route("POST", "/v1/groups/{group}/seek", problems=(404, 409, 501))
    async def seek_group(self, call: ApiCall, group: str, body: SeekOptions) -> list[SoughtOffset]:
        """Set the offsets of a group, in all partitions of the topics that it has read. Members need `live`."""
        plan = await self._seek(call, group, body, execute=not body.plan)
        return [SoughtOffset(row.topic, row.partition, row.present, row.target, row.lag) for row in plan]

    @route("POST", "/v1/groups/{group}/seek-plan", problems=(404, 409, 501))
    async def plan_seek(self, call: ApiCall, group: str, body: SeekOptions) -> ActionPlan:
        """What setting these offsets would do. Changes nothing."""
        return reset_plan(await self._seek(call, group, body, execute=False), live=body.live)

    async def _seek(self, call: ApiCall, group: str, body: SeekOptions, *, execute: bool) -> list[PlannedOffset]:
        cluster = self._cluster.of(call.caller)
        aim = _aim_of(body)
        only = None if body.topic is UNSET else body.topic
        if body.partitions is not UNSET and only is None:
            raise Problem(400, "`partitions` requires `topic`", ErrorCode.INVALID_REQUEST.name)
        progress = await group_progress(cluster, group)
        share = progress.group.type == SHARE
        read = {topic for (topic, _), position in progress.positions.items() if share or position.offset is not None}
        topics = sorted(read & self._cluster.services.image().topics.keys() if only is None else read & {only})
        if not topics:
            raise Problem(404, f"group {group} has committed no offsets" + (f" of topic {only}" if only else ""))
        if body.partitions is not UNSET:
            topics = [f"{only}:{','.join(map(str, body.partitions))}"]
        work = partial(seek_to, cluster, group, topics, aim, share=share)
        return await self._control(call, group).move(work, execute=execute, live=body.live)


def _aim_of(body: SeekOptions) -> Aim:
    """Returns the target of an offset reset. Raises `Problem`."""
    for name, value in (("time", body.time), ("offset", body.offset)):
        if (body.to == name) is (value is UNSET):
            raise Problem(
                400, f"`{name}` is required with to={name}, and not allowed otherwise", ErrorCode.INVALID_REQUEST.name
            )
    if body.offset is not UNSET:
        return Aim(offset=body.offset)
    if body.time is not UNSET:
        return Aim(timestamp=body.time)
    return Aim(timestamp=EARLIEST if body.to == "earliest" else LATEST)
