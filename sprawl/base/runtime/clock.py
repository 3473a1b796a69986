"""A broker's clock. It is compared with the other brokers' clocks, because a wrong clock could expire all records."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection

from sprawl.base.runtime.own_past import AGREEMENT_MS, ClockMemory, OwnPast


class Clock(ABC):
    """Each clock has an offset: its wall time less the monotonic time of this machine. Only a jump changes the offset,
    so a jump of this clock is noticed without news from other nodes."""

    _majority_ms: int | None = None
    """The offset on which most nodes agree, this one included or not."""
    _disputed = False
    """True if there is no such offset, or while this node has not compared its clock yet."""
    past: OwnPast | None = None
    """Judges the clock while this node is alone."""
    _memory: ClockMemory | None = None

    @abstractmethod
    def wall_ms(self) -> int:
        """Milliseconds since the Unix epoch; may jump."""

    @abstractmethod
    def monotonic(self) -> float:
        """Seconds from an arbitrary start; never goes back. The same clock as `loop.time()`."""

    def asleep_ms(self) -> int:
        """Returns the time for which the machine was suspended. The monotonic clock does not count it."""
        return 0

    @property
    def offset_ms(self) -> int:
        return self.wall_ms() - int(self.monotonic() * 1000)

    @property
    def ahead_ms(self) -> int | None:
        """Returns the difference to the majority's time, negative if this clock is behind; None if it is unknown."""
        return None if self._majority_ms is None else self.offset_ms - self._majority_ms

    @property
    def in_doubt(self) -> bool:
        """True if the nodes do not agree on the time, or on another one than this clock has."""
        return self._doubts(self.wall_ms())

    def _doubts(self, wall_ms: int) -> bool:
        if self._majority_ms is None:
            return self._disputed
        return abs(wall_ms - int(self.monotonic() * 1000) - self._majority_ms) > AGREEMENT_MS

    def agreed_ms(self) -> int:
        """The time for timestamps of records: as `wall_ms`, but the majority's while this clock is wrong."""
        wall_ms = self.wall_ms()
        if self._majority_ms is None:
            return wall_ms
        majority_ms = self._majority_ms + int(self.monotonic() * 1000)
        return majority_ms if abs(wall_ms - majority_ms) > AGREEMENT_MS else wall_ms

    def latest_ms(self) -> int:
        """The time for refusing timestamps of the future: the later one of `wall_ms` and the majority's.

        After a machine has slept, its clock jumps and is right, which the node learns from others some seconds later.
        """
        return max(self.agreed_ms(), self.wall_ms())

    def expiry_ms(self) -> int:
        """The time for deletions by age: as `wall_ms`, but 0 while this clock is in doubt, so that nothing is old."""
        wall_ms = self.wall_ms()
        return 0 if self._doubts(wall_ms) else wall_ms

    @property
    def jumped_likely(self) -> bool:
        """True if this clock is in doubt because of a jump that has a usual reason."""
        return self.past is not None and self._disputed

    @property
    def memory(self) -> ClockMemory | None:
        """The state for the next process; None if other nodes know the time."""
        return None if self.past is None else self.past.memory(self.wall_ms())

    def await_comparison(self, memory: ClockMemory | None = None) -> None:
        """Keeps the clock in doubt until `compare`. `memory` is that of the last process."""
        self._majority_ms, self._disputed = None, True
        self.past, self._memory = None, memory

    def compare(self, others: Collection[int]) -> int | None:
        """Takes the offsets of the other nodes' clocks. Returns the offset of the majority, if there is one.

        A node alone compares its clock with its own past.
        """
        if not others:
            asleep_ms = self.asleep_ms()
            offset_ms = self.offset_ms - asleep_ms
            if self.past is None:
                self.past = OwnPast(offset_ms, self.wall_ms(), self._memory)
            judged_ms = self.past.judge(offset_ms, self.monotonic() + asleep_ms / 1000)
            self._disputed = judged_ms != offset_ms and self.past.is_likely
            self._majority_ms = None if self._disputed else judged_ms + asleep_ms
            return None
        self.past = None
        offsets = sorted((self.offset_ms, *others))
        middle = offsets[len(offsets) // 2]  # belongs to the majority, if there is one
        agreeing = sum(abs(offset - middle) <= AGREEMENT_MS for offset in offsets)
        self._majority_ms = middle if 2 * agreeing > len(offsets) else None
        self._disputed = self._majority_ms is None
        return self._majority_ms
