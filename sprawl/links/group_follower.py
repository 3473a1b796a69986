"""Copies the committed offsets of a source's groups, as far as this node coordinates the groups here.

It looks at them every few seconds. When the first member of a group joins here, the group's offsets are brought up to
date before (`bring_up_to_date`), so that a consumer that changes sides reads no record twice. With
`writes=forward`, offsets that were committed here also go to the source. `group_offsets.py` decides.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from sprawl.coordinators.topic import CoordinatorTopic
from sprawl.groups.coordinator import GroupCoordinator, GroupListing
from sprawl.groups.coordinator_shard import Committer, GroupCoordinatorShard
from sprawl.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.links.group_offsets import Ends, GroupHere, SourceOffsets, offsets_seen, offsets_to_copy, offsets_to_send
from sprawl.links.settings import FORWARD
from sprawl.links.source import SourceCluster, keep_looking
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.quorum.mirrors import EPOCHS, LINK, PROMOTED, STOPPED, has_failed_over, promoted_from
from sprawl.runtime import Clock
from sprawl.runtime.turns import in_turns
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)

log = logging.getLogger(__name__)

_EVERY: Final = 5.0
"""Seconds between two looks."""
_AT_ONCE: Final = 100
"""Groups whose offsets are asked for in one request."""
_BY_NAME: Final = 9
"""The last version of OffsetFetch and OffsetCommit that identifies topics by name."""
_SEVERAL_GROUPS: Final = 8
_SEVERAL_COORDINATORS: Final = 4
_SHARE: Final = "share"
_WITHOUT_MEMBERS: Final = ("Empty", "Dead")
_HAS_MEMBERS: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.REBALANCE_IN_PROGRESS)
_WAIT: Final = 0.05


@dataclass(frozen=True, slots=True)
class GroupServices:
    """The services of a node that this uses."""

    node_id: int
    coordinator: GroupCoordinator
    topic: CoordinatorTopic[GroupCoordinatorShard]
    ends: Callable[[Iterable[tuple[str, int]]], Awaitable[Mapping[tuple[str, int], int]]]
    """Returns high watermarks of partitions, without those of leaders that did not answer."""
    written: Callable[[str], Awaitable[Ends]]
    """Returns the ends of the records that a link has written back, with the same omission."""
    image: Callable[[], MetadataImage]
    clock: Clock


class GroupFollower:
    def __init__(self, link: str, source: SourceCluster, services: GroupServices) -> None:
        self._link = link
        self._source = source
        self._services = services
        self._told: dict[str, SourceOffsets] = {}
        """Offsets at the source, as of the latest look."""
        self._here: dict[str, SourceOffsets] = {}
        """The same here."""
        self._asked_again: set[str] = set()
        """Groups whose offsets in the present look are out of date, because a member has joined meanwhile."""
        self._written: Ends | None = None
        """Ends of the records that were written back; None: not asked for in this look."""
        self._active: dict[str, bool] = {}
        """Groups that this node coordinates here, and whether they had members at the source at the latest look."""
        self.problem = ""
        """Reason why the latest look failed."""

    async def run(self) -> None:
        """Looks until it is cancelled."""
        await keep_looking(self, _EVERY, f"link {self._link}: offsets of groups not copied")

    async def look(self) -> None:
        """Raises `ApiError`, `ClientError`."""
        topic, me = self._services.topic, self._services.node_id
        self._asked_again.clear()
        active: dict[str, bool] = {}
        told: dict[str, SourceOffsets] = {}
        for broker in await self._source.brokers():
            listed = await self._source.ask(ListGroupsRequest(), ListGroupsResponse, broker)
            if listed.error_code:
                raise ApiError(ErrorCode(listed.error_code), "the source does not list its groups")
            groups = {each.group_id: each.group_state for each in listed.groups if self._follows(each)}
            if groups and topic.partition_count() is None:
                await topic.ensure_topic()
            mine = [each for each in groups if topic.leader_of(each) == me]
            active.update((each, groups[each] not in _WITHOUT_MEMBERS) for each in mine)
            for start in range(0, len(mine), _AT_ONCE):
                told |= await self._offsets(mine[start : start + _AT_ONCE], broker)
        self._active, self._written = active, None
        if self._source.settings.writes == FORWARD:
            told |= await self._unlisted(active)
        problem: ApiError | None = None
        async for group in in_turns(told):
            try:
                if group not in self._asked_again:
                    await self._exchange(group, told[group], sends=not active.get(group))
            except ApiError as refusal:  # the other groups need not wait for this one
                problem = ApiError(refusal.code, f"group {group}: {refusal.message}")
        self._told = {group: each for group, each in self._told.items() if group in told}
        self._here = {group: each for group, each in self._here.items() if group in told}
        if problem is not None:
            raise problem

    async def _unlisted(self, listed: Collection[str]) -> dict[str, SourceOffsets]:
        """Returns the source's offsets of groups that read its topics here, although it does not list them: its
        coordinator may have been changing. Raises `ApiError`, `ClientError`."""
        coordinator, image, found = self._services.coordinator, self._services.image(), dict[str, SourceOffsets]()
        async for each in in_turns(coordinator.each_group()[0]):
            if each.group_id not in listed and self._follows(each):
                with suppress(ApiError):  # a coordinator changes, here or there; the next look asks again
                    offsets = await coordinator.offsets(each.group_id, stable=False)
                    if any(self._has(image, topic) for topic in offsets.topics()):
                        found |= await self._offsets([each.group_id], await self._coordinator_of(each.group_id))
        return found

    def _follows(self, group: ListedGroup | GroupListing) -> bool:
        return group.group_type.lower() != _SHARE and self._source.settings.follows_group(group.group_id)

    def sides(self) -> list[dict[str, Any]]:
        """Returns the groups that this node coordinates, and on which sides they have members."""
        found = []
        for group, at_source in self._active.items():
            with suppress(ApiError):  # another node coordinates it by now
                listing = self._services.coordinator.listing_of(group)
                found.append(
                    {"group": group, "at_source": at_source, "here": listing is not None and listing.members > 0}
                )
        return found

    async def bring_up_to_date(self, group: str) -> None:
        """Takes over what the group has committed at the source. Waits until its records are here.

        Raises `ApiError`, `ClientError`.
        """
        if not self._source.settings.follows_group(group):
            return
        told = (await self._offsets([group], await self._coordinator_of(group))).get(group, {})
        while True:
            self._written = None
            ends = await self._ends(told)
            if all(each.offset <= ends.get((at.topic, at.partition), -1) for at, each in told.items()):
                break
            await sleep(_WAIT)
        self._asked_again.add(group)
        await self._exchange(group, told, sends=False)

    async def _exchange(self, group: str, told: SourceOffsets, *, sends: bool) -> None:
        """Copies the offsets of a group. `sends`: its own ones may go back. Raises `ApiError`, `ClientError`."""
        coordinator, before, image = self._services.coordinator, self._told.get(group), self._services.image()
        sends = sends and self._source.settings.writes == FORWARD
        if not sends and (listing := coordinator.listing_of(group)) is not None and listing.members:
            self._told[group] = told
            return
        offsets = await coordinator.offsets(group, stable=False)
        own = {at: each for at, each in offsets if self._has(image, at.topic) and each.is_of(image.topics[at.topic].id)}
        ends, listing = await self._ends({*told, *own}), coordinator.listing_of(group)
        here = GroupHere(0 if listing is None else listing.members, bool(listing and listing.protocol_type), offsets)
        copied = offsets_to_copy(told, before, here, ends)
        if copied:
            try:
                await coordinator.commit(group, Committer(), copied, ErrorCode.ILLEGAL_GENERATION)
            except ApiError as refusal:
                if refusal.code not in _HAS_MEMBERS:
                    raise
                log.debug("group %s has members here now, and keeps its offsets: %s", group, refusal)
        self._told[group] = told if here.members else offsets_seen(told, before, ends)
        here_before = self._here.get(group, {})
        if sends and (back := offsets_to_send(told, before, own | copied, here_before, ends)):
            await self._send(group, back)
        self._here[group] = (
            copied if before is None else {**here_before, **offsets_seen(own | copied, here_before, ends)}
        )

    async def _send(self, group: str, offsets: SourceOffsets) -> None:
        """Commits offsets at the source, unless the group has members there. Raises `ApiError`, `ClientError`."""
        topics: dict[str, OffsetCommitRequestTopic] = {}
        for at, each in offsets.items():
            part = OffsetCommitRequestPartition(
                partition_index=at.partition, committed_offset=each.offset, committed_metadata=each.metadata
            )
            topics.setdefault(at.topic, OffsetCommitRequestTopic(name=at.topic)).partitions.append(part)
        request = OffsetCommitRequest(group_id=group, topics=list(topics.values()))
        answer = await self._source.ask(
            request, OffsetCommitResponse, await self._coordinator_of(group), version=_BY_NAME
        )
        errors = {
            TopicNamePartition(topic.name, each.partition_index): ErrorCode(each.error_code)
            for topic in answer.topics
            for each in topic.partitions
        }
        self._told[group] = {**self._told.get(group, {}), **{at: offsets[at] for at in errors if not errors[at]}}
        if error := next((each for each in errors.values() if each and each not in _HAS_MEMBERS), None):
            raise ApiError(error, f"the source answers {error.name} to its offsets; the link's user needs READ on it")

    async def _ends(self, places: Iterable[TopicNamePartition]) -> Ends:
        """Returns the offsets below which both clusters have the same records, as far as leaders tell them."""
        image, asked = self._services.image(), [(at.topic, at.partition) for at in places]
        ends = dict(await self._services.ends(asked))
        promoted = [place for place in ends if PROMOTED in image.config(ConfigKind.TOPIC, place[0])]
        if promoted and self._source.settings.writes == FORWARD:
            if self._written is None:
                self._written = await self._services.written(self._link)
            known = self._written
            ends |= {place: min(ends[place], known.get(place, -1)) for place in promoted}
        return {place: end for place, end in ends.items() if end >= 0}

    def _has(self, image: MetadataImage, topic: str) -> bool:
        """Returns True if a topic here is the same as at the source."""
        own = image.config(ConfigKind.TOPIC, topic)
        return self._link in (own.get(LINK), promoted_from(own)[0]) and STOPPED not in own and not has_failed_over(own)

    async def _coordinator_of(self, group: str) -> int:
        """Returns the coordinator at the source. Raises `ApiError`, `ClientError`."""
        several = await self._source.version_of(FindCoordinatorRequest) >= _SEVERAL_COORDINATORS
        request = FindCoordinatorRequest(key="" if several else group, key_type=0)
        if several:
            request.coordinator_keys = [group]
        answer = await self._source.ask(request, FindCoordinatorResponse)
        found = answer.coordinators[0] if answer.coordinators else answer
        if found.error_code:
            raise ApiError(ErrorCode(found.error_code), f"the source does not tell the coordinator of group {group}")
        return found.node_id

    async def _offsets(self, groups: Sequence[str], broker: int) -> dict[str, SourceOffsets]:
        """Returns the offsets of groups, as far as their topics follow through this link. Raises `ClientError`."""
        version = min(await self._source.version_of(OffsetFetchRequest, broker), _BY_NAME)
        found: dict[str, SourceOffsets] = {}
        if version >= _SEVERAL_GROUPS:
            asked = [OffsetFetchRequestGroup(group_id=each, topics=None) for each in groups]
            answer = await self._source.ask(
                OffsetFetchRequest(groups=asked), OffsetFetchResponse, broker, version=version
            )
            for told in answer.groups:
                if not told.error_code:
                    found[told.group_id] = self._known(told.topics)
            return found
        for each in groups:
            request = OffsetFetchRequest(group_id=each, topics=None)
            one = await self._source.ask(request, OffsetFetchResponse, broker, version=version)
            if not one.error_code:
                found[each] = self._known(one.topics)
        return found

    def _known(self, topics: Iterable[OffsetFetchResponseTopic | OffsetFetchResponseTopics]) -> SourceOffsets:
        image, now_ms = self._services.image(), self._services.clock.agreed_ms()
        found: dict[TopicNamePartition, CommittedOffset] = {}
        forwards = self._source.settings.writes == FORWARD
        for told in topics:
            own = image.config(ConfigKind.TOPIC, told.name)
            former, ends = promoted_from(own)
            if not self._has(image, told.name):
                continue
            topic_id = image.topics[told.name].id
            for each in told.partitions:
                if former and each.partition_index >= len(ends):
                    continue
                if not each.error_code and each.committed_offset >= 0:
                    end = ends[each.partition_index] if former and not forwards else each.committed_offset
                    found[TopicNamePartition(told.name, each.partition_index)] = CommittedOffset(
                        min(each.committed_offset, end),
                        -1 if former or EPOCHS in own else each.committed_leader_epoch,
                        each.metadata or "",
                        now_ms,
                        topic_id=topic_id,
                    )
        return found
