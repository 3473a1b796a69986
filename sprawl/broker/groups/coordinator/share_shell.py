"""The asyncio shell of the share groups in one `__consumer_offsets` partition (KIP-932).

Most heartbeats change nothing, and get an immediate response. The others are queued for the next write
(`HeartbeatGroups`). A partition can only be assigned once the share coordinator has initialized its state. A joining
member waits for that, so that its first response has partitions.

The group and its share partition states are in different topics, so an unclean election or a quorum recovery can lose
either. In neither case does the group skip records: a missing state is recreated at the log start, and a state that the
group does not list is adopted.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Final, Protocol
from uuid import UUID
from weakref import WeakValueDictionary

from sprawl.base.contract.diagnosis import counted
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.groups.consumer.members import JOIN_EPOCH
from sprawl.broker.groups.coordinator.group_tasks import GroupTasks
from sprawl.broker.groups.coordinator.heartbeat_groups import HeartbeatGroups
from sprawl.broker.groups.coordinator.shard import Shard
from sprawl.broker.groups.records import GroupsRecord
from sprawl.broker.groups.share.group import UNINITIALIZED_OFFSET, ShareGroup
from sprawl.broker.groups.share.members import ShareHeartbeat, ShareHeartbeatResult
from sprawl.cluster.metadata.deleted_topics import is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger(__name__)

_NO_STATE_EPOCH: Final = 0
"""The epoch in the summary of a missing state. A recreated state has it too, so any existing state fences it."""
_LOG_START: Final = 0
"""The start offset of a recreated state. The partition's leader raises it to the log start offset."""
_GROUPS_PER_ITERATION: Final = 20


class StateSummary(Protocol):
    @property
    def state_epoch(self) -> int: ...

    @property
    def start_offset(self) -> int: ...


class ShareCoordinators(Protocol):
    """The group coordinator's client for the share coordinators (`sprawl.broker.share.state_client`)."""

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
        end_classic_group: Callable[[str], None],
        states: ShareCoordinators,
        is_created_in_pause: Callable[[str, UUID], bool],
    ) -> None:
        super().__init__(runtime, shard, writer, image, end_classic_group)
        self._states = states
        self._is_created_in_pause = is_created_in_pause
        self._initializing = GroupTasks("states of its share partitions")
        self._verifying = GroupTasks("verification of its share partitions")
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._has_ended = False

    def end(self) -> None:
        self._has_ended = True
        self._initializing.end()
        self._verifying.end()
        super().end()

    # Heartbeats

    async def heartbeat(self, group_id: str, request: ShareHeartbeat) -> ShareHeartbeatResult:
        """Handles a heartbeat, and starts the work on the group's states that is due. Raises `ApiError`."""
        group = self._find(group_id)
        self._verify_if_due(group_id)

        unchanged = None if group is None else group.respond_if_unchanged(request, self._now(), self._image())
        if unchanged is not None and group is not None and not group.state.states.initializing:
            return unchanged
        answer: ShareHeartbeatResult = unchanged or await self._submit(group_id, partial(self._decide, request))
        initializing = self._initialize(group_id)
        if initializing is not None and request.epoch == JOIN_EPOCH:
            await asyncio.wait({initializing})
            if (next_task := self._initialize(group_id)) is not None:  # the first task may have been for another member
                await asyncio.wait({next_task})
            answer = await self._submit(group_id, partial(self._decide, replace(request, epoch=answer.epoch)))
        return answer

    # States of share partitions

    def _lock(self, group_id: str) -> asyncio.Lock:
        """Serializes initialization, verification and deletion, so that a deleted state never counts as lost."""
        return self._locks.setdefault(group_id, asyncio.Lock())

    def _initialize(self, group_id: str) -> asyncio.Task[None] | None:
        """Starts initializing the group's missing share partitions. Returns the task, or None if none is missing."""
        group = self._find(group_id)
        running = self._initializing.running(group_id)
        if group is None or running is not None:
            return running
        wanted = {
            (topic_id, index): 0 if self._is_created_in_pause(group_id, topic_id) else offset
            for (topic_id, index), offset in group.partitions_to_initialize(self._now(), self._image()).items()
        }
        return self._initializing.begin(group_id, self._initialize_states(group_id, wanted)) if wanted else None

    async def _initialize_states(self, group_id: str, wanted: Mapping[TopicIdPartition, int]) -> None:
        """Adopts the wanted states that exist, and initializes the others. Raises `ApiError`."""

        def begin(draft: ShareGroup) -> tuple[int, frozenset[UUID]]:
            deleting = draft.state.states.deleting
            draft.initializing(wanted, self._now(), self._image())
            return draft.state.epoch, deleting

        async with self._lock(group_id):
            epoch, deleting = await self._submit(group_id, begin)
            excluded = await self._adopt_states(group_id, [key for key in wanted if key[0] not in deleting])
            if offsets := {partition: offset for partition, offset in wanted.items() if partition not in excluded}:
                await self._store_offsets(group_id, epoch, offsets)

    async def _adopt_states(self, group_id: str, partitions: Collection[TopicIdPartition]) -> set[TopicIdPartition]:
        """Adopts existing states. Returns the partitions that have one or may have one. Raises `ApiError`."""
        state_epochs: dict[TopicIdPartition, int] = {}
        failed: dict[TopicIdPartition, ApiError] = {}
        for partition, summary in (await self._states.summaries(group_id, partitions)).items():
            if isinstance(summary, ApiError):
                failed[partition] = summary
            elif not _is_missing(summary):
                state_epochs[partition] = summary.state_epoch

        if failed:
            _log_failures(group_id, failed)
            await self._submit(group_id, lambda draft: draft.not_initialized(failed))
        if state_epochs:
            await self._submit(group_id, lambda draft: draft.adopt(state_epochs, self._image()))
        return {*failed, *state_epochs}

    async def _store_offsets(
        self, group_id: str, epoch: int, offsets: Mapping[TopicIdPartition, int]
    ) -> Mapping[TopicIdPartition, ApiError | None]:
        """Initializes share partitions at these offsets, and returns the result for each. Raises `ApiError`."""
        results = await self._states.initialize(group_id, epoch, offsets)
        done = frozenset(partition for partition, error in results.items() if error is None)
        failed = {partition: error for partition, error in results.items() if error is not None}
        if failed:
            _log_failures(group_id, failed)

        def finish(draft: ShareGroup) -> None:
            draft.not_initialized(failed)
            if done:
                draft.initialized(done, self._image())

        await self._submit(group_id, finish)
        return results

    # Lost states

    async def verify_all(self) -> None:
        """Starts the verifications that are due, because groups without members have no heartbeats to do so."""
        async for group_id in cooperatively([group.state.group_id for group in self._groups()], _GROUPS_PER_ITERATION):
            if not self._has_ended:
                self._verify_if_due(group_id)

    def losses(self) -> Iterator[tuple[str, str, int]]:
        """Yields the group, the topic and the age in milliseconds of each recorded loss of state."""
        topics = self._image().topics_by_id
        for group in self._groups():
            for topic_id, lost_ms in group.state.states.lost_ms.items():
                if topic_id in topics:
                    yield group.state.group_id, topics[topic_id].name, self._now().wall_ms - lost_ms

    def _groups(self) -> list[ShareGroup]:
        return [group for group in self._shard.groups.values() if isinstance(group, ShareGroup)]

    def _verify_if_due(self, group_id: str) -> None:
        group = self._find(group_id)
        if group is not None and group.needs_verification(self._now()) and not self._verifying.running(group_id):
            self._verifying.begin(group_id, self._verify(group_id))

    async def _verify(self, group_id: str) -> None:
        """Recreates the group's missing states. After an error, the verification stays due. Raises `ApiError`."""
        async with self._lock(group_id):
            group = self._find(group_id)
            if group is None:
                return
            summaries = await self._states.summaries(group_id, group.initialized_partitions(self._image()))
            if lost := [partition for partition, summary in summaries.items() if _is_missing(summary)]:
                await self._recreate_states(group_id, lost)

        group = self._find(group_id)  # each write replaces the object
        if group is not None and not any(isinstance(summary, ApiError) for summary in summaries.values()):
            group.membership.verified_ms = self._now().monotonic_ms

    async def _recreate_states(self, group_id: str, lost: Collection[TopicIdPartition]) -> None:
        """Records the loss, so that a failover cannot hide it, and then recreates the states. Raises `ApiError`."""
        await self._submit(group_id, lambda draft: draft.mark_lost(lost, self._now(), self._image()))
        log.warning(
            "share group %s: the state of %s was lost; they restart at the log start",
            group_id,
            counted(len(lost), "partition"),
        )
        errors = await self._states.initialize(group_id, _NO_STATE_EPOCH, dict.fromkeys(lost, _LOG_START))
        for error in errors.values():
            if error is not None:
                raise error

    # Administration

    async def reset_offsets(
        self,
        group_id: str,
        offsets: Mapping[TopicIdPartition, int],
        check: Callable[[ShareGroup], None] = ShareGroup.check_empty,
    ) -> Mapping[TopicIdPartition, ApiError | None]:
        """Sets start offsets, and creates the group if needed. `check` raises `ApiError` if it is still consuming."""

        def decide(draft: ShareGroup) -> int:
            check(draft)
            return draft.reset_offsets(offsets, self._now(), self._image())

        return await self._store_offsets(group_id, await self._submit(group_id, decide), offsets)

    async def delete_offsets(self, group_id: str, topic_ids: frozenset[UUID]) -> Mapping[UUID, ApiError | None]:
        """Deletes the states of topics. Returns the result for each topic that had one. Raises `ApiError`."""
        results: dict[UUID, ApiError | None] = {}
        async with self._lock(group_id):
            partitions = await self._submit(group_id, lambda draft: draft.deleting(topic_ids, self._image()))
            for (topic_id, _), error in (await self._states.delete(group_id, partitions)).items():
                results[topic_id] = results.get(topic_id) or error
            deleted = frozenset(topic_id for topic_id, error in results.items() if error is None)
            await self._submit(group_id, lambda draft: draft.deleted(deleted, self._image()))
        return results

    async def delete_states(self, group: ShareGroup) -> None:
        """Deletes all states of a group that is about to be deleted. Raises `ApiError`."""
        topic_ids = group.state.topics_with_states()
        for error in (await self.delete_offsets(group.state.group_id, topic_ids)).values():
            if error is not None:
                raise error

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


def _log_failures(group_id: str, failed: Mapping[TopicIdPartition, ApiError]) -> None:
    reason = next(iter(failed.values())).message
    log.warning("share group %s: %s not initialized: %s", group_id, counted(len(failed), "partition"), reason)


def _is_missing(summary: StateSummary | ApiError) -> bool:
    if isinstance(summary, ApiError):
        return False
    return summary.state_epoch == _NO_STATE_EPOCH and summary.start_offset == UNINITIALIZED_OFFSET
