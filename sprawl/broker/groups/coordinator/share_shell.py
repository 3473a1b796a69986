"""The asyncio shell of the share groups in one `__consumer_offsets` partition (KIP-932).

Most heartbeats change nothing, and get an immediate response. The others are queued for the next write
(`HeartbeatGroups`). A partition can only be assigned once the share coordinator has initialized its state. A joining
member waits for that, so that its first response has partitions.

The group and its share partition states are in different topics, so an unclean election or a quorum recovery can lose
only the states. The shell therefore verifies them periodically while the group has members, and recreates missing ones.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Final, Protocol
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.groups.consumer.members import JOINING
from sprawl.broker.groups.coordinator.group_tasks import GroupTasks
from sprawl.broker.groups.coordinator.heartbeat_groups import HeartbeatGroups
from sprawl.broker.groups.coordinator.shard import Shard
from sprawl.broker.groups.records import GroupsRecord
from sprawl.broker.groups.share.group import UNCHOSEN_OFFSET, ShareGroup
from sprawl.broker.groups.share.members import ShareHeartbeat, ShareHeartbeatAnswer
from sprawl.cluster.metadata.deleted_topics import is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger("sprawl.groups.share_shell")

_NO_STATE_EPOCH: Final = 0
"""The epoch in the summary of a missing state. A recreated state has it too, so any existing state fences it."""


class StateSummary(Protocol):
    @property
    def state_epoch(self) -> int: ...

    @property
    def start_offset(self) -> int: ...


class ShareCoordinators(Protocol):
    """The share coordinators, as a group coordinator asks them (`sprawl.broker.share.state_client`)."""

    async def initialize(
        self, group_id: str, state_epoch: int, start_offsets: Mapping[TopicIdPartition, int]
    ) -> Mapping[TopicIdPartition, ApiError | None]: ...

    async def delete(
        self, group_id: str, partitions: Iterable[TopicIdPartition]
    ) -> Mapping[TopicIdPartition, ApiError | None]: ...

    async def summaries(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> Mapping[TopicIdPartition, StateSummary | ApiError]: ...


class ShareGroupShell(HeartbeatGroups[ShareGroup]):
    kind = ShareGroup

    def __init__(
        self,
        runtime: Runtime,
        shard: Shard,
        writer: CoordinatorWriter,
        image: Callable[[], MetadataImage],
        give_way: Callable[[str], None],
        states: ShareCoordinators,
        is_created_in_pause: Callable[[str, UUID], bool],
    ) -> None:
        super().__init__(runtime, shard, writer, image, give_way)
        self._states = states
        self._is_created_in_pause = is_created_in_pause
        self._initializing = GroupTasks("states of its share partitions")
        self._verifying = GroupTasks("verification of its share partitions")

    def end(self) -> None:
        self._initializing.end()
        self._verifying.end()
        super().end()

    # Heartbeats

    async def heartbeat(self, group_id: str, beat: ShareHeartbeat) -> ShareHeartbeatAnswer:
        """Handles a heartbeat, and starts the work on the group's states that is due. Raises `ApiError`."""
        group = self._find(group_id)
        if group is not None and group.needs_verification(self._now()) and not self._verifying.running(group_id):
            self._verifying.begin(group_id, self._recreate_lost_states(group))

        quiet = None if group is None else group.quiet_answer(beat, self._now(), self._image())
        if quiet is not None and group is not None and not group.state.states.initializing:
            return quiet
        answer: ShareHeartbeatAnswer = quiet or await self._submit(group_id, partial(self._decide, beat))
        initializing = self._initialize(group_id)
        if initializing is not None and beat.epoch == JOINING:
            await asyncio.wait({initializing})
            if (others := self._initialize(group_id)) is not None:  # the first task may have been for another member
                await asyncio.wait({others})
            answer = await self._submit(group_id, partial(self._decide, replace(beat, epoch=answer.epoch)))
        return answer

    # States of share partitions

    def _initialize(self, group_id: str) -> asyncio.Task[None] | None:
        """Begins to ask for the states that the group needs. Returns None if it has them all."""
        group = self._find(group_id)
        running = self._initializing.running(group_id)
        if group is None or running is not None:
            return running
        wanted = {
            (topic_id, index): 0 if self._is_created_in_pause(group_id, topic_id) else offset
            for (topic_id, index), offset in group.wanted_states(self._now(), self._image()).items()
        }
        return self._initializing.begin(group_id, self._ask_for_states(group_id, wanted)) if wanted else None

    async def _ask_for_states(self, group_id: str, wanted: Mapping[TopicIdPartition, int]) -> None:
        """Records that the states are being initialized, and then initializes them. Raises `ApiError`."""

        def begin(draft: ShareGroup) -> int:
            draft.initializing(wanted, self._now(), self._image())
            return draft.state.epoch

        epoch = await self._submit(group_id, begin)
        await self._store_offsets(group_id, epoch, wanted)

    async def _store_offsets(
        self, group_id: str, epoch: int, offsets: Mapping[TopicIdPartition, int]
    ) -> Mapping[TopicIdPartition, ApiError | None]:
        """Returns the result for each partition. Raises `ApiError`."""
        results = await self._states.initialize(group_id, epoch, offsets)
        done = frozenset(partition for partition, refusal in results.items() if refusal is None)
        failed = {partition: refusal for partition, refusal in results.items() if refusal is not None}
        if failed:
            reason = next(iter(failed.values())).message
            log.warning("share group %s: %d partitions not initialized: %s", group_id, len(failed), reason)

        def finish(draft: ShareGroup) -> None:
            draft.not_initialized(failed)
            if done:
                draft.initialized(done, self._image())

        await self._submit(group_id, finish)
        return results

    async def _recreate_lost_states(self, group: ShareGroup) -> None:
        """Recreates the missing states of assignable partitions. After an error, the next heartbeat tries again."""
        group_id = group.state.group_id
        summaries = await self._states.summaries(group_id, group.assignable_partitions(self._image()))
        is_complete = not any(isinstance(summary, ApiError) for summary in summaries.values())

        # Meanwhile, the members may have left, and an administrator may have deleted states.
        assignable = group.assignable_partitions(self._image())
        lost = {partition: UNCHOSEN_OFFSET for partition in assignable if _is_missing(summaries.get(partition))}
        if lost:
            log.warning(
                "share group %s: the state of %d partitions was lost; they restart at share.auto.offset.reset",
                group_id,
                len(lost),
            )
            errors = await self._states.initialize(group_id, _NO_STATE_EPOCH, lost)
            is_complete = is_complete and not any(errors.values())

        if is_complete:
            group.membership.verified_ms = self._now().monotonic_ms

    # Administration

    async def reset_offsets(
        self,
        group_id: str,
        offsets: Mapping[TopicIdPartition, int],
        check: Callable[[ShareGroup], None] = ShareGroup.must_be_empty,
    ) -> Mapping[TopicIdPartition, ApiError | None]:
        """Sets start offsets, also of a group that does not exist yet. `check` raises `ApiError` if members read."""

        def decide(draft: ShareGroup) -> int:
            check(draft)
            return draft.reset_offsets(offsets, self._now(), self._image())

        return await self._store_offsets(group_id, await self._submit(group_id, decide), offsets)

    async def delete_offsets(self, group_id: str, topic_ids: frozenset[UUID]) -> Mapping[UUID, ApiError | None]:
        """Deletes the states of topics. Returns the result for each topic that had one. Raises `ApiError`."""
        gone = await self._submit(group_id, lambda draft: draft.deleting(topic_ids, self._image()))
        results: dict[UUID, ApiError | None] = {}
        for (topic_id, _), refusal in (await self._states.delete(group_id, gone)).items():
            results[topic_id] = results.get(topic_id) or refusal
        deleted = frozenset(topic_id for topic_id, refusal in results.items() if refusal is None)
        await self._submit(group_id, lambda draft: draft.deleted(deleted, self._image()))
        return results

    async def delete_states(self, group: ShareGroup) -> None:
        """Deletes all states of a group that is about to be deleted. Raises `ApiError`."""
        topic_ids = group.state.topics_with_states()
        for refusal in (await self.delete_offsets(group.state.group_id, topic_ids)).values():
            if refusal is not None:
                raise refusal

    async def forget_deleted_topics(self) -> None:
        """Forgets the states of topics that were deleted, in all groups. Raises `ApiError`."""
        image = self._image()
        for group_id, group in tuple(self._shard.groups.items()):
            topic_ids = group.state.topics_with_states() if isinstance(group, ShareGroup) else frozenset()
            if not all(is_live_or_kept(image, topic_id) for topic_id in topic_ids):
                await self._submit(group_id, lambda draft: draft.forget_deleted_topics(image))

    def _new_group(self, group_id: str) -> tuple[ShareGroup, Iterable[GroupsRecord]]:
        """Creates a share group. Raises `ApiError` if a group of another type has its ID."""
        if group_id in self._shard.groups:
            raise ApiError(
                ErrorCode.GROUP_ID_NOT_FOUND,
                f"group {group_id!r} is not a share group: choose another group.id, or delete the existing group",
            )
        return self._shard.new(ShareGroup, group_id), ()


def _is_missing(summary: StateSummary | ApiError | None) -> bool:
    if summary is None or isinstance(summary, ApiError):
        return False
    return summary.state_epoch == _NO_STATE_EPOCH and summary.start_offset == UNCHOSEN_OFFSET
