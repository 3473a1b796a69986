"""Keeps bulk imports from delaying other producers, by limiting the unacknowledged bytes of heavy writers.

Megabytes that queue in front of the disk or the followers delay every acknowledgment. While a light producer is active,
all heavy writers of a broker therefore share one window, and their further requests stay in their sockets.

The window is sized like that of TCP Vegas. It shrinks while light producers are delayed *and* heavy requests take
clearly longer than they do without a queue. Otherwise it grows, so it adapts to distant followers and fast disks. A
leader reports the state of its light producers to its followers, whose own imports load the same disks.

docs/decisions/0080-produce-window.md explains the constants.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final

HEAVY_BYTES: Final = 256 * 1024
"""A connection with this many unacknowledged bytes is a heavy writer. It is also the smallest window."""
MEMORY_SECONDS: Final = 10.0
"""Time for which a connection stays heavy, and for which a light producer is protected after its last request."""
NO_LIGHT_PRODUCERS: Final = 0
LIGHT_ON_TIME: Final = 1
LIGHT_DELAYED: Final = 2
"""The three states that a leader reports to its followers."""
_INTERVAL_SECONDS: Final = 0.1
_GROWTH: Final = 1.25
_DECREASE: Final = 0.7
_QUEUE_FACTOR: Final = 1.5
"""Heavy requests are queuing if they take this many times as long as without a queue."""
_DELAY_FACTOR: Final = 3.0
_HARMLESS_SECONDS: Final = 0.005
"""Light producers are delayed if they wait `_DELAY_FACTOR` times as long as without imports, and longer than this."""
_REPORT_SECONDS: Final = 0.25
"""Time for which a leader's report of a delay counts."""
_OVERDUE_SECONDS: Final = 0.5
_OVERDUE_FACTOR: Final = 4.0


class WindowSize:
    """Sizes the window from commit times, which run from the start of a request to its response."""

    def __init__(self) -> None:
        self.limit = HEAVY_BYTES
        self.was_full = False
        self.has_overlapped = False
        """True if several heavy requests were in flight at once in this interval."""
        self._changed_at = -inf
        self._heavy_seconds = 0.0
        self._heavy_requests = 0
        self._unqueued = inf
        """Commit time of heavy requests without a queue."""
        self._unqueued_at = -inf
        self._light_idle = 0.0
        """Commit time of light requests without heavy writers; 0 until it is observed."""
        self._light_recent = 0.0

    @property
    def delays_light_producers(self) -> bool:
        return self._light_recent > max(_DELAY_FACTOR * self._light_idle, _HARMLESS_SECONDS)

    @property
    def overdue_seconds(self) -> float:
        return _OVERDUE_SECONDS if self._unqueued == inf else max(_OVERDUE_SECONDS, _OVERDUE_FACTOR * self._unqueued)

    def restart(self) -> None:
        """Starts from the smallest window, which drains the queue and shows the commit time without one."""
        self.limit = HEAVY_BYTES
        self._unqueued = inf

    def record_light(self, seconds: float, *, beside_heavy: bool) -> None:
        self._light_recent += (seconds - self._light_recent) / 4
        if not beside_heavy:  # follows a decrease quickly, so that an outlier does not raise the tolerance
            self._light_idle += (seconds - self._light_idle) / (4 if seconds < self._light_idle else 32)

    def record_heavy(self, began: float, now: float, *, is_delaying: bool) -> None:
        if began < self._changed_at:
            return  # it reflects the previous size
        self._heavy_seconds += now - began
        self._heavy_requests += 1
        if now - self._changed_at < _INTERVAL_SECONDS:
            return
        mean = self._heavy_seconds / self._heavy_requests
        # Even a lone request can queue behind the imports of other leaders, so a recent minimum is kept.
        is_outdated = now - self._unqueued_at >= MEMORY_SECONDS
        if mean < self._unqueued or (is_outdated and (self.limit == HEAVY_BYTES or not self.has_overlapped)):
            self._unqueued, self._unqueued_at = mean, now
        if is_delaying and mean > _QUEUE_FACTOR * self._unqueued:
            self.limit = max(int(self.limit * _DECREASE), HEAVY_BYTES)
        elif self.was_full:
            self.limit = int(self.limit * _GROWTH)
        self._changed_at = now
        self._heavy_seconds, self._heavy_requests = 0.0, 0
        self.was_full = self.has_overlapped = False


class WindowWriter:
    """One producing connection."""

    __slots__ = ("expects_responses", "heavy_until", "overdue", "unacknowledged")

    def __init__(self) -> None:
        self.unacknowledged = 0
        self.expects_responses = True
        """False if the last request had acks=0."""
        self.heavy_until = -inf
        self.overdue = 0
        """Requests that wait for something other than the queue, such as a failed follower."""


class WindowShare:
    """One request, from its start to its response."""

    __slots__ = ("began", "is_overdue", "size", "writer")

    def __init__(self, writer: WindowWriter, size: int, began: float) -> None:
        self.writer = writer
        self.size = size
        self.began = began
        self.is_overdue = False


class ProduceWindow:
    """A broker's window. A connection asks `admits` before each produce request, and reports its `begin` and `end`."""

    def __init__(self) -> None:
        self.size = WindowSize()
        self._light: dict[WindowWriter, float] = {}
        """The time of each light producer's last response, oldest first."""
        self._heavy_at = -inf
        self._leaders_protect_until = -inf
        self._leaders_delayed_until = -inf
        self._is_protecting = False
        self._admitted: dict[WindowShare, None] = {}
        """The requests that occupy the window, oldest first."""
        self._used = 0
        self._waiting: deque[tuple[int, Callable[[], None]]] = deque()
        self._has_turn = False
        """True while the first waiting connection is resumed."""
        self._timer: asyncio.TimerHandle | None = None

    def light_state(self, now: float) -> int:
        """Returns the state of this broker's own light producers."""
        light = self._light
        while light:
            oldest = next(iter(light))
            if now - light[oldest] < MEMORY_SECONDS:
                return LIGHT_DELAYED if self.size.delays_light_producers else LIGHT_ON_TIME
            del light[oldest]
        return NO_LIGHT_PRODUCERS

    def record_leader_state(self, state: int, now: float) -> None:
        if state != NO_LIGHT_PRODUCERS:
            self._leaders_protect_until = now + _OVERDUE_SECONDS * 2
        if state == LIGHT_DELAYED:
            self._leaders_delayed_until = now + _REPORT_SECONDS

    def admits(self, writer: WindowWriter, size: int, now: float) -> bool:
        """Returns False if the connection must `wait` with a request of this size."""
        if writer.unacknowledged + size >= HEAVY_BYTES:
            writer.heavy_until = now + MEMORY_SECONDS
            self._light.pop(writer, None)
        if now >= writer.heavy_until:
            return True
        self._heavy_at = now
        if not self._protects(now) or writer.overdue:
            return True
        has_turn, self._has_turn = self._has_turn, False
        return has_turn or (not self._waiting and self._has_room(size))

    def wait(self, size: int, resume: Callable[[], None], now: Callable[[], float]) -> None:
        """Calls `resume` once there is room, after the connections that already wait."""
        self._waiting.append((size, resume))
        self.size.was_full = True
        self._watch_for_overdue(now)

    def begin(self, writer: WindowWriter, size: int, now: float) -> WindowShare:
        admission = WindowShare(writer, size, now)
        writer.unacknowledged += size
        if now < writer.heavy_until and self._is_protecting and not writer.overdue:
            self.size.has_overlapped = self.size.has_overlapped or bool(self._admitted)
            self._admitted[admission] = None
            self._used += size
        return admission

    def end(self, admission: WindowShare, now: float, *, is_sample: bool) -> None:
        """Frees the request's share of the window. `is_sample` is False if it ended without a commit."""
        writer = admission.writer
        writer.unacknowledged -= admission.size
        if admission.is_overdue:
            writer.overdue -= 1
        elif admission in self._admitted:
            self._release(admission)
            if is_sample:
                is_delaying = now < self._leaders_delayed_until or self.light_state(now) == LIGHT_DELAYED
                self.size.record_heavy(admission.began, now, is_delaying=is_delaying)
            if self._waiting:
                asyncio.get_running_loop().call_soon(self._resume_waiting)
        elif is_sample and now >= writer.heavy_until:
            if self._light.pop(writer, None) is None:
                self.light_state(now)  # drops the entries of closed connections
            self._light[writer] = now
            self.size.record_light(now - admission.began, beside_heavy=now - self._heavy_at < 1.0)

    def _protects(self, now: float) -> bool:
        protects = now < self._leaders_protect_until or self.light_state(now) != NO_LIGHT_PRODUCERS
        if protects and not self._is_protecting:
            self.size.restart()
        self._is_protecting = protects
        return protects

    def _has_room(self, size: int) -> bool:
        return not self._used or self._used + size <= self.size.limit

    def _release(self, admission: WindowShare) -> None:
        del self._admitted[admission]
        self._used -= admission.size

    def _resume_waiting(self) -> None:
        while self._waiting and self._has_room(self._waiting[0][0]):
            self._resume_next()

    def _resume_next(self) -> None:
        self._has_turn = True
        self._waiting.popleft()[1]()
        self._has_turn = False

    def _watch_for_overdue(self, now: Callable[[], float]) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_INTERVAL_SECONDS, self._release_overdue, now)

    def _release_overdue(self, now: Callable[[], float]) -> None:
        """Exempts connections whose requests are stuck, so that one unavailable partition does not block the others."""
        self._timer = None
        limit = now() - self.size.overdue_seconds
        overdue = [admission for admission in self._admitted if admission.began < limit]
        for admission in overdue:
            self._release(admission)
            admission.is_overdue = True
            admission.writer.overdue += 1
        for _ in range(len(self._waiting) if overdue else 0):  # others may get stuck too, so they do that concurrently
            self._resume_next()
        if self._waiting:
            self._watch_for_overdue(now)
