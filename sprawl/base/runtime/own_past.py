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

AGREEMENT_MS: Final = 60_000
"""Clocks with a smaller difference agree. News of a node's clock may be some seconds old."""
_HOUR: Final = 3600.0
_WEEK: Final = 7 * 86_400.0
_PAUSE_MS: Final = 4 * 86_400_000
"""Virtual machines on laptops sleep over long weekends, and their clocks do not count that."""
_LONG_DOWN_MS: Final = 86_400_000


class ClockMemory(TypedDict):
    """State that outlives the process."""

    seen_ms: int
    """The wall clock at that time."""
    ahead_ms: int
    """The jump that was not believed then; 0 if there was none."""


class OwnPast:
    """Takes offsets of the wall clock to a clock that never jumps, in milliseconds."""

    def __init__(self, offset_ms: int, wall_ms: int, memory: ClockMemory | None = None) -> None:
        """Begins with the present clock. `memory` is of an earlier process."""
        self._newest_ms = offset_ms
        """The largest offset that was believed."""
        self._maximum = _WEEK
        self._jump: tuple[int, float] | None = None
        """Offset of a clock that is not believed, and the time at which it was noticed."""
        if memory is None:
            return
        seen_ms, ahead_ms = memory["seen_ms"], memory["ahead_ms"]
        down_ms = wall_ms - (seen_ms - ahead_ms)
        if ahead_ms and wall_ms >= seen_ms:
            self._newest_ms -= ahead_ms
        elif down_ms < 0 or down_ms > _LONG_DOWN_MS:
            self._newest_ms -= down_ms
            self._maximum = _HOUR

    @property
    def doubted_ms(self) -> int:
        """The jump that is not believed; 0 if the clock is."""
        return 0 if self._jump is None else self._jump[0] - self._newest_ms

    @property
    def doubt_seconds(self) -> float:
        """The time from the present jump until the clock is believed."""
        return min(self.doubted_ms / 1000, self._maximum)

    @property
    def is_likely(self) -> bool:
        """True if the present jump has a usual reason."""
        return self._maximum == _HOUR or self.doubted_ms <= _PAUSE_MS

    def memory(self, wall_ms: int) -> ClockMemory:
        if self._maximum == _HOUR:
            return {"seen_ms": wall_ms - self.doubted_ms, "ahead_ms": 0}
        return {"seen_ms": wall_ms, "ahead_ms": self.doubted_ms}

    def judge(self, offset_ms: int, now: float) -> int:
        """Returns the offset that counts at present: the given one, or that of the past."""
        ahead_ms = offset_ms - self._newest_ms
        if ahead_ms > AGREEMENT_MS:
            if self._jump is None or abs(offset_ms - self._jump[0]) > AGREEMENT_MS:
                self._jump = offset_ms, now
            if now - self._jump[1] < self.doubt_seconds:
                return self._newest_ms
        self._jump = None
        if ahead_ms >= -AGREEMENT_MS:
            self._newest_ms, self._maximum = max(self._newest_ms, offset_ms), _WEEK
        return offset_ms
