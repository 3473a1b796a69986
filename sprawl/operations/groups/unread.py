"""Finds the groups that have not consumed the records that a change to a topic would delete or reorder.

The commands, the TUI and `apply` use this check in their plans. `sprawl.broker.groups.health.losses` predicts the
losses that retention causes over time, and reports them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from math import inf
from operator import itemgetter
from typing import Final

from sprawl.base.config.definitions import split_list
from sprawl.base.config.topics import WAIT_BYTES, WAIT_GROUPS
from sprawl.base.contract.cures import UnreadWarning
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.groups.one_off_ids import has_one_off_id
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import level_of, settings_of, topic_settings
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError
from sprawl.operations.groups.group_lags import Read, known_verdicts, read_by_groups
from sprawl.operations.groups.groups import DEAD, EMPTY, MarkerEnds, marker_ends
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, by_topic, leaders_of, offsets_at
from sprawl.operations.topics.retention_changes import AGE, DELETING_SETTINGS, POLICY, RetentionChange

_MAX_LISTED: Final = 5


class TopicReaders:
    """Finds the groups that a change affects.

    It fetches the groups only once, so use one instance per plan. A rejected request becomes a warning.
    """

    def __init__(self, cluster: ClusterQueries, *, complete: bool = False) -> None:
        """Unless `complete`, one warning summarizes a topic's groups beyond the first few."""
        self._cluster = cluster
        self._is_complete = complete
        self._groups: list[Read] | None = None
        self._markers: MarkerEnds | None = None

    async def before_deletion(
        self, *topics: str, partition: int | None = None, before: int | None = None
    ) -> list[UnreadWarning]:
        """Warns of deleting topics, or the records before an offset in one partition or in each."""

        def deleted_until(part: Partition) -> float:
            return 0 if partition not in (None, part[1]) else inf if before is None else before

        warnings = []
        for topic in topics:
            warnings += await self._reported(topic, self._warnings(topic, " that this deletes", deleted_until))
        return warnings

    async def before_more_partitions(self, topic: str) -> list[UnreadWarning]:
        effect = ": keys will map to different partitions, so newer records of a key may be consumed before these"
        warnings = await self._reported(topic, self._warnings(topic, effect))
        settings = (await topic_settings(self._cluster, [topic], [POLICY])).get(topic, {})
        if "compact" in split_list(settings.get(POLICY, "")):
            message = (
                f"{topic} is compacted: if a key moves to another partition, its old value is never compacted away. "
                "`topic erase` removes a key from all partitions"
            )
            warnings.append(UnreadWarning(None, None, message))
        return warnings

    async def before_settings(self, topic: str, changes: Mapping[str, str | None]) -> list[UnreadWarning]:
        """Warns of settings that delete records sooner. None restores a default."""
        deleting = {key: value for key, value in changes.items() if key in DELETING_SETTINGS}
        return await self._reported(topic, self._of_settings(topic, deleting)) if deleting else []

    async def _reported(self, topic: str, check: Awaitable[list[UnreadWarning]]) -> list[UnreadWarning]:
        warnings = await _or_unknown(topic, check)
        if self._is_complete or len(warnings) <= _MAX_LISTED + 1:
            return warnings
        others = {warning.group: warning.records or 0 for warning in warnings[_MAX_LISTED:]}
        active = sum(group.name in others for group in self._groups or () if _is_active(group))
        message = (
            f"{len(others):,} more groups ({active:,} with members) have not read up to {max(others.values()):,} such "
            f"records of {topic} each. `GET /v1/topics/{topic}/unread` lists all groups with unread records"
        )
        return [*warnings[:_MAX_LISTED], UnreadWarning(None, None, message)]

    async def _of_settings(self, topic: str, changes: Mapping[str, str | None]) -> list[UnreadWarning]:
        settings = await settings_of(self._cluster, "topic", topic, sorted(DELETING_SETTINGS))
        change = RetentionChange.of(settings, level_of("topic", topic), changes)
        stricter, wanted = change.stricter, change.wanted
        if not stricter:
            return []
        warnings = await self._warnings(topic, f", which may be deleted sooner with the new {' and '.join(stricter)}")
        if AGE in stricter and warnings:
            oldest_ms = max(self._cluster.now_ms() - int(wanted[AGE]), 0)
            kept = await offsets_at(self._cluster, await leaders_of(self._cluster, [topic]), oldest_ms)
            effect = f" that are older than the new {AGE}, and may be deleted immediately"
            too_old = await self._warnings(
                topic, effect, lambda part: inf if kept.get(part, 0) < 0 else kept.get(part, 0)
            )
            warnings = list({warning.group: warning for warning in warnings + too_old}.values())
        awaited = () if WAIT_BYTES in stricter else split_list(wanted.get(WAIT_GROUPS, ""))
        note = f"; however, retention waits for this group, up to {WAIT_BYTES}"
        return [
            UnreadWarning(warning.group, warning.records, warning.message + (note if warning.group in awaited else ""))
            for warning in warnings
        ]

    async def _warnings(
        self, topic: str, effect: str, until: Callable[[Partition], float] = lambda _: inf
    ) -> list[UnreadWarning]:
        """Counts the unread offsets below `until`. Raises `ClusterRefusedError`."""
        cluster = self._cluster
        if self._groups is None:
            self._groups = await _by_importance(await read_by_groups(cluster))
        parts = [part for part in await leaders_of(cluster, [topic], all_there=False) if until(part)]
        starts, ends = await offsets_at(cluster, parts, EARLIEST), await offsets_at(cluster, parts, LATEST)
        indexes = by_topic(parts)
        warnings = []
        async for group in cooperatively(self._groups):
            count = 0
            for part, offset in {**dict.fromkeys(group.new(indexes), 0), **group.commits, **group.starts}.items():
                if part in ends and offset < ends[part]:
                    first = max(await self._behind_markers(group.name, part, offset), starts[part])
                    unfinished = group.left.get(part)
                    unread = max(int(min(until(part), ends[part])) - first, 0)
                    count += unread if unfinished is None else min(unread, unfinished)
            if count:
                message = f"group {group.name} has not read {count:,} records of {topic}{effect}"
                warnings.append(UnreadWarning(group.name, count, message))
        return warnings

    async def _behind_markers(self, group: str, part: Partition, offset: int) -> int:
        if self._markers is None:
            self._markers = marker_ends(await known_verdicts(self._cluster))
        return self._markers.get((group, part, offset), offset)


def _is_active(group: Read) -> bool:
    return group.state not in (EMPTY, DEAD)


async def _by_importance(groups: Iterable[Read]) -> list[Read]:
    """Puts the groups with members first, and the one-off groups last."""
    ranked = [((not _is_active(group), has_one_off_id(group.name)), group) async for group in cooperatively(groups)]
    return [group for _, group in sorted(ranked, key=itemgetter(0))]


async def _or_unknown(topic: str, warnings: Awaitable[list[UnreadWarning]]) -> list[UnreadWarning]:
    """Lets a change proceed while a broker is offline, because the change may be the fix for a full disk."""
    try:
        return await warnings
    except ClusterRefusedError as refusal:
        if refusal.exit_code == NOT_FOUND:
            return []  # the change itself is rejected
        return [
            UnreadWarning(None, None, f"groups may have unread records in {topic}, but the check failed: {refusal}")
        ]
