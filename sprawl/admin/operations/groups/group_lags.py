"""Lists all groups with their lag, using a few requests per broker for its groups and its log offsets.

Deleted records do not count as lag, and neither do the transaction markers that lag diagnoses report. A partition
without a commit counts from where the group would start (`sprawl.broker.groups.health.consumer_lag`).
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from sprawl.admin.operations.cluster_queries import ClusterQueries
from sprawl.admin.operations.errors import ClusterRefusedError
from sprawl.admin.operations.groups.groups import (
    DEAD,
    DESCRIBE,
    EMPTY,
    SHARE,
    MarkerEnds,
    committed,
    group_members,
    marker_ends,
    new_partitions,
    share_lags,
    share_offsets,
)
from sprawl.admin.operations.layout import layout, leaders
from sprawl.admin.operations.listings import groups_by_coordinator
from sprawl.admin.operations.offsets import EARLIEST, LATEST, Partition, by_topic, known_offsets
from sprawl.base.contract.verdicts import Verdict

_AT_ONCE: Final = 500
_WITH_COMMITS: Final = ("", "classic", "consumer", "streams")


@dataclass(frozen=True, slots=True)
class GroupLagSummary:
    name: str
    state: str
    type: str
    coordinator: int
    partitions: int
    lag: int | None
    """Records; None: the group reads nothing, or the lag of some partitions is unknown."""
    minimum: int = 0
    """Records in the partitions whose lag is known."""


@dataclass(frozen=True, slots=True)
class Read:
    """Progress of one group."""

    name: str
    state: str
    type: str
    coordinator: int
    protocol: str
    commits: Mapping[Partition, int]
    """Committed offsets. A share group has none."""
    left: Mapping[Partition, int | None] = field(default_factory=dict)
    """Records that a share group has not finished; None: unknown. Its coordinator counts them."""
    members: int | None = None
    """None: the group could not be described."""
    assigned: frozenset[Partition] = frozenset()
    starts: Mapping[Partition, int] = field(default_factory=dict)
    """Start offsets of a share group; -1 where no member has read."""

    @property
    def topics(self) -> set[str]:
        return {topic for topic, _ in (*self.commits, *self.left, *self.assigned)}

    def new(self, partitions: Mapping[str, Iterable[int]]) -> set[Partition]:
        """Returns the partitions that the group reads without a commit. `partitions`: those of all topics."""
        if self.type.lower() == SHARE:
            return set()
        return new_partitions(self.protocol, self.members, self.assigned, self.commits.keys(), partitions)


async def group_lags(cluster: ClusterQueries, markers: MarkerEnds | None = None) -> list[GroupLagSummary]:
    """Returns each group's lag. It fetches `markers` unless the caller passes them."""
    groups = await read_by_groups(cluster)
    topics = {topic for group in groups for topic, _ in (*group.commits, *group.assigned)}
    placed = leaders([partition for partition in await layout(cluster) if partition.topic in topics]) if topics else {}
    partitions = by_topic(placed)
    begins, ends = await asyncio.gather(
        known_offsets(cluster, placed, EARLIEST), known_offsets(cluster, placed, LATEST)
    )
    if markers is None:
        markers = marker_ends(await known_verdicts(cluster))
    return lags_of(groups, partitions, begins, ends, markers)


async def known_verdicts(cluster: ClusterQueries) -> list[Verdict]:
    """Returns the lag diagnoses, or none if unavailable. The lag then counts offsets, as Kafka's tools do."""
    try:
        return await cluster.verdicts() or []
    except ClusterRefusedError:
        return []


def lags_of(
    groups: Iterable[Read],
    partitions: Mapping[str, Iterable[int]],
    begins: Mapping[Partition, int],
    ends: Mapping[Partition, int],
    markers: MarkerEnds,
) -> list[GroupLagSummary]:
    """Sums up each group's lag. `begins` and `ends` have the log offsets from the leaders that responded."""
    found = []
    for group in groups:
        lags = list(_lags(group, partitions, begins, ends, markers))
        known = [lag for lag in lags if lag is not None]
        whole = sum(known) if lags and len(known) == len(lags) else None
        found.append(
            GroupLagSummary(
                group.name, group.state, group.type, group.coordinator, len(lags), whole, minimum=sum(known)
            )
        )
    return found


def _lags(
    read: Read,
    partitions: Mapping[str, Iterable[int]],
    begins: Mapping[Partition, int],
    ends: Mapping[Partition, int],
    markers: MarkerEnds,
) -> Iterator[int | None]:
    for part, offset in read.commits.items():
        if part[0] in partitions:  # not of a deleted topic
            next_record = markers.get((read.name, part, offset), offset)
            yield max(0, ends[part] - max(next_record, begins.get(part, 0))) if part in ends else None
    for part in read.new(partitions):
        yield max(0, ends[part] - begins[part]) if part in ends and part in begins else None
    yield from read.left.values()


async def read_by_groups(cluster: ClusterQueries) -> list[Read]:
    """All groups, by name."""
    reads: dict[str, Read] = {}
    async for broker, groups in groups_by_coordinator(cluster):
        names = [group.group_id for group in groups if group.group_type.lower() in _WITH_COMMITS]
        commits: dict[str, dict[Partition, int]] = {}
        for at in range(0, len(names), _AT_ONCE):
            for name, some in (await committed(cluster, broker, names[at : at + _AT_ONCE])).items():
                commits[name] = {part: commit.committed_offset for part, commit in some.items()}
        shared = [group.group_id for group in groups if group.group_type.lower() == SHARE]
        left: dict[str, dict[Partition, int | None]] = {}
        start_offsets: dict[str, dict[Partition, int]] = {}
        for at in range(0, len(shared), _AT_ONCE):
            for name, starts in (await share_offsets(cluster, broker, shared[at : at + _AT_ONCE])).items():
                left[name] = await share_lags(cluster, name, starts)
                start_offsets[name] = {part: start.start_offset for part, start in starts.items()}
        busy: defaultdict[str, list[str]] = defaultdict(list)
        for group in groups:
            if group.group_state not in (EMPTY, DEAD):
                busy[group.group_type.lower() or "classic"].append(group.group_id)
        sizes: dict[str, int] = {}
        assigned: dict[str, frozenset[Partition]] = {}
        for kind in busy.keys() & DESCRIBE.keys():
            for at in range(0, len(busy[kind]), _AT_ONCE):
                described = await group_members(cluster, broker, kind, busy[kind][at : at + _AT_ONCE])
                for name, members in described.items():
                    sizes[name] = len(members)
                    assigned[name] = frozenset(
                        (topic, index)
                        for member in members
                        for topic, some in member.assigned.items()
                        for index in some
                    )
        for group in groups:
            name = group.group_id
            reads[name] = Read(
                name,
                group.group_state,
                group.group_type or "classic",
                broker,
                group.protocol_type,
                commits.get(name, {}),
                left.get(name, {}),
                0 if group.group_state in (EMPTY, DEAD) else sizes.get(name),
                assigned.get(name, frozenset()),
                start_offsets.get(name, {}),
            )
    return [reads[name] for name in sorted(reads)]
