"""Handles requests to pause, reset and resume this coordinator's groups: authorization and events."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.groups import OneGroup
from sprawl.base.contract.pauses import (
    MOVE_PAUSED,
    PAUSE_GROUP,
    PAUSE_STATUS,
    RELOAD_SHARES,
    RESUME_GROUP,
    MovedOffset,
    PausedMoveQuery,
    PauseQuery,
    PauseStatus,
    ResumeQuery,
)
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.durations import duration_text
from sprawl.base.security.access import Authorizer, Operation, Requester, check_access, group, may_see_topic, topic
from sprawl.broker.coordinators.led_partitions import LedPartitions
from sprawl.broker.events.event_log import OFFSETS_MOVED, EventLog
from sprawl.broker.groups.coordinator.coordinator_shard import GroupCoordinatorShard
from sprawl.broker.groups.health.activity import GroupActivity
from sprawl.broker.groups.health.consumer_lag import ConsumerLag
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.groups.saved_offsets import NO_OFFSET
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode


class GroupPauseCalls:
    def __init__(
        self,
        image: Callable[[], MetadataImage],
        clock: Clock,
        calls: NodeCalls,
        authorizer: Authorizer,
        events: EventLog,
        groups: LedPartitions[GroupCoordinatorShard],
        activity: GroupActivity,
        lag: ConsumerLag,
        reload_shares: Callable[[str], None],
    ) -> None:
        self.changed: Final = asyncio.Event()
        """Set when an operator has paused or resumed a group."""
        self._image = image
        self._clock = clock
        self._calls = calls
        self._authorizer = authorizer
        self._events = events
        self._groups = groups
        self._activity = activity
        self._lag = lag
        self._reload_shares = reload_shares

    def serve(self) -> None:
        calls = self._calls
        calls.serve(PAUSE_STATUS, partial(self._with_proof, self._status))
        calls.serve(PAUSE_GROUP, partial(self._with_proof, self._pause))
        calls.serve(RESUME_GROUP, partial(self._with_proof, self._resume))
        calls.serve(MOVE_PAUSED, partial(self._with_proof, self._move))
        calls.serve(RELOAD_SHARES, self._reload)

    async def _with_proof[Q: OneGroup](
        self, answer: Callable[[Requester, Q], Awaitable[PauseStatus]], requester: Requester, query: Q
    ) -> PauseStatus:
        """Adds a proof of leadership, because a replaced coordinator would find no pause to end, and report success."""
        proofs = self._groups.proofs([query.group])
        status = await answer(requester, query)
        for name, index in await self._lag.uncommitted(query.group):
            if may_see_topic(self._authorizer, requester, name):
                status.uncommitted.setdefault(name, []).append(index)
        for proof in proofs:
            await proof.wait()
        return status

    def _check(self, requester: Requester, query: OneGroup, *operations: Operation) -> None:
        for operation in (Operation.DESCRIBE, *operations):
            check_access(self._authorizer, requester, operation, group(query.group))

    async def _status(self, requester: Requester, query: OneGroup) -> PauseStatus:
        self._check(requester, query)
        return self._groups.shard_of(query.group).pauses.status(query.group)

    async def _pause(self, requester: Requester, query: PauseQuery) -> PauseStatus:
        self._check(requester, query, Operation.ALTER_CONFIGS)
        pauses, options = self._groups.shard_of(query.group).pauses, query.options
        if pauses.of(query.group) is None:
            await pauses.pause(query.group, str(requester.principal), with_fields(options, plan=True))
            starts = await self._starts_of_empty_partitions(requester, query)
            if not options.plan:
                await pauses.commit_missing(query.group, starts)
        if await pauses.pause(query.group, str(requester.principal), options):
            self.changed.set()
            length = "until it is resumed" if options.seconds is None else f"for up to {duration_text(options.seconds)}"
            self._observe(
                "group-paused", requester, query, f"paused it {length}: {options.reason or 'no reason given'}"
            )
        return pauses.status(query.group)

    async def _starts_of_empty_partitions(self, requester: Requester, query: PauseQuery) -> dict[TopicIdPartition, int]:
        """Returns the positions of the members in partitions without a commit. Raises `ApiError` if one is unknown.

        Brokers never see `auto.offset.reset`, and only in an empty partition is the position the same for both values.
        Members that join during a pause would skip its records too, unless it only lasts for an offset reset.
        """
        group_id = query.group
        is_lasting = not query.options.move_id
        if is_lasting:
            self._groups.shard_of(group_id).pauses.check_topics_are_known(group_id)

        uncommitted = await self._lag.uncommitted(group_id, also_if_empty=is_lasting)
        starts = await self._lag.starts(uncommitted)
        ends = await self._lag.ends(uncommitted)
        if unknown := [key for key in uncommitted if key not in starts or starts[key] != ends.get(key)]:
            authorizer = self._authorizer
            names = [f"{name}-{index}" for name, index in unknown if may_see_topic(authorizer, requester, name)]
            raise ApiError(
                ErrorCode.UNSTABLE_OFFSET_COMMIT,
                f"group {group_id} cannot be paused: it has no committed offset in "
                f"{some_names(names) or 'some partitions'}, so its consumers could skip records when they resume. "
                "Retry after they have committed there, or stop them and set the offsets with `group seek`",
            )

        topics = self._image().topics
        return {(topics[name].id, index): start for (name, index), start in starts.items() if name in topics}

    async def _resume(self, requester: Requester, query: ResumeQuery) -> PauseStatus:
        self._check(requester, query, Operation.ALTER_CONFIGS)
        pauses = self._groups.shard_of(query.group).pauses
        if await pauses.resume(query.group, query.move_id):
            self.changed.set()
            self._observe("group-resumed", requester, query, "resumed it")
        return pauses.status(query.group)

    async def _move(self, requester: Requester, query: PausedMoveQuery) -> PauseStatus:
        self._check(requester, query, Operation.ALTER_CONFIGS, Operation.READ)
        offsets = {
            TopicNamePartition(row.topic, row.partition): self._commit_of(requester, row)
            async for row in cooperatively(query.offsets)
        }
        shard = self._groups.shard_of(query.group)
        if isinstance(shard.groups.get(query.group), ShareGroup):
            starts = {(commit.topic_id, at.partition): commit.offset for at, commit in offsets.items()}
            await self._move_shares(requester, query.group, starts)
        else:
            await shard.reset_paused_offsets(query.group, offsets)
        self._activity.reset_offsets(query.group)
        places = some_names([f"{at.topic}-{at.partition} to {commit.offset}" for at, commit in offsets.items()])
        self._observe(OFFSETS_MOVED, requester, query, f"reset its offsets during a pause: {places}")
        return shard.pauses.status(query.group)

    def _commit_of(self, requester: Requester, row: MovedOffset) -> CommittedOffset:
        check_access(self._authorizer, requester, Operation.READ, topic(row.topic))
        known = self._image().topics.get(row.topic)
        if known is None or not 0 <= row.partition < len(known.partitions):
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{row.topic}-{row.partition} does not exist")
        offset = NO_OFFSET if row.offset is None else row.offset
        return CommittedOffset(offset, -1, "", self._clock.agreed_ms(), topic_id=known.id)

    async def _move_shares(self, requester: Requester, group_id: str, starts: Mapping[tuple[UUID, int], int]) -> None:
        """Resets a share group's offsets.

        Leaders must then reload the state, which they cache while members have sessions.
        """
        shard = self._groups.shard_of(group_id)
        results = await shard.shares.reset_offsets(group_id, starts, lambda _: shard.pauses.check_stopped(group_id))
        topics = self._image().topics_by_id
        leaders = {topics[topic_id].partitions[index].leader for topic_id, index in starts if topic_id in topics}
        nodes = sorted(leader for leader in leaders if leader >= 0)
        answers = await self._calls.ask(RELOAD_SHARES, OneGroup(group_id), requester, nodes=nodes)
        for refusal in results.values():
            if refusal is not None:
                raise refusal
        if answers.silent:
            message = (
                f"broker {answers.silent[0]} does not respond, and may still serve the group from its old offsets: "
                "retry"
            )
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, message)

    async def _reload(self, requester: Requester, query: OneGroup) -> None:
        self._check(requester, query, Operation.ALTER_CONFIGS)
        self._reload_shares(query.group)

    def _observe(self, kind: str, requester: Requester, query: OneGroup, act: str) -> None:
        self._events.record(kind, f"group {query.group}", f"{requester.principal} {act}")
