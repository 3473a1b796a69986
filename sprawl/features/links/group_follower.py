"""Copies the offsets of a source's groups, for the groups that this broker coordinates.

It polls every few seconds. Before the first member of a group joins locally, the group's offsets are refreshed
(`bring_up_to_date`), so that a migrating consumer does not read a record twice. With `writes=forward`, offsets are also
copied to the source. `group_offsets.py` makes the decisions.

Without a local offset for a partition, a group would start at the end of the log and skip records. So its first member
waits while the source may have one (`must_wait`).
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

from sprawl.base.contract.link_calls import GroupSides
from sprawl.base.contract.link_findings import FindingKind, LinkFinding, RecordRange
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.broker.coordinators.topic import CoordinatorTopic
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.coordinator.coordinator_shard import Committer, GroupCoordinatorShard
from sprawl.broker.groups.offsets import CommittedOffset, GroupOffsets, OffsetOrigin, TopicNamePartition
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.broker.share.state_client import ShareStateClient
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.link_settings import FORWARD, is_followed
from sprawl.cluster.metadata.mirrors import EPOCHS, MirrorState
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.features.links.changes import mirrors_of, promoted_topics
from sprawl.features.links.group_offsets import (
    Ends,
    GroupHere,
    SourceOffsets,
    covers,
    deleted_at_source,
    first_unfinished,
    offsets_seen,
    offsets_to_copy,
    offsets_to_mark,
    offsets_to_send,
    setbacks,
    share_start,
    without_setbacks,
)
from sprawl.features.links.source import SourceCluster, keep_polling
from sprawl.features.links.source_groups import (
    SHARE,
    SourceGroup,
    SourcePosition,
    SourcePositions,
    coordinator_of,
    list_groups,
    read_positions,
    read_record_states,
    topics_seen_by,
    write_positions,
)
from sprawl.features.links.verify.groups import ComparedGroup, group_findings, refusal_finding
from sprawl.features.links.verify.topics import promoted_at
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 5.0
"""Seconds between polls."""
_ACTIVE_SECONDS: Final = 60.0
"""Time after a commit at the source for which a group without members counts as reading there."""
_HAS_MEMBERS: Final = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.NON_EMPTY_GROUP,
)
_BACKOFF_SECONDS: Final = 0.05
_MAX_JOIN_WAIT_SECONDS: Final = 60.0
"""Time for which a new group waits for mirrors, which may never arrive. It waits for an unreachable source until the
link fails over."""


@dataclass(frozen=True, slots=True)
class GroupServices:
    """The services of a node that a `GroupFollower` uses."""

    node_id: int
    coordinator: GroupCoordinator
    topic: CoordinatorTopic[GroupCoordinatorShard]
    share_states: ShareStateClient
    ends: Callable[[Iterable[tuple[str, int]]], Awaitable[Mapping[tuple[str, int], int]]]
    """Returns high watermarks of partitions, without those of leaders that did not respond."""
    written: Callable[[str], Awaitable[Ends]]
    """Returns the end offsets that a link has written back, also without those of leaders that did not respond."""
    image: Callable[[], MetadataImage]
    clock: Clock


@dataclass(slots=True)
class _FollowedGroup:
    """The state of a group at the latest poll."""

    group: SourceGroup
    is_listed: bool = False
    at_source: SourceOffsets | None = None
    """The source's positions that have been processed, or None before the first sync."""
    here: SourceOffsets = field(default_factory=dict)
    latest: SourceOffsets = field(default_factory=dict)
    """All positions at the source."""
    awaited_topics: set[str] = field(default_factory=set)
    """Topics with positions at the source that the link includes, and that are not here yet."""
    ends: Ends = field(default_factory=dict)
    """The offsets below which both clusters had the same records at the latest sync."""
    changed_at: float | None = None
    """Time at which the group itself last changed a position at the source."""
    share_starts: dict[TopicNamePartition, tuple[int, int]] = field(default_factory=dict)
    """The start offsets that the source reported, each with the result of `share_start`."""
    share_moved: set[TopicNamePartition] = field(default_factory=set)
    """Partitions whose start offset has changed at the source since the last exchange."""
    share_copies: dict[TopicNamePartition, int] = field(default_factory=dict)
    """The start offsets that the link has set here."""
    share_found: dict[TopicNamePartition, int] = field(default_factory=dict)
    """The local start offsets at the first poll. They may predate a change at the source, so they are not
    copied back."""
    setbacks: dict[TopicNamePartition, int] = field(default_factory=dict)
    """The group's own offsets here that the link has replaced with lower ones."""
    send_count: int = 0
    """Number of times that positions were sent to the source."""
    failure: LinkFinding | None = None


class GroupFollower:
    def __init__(self, link: str, source: SourceCluster, services: GroupServices) -> None:
        self._link = link
        self._source = source
        self._services = services
        self._groups: dict[str, _FollowedGroup] = {}
        """Groups that this node coordinates here."""
        self._unsynced_findings: list[LinkFinding] = []
        """Findings about groups that the latest poll could not sync, because a coordinator was unknown."""
        self._outdated_groups: set[str] = set()
        """Groups whose positions in the current poll are out of date, because a member has joined meanwhile."""
        self._written: Ends | None = None
        """End offsets of the records that were written back; None if not yet requested in this poll."""
        self._reads_states = True
        """False once the source has denied access to a share group's record states."""
        self._polled_at = services.clock.monotonic()
        """Start time of the last complete poll."""
        self._waiting: dict[str, float] = {}
        """Groups whose first member was rejected, with the time of the first rejection."""
        self._polling = asyncio.Lock()
        self.problem = ""
        """Reason why the latest poll failed."""

    async def run(self) -> None:
        """Polls until it is cancelled."""
        await keep_polling(self, _POLL_SECONDS, f"link {self._link}: cannot copy group offsets")

    async def poll(self) -> None:
        """Synchronizes the groups' offsets once. Raises `ApiError`, `ClientError`."""
        async with self._polling:
            await self._sync_all()
        lasting = [finding for finding in self._unsynced_findings if finding.kind is not FindingKind.UNCHECKED]
        for failure in (*(followed.failure for followed in self._groups.values()), *lasting):
            if failure is not None:
                raise ClientError(str(failure))

    async def verify(self, only_there: Iterable[RecordRange]) -> tuple[int, list[LinkFinding]]:
        """Syncs the positions now, and then compares them. Returns the number of groups, and their findings.

        `only_there`: the oldest records of partitions that only the source has. Raises `ApiError`, `ClientError`.
        """
        lacking = {TopicNamePartition(offsets.topic, offsets.partition): offsets for offsets in only_there}
        async with self._polling:
            await self._sync_all()
            findings = list(self._unsynced_findings)
            async for followed in cooperatively(list(self._groups.values()), 32):
                try:
                    findings += [followed.failure] if followed.failure else []
                    if followed.failure is None or followed.failure.kind is FindingKind.WAY_BACK_BROKEN:
                        findings += group_findings(await self._collect_for_comparison(followed, lacking))
                except ApiError as refusal:
                    findings.append(_unchecked_finding(followed.group.name, refusal.message))
            return sum(followed.is_listed for followed in self._groups.values()), findings

    def sides(self) -> list[GroupSides]:
        """Returns the groups that this node coordinates, and on which sides they have members."""
        sides = []
        for name, followed in self._groups.items():
            with suppress(ApiError):  # another node coordinates it by now
                if followed.is_listed:
                    at_source = followed.group.has_members
                    sides.append(GroupSides(name, at_source, self._members_here(name) > 0))
        return sides

    async def bring_up_to_date(self, name: str) -> None:
        """Copies the group's offsets from the source, and waits until the records below them are mirrored.

        Raises `ApiError`, `ClientError`.
        """
        if not self._source.settings.follows_group(name):
            return
        coordinator = await coordinator_of(self._source, name)
        followed = self._groups.setdefault(name, _FollowedGroup(SourceGroup(name, coordinator)))
        followed.group = replace(followed.group, coordinator=coordinator)
        self._written = None
        send_count = followed.send_count
        is_known = bool(followed.group.kind)  # a concurrent poll may discover the group's type
        positions = await self._stable_positions(followed)
        if not is_known and (isinstance(positions, ErrorCode) or not positions):
            share = replace(followed, group=replace(followed.group, kind=SHARE))  # it may be too new for the last poll
            starts = await self._stable_positions(share)
            if isinstance(starts, ErrorCode):
                positions = starts if starts.retriable else positions  # other errors: it has no share groups
            elif starts or share.awaited_topics:
                followed.group = share.group
                followed.awaited_topics = share.awaited_topics
                positions = starts
        if isinstance(positions, ErrorCode):
            raise ApiError(positions, f"the source returned {positions.name}")
        while True:
            self._written = None
            ends = await self._ends(positions)
            if all(position.offset <= ends.get((at.topic, at.partition), -1) for at, position in positions.items()):
                break
            await sleep(_BACKOFF_SECONDS)
        if followed.send_count != send_count:  # a concurrent poll has sent newer positions
            positions = {**positions, **followed.latest}
        self._outdated_groups.add(name)
        await self._sync_group(followed, positions, sends=False)
        if followed.awaited_topics:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{min(followed.awaited_topics)} is not mirrored yet")
        if any((at.topic, at.partition) not in followed.ends for at in positions):
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, "a leader in this cluster did not report its end offset")

    async def must_wait(self, name: str, subscribed: Collection[str], problem: BaseException | None) -> bool:
        """Returns True if a joining group must wait, because its offsets may not be copied yet. Raises `ApiError`.

        `problem`: the error of `bring_up_to_date`; None if it timed out. A complete poll then takes its place.
        """
        if isinstance(problem, ApiError) and not problem.code.retriable:
            return False
        if not self._source.settings.follows_group(name):
            return False
        image = self._services.image()
        topics = [*mirrors_of(image, self._link), *promoted_topics(image, self._link)]
        if topics and not any(self._is_linked_topic(image, topic) for topic in topics):
            return False  # all have stopped or failed over

        listing = self._services.coordinator.listing_of(name)
        here = _FollowedGroup(SourceGroup(name, -1, "" if listing is None else listing.group_type))
        if self._group_here(here, {}).had_members:
            return False
        own = await self._positions_here(here)
        wanted = {at.topic for at in own}.union(subscribed)
        linked = (topic for topic in topics if topic in wanted and self._is_linked_topic(image, topic))
        if own and covers(own, {topic: len(image.topics[topic].partitions) for topic in linked}):
            return False

        now = self._services.clock.monotonic()
        followed = self._groups.get(name, here)
        lacks_mirrors = bool(followed.latest.keys() - own.keys() or followed.awaited_topics)
        waited = now - min(self._waiting.get(name, now), self._polled_at)
        if (lacks_mirrors or not topics) and waited > _MAX_JOIN_WAIT_SECONDS:
            return False
        if self._waiting.setdefault(name, now) >= self._polled_at or problem is not None:
            return True
        if followed.failure is not None:
            return followed.failure.kind is FindingKind.UNCHECKED
        return lacks_mirrors

    async def _stable_positions(self, followed: _FollowedGroup) -> SourceOffsets | ErrorCode:
        """Waits for the end of a transaction that has committed offsets. Raises `ClientError`."""
        while True:
            positions = (await self._read([followed], stable=True))[followed.group.name]
            if positions is not ErrorCode.UNSTABLE_OFFSET_COMMIT:
                return positions
            await sleep(_BACKOFF_SECONDS)

    # -- one poll ---------------------------------------------------------------------------------------------------

    async def _sync_all(self) -> None:
        """Syncs all groups. If one fails, it records the failure and continues. Raises `ApiError`, `ClientError`."""
        began = self._services.clock.monotonic()
        self._outdated_groups.clear()
        self._written = None
        groups = await self._coordinated_here()
        answers = await self._read(groups)
        self._written = None
        async for followed in cooperatively(groups):
            name = followed.group.name
            positions = answers[name]
            if isinstance(positions, ErrorCode):
                followed.failure = refusal_finding(name, positions)
            elif name not in self._outdated_groups:
                try:
                    followed.failure = await self._sync_group(followed, positions, sends=not followed.group.has_members)
                except ApiError as refusal:
                    followed.failure = _not_copied_finding(name, refusal, positions)
        self._polled_at = began
        self._waiting = {
            name: since for name, since in self._waiting.items() if began - since < 2 * _MAX_JOIN_WAIT_SECONDS
        }

    async def _coordinated_here(self) -> list[_FollowedGroup]:
        """Returns the mirrored groups that this broker coordinates. Raises `ApiError`, `ClientError`."""
        topic = self._services.topic
        follows = self._source.settings.follows_group
        listed = {name: group for name, group in (await list_groups(self._source)).items() if follows(name)}
        if listed and topic.partition_count() is None:
            await topic.ensure_topic()
        coordinators = {name: topic.leader_of(name) async for name in cooperatively(listed)}
        uncoordinated = [name for name, node in coordinators.items() if node is None or node < 0]
        self._unsynced_findings = [
            _unchecked_finding(name, "it currently has no coordinator in this cluster") for name in uncoordinated
        ]
        groups = [listed[name] for name, node in coordinators.items() if node == self._services.node_id]
        groups += await self._unlisted_groups(listed)
        known = {name: self._groups[name] for name in self._outdated_groups if name in self._groups}
        for group in groups:
            followed = known[group.name] = self._groups.get(group.name) or _FollowedGroup(group)
            followed.group = group
            followed.is_listed = group.name in listed
        self._groups = known
        return [known[group.name] for group in groups]

    async def _unlisted_groups(self, listed: Collection[str]) -> list[SourceGroup]:
        """Returns the groups that the source does not list, but whose local offsets came from it or may be sent to it.

        Raises `ClientError`.
        """
        forwards = self._source.settings.writes == FORWARD
        groups = []
        async for listing in cooperatively(self._services.coordinator.iter_groups()[0]):
            name = listing.group_id
            if name not in listed and self._source.settings.follows_group(name):
                group = SourceGroup(name, -1, listing.group_type)
                positions: SourceOffsets = {}
                try:
                    positions = await self._positions_here(self._groups.get(name) or _FollowedGroup(group))
                    if positions and (forwards or deleted_at_source({}, positions)):
                        groups.append(replace(group, coordinator=await coordinator_of(self._source, name)))
                except ApiError as refusal:
                    self._unsynced_findings.append(
                        _not_sent_finding(name, refusal.code, positions)
                        if positions and forwards
                        else _unchecked_finding(name, str(refusal))
                    )
        return groups

    async def _sync_group(
        self, followed: _FollowedGroup, at_source: SourceOffsets, *, sends: bool
    ) -> LinkFinding | None:
        """Syncs a group's positions. With `sends`, it also copies local ones back, and returns the source's error.

        Raises `ApiError`, `ClientError`.
        """
        name = followed.group.name
        before = followed.at_source
        if before is not None and _offsets_only(at_source) != _offsets_only(followed.latest):
            followed.changed_at = self._services.clock.monotonic()
        followed.latest = at_source
        sends = sends and self._source.settings.writes == FORWARD
        if not sends and self._members_here(name):
            followed.at_source = at_source
            followed.share_moved.clear()
            return None
        own = await self._positions_here(followed)
        ends = followed.ends = await self._ends({*at_source, *own})
        await self._follow_deletions(followed, own)
        own = await self._positions_here(followed)  # a client may have committed meanwhile
        at_source = followed.latest  # a poll may have sent positions meanwhile
        here = self._group_here(followed, own)
        copied = offsets_to_copy(at_source, before, here, ends)
        copied = {at: wanted for at, wanted in copied.items() if not self._is_held_at_promotion(at, wanted, own)}
        if followed.group.kind == SHARE:
            copied = without_setbacks(copied, own, followed.share_moved)
        if copied:
            await self._commit_here(followed, copied)
        followed.setbacks = setbacks(followed.setbacks, own, copied, ends)
        followed.share_moved.clear()
        followed.at_source = at_source if here.members else offsets_seen(at_source, before, ends)
        here_before = followed.here
        back = offsets_to_send(at_source, before, own | copied, here_before, ends) if sends else {}
        if back and (refusal := await self._send(followed, back)):
            return refusal
        followed.here = copied if before is None else {**here_before, **offsets_seen(own | copied, here_before, ends)}
        if followed.group.kind != SHARE and not here.members and offsets_to_mark(followed.latest, own | copied):
            await self._mark_as_sent(followed)
        return None

    def _is_held_at_promotion(self, at: TopicNamePartition, wanted: CommittedOffset, own: SourceOffsets) -> bool:
        """Returns True if an offset that `_to_local_offsets` has capped at the promotion would rewind a group."""
        is_lowered = self._source.settings.writes != FORWARD and wanted.offset == self._promoted_at(at)
        return is_lowered and at in own and own[at].offset > wanted.offset

    async def _mark_as_sent(self, followed: _FollowedGroup) -> None:
        """Marks the group's local offsets as sent to the source. Raises `ApiError`."""
        await self._services.coordinator.offsets(followed.group.name, stable=True)  # waits for in-flight commits
        if marked := offsets_to_mark(followed.latest, await self._positions_here(followed)):
            await self._commit_here(followed, marked)

    async def _follow_deletions(self, followed: _FollowedGroup, own: SourceOffsets) -> None:
        """Deletes the copied offsets that the source has deleted, unless the group has ever consumed here.

        Positions also vanish with their topic, or with the permission to describe it. Those are kept, because the
        mirror is kept. Raises `ApiError`, `ClientError`.
        """
        name = followed.group.name
        gone = [at for at in deleted_at_source(followed.latest, own) if self._promoted_at(at) is None]
        if not gone or self._has_had_members(name):
            return
        seen = await topics_seen_by(self._source, followed.group.coordinator, sorted({at.topic for at in gone}))
        own = await self._positions_here(followed)
        image = self._services.image()
        gone = [
            at for at in deleted_at_source(followed.latest, own) if at in gone and image.topics[at.topic].id in seen
        ]
        if not gone or self._has_had_members(name):
            return
        if followed.group.kind == SHARE:
            topics = frozenset(image.topics[at.topic].id for at in gone)
            topics -= {image.topics[at.topic].id for at in own if at in followed.latest}
            await self._services.coordinator.delete_share_offsets(name, topics)
        else:
            await self._services.coordinator.delete_offsets(name, gone)

    async def _send(self, followed: _FollowedGroup, positions: SourceOffsets) -> LinkFinding | None:
        """Sets positions at the source, unless the group has members there. Raises `ClientError`."""
        results = await write_positions(self._source, followed.group, positions)
        taken = {at: positions[at] for at, error in results.items() if not error}
        followed.at_source = {**(followed.at_source or {}), **taken}
        followed.latest = {**followed.latest, **taken}
        followed.send_count += bool(taken)
        followed.changed_at = None if taken else followed.changed_at  # the group now consumes here
        refused = {at: error for at, error in results.items() if error and error not in _HAS_MEMBERS}
        return _not_sent_finding(followed.group.name, next(iter(refused.values())), refused) if refused else None

    async def _collect_for_comparison(
        self, followed: _FollowedGroup, only_there: Mapping[TopicNamePartition, RecordRange]
    ) -> ComparedGroup:
        """Collects a group's state in both clusters for comparison. Raises `ApiError`."""
        changed_at = followed.changed_at
        return ComparedGroup(
            followed.group,
            followed.latest,
            await self._positions_here(followed),
            self._members_here(followed.group.name),
            followed.ends,
            self._promoted_at,
            changed_at is not None and self._services.clock.monotonic() - changed_at < _ACTIVE_SECONDS,
            followed.setbacks,
            only_there,
        )

    # -- positions at the source ------------------------------------------------------------------------------------

    async def _read(
        self, groups: Collection[_FollowedGroup], *, stable: bool = False
    ) -> dict[str, SourceOffsets | ErrorCode]:
        """Returns the positions in the link's topics, as they are stored here. Raises `ClientError`."""
        if new := [followed for followed in groups if followed.group.kind == SHARE and not followed.share_starts]:
            await self._read_once(new)  # discovers the partitions, whose end offsets must be read before the positions
        return await self._read_once(groups, stable=stable)

    async def _read_once(
        self, groups: Collection[_FollowedGroup], *, stable: bool = False
    ) -> dict[str, SourceOffsets | ErrorCode]:
        shared = {at for followed in groups for at in followed.share_starts}
        ends = await self._ends(shared) if shared else {}
        answers = await read_positions(self._source, [followed.group for followed in groups], stable=stable)
        positions: dict[str, SourceOffsets | ErrorCode] = {}
        async for followed in cooperatively(groups):
            answer = answers.get(followed.group.name, ErrorCode.COORDINATOR_NOT_AVAILABLE)
            if isinstance(answer, ErrorCode):
                positions[followed.group.name] = answer
                continue
            if followed.group.kind == SHARE:
                answer = await self._skip_finished_records(
                    followed, answer, ends, exactly=stable or not followed.group.has_members
                )
            absent = {at.topic for at in answer if at.topic not in self._services.image().topics}
            followed.awaited_topics = {topic for topic in absent if is_followed(self._source.settings, topic)}
            positions[followed.group.name] = self._to_local_offsets(answer)
        return positions

    async def _skip_finished_records(
        self, followed: _FollowedGroup, starts: SourcePositions, ends: Ends, *, exactly: bool
    ) -> SourcePositions:
        """Advances a share group's start offsets past the records that it is known to have finished."""
        finished = {}
        for at, position in starts.items():
            start, earlier = followed.share_starts.get(at, (-1, -1))
            end = ends.get((at.topic, at.partition), -1)
            offset = share_start(position.offset, position.lag, end, earlier if start == position.offset else None)
            if exactly and 0 < position.lag < end - offset:
                offset = max(offset, await self._first_unfinished(followed.group.name, at, position))
            followed.share_starts[at] = position.offset, offset
            if start not in (-1, position.offset):
                followed.share_moved.add(at)
            finished[at] = SourcePosition(offset)
        return finished

    async def _first_unfinished(self, group: str, at: TopicNamePartition, position: SourcePosition) -> int:
        """Returns the first unfinished offset, or the start offset if the source reports no more, which causes
        redelivery."""
        topic = self._services.image().topics.get(at.topic)
        if topic is None or position.leader_epoch < 0 or not self._reads_states:
            return position.offset
        try:
            key = SharePartitionKey(group, topic.id, at.partition)
            return first_unfinished(position.offset, await read_record_states(self._source, key, position.leader_epoch))
        except (ApiError, ClientError) as problem:
            log.debug("share group %s may receive its most recent records of %s again: %s", group, at.topic, problem)
            if isinstance(problem, ApiError) and problem.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                self._reads_states = False
            return position.offset

    def _to_local_offsets(self, positions: SourcePositions) -> SourceOffsets:
        image = self._services.image()
        now_ms = self._services.clock.agreed_ms()
        forwards = self._source.settings.writes == FORWARD
        offsets = {}
        for at, position in positions.items():
            if not self._is_linked_topic(image, at.topic):
                continue
            promotion = self._promoted_at(at)
            shifted = promotion is not None or EPOCHS in topic_settings(image, at.topic)
            offsets[at] = CommittedOffset(
                position.offset if promotion is None or forwards else min(position.offset, promotion),
                -1 if shifted else position.leader_epoch,
                position.metadata,
                now_ms,
                topic_id=image.topics[at.topic].id,
                origin=OffsetOrigin.LINK,
            )
        return offsets

    # -- positions here ---------------------------------------------------------------------------------------------

    async def _positions_here(self, followed: _FollowedGroup) -> dict[TopicNamePartition, CommittedOffset]:
        """Returns the positions in the link's topics. Raises `ApiError`."""
        if followed.group.kind == SHARE:
            return await self._start_offsets_here(followed)
        offsets = await self._services.coordinator.offsets(followed.group.name, stable=False)
        image = self._services.image()
        return {
            at: own
            for at, own in offsets
            if self._is_linked_topic(image, at.topic) and own.belongs_to(image.topics[at.topic].id)
        }

    async def _start_offsets_here(self, followed: _FollowedGroup) -> dict[TopicNamePartition, CommittedOffset]:
        """Returns a share group's local start offsets. Raises `ApiError`.

        Share groups do not store who set a start offset. After a restart, one counts as copied if it is below the
        source's, or if the group has never had members here.
        """
        name = followed.group.name
        listing = self._services.coordinator.listing_of(name)
        if listing is None or listing.group_type != SHARE:
            return {}
        image = self._services.image()
        topics = image.topics_by_id
        stored = self._services.coordinator.share_group(name).state.states.initialized
        linked = [key for key in stored if key[0] in topics and self._is_linked_topic(image, topics[key[0]].name)]
        states = self._services.share_states
        positions = {}
        for (topic_id, index), state in (await states.summaries(name, linked)).items():
            if isinstance(state, ApiError):
                raise state
            at = TopicNamePartition(topics[topic_id].name, index)
            start = state.start_offset
            if state.finished_records > 0:
                key = SharePartitionKey(name, topic_id, index)
                start = first_unfinished(start, (await states.read(key, state.leader_epoch)).batches)
            if followed.at_source is None:
                followed.share_found[at] = start
                if not self._has_had_members(name) or (at in followed.latest and start <= followed.latest[at].offset):
                    followed.share_copies[at] = start
            origin = OffsetOrigin.SENT if followed.share_found.get(at) == start else OffsetOrigin.CLIENT
            if followed.share_copies.get(at) == start:
                origin = OffsetOrigin.LINK
            if start >= 0:
                now_ms = self._services.clock.agreed_ms()
                positions[at] = CommittedOffset(start, -1, "", now_ms, topic_id=topic_id, origin=origin)
        return positions

    def _group_here(self, followed: _FollowedGroup, own: SourceOffsets) -> GroupHere:
        """Returns a group's membership and offsets in this cluster. Raises `ApiError`."""
        offsets = GroupOffsets()
        for at, position in own.items():
            offsets.put(at.topic, at.partition, position)
        listing = self._services.coordinator.listing_of(followed.group.name)
        if listing is None:
            return GroupHere(0, False, offsets)
        return GroupHere(listing.members, bool(listing.protocol_type) and followed.group.kind != SHARE, offsets)

    async def _commit_here(self, followed: _FollowedGroup, positions: SourceOffsets) -> None:
        """Commits positions locally, unless the group now has members here. Raises `ApiError`."""
        coordinator = self._services.coordinator
        name = followed.group.name
        try:
            if followed.group.kind != SHARE:
                await coordinator.commit(name, Committer(), positions, ErrorCode.ILLEGAL_GENERATION)
                return
            followed.share_copies |= {at: position.offset for at, position in positions.items()}
            starts = {(position.topic_id, at.partition): position.offset for at, position in positions.items()}
            for refusal in filter(None, (await coordinator.reset_share_offsets(name, starts)).values()):
                raise refusal
        except ApiError as refusal:
            if refusal.code not in _HAS_MEMBERS:
                raise
            log.debug("group %s now has members in this cluster, so its offsets are not overwritten: %s", name, refusal)

    def _has_had_members(self, name: str) -> bool:
        """Returns True if the group has or had members in this cluster. Raises `ApiError`."""
        listing = self._services.coordinator.listing_of(name)
        if listing is not None and listing.group_type == SHARE:
            state = self._services.coordinator.share_group(name).state
            return bool(state.members) or state.target_epoch > 0
        return listing is not None and bool(listing.protocol_type)

    def _members_here(self, name: str) -> int:
        """Returns the group's member count in this cluster. Raises `ApiError`."""
        listing = self._services.coordinator.listing_of(name)
        return 0 if listing is None else listing.members

    # -- topics -----------------------------------------------------------------------------------------------------

    async def _ends(self, places: Iterable[TopicNamePartition]) -> Ends:
        """Returns the offsets below which both clusters have the same records, as far as leaders report them."""
        ends = dict(await self._services.ends([(at.topic, at.partition) for at in places]))
        promoted = [place for place in ends if self._promoted_at(TopicNamePartition(*place)) is not None]
        if promoted and self._source.settings.writes == FORWARD:
            if self._written is None:
                self._written = await self._services.written(self._link)
            written = self._written
            ends |= {place: min(ends[place], written.get(place, -1)) for place in promoted}
        return {place: end for place, end in ends.items() if end >= 0}

    def _promoted_at(self, at: TopicNamePartition) -> int | None:
        return promoted_at(self._services.image(), at.topic, at.partition)

    def _is_linked_topic(self, image: MetadataImage, name: str) -> bool:
        """Returns True if a topic here is the same as at the source."""
        topic = topic_settings(image, name).linked
        return topic.link == self._link and topic.state in (MirrorState.FOLLOWING, MirrorState.PROMOTED)


def _offsets_only(positions: SourceOffsets) -> dict[TopicNamePartition, int]:
    return {at: position.offset for at, position in positions.items()}


def _unchecked_finding(group: str, reason: str) -> LinkFinding:
    return LinkFinding.of(FindingKind.UNCHECKED, f"group {group}", reason, "try again")


def _not_sent_finding(group: str, error: ErrorCode, places: Iterable[TopicNamePartition]) -> LinkFinding:
    if error.retriable:
        return _unchecked_finding(group, f"the source returned {error.name} for its offsets")
    return LinkFinding.of(
        FindingKind.WAY_BACK_BROKEN,
        f"group {group}",
        f"its offsets are not written back, because the source returned {error.name}",
        "grant the link's user READ on the group at the source, or add the group to groups.exclude",
        tuple(sorted({at.topic for at in places})),
    )


def _not_copied_finding(group: str, refusal: ApiError, positions: SourceOffsets) -> LinkFinding:
    if refusal.code.retriable:
        return _unchecked_finding(group, refusal.message)
    return LinkFinding.of(
        FindingKind.GROUP_NOT_COPIED,
        f"group {group}",
        f"its offsets are not copied: {refusal.message}",
        "fix the error in this cluster, or add the group to groups.exclude",
        tuple(sorted({at.topic for at in positions})),
    )
