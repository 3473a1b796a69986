"""Collects the joins and departures of members between two samples, and describes a group's current members."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf
from typing import Final

from sprawl.base.contract.client_facts import ClientName
from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import JOIN_EPOCH, ConsumerHeartbeat
from sprawl.broker.groups.coordinator.shard import AnyGroup
from sprawl.broker.groups.deadlines import session_of
from sprawl.broker.groups.health.facts import (
    GroupEvent,
    MemberFacts,
    MemberJoined,
    MemberLeft,
    OffsetsFetched,
    OffsetsReset,
)
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.broker.groups.share.members import ShareHeartbeat
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.groups.streams.members import StreamsHeartbeat
from sprawl.broker.groups.subscription import assigned_partitions, topics_of
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition

_MAX_EVENTS: Final = 10_000
_MAX_TEXT_LENGTH: Final = 250
_SILENT_MS: Final = 60_000


class GroupActivity:
    """Keeps the latest events of all groups of a node. It keeps none until `watch` is called."""

    def __init__(self) -> None:
        self._events: deque[tuple[str, GroupEvent]] = deque(maxlen=0)
        self._now: Callable[[], float] = float
        self._committers: dict[tuple[str, str, str], None] = {}
        self.counters = ClientCounters(self._now)
        """Counts rejected members and commits."""
        self.reset_at = -inf
        """Monotonic time of the latest offset reset of any group."""

    def watch(self, now: Callable[[], float], counters: ClientCounters) -> None:
        self.counters = counters
        self._events = deque(maxlen=_MAX_EVENTS)
        self._now = now

    def joined(self, group_id: str, connection: int, member_id: str, client: str, host: str, timeout_ms: int) -> None:
        member = MemberFacts(member_id, client[:_MAX_TEXT_LENGTH], host, timeout_ms / 1000)
        self._events.append((group_id, MemberJoined(self._now(), connection, member)))

    def left(self, group_id: str, connection: int, member_id: str, reason: str = "") -> None:
        self._events.append((group_id, MemberLeft(self._now(), connection, member_id, reason[:_MAX_TEXT_LENGTH])))

    def heartbeat(
        self,
        group_id: str,
        connection: int,
        member_id: str,
        request: ConsumerHeartbeat | StreamsHeartbeat | ShareHeartbeat,
    ) -> None:
        """Records an accepted heartbeat by which a member joins or leaves."""
        if request.epoch == JOIN_EPOCH:
            timeout_ms = 0 if isinstance(request, ShareHeartbeat) else request.rebalance_timeout_ms or 0
            self.joined(group_id, connection, member_id, request.client_id, request.client_host, timeout_ms)
        elif request.epoch < JOIN_EPOCH:
            self.left(group_id, connection, member_id)

    def fetched_offsets(self, group_id: str, connection: int) -> None:
        self._events.append((group_id, OffsetsFetched(self._now(), connection)))

    def reset_offsets(self, group_id: str) -> None:
        self.reset_at = self._now()
        self._events.append((group_id, OffsetsReset(self.reset_at)))

    def committed_without_member(self, group_id: str, client: str, host: str) -> None:
        if len(self._committers) < (self._events.maxlen or 0):
            self._committers[group_id, client[:_MAX_TEXT_LENGTH], host] = None

    def take_committers(self) -> Mapping[str, Sequence[ClientName]]:
        """Returns the consumers with `assign()` that have committed since the last call, by group."""
        by_group: defaultdict[str, list[ClientName]] = defaultdict(list)
        for group_id, client, host in self._committers:
            by_group[group_id].append(ClientName.of(client, host))
        self._committers.clear()
        return by_group

    def take(self) -> Mapping[str, Sequence[GroupEvent]]:
        """Returns the events since the last call, by group."""
        by_group: defaultdict[str, list[GroupEvent]] = defaultdict(list)
        for group_id, event in self._events:
            by_group[group_id].append(event)
        self._events.clear()
        return by_group


def member_facts(group: AnyGroup, image: MetadataImage, now_ms: float, *, with_partitions: bool) -> list[MemberFacts]:
    """Describes the group's members for the lag diagnosis. `now_ms` is monotonic time."""

    def is_silent(member_id: str, session_timeout_ms: int) -> bool:
        expires_ms = group.deadlines.time_of(session_of(member_id))
        return expires_ms is not None and now_ms - (expires_ms - session_timeout_ms) > _SILENT_MS

    if isinstance(group, ClassicGroup):
        return [
            MemberFacts(
                member.member_id,
                member.client_id,
                member.client_host,
                member.rebalance_timeout_ms / 1000,
                is_silent(member.member_id, member.session_timeout_ms),
                assigned_partitions(member.assignment) if with_partitions else {},
                topics_of(member.strategies[0].metadata) if with_partitions and member.strategies else None,
            )
            for member in group.members
        ]
    return [
        MemberFacts(
            member_id,
            details.client_id,
            details.client_host,
            0.0 if isinstance(group, ShareGroup) else details.rebalance_timeout_ms / 1000,
            is_silent(member_id, group.membership.session_timeout_ms(member_id)),
            _assigned(group, member_id, image) if with_partitions else {},
        )
        for member_id, details in group.members.items()
    ]


def _assigned(group: AnyGroup, member_id: str, image: MetadataImage) -> dict[str, list[int]]:
    assigned: defaultdict[str, list[int]] = defaultdict(list)
    partitions: Iterable[TopicIdPartition] = ()
    if isinstance(group, ConsumerGroup):
        partitions = group.state.current_of(member_id).assigned
    elif isinstance(group, ShareGroup):
        partitions = group.state.current_of(member_id).partitions
    elif isinstance(group, StreamsGroup):
        tasks = group.state.current_of(member_id).active
        for topic, subtopology in group.state.topology.subtopology_by_input.items():
            assigned[topic] = [index for name, index in tasks if name == subtopology]
    for topic_id, index in partitions:
        if topic_id in image.topics_by_id:
            assigned[image.topics_by_id[topic_id].name].append(index)
    return dict(assigned)
