"""The asyncio shell of the KIP-848 consumer groups in one `__consumer_offsets` partition.

Most heartbeats change nothing, and get an immediate response. The others are queued for the next write
(`HeartbeatGroups`), by which time the group may have changed its protocol (`GroupMigration`). Requests of classic
members return None if the group is a classic one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import Any, Final

from sprawl.base.runtime import Runtime
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import JOIN_EPOCH, ConsumerHeartbeat, HeartbeatResult
from sprawl.broker.groups.coordinator.group_tasks import GroupTasks
from sprawl.broker.groups.coordinator.heartbeat_groups import HeartbeatGroups
from sprawl.broker.groups.coordinator.shard import Shard
from sprawl.broker.groups.migration import ClassicSuccessor, GroupMigration
from sprawl.broker.groups.records import GroupRecord, GroupsRecord
from sprawl.broker.groups.requests import (
    JoinRequest,
    JoinResult,
    LeaveResult,
    LeavingMember,
    SyncRequest,
    SyncResult,
)
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.groups.subscribed_topics import match_topics
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ErrorCode

MayDescribe = Callable[[str], bool]
"""Returns whether the sender of a request may see a topic."""

_INTERNAL_TOPIC_PREFIX: Final = "__sprawl_"
"""Topics that no regular expression matches, because Kafka does not have them."""


class ConsumerGroupShell(HeartbeatGroups[ConsumerGroup]):
    kind = ConsumerGroup

    def __init__(
        self,
        runtime: Runtime,
        shard: Shard,
        writer: CoordinatorWriter,
        image: Callable[[], MetadataImage],
        end_classic_group: Callable[[str], None],
        downgrade_to_classic: Callable[[str, ClassicSuccessor], None],
        migration: GroupMigration,
    ) -> None:
        """Sets up a shard's consumer groups. `downgrade_to_classic` replaces one of them with a classic group."""
        super().__init__(runtime, shard, writer, image, end_classic_group)
        self._downgrade_to_classic = downgrade_to_classic
        self._migration = migration
        self._regex_tasks = GroupTasks("matching topics")

    def end(self) -> None:
        self._regex_tasks.end()
        super().end()

    # Members of the consumer protocol

    async def heartbeat(self, group_id: str, request: ConsumerHeartbeat, may_describe: MayDescribe) -> HeartbeatResult:
        """Handles a ConsumerGroupHeartbeat. A joining member waits for any assignment in progress.

        Raises `ApiError`.
        """
        group, image = self._find(group_id), self._image()
        answer = None if group is None else group.respond_if_unchanged(request, self._now(), image)
        if answer is None:
            answer = await self._submit(group_id, partial(self._decide, request))
        self._match_regexes(group_id, may_describe)
        assigning = self._assign(group_id)
        while assigning is not None and request.epoch == JOIN_EPOCH:
            # A joining member waits for a large assignment, because it cannot go on with epoch 0.
            await asyncio.wait({assigning})
            if not assigning.cancelled() and (problem := assigning.exception()) is not None:
                raise problem
            answer = await self._submit(group_id, partial(self._decide, replace(request, epoch=answer.epoch)))
            assigning = self._assign(group_id) if answer.epoch == JOIN_EPOCH else None
        return answer

    def _match_regexes(self, group_id: str, may_describe: MayDescribe) -> None:
        """Matches new regular expressions in a thread, at most once at a time for each group."""
        group = self._find(group_id)
        if group is None or self._regex_tasks.running(group_id) is not None:
            return
        regexes = group.due_regexes(self._now(), self._image())
        if regexes:
            self._regex_tasks.begin(group_id, self._match(group_id, regexes, may_describe))

    async def _match(self, group_id: str, regexes: frozenset[str], may_describe: MayDescribe) -> None:
        image = self._image()
        names = [name for name in image.topics if not name.startswith(_INTERNAL_TOPIC_PREFIX)]
        matches = await self._runtime.in_thread(partial(match_topics, regexes, names))
        visible = {regex: frozenset(filter(may_describe, topics)) for regex, topics in matches.items()}
        await self._submit(group_id, lambda draft: draft.regexes_resolved(visible, self._now(), image))

    def _decide(self, request: ConsumerHeartbeat, draft: ConsumerGroup) -> Any:
        """Handles a heartbeat on a draft. A joining member first upgrades a classic group with the same ID."""
        if not draft.state.exists and request.epoch == JOIN_EPOCH:
            classic = self._shard.find(ClassicGroup, draft.state.group_id)
            if classic is not None:
                draft.state.former_generation = classic.generation
                draft.upgrade_from_classic(self._migration.consumer_group(classic, self._image()), self._now())
        return super()._decide(request, draft)

    # Members of the classic protocol

    async def join(self, group_id: str, request: JoinRequest) -> JoinResult | None:
        """Handles a classic member's JoinGroup. Raises `ApiError`."""
        self._migration.check_classic_join(group_id)
        return await self._submit_classic(
            group_id, lambda draft: draft.classic.join(request, self._now(), self._image())
        )

    async def leave(self, group_id: str, leaving: tuple[LeavingMember, ...]) -> LeaveResult | None:
        """Handles the LeaveGroup of classic members. Raises `ApiError`."""
        return await self._submit_classic(
            group_id, lambda draft: draft.classic.leave(leaving, self._now(), self._image())
        )

    def sync(self, group: ConsumerGroup, request: SyncRequest) -> SyncResult:
        """Handles a classic member's SyncGroup. Raises `ApiError`."""
        try:
            return group.classic.sync(request, self._now(), self._image())
        finally:
            self._update_timer(group.state.group_id)

    def classic_heartbeat(self, group: ConsumerGroup, member_id: str, instance_id: str | None, generation: int) -> None:
        """Handles a classic member's Heartbeat. Raises `ApiError`."""
        try:
            group.classic.heartbeat(member_id, instance_id, generation, self._now())
        finally:
            self._update_timer(group.state.group_id)
            self._assign(group.state.group_id)

    async def _submit_classic[R](self, group_id: str, decide: Callable[[ConsumerGroup], R]) -> R | None:
        return await self._submit(group_id, lambda draft: decide(draft) if self._is_consumer_group(draft) else None)

    # Drafts

    def _new_group(self, group_id: str) -> tuple[ConsumerGroup, Iterable[GroupsRecord]]:
        """Returns a new consumer group, and the tombstone of any classic group that it replaces.

        Raises `ApiError` if the group is a share group or a streams group.
        """
        self._shard.reject(ShareGroup, group_id, ErrorCode.GROUP_ID_NOT_FOUND)
        self._shard.reject(StreamsGroup, group_id, ErrorCode.GROUP_ID_NOT_FOUND)
        classic = self._shard.find(ClassicGroup, group_id)
        replaced = [GroupRecord(group_id, None)] if classic is not None and classic.stored is not None else ()
        return self._shard.new(ConsumerGroup, group_id), replaced

    def _is_consumer_group(self, draft: ConsumerGroup) -> bool:
        """Returns whether the group is already a consumer group, or this draft adds its first KIP-848 member."""
        state = draft.state
        return self._find(state.group_id) is not None or len(state.members) > state.classic_members

    def _take_records(self, draft: ConsumerGroup) -> list[GroupsRecord]:
        if not self._is_consumer_group(draft):
            return []
        records, state = super()._take_records(draft), draft.state
        draft.successor = self._migration.classic_group(state, self._now(), self._image())
        if draft.successor is not None:
            records += [*state.tombstones(), GroupRecord(state.group_id, draft.successor.stored)]
        return records

    def _install_draft(self, group_id: str, draft: ConsumerGroup) -> None:
        if draft.successor is not None:
            del self._shard.groups[group_id]
            self._update_timer(group_id)
            self._downgrade_to_classic(group_id, draft.successor)
        elif self._is_consumer_group(draft):
            super()._install_draft(group_id, draft)
