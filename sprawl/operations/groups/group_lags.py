"""Lists all groups with their lag, using a few requests per broker for its groups and its log offsets.

Deleted records do not count as lag, and neither do the transaction markers that lag diagnoses report. A partition
without a commit counts from where the group would start (`sprawl.broker.groups.health.consumer_lag`).
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import filterfalse, islice
from typing import Final

from sprawl.base.contract.verdicts import Verdict
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.reserved_names import REDRIVE_GROUP
from sprawl.broker.groups.one_off_ids import has_one_off_id
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.groups.groups import (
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
from sprawl.operations.layout import layout, leaders
from sprawl.operations.listings import groups_by_coordinator
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, by_topic, known_offsets
from sprawl_protocol.messages import ListedGroup

MAX_EMPTY_GROUPS: Final = 1000
"""Number of empty groups per coordinator whose offsets an overview reads, besides those with a diagnosis."""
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
    is_omitted: bool = False
    """True if the group's offsets were not read, because its coordinator has too many empty groups."""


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
    is_omitted: bool = False

    @property
    def topics(self) -> set[str]:
        return {topic for topic, _ in (*self.commits, *self.left, *self.assigned)}

    def new(self, partitions: Mapping[str, Iterable[int]]) -> set[Partition]:
        """Returns the partitions that the group reads without a commit. `partitions`: those of all topics."""
        if self.type.lower() == SHARE:
            return set()
        return new_partitions(self.protocol, self.members, self.assigned, self.commits.keys(), partitions)


async def group_lags(
    cluster: ClusterQueries, verdicts: Sequence[Verdict] | None = None, *, complete: bool = False
) -> list[GroupLagSummary]:
    """Returns each group's lag. It fetches `verdicts` unless the caller passes them.

    Unless `complete`, it omits the lag of most one-off groups if there are very many.
    """
    if verdicts is None:
        verdicts = await known_verdicts(cluster)
    groups = await read_by_groups(cluster, None if complete else {verdict.group for verdict in verdicts})
    topics = {topic for group in groups for topic, _ in (*group.commits, *group.assigned)}
    placed = leaders([partition for partition in await layout(cluster) if partition.topic in topics]) if topics else {}
    partitions = by_topic(placed)
    begins, ends = await asyncio.gather(
        known_offsets(cluster, placed, EARLIEST), known_offsets(cluster, placed, LATEST)
    )
    return lags_of(groups, partitions, begins, ends, marker_ends(verdicts))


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
        lags = [] if group.is_omitted else list(_lags(group, partitions, begins, ends, markers))
        known = [lag for lag in lags if lag is not None]
        whole = sum(known) if lags and len(known) == len(lags) else None
        found.append(
            GroupLagSummary(
                group.name, group.state, group.type, group.coordinator, len(lags), whole, sum(known), group.is_omitted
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


def _omitted(groups: Iterable[ListedGroup], diagnosed: Container[str]) -> set[str]:
    """Returns the empty groups beyond `MAX_EMPTY_GROUPS`. Those with the ID of a one-off group are omitted first."""
    empty = [group.group_id for group in groups if group.group_state == EMPTY and group.group_id not in diagnosed]
    if len(empty) <= MAX_EMPTY_GROUPS:
        return set()
    named = islice(filterfalse(has_one_off_id, empty), MAX_EMPTY_GROUPS)
    return set(empty).difference(islice(dict.fromkeys([*named, *empty[:MAX_EMPTY_GROUPS]]), MAX_EMPTY_GROUPS))


async def read_by_groups(cluster: ClusterQueries, diagnosed: Container[str] | None = None) -> list[Read]:
    """Returns all groups by name, except those of redrives, which have no consumers.

    With `diagnosed`, it reads the offsets of those groups and of all with members, but only of some other empty ones.
    """
    reads: dict[str, Read] = {}
    async for broker, coordinated in groups_by_coordinator(cluster):
        listed = [group for group in coordinated if not group.group_id.startswith(REDRIVE_GROUP)]
        omitted = set[str]() if diagnosed is None else _omitted(listed, diagnosed)
        groups = [group for group in listed if group.group_id not in omitted]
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
        async for group in cooperatively(listed):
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
                name in omitted,
            )
    return [reads[name] for name in sorted(reads)]
