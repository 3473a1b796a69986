"""Stores the pauses of the groups in one `__consumer_offsets` partition, and applies them to the groups.

This is the asyncio shell around `pauses.py`. Each paused group has its own task, so a pause continues if the request
that started it is cancelled. The task also holds the group's start offsets (`start_offsets.py`), and outlives the pause
until it has released them.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.contract.client_facts import LONGEST_NAME
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.pauses import GroupPause, PauseOptions, PauseStatus
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.coordinator.pauses import has_resumed, holders, unpausable_reason
from sprawl.broker.groups.coordinator.shard import AnyGroup, Shard
from sprawl.broker.groups.coordinator.start_offsets import GroupStartOffsets, ResetTimers
from sprawl.broker.groups.member_starts import STARTS_PER_WRITE
from sprawl.broker.groups.records import GroupsRecord, PauseRecord, StoredPause
from sprawl.broker.groups.saved_offsets import SaveReason
from sprawl.cluster.metadata.deleted_topics import is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger("sprawl.groups.pause_shell")

_POLL_SECONDS: Final = 1.0
_MAX_GROUP_ID_LENGTH: Final = 2000
"""The ID must fit into an entry of `cluster/metadata/latest_limits.py`, as JSON."""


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
            if len(group_id) > _MAX_GROUP_ID_LENGTH:
                message = (
                    f"a group with an ID longer than {_MAX_GROUP_ID_LENGTH} characters cannot be paused: stop the "
                    "consumers instead"
                )
                raise ApiError(ErrorCode.INVALID_REQUEST, message)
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

    # Start offsets

    def starts(self, group_id: str) -> GroupStartOffsets:
        return GroupStartOffsets(self._shard, group_id, self._image())

    def reading_clients(self, group_id: str) -> set[str]:
        """Returns the client IDs of the members that may have partitions."""
        group = self._shard.committing_group(group_id)
        if group is None:
            return set()
        if self._shard.is_paused(group_id):
            return {holder.client_id[:LONGEST_NAME] for holder in holders(group)}
        members = group.members if isinstance(group, ClassicGroup) else group.members.values()
        return {member.client_id[:LONGEST_NAME] for member in members}

    async def hold_starts(self, group_id: str, partitions: Iterable[TopicIdPartition]) -> None:
        """Holds the start offsets of a group, if it is paused or resuming. Raises `ApiError`."""

        def generate(batch: list[TopicIdPartition]) -> Iterator[GroupsRecord]:
            return self.starts(group_id).holds(batch, self._image_at_pause.get(group_id, self._image()))

        if group_id in self._shard.pauses:
            starts = self.starts(group_id)
            unheld = {partition: None async for partition in cooperatively(partitions) if starts.needs_hold(partition)}
            await self._write_in_batches(generate, list(unheld))

    async def _release_starts(self, group_id: str, timers: ResetTimers) -> None:
        starts, now = self.starts(group_id), self._clock.monotonic()
        due = [
            partition
            async for partition in cooperatively(starts.partitions(SaveReason.PAUSED_START))
            if starts.is_obsolete(partition)
            or timers.has_expired(partition, now, can_reset=starts.can_reset(partition))
        ]
        await self._write_in_batches(lambda batch: self.starts(group_id).releases(batch), due)

    async def _write_in_batches(
        self, generate: Callable[[list[TopicIdPartition]], Iterable[GroupsRecord]], partitions: list[TopicIdPartition]
    ) -> None:
        for first in range(0, len(partitions), STARTS_PER_WRITE):
            await self._write(partial(generate, partitions[first : first + STARTS_PER_WRITE]))

    # Written records

    def apply(self, record: PauseRecord) -> None:
        was_paused = self._shard.is_paused(record.group_id)
        self._shard.apply_pause(record)
        if record.stored is None or record.stored.is_paused != was_paused:
            self._restart_task(record.group_id)

    def loaded(self) -> None:
        for group_id in dict.fromkeys([*self._shard.pauses, *self._shard.groups_with_saved(SaveReason.PAUSED_START)]):
            self._restart_task(group_id)

    def _restart_task(self, group_id: str) -> None:
        """Replaces the group's task, because its state has changed, or was loaded."""
        if task := self._tasks.pop(group_id, None):
            task.cancel()
        if group_id in self._shard.pauses:
            self._image_at_pause.setdefault(group_id, self._image())
            work = self._run(group_id)
        else:
            self._image_at_pause.pop(group_id, None)
            work = self._run_after_pause(group_id)
        self._tasks[group_id] = asyncio.create_task(work, name=f"group {group_id}: pause")

    async def _run(self, group_id: str) -> None:
        """Rebalances the group once, and writes the next state when that is due."""
        reason = "an operator paused the group" if self._shard.is_paused(group_id) else "the pause ended"
        has_rebalanced = False
        while True:
            try:
                if not has_rebalanced and group_id in self._shard.groups:
                    await self._rebalance(group_id, reason)
                has_rebalanced = True
                await self.hold_starts(group_id, self.starts(group_id).partitions_to_hold())
                await self._end_state_if_due(group_id)
            except ApiError as error:
                log.warning("group %s: %s, but this cannot be applied yet; retrying: %s", group_id, reason, error)
            await sleep(_POLL_SECONDS)

    async def _run_after_pause(self, group_id: str) -> None:
        timers = ResetTimers()
        while self._shard.saved_partitions(group_id, SaveReason.PAUSED_START):
            try:
                await self._release_starts(group_id, timers)
            except ApiError as error:
                log.warning("group %s: cannot release its start offsets, retrying: %s", group_id, error)
            await sleep(_POLL_SECONDS)
        del self._tasks[group_id]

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
            await self._change(group_id, lambda current: next_state if current == stored else current)
