"""The interface of the group coordinator for request handlers: validates a request, and passes it to its group's shard.

Requests and responses are independent of wire versions, and errors are raised as `ApiError`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, replace
from itertools import chain
from typing import Final
from uuid import UUID

from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl.base.security.reserved_names import check_group_for_applications, check_offsets_may_change
from sprawl.broker.coordinators.led_partitions import LedPartitions
from sprawl.broker.groups import subscription
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import JOIN_EPOCH, ConsumerHeartbeat, HeartbeatResult
from sprawl.broker.groups.coordinator.consumer_shell import MayDescribe
from sprawl.broker.groups.coordinator.coordinator_shard import (
    Committer,
    GroupCoordinatorShard,
    OffsetReader,
    Offsets,
    OffsetTransaction,
    leader_error,
)
from sprawl.broker.groups.coordinator.shard import AnyGroup, topics_of
from sprawl.broker.groups.health.activity import GroupActivity
from sprawl.broker.groups.offsets import CommittedOffset, GroupOffsets, TopicNamePartition
from sprawl.broker.groups.requests import (
    JoinRequest,
    JoinResult,
    LeaveResult,
    LeavingMember,
    MemberLeaveResult,
    SyncRequest,
    SyncResult,
)
from sprawl.broker.groups.saved_offsets import SavedPartition
from sprawl.broker.groups.settings import GroupSettings
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.broker.groups.share.members import ShareHeartbeat, ShareHeartbeatResult
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.groups.streams.members import StreamsHeartbeat, StreamsHeartbeatResult
from sprawl.broker.internal_topics.keyed_log import TransactionEnd
from sprawl.broker.partitions.waiting import Commit
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.text import MAX_TEXT_BYTES

log: Final = logging.getLogger(__name__)

_MAX_ID_PREFIX_LENGTH: Final = 255


@dataclass(frozen=True, slots=True)
class GroupListing:
    group_id: str
    protocol_type: str
    state: str
    members: int
    group_type: str = ClassicGroup.group_type


class GroupCoordinator:
    def __init__(self, led: LedPartitions[GroupCoordinatorShard], settings: GroupSettings) -> None:
        self._led = led
        self._settings = settings
        self.activity: Final = GroupActivity()
        """Handlers record joins and leaves here, because only they know the connections."""
        self.before_first_member: Callable[[str, Collection[str]], Awaitable[None]] | None = None
        """Gets the ID of an empty group, and the topics that its joining member names. None without links."""

    async def _run_first_member_hook(self, group_id: str, topics: Collection[str] | None) -> None:
        """Runs the `before_first_member` hook if the group has no members. Raises `ApiError`."""
        listing = self.listing_of(group_id)
        if self.before_first_member is not None and (listing is None or not listing.members):
            await self.before_first_member(group_id, topics or ())

    # Members

    async def join(self, group_id: str, request: JoinRequest) -> JoinResult:
        """Handles a JoinGroup request.

        `request.fresh_id` is the prefix for a new member ID: the client ID or the `group.instance.id`.
        """
        try:
            limits = self._settings.limits
            _check_group_id(group_id)
            check_group_for_applications(group_id)
            if not limits.min_session_timeout_ms <= request.session_timeout_ms <= limits.max_session_timeout_ms:
                raise ApiError(
                    ErrorCode.INVALID_SESSION_TIMEOUT,
                    f"session timeout of {request.session_timeout_ms} ms is not between group.min.session.timeout.ms"
                    f" ({limits.min_session_timeout_ms}) and group.max.session.timeout.ms"
                    f" ({limits.max_session_timeout_ms})",
                )
            names = (strategy.name for strategy in request.strategies)
            _check_storable(group_id, request.instance_id, request.client_id, request.protocol_type, *names)
            if self.before_first_member is not None:
                metadata = request.strategies[0].metadata if request.strategies else b""
                await self._run_first_member_hook(group_id, subscription.topics_of(metadata))
            shard = self._led.shard_of(group_id)
            fresh_id = shard.fresh_id(request.fresh_id[:_MAX_ID_PREFIX_LENGTH])
            return await shard.join(group_id, replace(request, fresh_id=fresh_id))
        except ApiError as error:
            return JoinResult(error.code, error.message, request.member_id)

    async def sync(self, group_id: str, request: SyncRequest) -> SyncResult:
        try:
            _check_group_id(group_id)
            return await self._led.shard_of(group_id).sync(group_id, request)
        except ApiError as error:
            return SyncResult(error.code, error.message)

    def heartbeat(self, group_id: str, member_id: str, instance_id: str | None, generation: int) -> None:
        """Handles a classic Heartbeat. Every heartbeat succeeds while the shard is loading. Raises `ApiError`."""
        _check_group_id(group_id)
        try:
            shard = self._led.shard_of(group_id)
        except ApiError as error:
            if error.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
                return
            raise
        shard.heartbeat(group_id, member_id, instance_id, generation)

    async def leave(self, group_id: str, leaving: tuple[LeavingMember, ...]) -> LeaveResult:
        try:
            _check_group_id(group_id)
            return await self._led.shard_of(group_id).leave(group_id, leaving)
        except ApiError as error:
            if error.code is ErrorCode.UNKNOWN_MEMBER_ID:  # the group does not exist, so none of these members does
                results = tuple(
                    MemberLeaveResult(member.member_id, member.instance_id, error.code, error.message)
                    for member in leaving
                )
                return LeaveResult(members=results)
            return LeaveResult(error.code, error.message)

    # Members of the consumer protocol

    async def consumer_heartbeat(
        self, group_id: str, request: ConsumerHeartbeat, may_describe: MayDescribe
    ) -> HeartbeatResult:
        """Handles a ConsumerGroupHeartbeat.

        `may_describe` limits the topics that a regular expression of this member matches. Raises `ApiError`.
        """
        check_group_for_applications(group_id)
        texts = request.member_id, request.instance_id, request.rack_id, request.client_id, request.regex
        _check_storable(group_id, *texts, *(request.topics or ()))
        if self.before_first_member is not None and request.epoch == JOIN_EPOCH:
            await self._run_first_member_hook(group_id, request.topics)
        shard = self._led.shard_of(group_id)
        if not request.member_id:
            request = replace(request, member_id=shard.fresh_id("consumer"))
        return await shard.consumers.heartbeat(group_id, request, may_describe)

    def consumer_group(self, group_id: str) -> ConsumerGroup:
        """Returns a group that the caller must not change. Raises `ApiError`."""
        _check_group_id(group_id)
        return self._led.shard_of(group_id).find(ConsumerGroup, group_id)

    # Share groups

    async def share_heartbeat(self, group_id: str, request: ShareHeartbeat) -> ShareHeartbeatResult:
        """Handles a ShareGroupHeartbeat. Raises `ApiError`."""
        check_group_for_applications(group_id)
        _check_storable(group_id, request.member_id, request.rack_id, request.client_id, *(request.topics or ()))
        if self.before_first_member is not None and request.epoch == JOIN_EPOCH:
            await self._run_first_member_hook(group_id, request.topics)
        return await self._led.shard_of(group_id).shares.heartbeat(group_id, request)

    def share_group(self, group_id: str) -> ShareGroup:
        """Returns a group that the caller must not change. Raises `ApiError`."""
        _check_group_id(group_id)
        return self._led.shard_of(group_id).find(ShareGroup, group_id)

    def share_state_losses(self) -> list[tuple[str, str, int]]:
        """Returns the group, the topic and the age in milliseconds of each recorded loss of share partition state."""
        return [loss for _, shard in self._led.loaded() for loss in shard.shares.losses()]

    async def reset_share_offsets(
        self, group_id: str, offsets: Mapping[tuple[UUID, int], int]
    ) -> Mapping[tuple[UUID, int], ApiError | None]:
        """Sets the start offsets of an empty group. Returns the result for each partition. Raises `ApiError`."""
        _check_group_id(group_id)
        _check_storable(group_id)
        check_group_for_applications(group_id)
        return await self._led.shard_of(group_id).shares.reset_offsets(group_id, offsets)

    async def delete_share_offsets(self, group_id: str, topic_ids: frozenset[UUID]) -> Mapping[UUID, ApiError | None]:
        """Deletes a share group's offsets, and returns the result for each topic that had any. Raises `ApiError`."""
        self.share_group(group_id)
        return await self._led.shard_of(group_id).shares.delete_offsets(group_id, topic_ids)

    # Streams groups

    async def streams_heartbeat(self, group_id: str, request: StreamsHeartbeat) -> StreamsHeartbeatResult:
        """Handles a StreamsGroupHeartbeat. Raises `ApiError`."""
        check_group_for_applications(group_id)
        _check_storable(
            group_id, request.member_id, request.instance_id, request.rack_id, request.client_id, request.process_id
        )
        _check_storable(*(request.endpoint or ())[:1], *chain.from_iterable(request.client_tags or ()))
        _check_storable(*(() if request.topology is None else request.topology.texts))
        if self.before_first_member is not None and request.epoch == JOIN_EPOCH:
            inputs = None if request.topology is None else request.topology.subtopology_by_input
            await self._run_first_member_hook(group_id, inputs)
        return await self._led.shard_of(group_id).streams.heartbeat(group_id, request)

    def streams_group(self, group_id: str) -> StreamsGroup:
        """Returns a group that the caller must not change. Raises `ApiError`."""
        _check_group_id(group_id)
        return self._led.shard_of(group_id).find(StreamsGroup, group_id)

    # Offsets

    def check_metadata(self, metadata: str) -> None:
        """Validates the metadata of an offset commit. Raises `ApiError` if it is too long."""
        limit = self._settings.offset_metadata_max_bytes
        _check_storable(metadata)
        if len(metadata) > limit:
            raise ApiError(
                ErrorCode.OFFSET_METADATA_TOO_LARGE,
                f"offset metadata has {len(metadata)} characters, but offset.metadata.max.bytes is {limit}",
            )

    async def commit(self, group_id: str, committer: Committer, offsets: Offsets, not_found_error: ErrorCode) -> None:
        """Commits all offsets or none. Raises `ApiError`."""
        written = self.begin_commit(group_id, committer, offsets, not_found_error)
        await self._led.shard_of(group_id).wait_for_write(written.wait())

    def begin_commit(self, group_id: str, committer: Committer, offsets: Offsets, not_found_error: ErrorCode) -> Commit:
        """Starts an atomic offset commit, and returns its future. Raises `ApiError`.

        The caller should wait at most `commit_timeout_ms`. As in Kafka, the group ID may be empty.
        """
        _check_storable(group_id)
        check_offsets_may_change(group_id)
        return self._led.shard_of(group_id).commit(group_id, committer, offsets, not_found_error)

    def describe_external_reset(self, group_id: str, offsets: Offsets, *, by_tool: bool) -> list[str]:
        """Describes the offsets that a commit from a non-member resets. Raises `ApiError`.

        `by_tool` means that the client is not a consumer. Consumers with `assign()` also commit as non-members, so for
        them only rewinds count.
        """
        shard = self._led.shard_of(group_id)
        group = shard.groups.get(group_id)
        includes_skips = by_tool or (
            group is not None and group.protocol_type in subscription.SUBSCRIBING_PROTOCOL_TYPES
        )
        moved = []
        for key, committed in offsets.items():
            before = shard.committed(group_id, key)
            if before is not None and (committed.offset < before or (includes_skips and committed.offset > before)):
                moved.append(f"{key.topic}-{key.partition} from offset {before} to {committed.offset}")
        return moved

    def before_seek(self, group_id: str) -> Mapping[SavedPartition, CommittedOffset]:
        """Returns the offsets that the last external reset replaced. Raises `ApiError`."""
        return self._led.shard_of(group_id).before_seek(group_id)

    @property
    def commit_timeout_ms(self) -> int:
        return self._settings.commit_timeout_ms

    async def commit_in_transaction(
        self,
        group_id: str,
        committer: Committer,
        offsets: Offsets,
        transaction: OffsetTransaction,
        not_found_error: ErrorCode,
    ) -> None:
        """Adds offsets to a producer's transaction: all or none. Raises `ApiError`."""
        _check_group_id(group_id)
        _check_storable(group_id)
        await self._led.shard_of(group_id).commit_in_transaction(
            group_id, committer, offsets, transaction, not_found_error
        )

    def end_transaction(self, partition: int, end: TransactionEnd) -> Commit:
        """Writes a transaction marker to a partition of `__consumer_offsets`. Raises `ApiError` as its leader would.

        Every marker for that topic must come this way, because it commits or drops pending offsets.
        """
        try:
            return self._led.shard(partition).end_transaction(end)
        except ApiError as error:
            raise leader_error(error) from None

    def pending_offsets(self, group_id: str) -> Set[TopicNamePartition]:
        """Returns the partitions whose offsets were committed in a transaction that is still open. Raises
        `ApiError`."""
        return self._led.shard_of(group_id).pending_offsets(group_id)

    async def offsets(self, group_id: str, *, stable: bool, reader: OffsetReader | None = None) -> GroupOffsets:
        """Returns a group's offsets, which are empty if it does not exist. Raises `ApiError`."""
        return await self._led.shard_of(group_id).offsets(group_id, stable=stable, reader=reader)

    async def delete_offsets(
        self, group_id: str, partitions: Collection[TopicNamePartition]
    ) -> dict[TopicNamePartition, ErrorCode]:
        """Deletes offsets, and returns each partition's result. Raises `ApiError` if the whole request fails."""
        _check_group_id(group_id)
        check_offsets_may_change(group_id)
        return await self._led.shard_of(group_id).delete_offsets(group_id, partitions)

    async def forget_topics(self, topics: Mapping[str, UUID]) -> None:
        """Deletes the offsets committed for deleted topics."""
        # Partitions that are still loading are left out: their offsets carry the deleted topic's id, so a new topic of
        # the same name never gets them.
        for led, shard in self._led.loaded():
            try:
                await shard.forget_topics(topics)
            except ApiError as error:
                log.warning("%s: cannot remove the offsets of deleted topics: %s", led.name, error.message)

    # Administration

    def classic_group(self, group_id: str) -> ClassicGroup:
        """Returns a group that the caller must not change. Raises `ApiError`."""
        return self._led.shard_of(group_id).find(ClassicGroup, group_id)

    def shard_of(self, group_id: str) -> GroupCoordinatorShard:
        """Returns the shard that owns a group. Raises `ApiError`."""
        return self._led.shard_of(group_id)

    def any_group(self, group_id: str) -> AnyGroup:
        """Returns a group that the caller must not change. Raises `ApiError`."""
        group = self._led.shard_of(group_id).groups.get(group_id)
        if group is None:
            raise ApiError(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} not found.")
        return group

    def subscribed_topics(self, group_id: str) -> frozenset[str]:
        """Returns the topics that the members of a group subscribe to; none if these are unknown. Raises `ApiError`."""
        group = self._led.shard_of(group_id).groups.get(group_id)
        return frozenset() if group is None else topics_of(group)

    def listing_of(self, group_id: str) -> GroupListing | None:
        """Returns the group's ListGroups entry, or None if it does not exist. Raises `ApiError`."""
        group = self._led.shard_of(group_id).groups.get(group_id)
        return None if group is None else _listing(group_id, group)

    def find_shard(self, group_id: str) -> GroupCoordinatorShard | None:
        """Returns the group's shard, or None unless the group exists and this broker coordinates it."""
        try:
            shard = self._led.shard_of(group_id)
        except ApiError:
            return None
        return shard if group_id in shard.groups and not group_id.startswith(PROGRESS_GROUP) else None

    def find_listing(self, group_id: str) -> GroupListing | None:
        """Returns the entry that `iter_groups` has for the group, if any."""
        shard = self.find_shard(group_id)
        return None if shard is None else _listing(group_id, shard.groups[group_id])

    def loaded_shards(self) -> list[GroupCoordinatorShard]:
        return [shard for _, shard in self._led.loaded()]

    def list_groups(self) -> tuple[list[GroupListing], ErrorCode]:
        """Returns the complete result of `iter_groups` in one step."""
        groups, error = self.iter_groups()
        return list(groups), error

    def iter_groups(self) -> tuple[Iterator[GroupListing], ErrorCode]:
        """Lists the groups coordinated by this node. Other tasks may run between two groups. While shards are loading,
        lists the loaded ones and returns an error code."""
        shards = [led.shard for led in self._led.all_led()]
        error = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if None in shards else ErrorCode.NONE
        return chain.from_iterable(_shard_listings(shard) for shard in shards if shard is not None), error

    async def rebalance(self, group_id: str, member_id: str | None) -> None:
        """Forces a rebalance, after removing the member if one is specified. Raises `ApiError`."""
        await self._led.shard_of(group_id).rebalance(group_id, member_id)

    async def delete_groups(self, group_ids: Iterable[str]) -> dict[str, ApiError]:
        """Deletes groups with their offsets. Returns the errors of those that it could not delete."""
        errors: dict[str, ApiError] = {}
        by_shard: dict[GroupCoordinatorShard, list[str]] = {}
        for group_id in group_ids:
            try:
                check_offsets_may_change(group_id)
                by_shard.setdefault(self._led.shard_of(group_id), []).append(group_id)
            except ApiError as error:
                errors[group_id] = error
        for shard_errors in await asyncio.gather(*(shard.delete_groups(ids) for shard, ids in by_shard.items())):
            errors |= shard_errors
        return errors


def _shard_listings(shard: GroupCoordinatorShard) -> Iterator[GroupListing]:
    """Lists groups, except those that track delay topics, because records that are not due yet are not lag."""
    for group_id, group in tuple(shard.groups.items()):
        if not group_id.startswith(PROGRESS_GROUP):
            yield _listing(group_id, group)


def _listing(group_id: str, group: AnyGroup) -> GroupListing:
    return GroupListing(group_id, group.protocol_type or "", group.status, len(group.members), group.group_type)


def _check_group_id(group_id: str) -> None:
    if not group_id:
        raise ApiError(ErrorCode.INVALID_GROUP_ID, "the group ID must not be empty")


def _check_storable(*texts: str | None) -> None:
    """Checks that the strings fit into Kafka's record formats. Raises `ApiError` if one is too long."""
    for text in texts:
        if text is not None and len(text) > MAX_TEXT_BYTES // 4 and len(text.encode()) > MAX_TEXT_BYTES:
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"text of {len(text)} characters ({text[:20]!r}...) is too long: the limit is {MAX_TEXT_BYTES} bytes",
            )
