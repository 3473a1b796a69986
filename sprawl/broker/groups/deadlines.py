"""The deadlines of a group: member sessions, the join phase and the sync phase.

`take_due` returns due alarms, earliest first; callers pass `now`. A heartbeat only moves an alarm to a later time.
`wake_at` is therefore a lower bound, corrected when it is reached. Setting an alarm costs O(1), and a group needs one
timer instead of one per member.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from enum import Enum
from math import inf
from typing import NamedTuple


class DeadlineKind(Enum):
    JOIN_PHASE = "join phase"
    SYNC_PHASE = "sync phase"
    SESSION = "session"
    REVOCATION = "revocation"
    """A member must revoke partitions (KIP-848)."""


class Alarm(NamedTuple):
    due: DeadlineKind
    member_id: str = ""


JOIN_PHASE = Alarm(DeadlineKind.JOIN_PHASE)
SYNC_PHASE = Alarm(DeadlineKind.SYNC_PHASE)


def session_of(member_id: str) -> Alarm:
    return Alarm(DeadlineKind.SESSION, member_id)


class Deadlines:
    """All times are milliseconds of the monotonic clock."""

    __slots__ = ("_at", "_due", "wake_at")

    def __init__(self) -> None:
        self._at: dict[Alarm, float] = {}
        self._due: list[Alarm] = []
        """Alarms that `take_due` has found and not returned yet, the earliest last. They may be cancelled or set again.
        """
        self.wake_at = inf
        """A time before which no alarm is due; infinity if no alarm is set."""

    def set(self, alarm: Alarm, at: float) -> None:
        self._at[alarm] = at
        if at < self.wake_at:
            self.wake_at = at

    def expect_revocation(self, member_id: str, at: float | None) -> None:
        """Sets a member's deadline for revoking partitions or tasks. None means that it has nothing to revoke."""
        alarm = Alarm(DeadlineKind.REVOCATION, member_id)
        if at is None:
            self.cancel(alarm)
        else:
            self.set(alarm, at)

    def set_missing(self, members: Iterable[str], revoking: Iterable[str], at: float) -> None:
        """Sets the sessions of `members` and the revocations of `revoking` that have no deadline."""
        for alarm in (
            *map(session_of, members),
            *(Alarm(DeadlineKind.REVOCATION, member_id) for member_id in revoking),
        ):
            if alarm not in self._at:
                self.set(alarm, at)

    def cancel(self, alarm: Alarm) -> None:
        self._at.pop(alarm, None)

    def clear(self) -> None:
        self._at.clear()
        self._due.clear()
        self.wake_at = inf

    def time_of(self, alarm: Alarm) -> float | None:
        return self._at.get(alarm)

    def is_set(self, alarm: Alarm) -> bool:
        return alarm in self._at

    def take_due(self, now: float) -> Alarm | None:
        """Removes and returns the earliest due alarm, if there is one.

        Looks for all due alarms at once, because the sessions of thousands of members may end together.
        """
        while True:
            while self._due:
                earliest = self._due.pop()
                if self._at.get(earliest, inf) <= now:
                    del self._at[earliest]
                    return earliest
            if self.earliest_due(now) is None:
                return None
            due = (alarm for alarm, at in self._at.items() if at <= now)
            self._due = sorted(due, key=self._at.__getitem__)[::-1]

    def take_late_members(self, now: float, members: Container[str]) -> list[str]:
        """Removes all due alarms, and returns those of `members` that are late, in the order of their deadlines."""
        late: dict[str, None] = {}
        while (alarm := self.take_due(now)) is not None:
            late[alarm.member_id] = None
        return [member_id for member_id in late if member_id in members]

    def earliest_due(self, now: float) -> Alarm | None:
        if now < self.wake_at:
            return None
        earliest = min(self._at, key=self._at.__getitem__, default=None)
        at = inf if earliest is None else self._at[earliest]
        if at > now:
            self.wake_at = at
            return None
        return earliest
