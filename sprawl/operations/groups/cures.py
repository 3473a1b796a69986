"""Plans and executes the fixes that lag diagnoses offer, and checks that the group then makes progress.

A plan uses the current offsets, members and settings, because the diagnosis may be hours old.
"""

from __future__ import annotations

import shlex
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from sprawl.base.config.definitions import split_list
from sprawl.base.config.topics import FOREVER, WAIT_BYTES, WAIT_GROUPS
from sprawl.base.contract.cures import Cure, CuredPartition, CureKind, CurePlan
from sprawl.cluster.metadata.own_settings import OwnTopicSettings
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings, own_settings, settings_of
from sprawl.operations.disks import disks_of
from sprawl.operations.errors import CONFLICT, DENIED, NOT_FOUND, UNHEALTHY, USAGE, ClusterRefusedError
from sprawl.operations.groups.groups import SHARE, GroupMembers, committed, existing_group
from sprawl.operations.groups.pausing import LIVE_EFFECT, LiveMove
from sprawl.operations.groups.seeking import seek
from sprawl.operations.groups.skipping import STOP_FIRST
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, leaders_of, offsets_at

_POLL_SECONDS: Final = 0.5

Rebalancing = Callable[[str | None], Awaitable[None]]
"""Starts a rebalance, after removing the member with this id."""
_Planned = tuple[CurePlan, Callable[[], Awaitable[None]]]


async def cure_group(
    cluster: ClusterQueries,
    group: str,
    cure: Cure,
    rebalance: Rebalancing,
    *,
    execute: bool,
    live: LiveMove | None = None,
) -> CurePlan:
    """Plans a fix, and optionally applies it. Raises `ClusterRefusedError`, also if the fix can have no effect."""
    if not cure.has_its_fields:
        raise ClusterRefusedError(
            "rejoin requires `partition`, and rewind requires `skipped`; other fixes accept neither", USAGE
        )
    members = await existing_group(cluster, group)
    if members.type == SHARE:
        raise _no_effect(f"{group} is a share group, which has no committed offsets or partition owners")
    commits = {part: offset for part, offset in (await _commits(cluster, group)).items() if part[0] == cure.topic}
    planner = _CurePlanner(cluster, group, cure, members, commits, live)
    match CureKind(cure.kind):
        case CureKind.KEEP:
            plan, change = await planner.keep()
        case CureKind.RESUME:
            plan, change = await planner.resume()
        case CureKind.REWIND:
            plan, change = await planner.rewind()
        case CureKind.REJOIN:
            plan, change = await planner.rejoin(rebalance)
    if execute:
        if plan.obstacle is not None:
            raise ClusterRefusedError(f"nothing was changed: {plan.obstacle}", CONFLICT)
        await change()
    return plan


async def until_moving(cluster: ClusterQueries, group: str, offsets: Mapping[Partition, int], seconds: float) -> None:
    """Waits until the group has passed each offset that has a record. Raises `ClusterRefusedError` after `seconds`."""
    deadline_ms = cluster.now_ms() + seconds * 1000
    ends = await offsets_at(cluster, offsets, LATEST)
    while True:
        commits = await _commits(cluster, group)
        still = [part for part, offset in offsets.items() if commits.get(part, 0) <= offset < ends[part]]
        if not still:
            return
        if cluster.now_ms() >= deadline_ms:
            topic, index = still[0]
            message = f"the fix was applied, but {group} has made no progress in {topic}-{index} within {seconds:g} s: "
            raise ClusterRefusedError(message + "restart its consumer, and read the consumer's log", UNHEALTHY)
        await sleep(_POLL_SECONDS)


async def _commits(cluster: ClusterQueries, group: str) -> dict[Partition, int]:
    commits = (await committed(cluster, await cluster.coordinator(group), [group])).get(group, {})
    return {part: commit.committed_offset for part, commit in sorted(commits.items())}


def _no_effect(reason: str) -> ClusterRefusedError:
    return ClusterRefusedError(f"this fix would have no effect: {reason}", CONFLICT)


class _CurePlanner:
    """Each public method returns a plan, and the function that carries the plan out."""

    def __init__(
        self,
        cluster: ClusterQueries,
        group: str,
        cure: Cure,
        members: GroupMembers,
        commits: Mapping[Partition, int],
        live: LiveMove | None,
    ) -> None:
        """Takes a fix and the group's state. `commits` are the group's offsets in the affected topic."""
        self._cluster = cluster
        self._group = group
        self._cure = cure
        self._members = members
        self._commits = commits
        self._live = live

    async def keep(self) -> _Planned:
        group, topic = self._group, self._cure.topic
        settings = {row.name: row.value or "" for row in await settings_of(self._cluster, "topic", topic)}
        if list(split_list(group)) != [group]:
            raise _no_effect(f"the group name {group!r} cannot be listed in {WAIT_GROUPS}")
        if group in split_list(settings[WAIT_GROUPS]):
            raise _no_effect(f"{WAIT_GROUPS} of {topic} already lists {group}")
        if not self._commits and not any(topic in member.assigned for member in self._members.members):
            raise _no_effect(f"{group} does not read {topic}")
        own = (await own_settings(self._cluster, "topic", [topic])).get(topic, {})
        if OwnTopicSettings.described(own).follows_retention:
            raise _no_effect(
                f"{topic} follows the retention of its link's source: set retention.ms on the mirror first"
            )
        limit = int(settings[WAIT_BYTES])
        until = f"a partition reaches {limit:,} bytes ({WAIT_BYTES})" if limit < FOREVER else "the group reads them"
        effects = [
            "no record is skipped, repeated or reordered",
            f"the group's offsets in {topic} no longer expire",
            f"the group's unread records and tombstones are kept until {until}",
        ]
        obstacle = None
        try:
            obstacle = await self._lack_of_room(limit)
        except ClusterRefusedError as refusal:
            if refusal.exit_code != DENIED:
                raise
            effects.append("partition sizes were not checked, because you are not authorized to describe the cluster")
        plan = CurePlan(f"add {group} to {WAIT_GROUPS} of {topic}", effects, [], obstacle)
        names = {WAIT_GROUPS: group}
        return plan, partial(alter_settings, self._cluster, "topic", topic, names, only_check=False, append=True)

    async def _lack_of_room(self, limit: int) -> str | None:
        """Returns the reason why retention would not wait. Assumes that a partition's records are equal in size."""
        cluster, topic = self._cluster, self._cure.topic
        leaders = {part: node for part, node in (await leaders_of(cluster, [topic])).items() if node >= 0}
        starts, ends = await offsets_at(cluster, leaders, EARLIEST), await offsets_at(cluster, leaders, LATEST)
        max_unread = 0
        for node in sorted(set(leaders.values())):
            for disk in await disks_of(cluster, node):
                for replica in disk.held:
                    if (part := (replica.topic, replica.partition)) in leaders and starts[part] < ends[part]:
                        unread = ends[part] - max(self._commits.get(part, 0), starts[part])
                        max_unread = max(max_unread, replica.size * unread // (ends[part] - starts[part]))
        if max_unread <= limit:
            return None
        words = ["sprawl-admin", "config", "alter", "topic", topic, "--set", f"{WAIT_BYTES}={2 * max_unread}"]
        return (
            f"a partition has about {max_unread:,} unread bytes, more than retention would keep for the group, so "
            f"raise the limit first: {shlex.join(words)}"
        )

    async def resume(self) -> _Planned:
        starts = await offsets_at(self._cluster, self._commits, EARLIEST)
        rows = [
            CuredPartition(*part, offset, starts[part], skipped=starts[part] - offset)
            for part, offset in self._commits.items()
            if offset < starts[part]
        ]
        if not rows:
            raise _no_effect(f"no offset of {self._group} is before the log start offset of {self._cure.topic}")
        return self._seek("to the oldest record", rows)

    async def rewind(self) -> _Planned:
        skipped = {(self._cure.topic, offsets.partition): offsets for offsets in self._cure.skipped}
        starts = await offsets_at(self._cluster, skipped.keys() & self._commits.keys(), EARLIEST)
        rows = []
        for part, start in sorted(starts.items()):
            first, last, offset = skipped[part].first, skipped[part].last, self._commits[part]
            target = max(first, start)
            if target <= last < offset:
                repeated = offset - last - 1
                rows.append(CuredPartition(*part, offset, target, target - first, repeated, last + 1 - target))
        if not rows:
            raise _no_effect(f"the skipped records were deleted, or {self._group} has not reached them yet")
        return self._seek("back to the skipped records", rows)

    def _seek(self, aim: str, rows: list[CuredPartition]) -> _Planned:
        effects = [
            f"skipped, because they are deleted: {sum(row.skipped for row in rows):,} offsets",
            f"read a second time: {sum(row.repeated for row in rows):,} offsets",
            f"read out of order, after newer records with the same key: {sum(row.reordered for row in rows):,} offsets",
            "other partitions are not changed, and `group seek --undo` reverts the fix",
        ]
        if self._live is not None:
            effects.append(LIVE_EFFECT)
        obstacle = (
            None if self._members.nobody or self._live is not None else f"{self._group} has members: {STOP_FIRST}"
        )
        plan = CurePlan(f"move {self._group} {aim}, in these partitions", effects, rows, obstacle)
        targets = {(row.topic, row.partition): row.target for row in rows if row.target is not None}
        return plan, partial(seek, self._cluster, self._group, targets, live=self._live)

    async def rejoin(self, rebalance: Rebalancing) -> _Planned:
        cluster, topic, index = self._cluster, self._cure.topic, self._cure.partition
        owner = next((member for member in self._members.members if index in member.assigned.get(topic, ())), None)
        if index is None or (topic, index) not in await leaders_of(cluster, [topic]):
            raise ClusterRefusedError(f"{topic} has no partition {index}", NOT_FOUND)
        if not any(topic in member.assigned for member in self._members.members):
            raise _no_effect(f"no member of {self._group} reads {topic}")
        assigned = {topic: [index]} if owner is None else owner.assigned
        parts = sorted((name, number) for name, numbers in assigned.items() for number in numbers)
        starts, ends = await offsets_at(cluster, parts, EARLIEST), await offsets_at(cluster, parts, LATEST)
        commits = await _commits(cluster, self._group)
        unread = {part: max(ends[part] - max(commits.get(part, 0), starts[part]), 0) for part in parts}
        if not unread[topic, index]:
            raise _no_effect(f"{self._group} has read all records of {topic}-{index}")
        rows = [CuredPartition(*part, commits.get(part), commits.get(part), repeated=unread[part]) for part in parts]
        effects = [
            f"up to {sum(unread.values()):,} records that were processed but not committed are consumed again",
            (
                "if the consumer uses librdkafka and has paused the partition, restart the consumer, because the "
                "pause survives a rejoin"
            ),
        ]
        if at_risk := sum(unread[part] for part in parts if commits.get(part, -1) < starts[part]):
            effects.append(
                f"auto.offset.reset=latest skips up to {at_risk:,} records in partitions without a valid committed "
                "offset"
            )
        if owner is None:
            effects.append("other partitions may be reassigned too")
            return CurePlan(f"rebalance, because no member has {topic}-{index}", effects, rows), partial(
                rebalance, None
            )
        action = f"remove member {owner.id} (client {owner.client} on {owner.host.lstrip('/')}), so that it rejoins"
        return CurePlan(action, effects, rows), partial(rebalance, owner.id)
