"""Resets or deletes the offsets of a group that has no members or, with `live`, is paused.

A share group has start offsets instead of committed offsets. Callers specify the kind (`share`), because committing the
first offsets creates a group.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from sprawl.base.contract.groups import OffsetBeforeSeek, PlannedOffset, PlannedStart, UndoneOffset
from sprawl.operations.cluster_queries import ClusterQueries, HttpQueries
from sprawl.operations.errors import NOT_FOUND, USAGE, ClusterRefusedError, must_all_succeed, must_succeed
from sprawl.operations.groups.groups import committed, reject_if_busy, share_offsets
from sprawl.operations.groups.pausing import LiveMove
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, by_topic, leaders_of, offsets_at
from sprawl_protocol.messages import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetDeleteRequest,
    OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
    PartitionIndex,
)

_VERSION: Final = 9
"""The last version of OffsetCommit that names topics; newer ones want their ids."""


@dataclass(frozen=True, slots=True)
class Aim:
    """Target of a move. At most one field is set; none means the present position."""

    timestamp: int | None = None
    """`EARLIEST`, `LATEST`, or the first record of that time or later."""
    offset: int | None = None
    by: int | None = None
    each: Mapping[Partition, int] | None = None


async def plan_seek(
    cluster: ClusterQueries,
    group: str,
    topics: Sequence[str],
    aim: Aim,
    *,
    share: bool = False,
    only_committed: bool = False,
) -> list[PlannedOffset]:
    """Plans new offsets for these topics, or for all topics of the group.

    A topic may name partitions: `orders:0,2`. Positions outside of the log are moved to its nearest end. Without
    topics, `only_committed` and moves by a number leave out the partitions in which the group has no offset. Raises
    `ClusterRefusedError`.
    """
    coordinator = await cluster.coordinator(group)
    if share:
        starts = (await share_offsets(cluster, coordinator, [group])).get(group, {})
        places = {part: start.start_offset for part, start in starts.items() if start.start_offset >= 0}
        own_topics = {topic for topic, _ in starts}
    else:
        commits = (await committed(cluster, coordinator, [group])).get(group, {})
        places = {part: commit.committed_offset for part, commit in commits.items()}
        own_topics = {topic for topic, _ in commits}
    if aim.each is not None:
        parts = sorted(aim.each)
    elif topics:
        parts = await named_partitions(cluster, topics)
    elif only_committed or aim.by is not None or not own_topics:
        parts = sorted(places)
    else:
        parts = sorted(await leaders_of(cluster, own_topics, all_there=False))
    if not parts:
        raise ClusterRefusedError(f"group {group} has no offsets yet: specify the topics", NOT_FOUND)
    begins, ends = await offsets_at(cluster, parts, EARLIEST), await offsets_at(cluster, parts, LATEST)
    at_time = {} if aim.timestamp is None else await offsets_at(cluster, parts, aim.timestamp)
    planned = PlannedStart if share else PlannedOffset
    rows: list[PlannedOffset] = []
    for part in parts:
        now = places.get(part)
        if aim.timestamp is not None:
            wanted = at_time[part] if at_time[part] >= 0 else ends[part]  # no record is that recent, so use the log end
        elif aim.offset is not None:
            wanted = aim.offset
        elif aim.each is not None:
            wanted = aim.each[part]
        elif aim.by is not None:
            wanted = (begins[part] if now is None else now) + aim.by
        else:
            wanted = ends[part] if now is None else now
        target = min(max(wanted, begins[part]), ends[part])
        rows.append(planned(f"{part[0]}-{part[1]}", *part, now, target, ends[part] - target))
    return rows


async def seek_to(
    cluster: ClusterQueries,
    group: str,
    topics: Sequence[str],
    aim: Aim,
    *,
    share: bool,
    execute: bool,
    live: LiveMove | None,
) -> list[PlannedOffset]:
    """Plans new offsets, and sets them. Raises `ClusterRefusedError`."""
    plan = await plan_seek(cluster, group, topics, aim, share=share)
    if execute:
        await seek(cluster, group, targets(plan), share=share, live=live)
    return plan


def targets(plan: Iterable[PlannedOffset | UndoneOffset]) -> dict[Partition, int]:
    return {(row.topic, row.partition): row.target for row in plan if row.target is not None}


async def undo_seek(
    cluster: HttpQueries, group: str, *, execute: bool, live: LiveMove | None = None
) -> list[UndoneOffset]:
    """Plans the offsets that a group had before its last seek, and sets them. Raises `ClusterRefusedError`."""
    saved = await cluster.http("GET", f"/v1/groups/{quote(group, safe='')}/seek", answer=list[OffsetBeforeSeek])
    if not saved:
        raise ClusterRefusedError(
            f"group {group} has no seek to undo: its offsets have not been reset recently", NOT_FOUND
        )
    former = {(row.topic, row.partition): row.offset for row in saved}
    rows = []
    for row in await plan_seek(cluster, group, (), Aim(each={part: offset or 0 for part, offset in former.items()})):
        before_seek = former[row.topic, row.partition]
        target, lag = (None, None) if before_seek is None else (row.target, row.lag)
        rows.append(UndoneOffset(row.id, row.topic, row.partition, row.present, target, lag, before_seek))
    if execute and live is not None:
        await live({(row.topic, row.partition): row.target for row in rows})
    elif execute:
        await reject_if_busy(cluster, group)
        if without_offset := [part for part, offset in former.items() if offset is None]:
            results = await forget(cluster, group, without_offset)
            must_all_succeed((f"{topic}-{index}", result) for (topic, index), result in results.items())
        await seek(cluster, group, targets(rows))
    return rows


async def named_partitions(cluster: ClusterQueries, topics: Sequence[str]) -> list[Partition]:
    wanted: dict[str, set[int] | None] = {}
    for text in topics:
        name, colon, indexes = text.partition(":")
        if colon and not all(index.isdecimal() for index in indexes.split(",")):
            raise ClusterRefusedError(f"{text}: expected comma-separated partition numbers, such as {name}:0,2", USAGE)
        wanted[name] = {int(index) for index in indexes.split(",")} if colon else None
    there = sorted(await leaders_of(cluster, wanted))
    for name, some in wanted.items():
        missing = sorted(index for index in some or () if (name, index) not in there)
        if missing:
            raise ClusterRefusedError(f"{name} has no partition {missing[0]}", NOT_FOUND)
    return [(name, index) for name, index in there if (some := wanted[name]) is None or index in some]


async def seek(
    cluster: ClusterQueries,
    group: str,
    offsets: Mapping[Partition, int],
    *,
    share: bool = False,
    live: LiveMove | None = None,
) -> None:
    """Sets a group's offsets. Raises `ClusterRefusedError`, also if the group has members."""
    if live is not None:
        await live(offsets)
        return
    coordinator = await reject_if_busy(cluster, group)
    results: list[tuple[str, Any]]
    if share:
        answer = await cluster.ask(_start_offsets(group, offsets), AlterShareGroupOffsetsResponse, coordinator)
        must_succeed(f"share group {group}", answer)
        results = [(topic.topic_name, partition) for topic in answer.responses for partition in topic.partitions]
    else:
        done = await cluster.ask(commit_request(group, offsets), OffsetCommitResponse, coordinator, version=_VERSION)
        results = [(topic.name, partition) for topic in done.topics for partition in topic.partitions]
    must_all_succeed((f"{topic}-{result.partition_index}", result) for topic, result in results)


def commit_request(group: str, offsets: Mapping[Partition, int]) -> OffsetCommitRequest:
    grouped: defaultdict[str, list[OffsetCommitRequestPartition]] = defaultdict(list)
    for (topic, index), offset in offsets.items():
        grouped[topic].append(OffsetCommitRequestPartition(partition_index=index, committed_offset=offset))
    topics = [OffsetCommitRequestTopic(name=name, partitions=parts) for name, parts in grouped.items()]
    return OffsetCommitRequest(group_id=group, topics=topics)


def _start_offsets(group: str, offsets: Mapping[Partition, int]) -> AlterShareGroupOffsetsRequest:
    grouped: defaultdict[str, list[AlterShareGroupOffsetsRequestPartition]] = defaultdict(list)
    for (topic, index), offset in offsets.items():
        grouped[topic].append(AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=offset))
    topics = [AlterShareGroupOffsetsRequestTopic(topic_name=name, partitions=some) for name, some in grouped.items()]
    return AlterShareGroupOffsetsRequest(group_id=group, topics=topics)


async def forget(cluster: ClusterQueries, group: str, parts: Sequence[Partition]) -> dict[Partition, Any]:
    """Deletes the committed offsets of these partitions. Returns the result for each."""
    topics = [
        OffsetDeleteRequestTopic(name=name, partitions=[PartitionIndex(partition_index=index) for index in indexes])
        for name, indexes in by_topic(parts).items()
    ]
    request = OffsetDeleteRequest(group_id=group, topics=topics)
    answer = await cluster.ask(request, OffsetDeleteResponse, await cluster.coordinator(group))
    must_succeed(f"group {group}", answer)
    return {
        (topic.name, partition.partition_index): partition for topic in answer.topics for partition in topic.partitions
    }


async def forget_topics(
    cluster: ClusterQueries, groups: Sequence[str], topics: Sequence[str], *, share: bool = False
) -> None:
    """Deletes the offsets of groups in these topics. Raises `ClusterRefusedError`, also naming the partitions whose
    offsets remain."""
    results: list[tuple[str, Any]] = []
    parts = [] if share else await named_partitions(cluster, topics)
    for group in groups:
        if share:
            requested = [DeleteShareGroupOffsetsRequestTopic(topic_name=name) for name in topics]
            request = DeleteShareGroupOffsetsRequest(group_id=group, topics=requested)
            answer = await cluster.ask(request, DeleteShareGroupOffsetsResponse, await cluster.coordinator(group))
            must_succeed(f"share group {group}", answer)
            results += [(f"share group {group}, {response.topic_name}", response) for response in answer.responses]
        else:
            done = await forget(cluster, group, parts)
            results += [(f"group {group}, {topic}-{index}", result) for (topic, index), result in done.items()]
    must_all_succeed(results)
