"""The asyncio shell of the streams groups in one `__consumer_offsets` partition (KIP-1071).

Most heartbeats change nothing, and get an immediate response. The others are queued for the next write
(`HeartbeatGroups`). An empty classic group becomes a streams group when the first streams member joins, and keeps its
offsets, so an application can change its protocol while it is stopped.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.coordinator.heartbeat_groups import HeartbeatGroups
from sprawl.broker.groups.records import GroupRecord, GroupsRecord
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.groups.streams.members import StreamsHeartbeat, StreamsHeartbeatResult
from sprawl_protocol.errors import ApiError, ErrorCode


class StreamsGroupShell(HeartbeatGroups[StreamsGroup]):
    kind = StreamsGroup

    async def heartbeat(self, group_id: str, request: StreamsHeartbeat) -> StreamsHeartbeatResult:
        """Handles a StreamsGroupHeartbeat. Raises `ApiError`."""
        group = self._find(group_id)
        answer = None if group is None else group.respond_if_unchanged(request, self._now(), self._image())
        if answer is None:
            answer = await self._submit(group_id, partial(self._decide, request))
        self._assign(group_id)
        return answer

    def _new_group(self, group_id: str) -> tuple[StreamsGroup, Iterable[GroupsRecord]]:
        """Returns a new streams group, and the tombstone of any empty classic group that it replaces.

        Raises `ApiError` if any other group has this ID.
        """
        existing = self._shard.groups.get(group_id)
        if existing is None:
            return self._shard.new(StreamsGroup, group_id), ()
        if not isinstance(existing, ClassicGroup) or not existing.is_empty or existing.pending_members:
            raise ApiError(
                ErrorCode.GROUP_ID_NOT_FOUND,
                f"group {group_id!r} is not a streams group: stop its members first, or choose another application.id",
            )
        replaced = () if existing.stored is None else (GroupRecord(group_id, None),)
        group = self._shard.new(StreamsGroup, group_id)
        group.state.former_generation = existing.generation
        return group, replaced
