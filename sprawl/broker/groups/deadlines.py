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

    __slots__ = ("_due", "_times", "wake_at")

    def __init__(self) -> None:
        self._times: dict[Alarm, float] = {}
        self._due: list[Alarm] = []
        """Due alarms that `take_due` has not returned yet, the earliest last. Some may have been cancelled or reset."""
        self.wake_at = inf
        """A time before which no alarm is due; infinity if no alarm is set."""

    def __len__(self) -> int:
        return len(self._times)

    def set(self, alarm: Alarm, at_ms: float) -> None:
        self._times[alarm] = at_ms
        if at_ms < self.wake_at:
            self.wake_at = at_ms

    def expect_revocation(self, member_id: str, at_ms: float | None) -> None:
        """Sets a member's deadline for revoking partitions or tasks. None means that it has nothing to revoke."""
        alarm = Alarm(DeadlineKind.REVOCATION, member_id)
        if at_ms is None:
            self.cancel(alarm)
        else:
            self.set(alarm, at_ms)

    def set_missing(self, members: Iterable[str], revoking: Iterable[str], at_ms: float) -> None:
        """Adds any missing session deadlines for `members`, and revocation deadlines for `revoking`."""
        for alarm in (
            *map(session_of, members),
            *(Alarm(DeadlineKind.REVOCATION, member_id) for member_id in revoking),
        ):
            if alarm not in self._times:
                self.set(alarm, at_ms)

    def cancel(self, alarm: Alarm) -> None:
        self._times.pop(alarm, None)

    def clear(self) -> None:
        self._times.clear()
        self._due.clear()
        self.wake_at = inf

    def time_of(self, alarm: Alarm) -> float | None:
        return self._times.get(alarm)

    def is_set(self, alarm: Alarm) -> bool:
        return alarm in self._times

    def take_due(self, now: float) -> Alarm | None:
        """Removes and returns the earliest due alarm, if there is one.

        Looks for all due alarms at once, because the sessions of thousands of members may end together.
        """
        while True:
            while self._due:
                earliest = self._due.pop()
                if self._times.get(earliest, inf) <= now:
                    del self._times[earliest]
                    return earliest
            if self.earliest_due(now) is None:
                return None
            due = (alarm for alarm, at_ms in self._times.items() if at_ms <= now)
            self._due = sorted(due, key=self._times.__getitem__)[::-1]

    def take_expired_members(self, now: float, members: Container[str]) -> list[str]:
        """Removes all due alarms, and returns the `members` that missed a deadline, the earliest first."""
        expired: dict[str, None] = {}
        while (alarm := self.take_due(now)) is not None:
            expired[alarm.member_id] = None
        return [member_id for member_id in expired if member_id in members]

    def earliest_due(self, now: float) -> Alarm | None:
        if now < self.wake_at:
            return None
        earliest = min(self._times, key=self._times.__getitem__, default=None)
        at_ms = inf if earliest is None else self._times[earliest]
        if at_ms > now:
            self.wake_at = at_ms
            return None
        return earliest
