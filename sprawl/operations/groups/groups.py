"""Describes and deletes groups of all kinds: classic, consumer (KIP-848), share (KIP-932) and streams (KIP-1071).

Members and offsets come from the group's coordinator, log ends from the leaders of the partitions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from msgspec import UNSET

from sprawl.base.contract.groups import ConsumedPartition, GroupDescription, MemberRow, SharedPartition, ShareGroupRow
from sprawl.base.contract.verdicts import Verdict
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.reserved_names import TABLE_GROUP
from sprawl.broker.groups.subscription import (
    CONSUMER_PROTOCOL_TYPE,
    SUBSCRIBING_PROTOCOL_TYPES,
    assigned_partitions,
    task_partitions,
    topics_of_tasks,
)
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import setting_of
from sprawl.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError, must_all_succeed, must_succeed
from sprawl.operations.listings import groups_by_coordinator
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, by_topic, known_offsets, leaders_of
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponsePartition,
    MetadataResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
)

Partitions = dict[str, list[int]]
"""Partitions by topic."""
MarkerEnds = Mapping[tuple[str, Partition, int | None], int]
"""The offset after the transaction markers that follow a commit, by group, partition and committed offset."""

CLASSIC: Final = "classic"
SHARE: Final = "share"
STREAMS: Final = "streams"
DEAD: Final = "Dead"
EMPTY: Final = "Empty"
DESCRIBE: Final[Mapping[str, tuple[Callable[[list[str]], Request], type[Response]]]] = {
    CLASSIC: (lambda names: DescribeGroupsRequest(groups=names), DescribeGroupsResponse),
    CONSUMER_PROTOCOL_TYPE: (
        lambda names: ConsumerGroupDescribeRequest(group_ids=names),
        ConsumerGroupDescribeResponse,
    ),
    SHARE: (lambda names: ShareGroupDescribeRequest(group_ids=names), ShareGroupDescribeResponse),
    STREAMS: (lambda names: StreamsGroupDescribeRequest(group_ids=names), StreamsGroupDescribeResponse),
}
"""Requests and responses that describe the groups of each kind. Most groups are classic."""
_NAMES_TOPICS: Final = 9
"""The last version of OffsetFetch that names topics; newer ones want their ids."""
_SEVERAL_GROUPS: Final = 8
"""The first version that takes several groups. Redpanda, and Kafka before 3.0, do not have it."""


@dataclass(frozen=True, slots=True)
class MemberDescription:
    id: str
    instance: str | None
    client: str
    host: str
    assigned: Partitions
    epoch: int | None = None
    target: Partitions | None = None
    """Partitions after the rebalance. Known only for members of KIP-848 groups."""


@dataclass(frozen=True, slots=True)
class GroupMembers:
    type: str
    protocol: str
    state: str
    assignor: str
    members: tuple[MemberDescription, ...]

    @property
    def nobody(self) -> bool:
        """True if the group has no members, so that its offsets can change."""
        return self.state in (DEAD, EMPTY)


@dataclass(frozen=True, slots=True)
class GroupPosition:
    offset: int | None
    """The committed offset, or the start offset of a share group; None if there is none."""
    end: int | None
    """None if the partition has no leader, or is gone."""
    lag: int | None
    """Without a committed offset, all records of the partition, because the group may begin with the oldest."""
    epoch: int | None = None


@dataclass(frozen=True, slots=True)
class GroupProgress:
    group: GroupMembers
    coordinator: int
    positions: Mapping[Partition, GroupPosition]
    """All partitions that the group has read or that a member reads."""
    verdicts: Sequence[Verdict] = ()
    """One for each topic, as `GET /v1/verdicts` returns them."""
    unjudged: str = ""
    """The reason why there is no verdict, if one was wanted."""


async def membership(cluster: ClusterQueries, group: str, coordinator: int) -> GroupMembers:
    """Returns the members of a group. A group that never had any is dead."""
    for kind, (request, response) in DESCRIBE.items():
        question = request([group])
        if kind != CLASSIC and not cluster.offers(type(question)):
            continue
        answer: Any = await cluster.ask(question, response, coordinator)
        (described,) = answer.groups
        if described.error_code in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNSUPPORTED_VERSION):
            continue
        must_succeed(f"group {group}", described)
        if described.group_state == DEAD:
            continue
        members = await _members(cluster, kind, described)
        if kind == CLASSIC:
            return GroupMembers(kind, described.protocol_type, described.group_state, described.protocol_data, members)
        return GroupMembers(kind, kind, described.group_state, described.assignor_name or "", members)
    return GroupMembers(CLASSIC, "", DEAD, "", ())


async def group_members(
    cluster: ClusterQueries, coordinator: int, kind: str, names: Sequence[str]
) -> dict[str, tuple[MemberDescription, ...]]:
    """Returns the members of groups of one kind. Leaves out groups that cannot be described."""
    request, response = DESCRIBE[kind]
    answer: Any = await cluster.ask(request(list(names)), response, coordinator)
    return {group.group_id: await _members(cluster, kind, group) for group in answer.groups if not group.error_code}


def new_partitions(
    protocol: str,
    members: int | None,
    assigned: Iterable[Partition],
    commits: Collection[Partition],
    partitions: Mapping[str, Iterable[int]],
) -> set[Partition]:
    """Returns the partitions that a group reads, but has committed nothing for.

    These are its members' partitions. An empty group has no subscription, so all partitions of its committed topics
    count, unless it assigns partitions manually. `partitions`: those of all topics.
    """
    if members != 0:
        return {part for part in assigned if part not in commits}
    if protocol not in SUBSCRIBING_PROTOCOL_TYPES:
        return set()
    topics = {topic for topic, _ in commits}
    return {(topic, index) for topic in topics for index in partitions.get(topic, ()) if (topic, index) not in commits}


async def _members(cluster: ClusterQueries, kind: str, group: Any) -> tuple[MemberDescription, ...]:
    if kind == CLASSIC:
        return tuple(map(_classic_member, group.members))
    topics = await cluster.ask(topics_of_tasks(group), MetadataResponse) if kind == STREAMS else None
    return tuple(
        MemberDescription(
            member.member_id,
            getattr(member, "instance_id", None),
            member.client_id,
            member.client_host,
            _by_topic(member.assignment) if topics is None else task_partitions(group, member, topics),
            member.member_epoch,
            _by_topic(member.target_assignment) if kind == CONSUMER_PROTOCOL_TYPE else None,
        )
        for member in group.members
    )


def _classic_member(member: Any) -> MemberDescription:
    assigned = assigned_partitions(bytes(member.member_assignment))
    return MemberDescription(member.member_id, member.group_instance_id, member.client_id, member.client_host, assigned)


def _by_topic(assignment: Any) -> Partitions:
    return {partition.topic_name: list(partition.partitions) for partition in assignment.topic_partitions}


async def existing_group(cluster: ClusterQueries, name: str, *, share: bool = False) -> GroupMembers:
    """Returns a group's membership.

    Raises `ClusterRefusedError` if the group does not exist, or if `share` is set and it is not a share group.
    """
    if share:
        cluster.must_offer(ShareGroupDescribeRequest)
    group = await membership(cluster, name, await cluster.coordinator(name))
    if group.state == DEAD or (share and group.type != SHARE):
        raise _missing(name, group, share=share)
    return group


async def group_progress(
    cluster: ClusterQueries, name: str, *, share: bool = False, judged: bool = False
) -> GroupProgress:
    """Returns a group's members, offsets and lag.

    `judged` adds the diagnoses, which also identify transaction markers that do not count as lag. Raises
    `ClusterRefusedError`, also if `share` is set and the group is not a share group.
    """
    if share:
        cluster.must_offer(ShareGroupDescribeRequest)
    coordinator = await cluster.coordinator(name)
    group = await membership(cluster, name, coordinator)
    places = {} if share and group.type != SHARE else await _places(cluster, group, name, coordinator)
    if (group.state == DEAD and not places) or (share and group.type != SHARE):
        raise _missing(name, group, share=share)
    leaders = await leaders_of(cluster, {topic for topic, _ in places}, all_there=False) if places else {}
    new: set[Partition] = set()
    if group.type != SHARE:
        commits = {part for part, place in places.items() if place.offset is not None}
        new = new_partitions(group.protocol, len(group.members), _assigned(group), commits, by_topic(leaders))
        places |= dict.fromkeys(new, GroupPosition(None, None, None))
    place_leaders = {part: leaders.get(part, -1) for part in places}
    begins, ends = await asyncio.gather(
        known_offsets(cluster, place_leaders, EARLIEST), known_offsets(cluster, place_leaders, LATEST)
    )
    verdicts, unjudged = await _verdicts_on(cluster, name, has_topics=bool(ends)) if judged else ([], "")
    behind_markers = marker_ends(verdicts)
    positions = {}
    async for part in cooperatively(sorted(places)):
        place, begin, end = places[part], begins.get(part, 0), ends.get(part)
        lag, offset = place.lag, begins.get(part) if part in new else place.offset
        if group.type != SHARE and offset is not None and end is not None:
            lag = end - offset
        if lag is not None and end is not None:
            lag = max(0, min(lag, end - max(begin, behind_markers.get((name, part, offset), 0))))
        positions[part] = replace(place, end=end, lag=lag)
    return GroupProgress(group, coordinator, positions, verdicts, unjudged)


def marker_ends(verdicts: Iterable[Verdict]) -> MarkerEnds:
    return {
        (verdict.group, (verdict.topic, markers.partition), markers.committed): markers.until
        for verdict in verdicts
        for markers in verdict.markers
    }


async def _verdicts_on(cluster: ClusterQueries, name: str, *, has_topics: bool) -> tuple[list[Verdict], str]:
    """Returns the verdicts, or the reason why there are none, which does not reveal whether topics are hidden."""
    if name.startswith(TABLE_GROUP):
        return [], f"the group writes the table of {name.removeprefix(TABLE_GROUP)}, which has its own alerts"
    try:
        verdicts = await cluster.verdicts(name)
    except ClusterRefusedError as problem:
        return [], str(problem)
    if verdicts is None:
        return [], "no broker is reachable over HTTP from this host"
    if verdicts:
        return verdicts, ""
    if has_topics:
        return [], "the group has not been measured yet, which is normal for a new group"
    return [], "the group has probably not started consuming, because none of its topics was found"


async def _places(
    cluster: ClusterQueries, group: GroupMembers, name: str, coordinator: int
) -> dict[Partition, GroupPosition]:
    """Returns the positions as the coordinator knows them, without log ends."""
    if group.type == SHARE:
        starts = (await share_offsets(cluster, coordinator, [name])).get(name, {})
        lags = await share_lags(cluster, name, starts)
        return {
            part: GroupPosition(None if start.start_offset < 0 else start.start_offset, None, lags[part])
            for part, start in starts.items()
        }
    commits = (await committed(cluster, coordinator, [name])).get(name, {})
    positions = dict.fromkeys(_assigned(group), GroupPosition(None, None, None))
    for part, commit in commits.items():
        epoch = None if commit.committed_leader_epoch < 0 else commit.committed_leader_epoch
        positions[part] = GroupPosition(commit.committed_offset, None, None, epoch)
    return positions


async def describe_group(
    cluster: ClusterQueries, name: str, *, share: bool = False, judged: bool = False
) -> GroupDescription:
    """Describes the group and each of its partitions, in rows."""
    progress = await group_progress(cluster, name, share=share, judged=judged)
    readers = _assigned(progress.group)
    rows: list[ConsumedPartition | SharedPartition] = []
    for (topic, index), position in progress.positions.items():
        place = f"{topic}-{index}", topic, index
        if progress.group.type == SHARE:
            rows.append(SharedPartition(*place, position.offset, position.lag))
            continue
        row = ConsumedPartition(*place, position.offset, position.end, position.lag, position.epoch)
        if (reader := readers.get((topic, index))) is not None:
            row.member, row.client, row.host = reader.id, reader.client, reader.host
        rows.append(row)
    group, verdicts = progress.group, list(progress.verdicts)
    return GroupDescription(
        name, group.state, progress.coordinator, len(group.members), rows, verdicts, progress.unjudged or None
    )


async def list_members(cluster: ClusterQueries, name: str, *, share: bool = False) -> list[MemberRow]:
    group = await existing_group(cluster, name, share=share)
    return [
        MemberRow(
            id=member.id,
            instance=UNSET if group.type == SHARE else member.instance,
            client=member.client,
            host=member.host,
            partitions=[f"{topic}-{index}" for topic in sorted(member.assigned) for index in member.assigned[topic]],
        )
        for member in sorted(group.members, key=lambda member: member.id)
    ]


async def list_share_groups(cluster: ClusterQueries) -> list[ShareGroupRow]:
    cluster.must_offer(ShareGroupDescribeRequest)
    rows = []
    async for broker, groups in groups_by_coordinator(cluster, SHARE):
        rows += [ShareGroupRow(group.group_id, group.group_state, broker) for group in groups]
    return sorted(rows, key=lambda row: row.name)


async def reject_if_busy(cluster: ClusterQueries, name: str) -> int:
    """Returns the coordinator of a group. Raises `ClusterRefusedError` if the group has members."""
    coordinator = await cluster.coordinator(name)
    group = await membership(cluster, name, coordinator)
    if not group.nobody:
        message = f"group {name} is {group.state}: stop its members first, or add --live"
        message += ", because they keep their positions in memory"
        raise ClusterRefusedError(message, CONFLICT, code=ErrorCode.NON_EMPTY_GROUP)
    return coordinator


async def delete_groups(cluster: ClusterQueries, groups: Sequence[str]) -> None:
    """Deletes all groups that can be deleted. Raises `ClusterRefusedError` naming the others."""
    results: list[tuple[str, Any]] = []
    for group in groups:
        request = DeleteGroupsRequest(groups_names=[group])
        answer = await cluster.ask(request, DeleteGroupsResponse, await cluster.coordinator(group))
        results += [(f"group {group}", result) for result in answer.results]
    must_all_succeed(results)


async def committed(
    cluster: ClusterQueries, coordinator: int, names: Sequence[str]
) -> dict[str, dict[Partition, OffsetFetchResponsePartitions | OffsetFetchResponsePartition]]:
    """Returns the committed offsets of the groups that this broker still coordinates.

    Raises `ClusterRefusedError` if a single group is rejected.
    """
    groups: dict[str, OffsetFetchResponseGroup | OffsetFetchResponse] = {}
    if cluster.version_of(OffsetFetchRequest) >= _SEVERAL_GROUPS:
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=name, topics=None) for name in names])
        answer = await cluster.ask(request, OffsetFetchResponse, coordinator, version=_NAMES_TOPICS)
        groups = {group.group_id: group for group in answer.groups}
    else:
        for name in names:
            groups[name] = await cluster.ask(
                OffsetFetchRequest(group_id=name, topics=None), OffsetFetchResponse, coordinator
            )
    _reject_one(names, [group.error_code for group in groups.values()])
    return {
        name: {
            (topic.name, partition.partition_index): partition
            for topic in group.topics
            for partition in topic.partitions
            if partition.committed_offset >= 0
        }
        for name, group in groups.items()
        if not group.error_code
    }


async def share_offsets(
    cluster: ClusterQueries, coordinator: int, names: Sequence[str]
) -> dict[str, dict[Partition, DescribeShareGroupOffsetsResponsePartition]]:
    """Returns start offsets and lags of the share groups that this broker still coordinates. Raises like
    `committed`."""
    groups = [DescribeShareGroupOffsetsRequestGroup(group_id=name, topics=None) for name in names]
    request = DescribeShareGroupOffsetsRequest(groups=groups)
    answer = await cluster.ask(request, DescribeShareGroupOffsetsResponse, coordinator)
    _reject_one(names, [group.error_code for group in answer.groups])
    return {
        group.group_id: {
            (topic.topic_name, partition.partition_index): partition
            for topic in group.topics
            for partition in topic.partitions
            if not partition.error_code
        }
        for group in answer.groups
        if not group.error_code
    }


async def share_lags(
    cluster: ClusterQueries, name: str, starts: Mapping[Partition, DescribeShareGroupOffsetsResponsePartition]
) -> dict[Partition, int | None]:
    """Returns the lag of a share group by partition; None: unknown.

    `starts` is what `share_offsets` returns. Where no member has read yet, the lag counts from where the group would
    begin.
    """
    lags = {part: start.lag if start.lag >= 0 else None for part, start in starts.items()}
    new = [part for part, start in starts.items() if start.start_offset < 0]
    reset = await _reset_of(cluster, name) if new else None
    if reset == "latest":
        lags |= dict.fromkeys(new, 0)
    elif reset == "earliest":
        leaders = await leaders_of(cluster, {topic for topic, _ in new}, all_there=False)
        new_leaders = {part: leaders.get(part, -1) for part in new}
        begins, ends = await asyncio.gather(
            known_offsets(cluster, new_leaders, EARLIEST), known_offsets(cluster, new_leaders, LATEST)
        )
        lags |= {part: ends[part] - begins[part] for part in new if part in begins and part in ends}
    return lags


async def _reset_of(cluster: ClusterQueries, share_group: str) -> str | None:
    """Returns `share.auto.offset.reset`; None if the user may not read it."""
    try:
        return await setting_of(cluster, "group", share_group, "share.auto.offset.reset")
    except ClusterRefusedError:
        return None


def _reject_one(names: Sequence[str], codes: Sequence[int]) -> None:
    if len(names) == 1 and codes[0] not in (ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND):
        raise ClusterRefusedError.of(f"group {names[0]}", codes[0], None)


def _assigned(group: GroupMembers) -> dict[Partition, MemberDescription]:
    return {
        (topic, index): member
        for member in group.members
        for topic, indexes in member.assigned.items()
        for index in indexes
    }


def _missing(name: str, group: GroupMembers, *, share: bool) -> ClusterRefusedError:
    message = f"there is no {'share ' if share else ''}group {name}"
    if group.state != DEAD:
        message += f": it is a {group.type} group"
    return ClusterRefusedError(message, NOT_FOUND, code=ErrorCode.GROUP_ID_NOT_FOUND)
