"""Tracks how the members of a group joined and left. A stay lasts from a member's join to its removal.

A process that exceeds `max.poll.interval.ms` leaves, and rejoins over the same connection. A process that crashes
rejoins over a new one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from math import inf
from typing import Final

from sprawl.base.contract.verdicts import GroupMemberChange, MemberChangeKind
from sprawl.broker.groups.health.facts import GroupFacts, MemberFacts, MemberJoined, MemberLeft, OffsetsFetched

_MAX_STAYS: Final = 100
_RETENTION_SECONDS: Final = 6 * 3600.0
_SHORT_STAY_SECONDS: Final = 600.0
_DETECTION_DELAY_SECONDS: Final = 20.0
_MIN_RESTART_SECONDS: Final = 5.0
_POLL_REASON: Final = "poll timeout"
"""Words in the reason that Java's consumer gives when it exceeds `max.poll.interval.ms`."""


@dataclass(slots=True)
class MemberStay:
    member: MemberFacts
    began: float
    """The time of the join, or -inf if the member joined at an earlier coordinator."""
    connection: int | None
    ended: float = inf
    has_left: bool = False
    """True if the member left by a request, False if the coordinator removed it."""
    exceeded_poll_interval: bool = False
    has_returned: bool = False
    """True if the same process has joined again."""

    @property
    def is_proven_slow(self) -> bool:
        has_rejoined = self.has_left and self.has_returned
        return self.exceeded_poll_interval or (
            has_rejoined and self.ended - self.began >= 0.9 * self.member.poll_seconds
        )

    @property
    def is_slow(self) -> bool:
        """Returns True if the stay seems to have ended by `max.poll.interval.ms`."""
        limit = self.member.poll_seconds
        return self.is_proven_slow or (self.has_left and 0.9 * limit <= self.ended - self.began <= 1.5 * limit)

    @property
    def has_lost_session(self) -> bool:
        """Returns True if the member's session expired while its process was still running."""
        return self.has_returned and not self.has_left

    def follows(self, earlier: MemberStay) -> bool:
        """Returns whether this stay follows another. A crashed process often restarts before its session expires."""
        return self.began >= (earlier.ended if earlier.has_left else earlier.began + _MIN_RESTART_SECONDS)

    def departure(self, now: float, wall_ms: int) -> GroupMemberChange:
        kind = MemberChangeKind.LEFT if self.has_left else MemberChangeKind.TIMED_OUT
        return self.change(MemberChangeKind.STOPPED_POLLING if self.is_proven_slow else kind, now, wall_ms)

    def change(self, kind: MemberChangeKind, now: float, wall_ms: int) -> GroupMemberChange:
        seconds_ago = now - (self.began if kind is MemberChangeKind.JOINED else self.ended)
        return GroupMemberChange(
            kind, wall_ms - int(seconds_ago * 1000), self.member.client, self.member.host.lstrip("/")
        )


class MemberStays:
    def __init__(self) -> None:
        self._active: dict[str, MemberStay] = {}
        self._finished: deque[MemberStay] = deque(maxlen=_MAX_STAYS)
        self._offset_fetches: dict[int, float] = {}
        """Time at which each connection first asked for the group's offsets, the oldest first."""
        self.changed_at = -inf
        """Time of the latest join or removal."""

    def observe(self, facts: GroupFacts) -> None:
        for event in facts.events:
            if isinstance(event, MemberJoined):
                self._joined(event)
            elif isinstance(event, MemberLeft):
                self._left(event)
            elif isinstance(event, OffsetsFetched):
                self._offset_fetches.setdefault(event.connection, event.at)
                if len(self._offset_fetches) > _MAX_STAYS:
                    del self._offset_fetches[next(iter(self._offset_fetches))]
        members = {member.id: member for member in facts.members}
        for member_id in [member_id for member_id in self._active if member_id not in members]:
            self._end(member_id, facts.now)
        for member_id, member in members.items():
            if member_id not in self._active:
                self._active[member_id] = MemberStay(member, -inf, None)
        while self._finished and facts.now - self._finished[0].ended > _RETENTION_SECONDS:
            self._finished.popleft()

    @property
    def latest(self) -> MemberStay | None:
        """Returns the stay that ended last.

        A removal is detected only at the next poll, by which time the member's successor may already have left.
        """
        if not self._finished:
            return None
        last = self._finished[-1]
        before = self._finished[-2] if len(self._finished) > 1 else last
        has_successor = not last.has_left and before.began > max(last.began, last.ended - _DETECTION_DELAY_SECONDS)
        return before if has_successor else last

    def changes(self, now: float, wall_ms: int) -> list[GroupMemberChange]:
        """Returns the joins and departures that this coordinator has seen, the latest last."""
        stays = (*self._finished, *self._active.values())
        joins = [stay.change(MemberChangeKind.JOINED, now, wall_ms) for stay in stays if stay.began > -inf]
        departures = [stay.departure(now, wall_ms) for stay in self._finished]
        return sorted([*joins[-_MAX_STAYS:], *departures], key=lambda change: change.at)

    def lost_sessions(self, since: float) -> list[MemberStay]:
        return [stay for stay in self._finished if stay.has_lost_session and stay.ended >= since]

    def slow(self, now: float) -> list[MemberStay]:
        """Returns the stays that have lately ended by `max.poll.interval.ms`, the latest last."""
        return [stay for stay in self._finished if stay.is_slow and now - stay.ended <= slow_window(stay)]

    def restarts(self, since: float) -> list[MemberStay]:
        """Returns short stays that followed one another since a time. Members that run concurrently count once."""
        chain: list[MemberStay] = []
        for stay in self._finished:
            follows = stay.follows(chain[-1]) if chain else stay.began >= since
            process_survived = stay.is_proven_slow or stay.has_lost_session
            if follows and stay.ended - stay.began <= _SHORT_STAY_SECONDS and not process_survived:
                chain.append(stay)
        return chain

    def offset_fetch_times(self, since: float) -> list[float]:
        """Returns the times at which new connections asked for the group's offsets."""
        return [at for at in self._offset_fetches.values() if at >= since]

    def _joined(self, event: MemberJoined) -> None:
        existing = self._active.get(event.member.id)
        if existing is not None:
            existing.began = event.at if existing.connection is None else existing.began
            existing.connection = event.connection
        else:
            for stay in _of_connection(self._active.values(), event.connection):
                self._end(stay.member.id, event.at)
            self._active[event.member.id] = MemberStay(event.member, event.at, event.connection)
        for stay in _of_connection(self._finished, event.connection):
            stay.has_returned = True
        self.changed_at = event.at

    def _left(self, event: MemberLeft) -> None:
        stay = self._active.get(event.member_id)
        if stay is not None:
            stay.has_left = True
            stay.exceeded_poll_interval = _POLL_REASON in event.reason
            stay.connection = event.connection if stay.connection is None else stay.connection
            self._end(event.member_id, event.at)

    def _end(self, member_id: str, at: float) -> None:
        stay = self._active.pop(member_id)
        stay.ended = self.changed_at = at
        self._finished.append(stay)


def slow_window(stay: MemberStay) -> float:
    """Returns for how many seconds a `max.poll.interval.ms` violation counts toward a diagnosis."""
    return max(600.0, 3 * stay.member.poll_seconds)


def _of_connection(stays: Iterable[MemberStay], connection: int) -> list[MemberStay]:
    return [stay for stay in stays if stay.connection == connection]
