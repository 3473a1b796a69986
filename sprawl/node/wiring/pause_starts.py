"""Makes the members of a resumed group start where they stopped in partitions without a commit (decision 68).

A consumer that gets a partition sends OffsetFetch to the coordinator, and then, without a commit, ListOffsets to the
leader. This module delays the first response until the second one is safe:

    group                      before the OffsetFetch response
    running                    saves the log ends, in case a pause follows (`start_offsets.py`)
    resumed from a pause       publishes these ends as limits of `latest` (`cluster/metadata/latest_limits.py`)

The coordinator removes a limit once the group no longer holds that start, or the member has left.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.pauses import (
    AWAIT_METADATA,
    CHANGE_LATEST_LIMITS,
    LatestLimit,
    LatestLimitChanges,
    MetadataOffset,
    ResettingClient,
    StartOffset,
)
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.base.wire.client import ClientError
from sprawl.broker.coordinators.led_partitions import LedPartitions
from sprawl.broker.groups.coordinator.coordinator_shard import GroupCoordinatorShard
from sprawl.broker.groups.coordinator.pause_shell import GroupPauseShell
from sprawl.broker.groups.health.consumer_lag import ConsumerLag, PartitionKey
from sprawl.cluster.metadata.capabilities import Capability, upgrade_advice
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.latest_limits import LATEST_LIMITS
from sprawl.cluster.metadata.metadata_map import all_map_entries
from sprawl.node.feature import NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger("sprawl.groups.pause_starts")

_LOG_END_SECONDS: Final = 0.5
"""Longest delay of a running group's OffsetFetch. The member's heartbeats may wait behind it."""
_PUBLISH_SECONDS: Final = 3.0
_CLEANUP_SECONDS: Final = 0.5
_STARTS_PER_ENTRY: Final = 100
"""An entry has at most 32,767 bytes, including the IDs of its group and client."""


@dataclass(frozen=True, slots=True)
class _PublishedLimit:
    shard: GroupPauseShell
    """A later shard must not reuse the entry, because another coordinator may be removing it."""
    limit: LatestLimit
    metadata_offset: int


class PauseStarts:
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        groups: LedPartitions[GroupCoordinatorShard],
        lag: ConsumerLag,
    ) -> None:
        self._node = node
        self._metadata = metadata
        self._groups = groups
        self._lag = lag
        self._published: dict[UUID, _PublishedLimit] = {}
        """This broker's entries, which a retried OffsetFetch reuses."""
        metadata.calls.serve(CHANGE_LATEST_LIMITS, self._change_limits)
        metadata.calls.serve(AWAIT_METADATA, self._await_metadata)

    # On the coordinator

    async def before_pause(self, group_id: str, uncommitted: Sequence[PartitionKey]) -> None:
        """Saves the current log ends where the members' own starts are unknown. Raises `ApiError`."""
        starts = self._groups.shard_of(group_id).pauses.starts(group_id)
        partitions = await self._by_topic_id(uncommitted)
        unknown = {key: at async for key, at in cooperatively(partitions.items()) if not starts.has_member_start(at)}
        await self._save_log_ends(group_id, unknown)

    async def before_reset(self, group_id: str, client: ResettingClient, uncommitted: Sequence[PartitionKey]) -> None:
        """Prepares for the ListOffsets request that follows an OffsetFetch. Raises a retriable `ApiError`."""
        pauses = self._groups.shard_of(group_id).pauses
        if client.id not in pauses.reading_clients(group_id):
            return
        partitions = await self._by_topic_id(uncommitted)
        try:
            async with asyncio.timeout(_LOG_END_SECONDS):
                await self._save_member_starts(group_id, partitions)
        except (TimeoutError, ApiError) as problem:
            log.info(
                "group %s: cannot save the offsets at which its members started, so after a pause, uncommitted "
                "partitions resume where the log ended when the pause began: %r",
                group_id,
                problem,
            )
        await pauses.hold_starts(group_id, partitions.values())
        starts = pauses.starts(group_id)
        held = [start async for at in cooperatively(partitions.values()) if (start := starts.held(at)) is not None]
        if not held:
            return
        if advice := upgrade_advice(self._node.image(), Capability.START_OFFSETS):
            log.warning("group %s resumes without its start offsets. %s", group_id, advice)
            return
        try:
            async with asyncio.timeout(_PUBLISH_SECONDS):
                await self._confirm(held, await self._publish(pauses, LatestLimit(group_id, client, held)))
        except (TimeoutError, ApiError, ClientError) as problem:
            message = f"group {group_id}: the controller or a leader has not confirmed its start offsets: {problem!r}"
            log.info("%s; the member will retry", message)
            raise ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, message) from problem

    async def _by_topic_id(self, keys: Sequence[PartitionKey]) -> dict[PartitionKey, TopicIdPartition]:
        """Omits partitions that do not exist."""
        topics = self._node.image().topics
        return {
            (name, index): (topics[name].id, index)
            async for name, index in cooperatively(keys)
            if name in topics and 0 <= index < len(topics[name].partitions)
        }

    async def _save_member_starts(self, group_id: str, requested: Mapping[PartitionKey, TopicIdPartition]) -> None:
        """Saves the log ends for an OffsetFetch. Raises `ApiError`.

        Sarama sends one OffsetFetch per partition, so the first request of a sole member also covers its other
        partitions. They come second, because an unresponsive leader must not affect the requested ones.
        """
        is_first = not self._groups.shard_of(group_id).has_member_starts(group_id)
        await self._save_log_ends(group_id, requested)
        if not is_first:
            return

        starts = self._groups.shard_of(group_id).pauses.starts(group_id)
        topics = self._node.image().topics_by_id
        others: dict[PartitionKey, TopicIdPartition] = {}
        async for topic_id, index in cooperatively(starts.partitions_of_sole_member()):
            key = topics[topic_id].name, index
            if key not in requested and starts.is_uncommitted((topic_id, index)):
                others[key] = topic_id, index
        await self._save_log_ends(group_id, others)

    async def _save_log_ends(self, group_id: str, partitions: Mapping[PartitionKey, TopicIdPartition]) -> None:
        """Saves last stable offsets, at which `read_committed` consumers start. Raises `ApiError`."""
        starts = self._groups.shard_of(group_id).pauses.starts(group_id)
        keys = [key async for key, partition in cooperatively(partitions.items()) if starts.needs_log_end(partition)]
        if keys and (ends := await self._lag.stable_ends(keys)):
            self._groups.shard_of(group_id).save_member_starts(group_id, {partitions[key]: ends[key] for key in ends})

    async def _publish(self, shard: GroupPauseShell, limit: LatestLimit) -> int:
        """Returns a metadata offset from which the limit is in force. Raises `ApiError`, `ClientError`."""
        missing = dict.fromkeys(limit.starts)
        metadata_offset = -1
        self._forget_removed()
        for earlier in self._published.values():
            if earlier.shard is shard and (earlier.limit.group, earlier.limit.client) == (limit.group, limit.client):
                metadata_offset = max(metadata_offset, earlier.metadata_offset)
                for start in earlier.limit.starts:
                    missing.pop(start, None)
        if not missing:
            return metadata_offset
        starts = list(missing)
        notes = {
            UUID(bytes=self._node.runtime.token_bytes(16)): with_fields(
                limit, starts=starts[at : at + _STARTS_PER_ENTRY]
            )
            for at in range(0, len(starts), _STARTS_PER_ENTRY)
        }
        committed = await self._metadata.calls.ask_controller(CHANGE_LATEST_LIMITS, LatestLimitChanges(added=notes))
        self._published.update({key: _PublishedLimit(shard, note, committed.offset) for key, note in notes.items()})
        return committed.offset

    def _forget_removed(self) -> None:
        notes = self._metadata.latest_limits.notes()
        applied = self._node.image().offset
        self._published = {
            key: own for key, own in self._published.items() if key in notes or own.metadata_offset > applied
        }

    async def _confirm(self, starts: Sequence[StartOffset], metadata_offset: int) -> None:
        """Waits for the current leaders. Later ones read the limit before their own election. Raises `ApiError`."""
        topics = (await self._node.quorum.until(lambda image: image.offset >= metadata_offset)).topics_by_id
        leaders = {topics[at.topic_id].partitions[at.partition].leader for at in starts if at.topic_id in topics}
        online = sorted(leader for leader in leaders if leader >= 0)
        answers = await self._metadata.calls.ask(AWAIT_METADATA, MetadataOffset(metadata_offset), nodes=online)
        if answers.silent:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"broker {answers.silent[0]} does not respond")

    async def remove_unused_limits(self) -> None:
        """Runs until it is cancelled."""
        while True:
            await self._node.quorum.until(lambda image: bool(all_map_entries(image).get(LATEST_LIMITS.name)))
            await sleep(_CLEANUP_SECONDS)
            self._forget_removed()
            remaining: dict[UUID, list[StartOffset]] = {}
            async for key, limit in cooperatively(self._metadata.latest_limits.notes().items(), 1):
                if (starts := self._needed_starts(limit)) != limit.starts:
                    self._published.pop(key, None)
                    remaining[key] = starts
            try:
                if remaining:
                    await self._metadata.calls.ask_controller(
                        CHANGE_LATEST_LIMITS, LatestLimitChanges(remaining=remaining)
                    )
            except (ApiError, ClientError) as problem:
                log.info("start offsets of resumed groups not removed from the metadata, retrying: %s", problem)

    def _needed_starts(self, limit: LatestLimit) -> list[StartOffset]:
        try:
            pauses = self._groups.shard_of(limit.group).pauses
        except ApiError:  # only the group's coordinator decides
            return limit.starts
        if limit.client.id not in pauses.reading_clients(limit.group):
            return []
        starts = pauses.starts(limit.group)
        return [start for start in limit.starts if starts.held((start.topic_id, start.partition)) == start]

    # On the controller and on leaders

    async def _change_limits(self, requester: Requester, changes: LatestLimitChanges) -> MetadataOffset:
        check_access(self._metadata.authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        quorum = self._node.quorum
        quorum.check_active_controller()
        records = [LATEST_LIMITS.put(key, limit) for key, limit in changes.added.items()]
        for key, starts in changes.remaining.items():
            if (limit := LATEST_LIMITS.get(quorum.proposed, key)) is not None:
                records.append(LATEST_LIMITS.put(key, with_fields(limit, starts=starts) if starts else None))
        return MetadataOffset((await quorum.propose(records)).offset)

    async def _await_metadata(self, requester: Requester, wanted: MetadataOffset) -> None:
        check_access(self._metadata.authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        try:
            async with asyncio.timeout(_PUBLISH_SECONDS):
                await self._node.quorum.until(lambda image: image.offset >= wanted.offset)
        except TimeoutError:
            message = f"broker {self._node.identity.node_id} has not reached metadata offset {wanted.offset}"
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, message) from None
