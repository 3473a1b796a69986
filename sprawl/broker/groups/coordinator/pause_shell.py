"""Stores the pauses of the groups in one `__consumer_offsets` partition, and applies them to the groups.

This is the asyncio shell around `pauses.py`. Each paused group has its own task, so a pause continues if the request
that started it is cancelled.

A member's position in a partition without a commit exists only in its client, which discards it on revocation, and
would skip to the log end with `auto.offset.reset=latest`. A paused group therefore has a commit in each partition.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.pauses import GroupPause, PauseOptions, PauseStatus
from sprawl.base.runtime import Clock
from sprawl.broker.groups.coordinator.pauses import has_resumed, holders, unpausable_reason
from sprawl.broker.groups.coordinator.shard import AnyGroup, Shard, topics_of
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.groups.records import GroupsRecord, OffsetRecord, PauseRecord, StoredPause
from sprawl.broker.groups.saved_offsets import NO_OFFSET, SaveReason
from sprawl.cluster.metadata.deleted_topics import is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition, TopicImage
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger(__name__)

_POLL_SECONDS: Final = 1.0
_OFFSETS_PER_WRITE: Final = 250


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
        """Sets up pausing for a shard's groups.

        `write` builds records when they reach the head of the write queue, and commits them. `rebalance` takes a group
        and a reason.
        """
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
        """Returns the group's active pause, or None if it has none or its current members cannot be paused."""
        group = self._shard.groups.get(group_id)
        if group is None or not self._shard.is_paused(group_id) or (not group.is_empty and unpausable_reason(group)):
            return None
        return self._shard.pauses[group_id].pause

    def status(self, group_id: str) -> PauseStatus:
        """Returns a group's pause status. Raises `ApiError`."""
        group = self._group(group_id)
        open_offsets = len(self._shard.pending_offsets(group_id))
        return PauseStatus(group_id, self.of(group_id), len(group.members), holders(group), open_offsets)

    def is_created_in_pause(self, group_id: str, topic_id: UUID) -> bool:
        image = self._image_at_pause.get(group_id)
        return image is not None and self._shard.is_paused(group_id) and not is_live_or_kept(image, topic_id)

    def _group(self, group_id: str) -> AnyGroup:
        group = self._shard.groups.get(group_id)
        if group is None:
            raise ApiError(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} not found.")
        return group

    # Operator commands

    async def pause(self, group_id: str, user: str, options: PauseOptions) -> bool:
        """Pauses a group, and returns True if its stored pause changed. Raises `ApiError`."""

        def decide(stored: StoredPause | None) -> StoredPause | None:
            if reason := unpausable_reason(self._group(group_id)):
                raise ApiError(ErrorCode.INVALID_REQUEST, f"group {group_id} cannot be paused: {reason}")
            if stored is not None and stored.is_paused and options.move_id:
                if stored.move_id not in ("", options.move_id):
                    message = (
                        f"{stored.pause.user} is resetting the offsets of group {group_id}: wait, or cancel with "
                        "`group resume`"
                    )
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
        """Resumes a group, and returns True if that ended a pause. Raises `ApiError`."""

        def decide(stored: StoredPause | None) -> StoredPause | None:
            if stored is None or not stored.is_paused or move_id not in ("", stored.move_id):
                return stored
            self._check_resumable(group_id)
            return with_fields(stored, resumed_ms=self._clock.agreed_ms())

        return await self._change(group_id, decide)

    def check_stopped(self, group_id: str) -> None:
        """Checks that the group has stopped consuming, so that its offsets can be reset. Raises `ApiError`."""
        if not self.status(group_id).stands_still:
            message = f"group {group_id} is still consuming: pause it, and wait until no member has partitions"
            raise ApiError(ErrorCode.NON_EMPTY_GROUP, message)

    async def _change(self, group_id: str, decide: Callable[[StoredPause | None], StoredPause | None]) -> bool:
        records: list[GroupsRecord] = []

        def generate() -> list[GroupsRecord]:
            stored = self._shard.pauses.get(group_id)
            if (updated := decide(stored)) != stored:
                records.append(PauseRecord(group_id, updated))
            return records

        await self._write(generate)
        return bool(records)

    # Partitions without a commit

    def check_topics_are_known(self, group_id: str) -> None:
        """Rejects a group with neither members nor commits, whose partitions nothing shows. Raises `ApiError`."""
        group = self._shard.committing_group(group_id)
        if group is not None and group.is_empty and not len(self._shard.offsets(group_id)):
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"group {group_id} cannot be paused: it has no committed offsets, so consumers that start during the "
                "pause could skip records. Set its offsets with `group seek` first",
            )

    async def commit_missing(self, group_id: str, offsets: Mapping[TopicIdPartition, int]) -> None:
        """Commits these offsets in the partitions that still have no commit. Raises `ApiError`."""

        def generate(batch: list[TopicIdPartition]) -> Iterator[OffsetRecord]:
            for topic, index in self._uncommitted(group_id, batch):
                start = CommittedOffset(offsets[topic.id, index], -1, "", self._clock.agreed_ms(), topic_id=topic.id)
                yield OffsetRecord(group_id, topic.name, index, start)

        partitions = list(offsets)
        for first in range(0, len(partitions), _OFFSETS_PER_WRITE):
            await self._write(partial(generate, partitions[first : first + _OFFSETS_PER_WRITE]))

    def _uncommitted(self, group_id: str, partitions: Iterable[TopicIdPartition]) -> Iterator[tuple[TopicImage, int]]:
        topics, offsets = self._image().topics_by_id, self._shard.offsets(group_id)
        pending = self._shard.pending_offsets(group_id)
        for topic_id, index in partitions:
            topic = topics.get(topic_id)
            if (
                topic is not None
                and offsets.get(topic.name, index, topic_id) is None
                and TopicNamePartition(topic.name, index) not in pending
            ):
                yield topic, index

    async def _start_new_topics(self, group_id: str) -> None:
        """Commits offset 0 in the subscribed topics that were created during the pause. Raises `ApiError`."""
        group, topics = self._shard.committing_group(group_id), self._image().topics
        subscribed = (topics[name] for name in (() if group is None else sorted(topics_of(group))) if name in topics)
        partitions = (
            (topic.id, partition.index)
            for topic in subscribed
            if self.is_created_in_pause(group_id, topic.id)
            for partition in topic.partitions
        )
        starts = {(topic.id, index): 0 for topic, index in self._uncommitted(group_id, partitions)}
        await self.commit_missing(group_id, starts)

    def _check_resumable(self, group_id: str) -> None:
        """Rejects a resume while a position is only a `PAUSED_START`, which is wrong for `earliest` as a commit."""
        saved = self._shard.saved(group_id, SaveReason.PAUSED_START)
        starts = {(place.topic_id, place.partition): start.offset for place, start in saved.items()}
        for topic, index in self._uncommitted(group_id, starts):
            offset = starts[topic.id, index]
            started = "" if offset == NO_OFFSET else f", where its consumer started when the log ended at {offset}"
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"group {group_id} could skip records, because it has no committed offset in {topic.name}-{index}"
                f"{started}: set one with `group seek --topic {topic.name}:{index} --live`, and resume again",
            )

    # Written records

    def apply(self, record: PauseRecord) -> None:
        was_paused = self._shard.is_paused(record.group_id)
        self._shard.apply_pause(record)
        if record.stored is None or record.stored.is_paused != was_paused:
            self._restart_task(record.group_id)

    def loaded(self) -> None:
        for group_id in self._shard.pauses:
            self._restart_task(group_id)

    def _restart_task(self, group_id: str) -> None:
        """Replaces the group's task, because its state has changed, or was loaded."""
        if task := self._tasks.pop(group_id, None):
            task.cancel()
        if group_id in self._shard.pauses:
            self._image_at_pause.setdefault(group_id, self._image())
            self._tasks[group_id] = asyncio.create_task(self._run(group_id), name=f"group {group_id}: pause")
        else:
            self._image_at_pause.pop(group_id, None)

    async def _run(self, group_id: str) -> None:
        """Rebalances the group once, and writes the next state when that is due."""
        reason = "an operator paused the group" if self._shard.is_paused(group_id) else "the pause ended"
        has_rebalanced = False
        while True:
            try:
                if not has_rebalanced and group_id in self._shard.groups:
                    await self._rebalance(group_id, reason)
                has_rebalanced = True
                await self._start_new_topics(group_id)
                await self._end_state_if_due(group_id)
            except ApiError as error:
                log.warning("group %s: %s, but this cannot be applied yet; retrying: %s", group_id, reason, error)
            await sleep(_POLL_SECONDS)

    async def _end_state_if_due(self, group_id: str) -> None:
        """Advances the pause state when it is due.

        An empty group stays resuming for the offset retention time, so that the pause does not count against retention.
        """
        stored = self._shard.pauses[group_id]
        group = self._shard.groups.get(group_id)
        now_ms = self._clock.agreed_ms()
        if stored.resumed_ms is None:
            is_due = stored.pause.until is not None and now_ms >= stored.pause.until
            next_state = with_fields(stored, resumed_ms=now_ms)
        else:
            is_due = group is None or has_resumed(group) or now_ms >= stored.resumed_ms + self._retention_ms
            next_state = None
        if is_due:
            if next_state is not None:
                self._check_resumable(group_id)
            await self._change(group_id, lambda current: next_state if current == stored else current)
