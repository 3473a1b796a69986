"""A broker's clock. It is compared with the other brokers' clocks, because a wrong clock could expire all records."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection

from sprawl.base.runtime.own_past import MAX_CLOCK_SKEW_MS, ClockHistory, StoredClockState


class Clock(ABC):
    """A wall clock and a monotonic clock, with checks for a wrong wall time.

    Clocks are compared by their *offset*: their wall time minus this host's monotonic time. Only a jump changes the
    offset, so a local jump is detected without a message from other brokers.
    """

    _majority_offset_ms: int | None = None
    """The offset on which a majority of the brokers agrees. That majority need not include this broker."""
    _disputed = False
    """True if no majority agrees on an offset, or if this broker has not compared its clock yet."""
    past: ClockHistory | None = None
    """The clock's own history, which replaces the comparison while this broker has no peers."""
    _memory: StoredClockState | None = None

    @abstractmethod
    def wall_ms(self) -> int:
        """Milliseconds since the Unix epoch; may jump."""

    @abstractmethod
    def monotonic(self) -> float:
        """Seconds from an arbitrary start; never goes back. The same clock as `loop.time()`."""

    def cpu_seconds(self) -> float:
        """Returns the CPU time of the calling thread. A clock that cannot measure it returns the monotonic time."""
        return self.monotonic()

    def suspended_ms(self) -> int:
        """Returns the time for which the machine was suspended. The monotonic clock does not count it."""
        return 0

    @property
    def offset_ms(self) -> int:
        return self.wall_ms() - int(self.monotonic() * 1000)

    @property
    def ahead_ms(self) -> int | None:
        """Returns the difference to the majority's time, negative if this clock is behind; None if it is unknown."""
        return None if self._majority_offset_ms is None else self.offset_ms - self._majority_offset_ms

    @property
    def in_doubt(self) -> bool:
        """True if no majority agrees on the time, or if this clock differs from the majority's."""
        return self._is_in_doubt(self.wall_ms())

    def _is_in_doubt(self, wall_ms: int) -> bool:
        if self._majority_offset_ms is None:
            return self._disputed
        return abs(wall_ms - int(self.monotonic() * 1000) - self._majority_offset_ms) > MAX_CLOCK_SKEW_MS

    def agreed_ms(self) -> int:
        """Returns the time for record timestamps: `wall_ms`, or the majority's time while this clock is wrong."""
        wall_ms = self.wall_ms()
        if self._majority_offset_ms is None:
            return wall_ms
        majority_ms = self._majority_offset_ms + int(self.monotonic() * 1000)
        return majority_ms if abs(wall_ms - majority_ms) > MAX_CLOCK_SKEW_MS else wall_ms

    def latest_ms(self) -> int:
        """Returns the time for rejecting future timestamps: the later of `wall_ms` and the majority's time.

        After a host was suspended, its clock jumps to the correct time, but peers confirm that only seconds later.
        """
        return max(self.agreed_ms(), self.wall_ms())

    def expiry_ms(self) -> int:
        """Returns the time for expiration: `wall_ms`, or 0 while this clock is in doubt, so that nothing expires."""
        wall_ms = self.wall_ms()
        return 0 if self._is_in_doubt(wall_ms) else wall_ms

    @property
    def has_plausible_jump(self) -> bool:
        """True if this clock is in doubt because of a jump that downtime or a suspended host can explain."""
        return self.past is not None and self._disputed

    @property
    def memory(self) -> StoredClockState | None:
        """The state to persist for the next start, or None if there are peers to compare with."""
        return None if self.past is None else self.past.memory(self.wall_ms())

    def await_comparison(self, memory: StoredClockState | None = None) -> None:
        """Keeps the clock in doubt until `compare` is called.

        `memory` is the state that the previous process stored.
        """
        self._majority_offset_ms = None
        self._disputed = True
        self.past = None
        self._memory = memory

    def compare(self, others: Collection[int]) -> int | None:
        """Compares this clock with the peers' offsets, and returns the majority's offset if there is one.

        A broker without peers compares its clock with its own history.
        """
        if not others:
            suspended_ms = self.suspended_ms()
            offset_ms = self.offset_ms - suspended_ms
            if self.past is None:
                self.past = ClockHistory(offset_ms, self.wall_ms(), self._memory)

            trusted_ms = self.past.trusted_offset(offset_ms, self.monotonic() + suspended_ms / 1000)
            self._disputed = trusted_ms != offset_ms and self.past.is_jump_plausible
            self._majority_offset_ms = None if self._disputed else trusted_ms + suspended_ms
            return None

        self.past = None
        offsets = sorted((self.offset_ms, *others))
        median = offsets[len(offsets) // 2]  # belongs to the majority, if there is one
        agreeing = sum(abs(offset - median) <= MAX_CLOCK_SKEW_MS for offset in offsets)
        self._majority_offset_ms = median if 2 * agreeing > len(offsets) else None
        self._disputed = self._majority_offset_ms is None
        return self._majority_offset_ms
