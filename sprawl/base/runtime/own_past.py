"""Checks a single broker's clock against its own history, because it has no peers to compare with.

A clock that jumps ahead may be wrong, and would expire all records. Expiration is therefore suspended for as long as
the jump, up to `_WEEK`. A jump back is accepted immediately, because it expires nothing.

    jump                                     expiration is suspended for   alert; timestamps follow the history
    up to four days: the host was paused     as long as the jump           no
    longer                                   a week                        yes
    between two runs, detected at startup    an hour                       no

The broker logs a warning for each jump. The last row covers a host with an empty battery, which boots with a wrong
clock that NTP corrects within minutes.
"""

from __future__ import annotations

from typing import Final, TypedDict

MAX_CLOCK_SKEW_MS: Final = 60_000
"""The tolerated clock skew. It allows for reports of a peer's clock being several seconds old."""
_HOUR: Final = 3600.0
_WEEK: Final = 7 * 86_400.0
_MAX_SUSPEND_MS: Final = 4 * 86_400_000
"""The longest plausible suspension.

Virtual machines on laptops sleep over long weekends, which their clocks do not count.
"""
_LONG_DOWNTIME_MS: Final = 86_400_000


class StoredClockState(TypedDict):
    """The clock's state, which is persisted across restarts."""

    seen_ms: int
    """The wall clock when the state was stored."""
    ahead_ms: int
    """The size of the jump that was still untrusted, or 0 if there was none."""


class ClockHistory:
    """Detects jumps in the wall clock's offset from a monotonic clock. Offsets are in milliseconds."""

    def __init__(self, offset_ms: int, wall_ms: int, memory: StoredClockState | None = None) -> None:
        """Starts from the current clock, and the `memory` that a previous process stored."""
        self._trusted_offset_ms = offset_ms
        """The largest offset that has been trusted."""
        self._max_doubt_seconds = _WEEK
        self._jump: tuple[int, float] | None = None
        """The offset after an untrusted jump, and the time at which the jump was detected."""
        if memory is None:
            return

        seen_ms = memory["seen_ms"]
        ahead_ms = memory["ahead_ms"]
        downtime_ms = wall_ms - (seen_ms - ahead_ms)
        if ahead_ms and wall_ms >= seen_ms:
            self._trusted_offset_ms -= ahead_ms
        elif downtime_ms < 0 or downtime_ms > _LONG_DOWNTIME_MS:
            self._trusted_offset_ms -= downtime_ms
            self._max_doubt_seconds = _HOUR

    @property
    def untrusted_jump_ms(self) -> int:
        """The size of the untrusted jump, or 0 if the clock is trusted."""
        return 0 if self._jump is None else self._jump[0] - self._trusted_offset_ms

    @property
    def distrust_seconds(self) -> float:
        """How long after the current jump the clock is trusted again."""
        return min(self.untrusted_jump_ms / 1000, self._max_doubt_seconds)

    @property
    def is_jump_plausible(self) -> bool:
        """True if downtime or a suspended host can explain the current jump."""
        return self._max_doubt_seconds == _HOUR or self.untrusted_jump_ms <= _MAX_SUSPEND_MS

    def memory(self, wall_ms: int) -> StoredClockState:
        if self._max_doubt_seconds == _HOUR:
            return {"seen_ms": wall_ms - self.untrusted_jump_ms, "ahead_ms": 0}
        return {"seen_ms": wall_ms, "ahead_ms": self.untrusted_jump_ms}

    def trusted_offset(self, offset_ms: int, now: float) -> int:
        """Returns the offset to use: `offset_ms` if it is trusted, and otherwise the last trusted one."""
        ahead_ms = offset_ms - self._trusted_offset_ms
        if ahead_ms > MAX_CLOCK_SKEW_MS:
            if self._jump is None or abs(offset_ms - self._jump[0]) > MAX_CLOCK_SKEW_MS:
                self._jump = offset_ms, now
            if now - self._jump[1] < self.distrust_seconds:
                return self._trusted_offset_ms

        self._jump = None
        if ahead_ms >= -MAX_CLOCK_SKEW_MS:
            self._trusted_offset_ms = max(self._trusted_offset_ms, offset_ms)
            self._max_doubt_seconds = _WEEK
        return offset_ms
