"""Stores the pauses of the groups in one `__consumer_offsets` partition, and makes the groups follow them.

This is the asyncio shell around `pauses.py`. Each group with a stored pause has one task, so a pause goes on when the
request that began it is cancelled.

Running members keep their position in a partition without a commit. Paused members forget it, and would skip the
pause's records with `auto.offset.reset=latest`. So the group gets a position wherever each policy has the same one: in
partitions that are empty when the pause begins, and in topics that are created during the pause.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.contract.fields import with_fields
from sprawl.contract.pauses import GroupPause, PauseOptions, PauseStatus
from sprawl.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.groups.pauses import has_resumed, holders, why_no_pause
from sprawl.groups.records import GroupsRecord, OffsetRecord, PauseRecord, StoredPause
from sprawl.groups.shard import AnyGroup, Shard, topics_of
from sprawl.groups.state_records import put_or_delete
from sprawl.metadata.deleted_topics import is_live_or_kept
from sprawl.metadata.image import MetadataImage, TopicIdPartition
from sprawl.runtime import Clock
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger(__name__)

_LOOK_SECONDS: Final = 1.0
_POSITIONS_AT_ONCE: Final = 500


class GroupPauseShell:
    def __init__(
        self,
        clock: Clock,
        shard: Shard,
        image: Callable[[], MetadataImage],
        retention_ms: int,
        write: Callable[[Callable[[], Iterable[GroupsRecord]]], Awaitable[None]],
        rebalance: Callable[[str, str], Awaitable[None]],
    ) -> None:
        """`write` decides on records in their turn, and commits them. `rebalance` takes a group and a reason."""
        self._clock = clock
        self._shard = shard
        self._image = image
        self._retention_ms = retention_ms
        self._write = write
        self._rebalance = rebalance
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._image_at_pause: dict[str, MetadataImage] = {}

    def end(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    def of(self, group_id: str) -> GroupPause | None:
        """Returns the pause in force. Members that cannot be paused may have joined since it began."""
        group = self._shard.groups.get(group_id)
        if group is None or not self._shard.is_paused(group_id) or (not group.is_empty and why_no_pause(group)):
            return None
        return self._shard.pauses[group_id].pause

    def status(self, group_id: str) -> PauseStatus:
        """Raises `ApiError`."""
        group = self._group(group_id)
        open_offsets = len(self._shard.pending_offsets(group_id))
        return PauseStatus(group_id, self.of(group_id), len(group.members), holders(group), open_offsets)

    def is_created_in_pause(self, group_id: str, topic_id: UUID) -> bool:
        image = self._image_at_pause.get(group_id)
        return image is not None and not is_live_or_kept(image, topic_id)

    def _group(self, group_id: str) -> AnyGroup:
        group = self._shard.groups.get(group_id)
        if group is None:
            raise ApiError(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} not found.")
        return group

    # Orders of operators

    async def pause(self, group_id: str, user: str, options: PauseOptions) -> bool:
        """Returns True if the pause has changed. Raises `ApiError`."""

        def decide(stored: StoredPause | None) -> StoredPause | None:
            if reason := why_no_pause(self._group(group_id)):
                raise ApiError(ErrorCode.INVALID_REQUEST, f"group {group_id} cannot be paused: {reason}")
            if stored is not None and stored.is_paused and options.move_id:
                if stored.move_id not in ("", options.move_id):
                    message = f"{stored.pause.user} is moving group {group_id}: wait, or end that with `group resume`"
                    raise ApiError(ErrorCode.NON_EMPTY_GROUP, message)
                return stored
            if options.plan:
                return stored
            now_ms = self._clock.agreed_ms()
            until = None if options.seconds is None else now_ms + 1000 * options.seconds
            has_moved = stored is not None and stored.has_moved
            return StoredPause(GroupPause(user, options.reason, now_ms, until), options.move_id, has_moved)

        return await self._change(group_id, decide)

    async def resume(self, group_id: str, move_id: str) -> bool:
        """Returns True if a pause has ended. Raises `ApiError`."""

        def decide(stored: StoredPause | None) -> StoredPause | None:
            if stored is None or not stored.is_paused or move_id not in ("", stored.move_id):
                return stored
            return with_fields(stored, resumed_ms=self._clock.agreed_ms())

        return await self._change(group_id, decide)

    async def keep_positions(self, group_id: str, positions: Mapping[TopicIdPartition, int]) -> None:
        """Stores the positions of partitions that still have no commit. Raises `ApiError`."""

        def find(some: Iterable[TopicIdPartition]) -> Iterator[GroupsRecord]:
            image, now_ms = self._image(), self._clock.agreed_ms()
            if self.of(group_id) is None:
                return
            starts = {
                at: CommittedOffset(positions[topic_id, index], -1, "", now_ms, topic_id=topic_id)
                for topic_id, index in some
                if (at := self._if_uncommitted(group_id, topic_id, index)) is not None
            }
            yield from self._shard.displaced_by(group_id, starts, image)
            yield from (OffsetRecord(group_id, at.topic, at.partition, start) for at, start in starts.items())

        partitions = list(positions)
        for first in range(0, len(partitions), _POSITIONS_AT_ONCE):
            await self._write(partial(find, partitions[first : first + _POSITIONS_AT_ONCE]))

    def _if_uncommitted(self, group_id: str, topic_id: UUID, index: int) -> TopicNamePartition | None:
        topic = self._image().topics_by_id.get(topic_id)
        if topic is None or self._shard.offsets(group_id).get(topic.name, index, topic_id) is not None:
            return None
        at = TopicNamePartition(topic.name, index)
        return None if at in self._shard.pending_offsets(group_id) else at

    def check_still(self, group_id: str) -> None:
        """Raises `ApiError` unless the group's offsets can be moved."""
        if not self.status(group_id).stands_still:
            message = f"group {group_id} does not stand still: pause it, and wait until no member has partitions"
            raise ApiError(ErrorCode.NON_EMPTY_GROUP, message)

    async def _change(self, group_id: str, decide: Callable[[StoredPause | None], StoredPause | None]) -> bool:
        records: list[GroupsRecord] = []

        def find() -> list[GroupsRecord]:
            stored = self._shard.pauses.get(group_id)
            if (wanted := decide(stored)) != stored:
                records.append(PauseRecord(group_id, wanted))
            return records

        await self._write(find)
        return bool(records)

    # Written records

    def apply(self, record: PauseRecord) -> None:
        was_paused = self._shard.is_paused(record.group_id)
        self._shard.apply_pause(record)
        if record.stored is None or record.stored.is_paused != was_paused:
            self.follow(record.group_id)

    def follow(self, group_id: str) -> None:
        """Replaces the group's task, because its state has changed, or was loaded."""
        if task := self._tasks.pop(group_id, None):
            task.cancel()
        put_or_delete(self._image_at_pause, group_id, self._image() if self._shard.is_paused(group_id) else None)
        if group_id in self._shard.pauses:
            self._tasks[group_id] = asyncio.create_task(self._run(group_id), name=f"group {group_id}: pause")

    async def _run(self, group_id: str) -> None:
        """Rebalances the group once, and writes the next state when that is due."""
        reason = "an operator paused the group" if self._shard.is_paused(group_id) else "the pause ended"
        has_rebalanced = False
        while True:
            try:
                if not has_rebalanced and group_id in self._shard.groups:
                    await self._rebalance(group_id, reason)
                has_rebalanced = True
                await self.keep_positions(group_id, self._starts_of_new_topics(group_id))
                await self._end_state_if_due(group_id)
            except ApiError as refusal:
                log.warning("group %s: %s, but the group cannot follow yet; retrying: %s", group_id, reason, refusal)
            await sleep(_LOOK_SECONDS)

    def _starts_of_new_topics(self, group_id: str) -> dict[TopicIdPartition, int]:
        """Share groups have no commits: `share_shell.py` begins their new topics."""
        group = self._shard.that_commits(group_id)
        topics = map(self._image().topics.get, () if group is None else sorted(topics_of(group)))
        return {
            (topic.id, partition.index): 0
            for topic in topics
            if topic is not None and self.is_created_in_pause(group_id, topic.id)
            for partition in topic.partitions
            if self._if_uncommitted(group_id, topic.id, partition.index)
        }

    async def _end_state_if_due(self, group_id: str) -> None:
        """A group without members stays resuming for the offsets' retention, so that a pause does not use that up."""
        stored = self._shard.pauses[group_id]
        group = self._shard.groups.get(group_id)
        now_ms = self._clock.agreed_ms()
        if stored.resumed_ms is None:
            is_due = stored.pause.until is not None and now_ms >= stored.pause.until
            following = with_fields(stored, resumed_ms=now_ms)
        else:
            is_due = group is None or has_resumed(group) or now_ms >= stored.resumed_ms + self._retention_ms
            following = None
        if is_due:
            await self._change(group_id, lambda present: following if present == stored else present)
