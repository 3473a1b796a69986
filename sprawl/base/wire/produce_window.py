"""Keeps bulk imports from delaying other producers, by limiting the unacknowledged bytes of heavy writers.

Megabytes that queue in front of the disk or the followers delay every acknowledgment. While a light producer is active,
all heavy writers of a broker therefore share one window, and their further requests stay in their sockets. Three rules
guarantee progress:

- A request waits only while the window is full.
- A writer that sends fewer bytes than the busiest one has credit, and does not wait at all.
- No request waits longer than `MAX_WAIT_SECONDS`.

The window is sized like that of TCP Vegas. It shrinks while light producers are delayed *and* heavy requests take
clearly longer than they do without a queue. Otherwise it grows, so it adapts to distant followers and fast disks. A
leader reports the state of its light producers to its followers, whose own imports load the same disks.

docs/inside/flow-control.md#the-produce-window explains the design.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

HEAVY_BYTES: Final = 256 * 1024
"""Unacknowledged bytes at which a connection becomes a heavy writer. It is also the minimum window size."""
ACTIVITY_SECONDS: Final = 10.0
"""Time for which a connection stays heavy, and for which a light producer is protected after its last request."""
BURST_BYTES: Final = 4 * 1024 * 1024
"""The maximum credit of a writer in bytes, which is also its initial credit."""
MAX_WAIT_SECONDS: Final = 2.0
NO_LIGHT_PRODUCERS: Final = 0
LIGHT_ON_TIME: Final = 1
LIGHT_DELAYED: Final = 2
"""The three states that a leader reports to its followers."""
_IDLE_CREDIT_RATE: Final = 4 * 1024 * 1024
"""Bytes per second that each writer earns while the window has room."""
_INTERVAL_SECONDS: Final = 0.1
_GROWTH: Final = 1.25
_DECREASE: Final = 0.7
_QUEUE_FACTOR: Final = 1.5
"""Ratio of the commit time to its unqueued baseline, above which heavy requests count as queued."""
_DELAY_FACTOR: Final = 3.0
_TOLERATED_SECONDS: Final = 0.005
"""Latency that never counts as a delay for light producers, even above `_DELAY_FACTOR` times their baseline."""
_REPORT_SECONDS: Final = 0.25
"""Time after which a leader's report of delayed producers expires."""
_OVERDUE_SECONDS: Final = 0.5
_OVERDUE_FACTOR: Final = 4.0


class WindowSize:
    """Sizes the window from commit times, which run from the start of a request to its response."""

    def __init__(self) -> None:
        self.limit = HEAVY_BYTES
        self.was_full = False
        self.has_overlapped = False
        """True if the minimum window size would have queued one of this interval's requests."""
        self._changed_at = -inf
        self._heavy_byte_seconds = 0.0
        self._heavy_bytes = 0
        self._heavy_baseline = inf
        """The baseline commit time of heavy requests, measured while nothing is queued."""
        self._heavy_baseline_at = -inf
        self._light_baseline = 0.0
        """Commit time of light requests without heavy writers; 0 until it is observed."""
        self._light_recent = 0.0

    @property
    def delays_light_producers(self) -> bool:
        return self._light_recent > max(_DELAY_FACTOR * self._light_baseline, _TOLERATED_SECONDS)

    @property
    def overdue_seconds(self) -> float:
        if self._heavy_baseline == inf:
            return _OVERDUE_SECONDS
        return min(max(_OVERDUE_SECONDS, _OVERDUE_FACTOR * self._heavy_baseline), MAX_WAIT_SECONDS)

    def restart(self) -> None:
        """Starts from the smallest window, which drains the queue and shows the commit time without one."""
        self.limit = HEAVY_BYTES
        self._heavy_baseline = inf

    def record_light(self, seconds: float, *, with_heavy_writers: bool) -> None:
        self._light_recent += (seconds - self._light_recent) / 4
        if not with_heavy_writers:  # follows a decrease quickly, so that an outlier does not raise the tolerance
            self._light_baseline += (seconds - self._light_baseline) / (4 if seconds < self._light_baseline else 32)

    def record_heavy(self, size: int, started_at: float, now: float, *, is_delaying: bool) -> None:
        """Records a commit time, weighted by bytes so that small requests do not set the baseline for large ones."""
        if started_at < self._changed_at:
            return  # it reflects the previous size
        self._heavy_byte_seconds += size * (now - started_at)
        self._heavy_bytes += size
        if now - self._changed_at < _INTERVAL_SECONDS or self._heavy_bytes < HEAVY_BYTES:
            return

        mean = self._heavy_byte_seconds / self._heavy_bytes
        # Even a lone request can queue behind the imports of other leaders, so a recent minimum is kept.
        is_outdated = now - self._heavy_baseline_at >= ACTIVITY_SECONDS
        if mean < self._heavy_baseline or (is_outdated and (self.limit == HEAVY_BYTES or not self.has_overlapped)):
            self._heavy_baseline = mean
            self._heavy_baseline_at = now

        if is_delaying and mean > _QUEUE_FACTOR * self._heavy_baseline:
            self.limit = max(int(self.limit * _DECREASE), HEAVY_BYTES)
        elif self.was_full:
            self.limit = int(self.limit * _GROWTH)

        self._changed_at = now
        self._heavy_byte_seconds = 0.0
        self._heavy_bytes = 0
        self.was_full = False
        self.has_overlapped = False


class WindowWriter:
    """One producer connection's state in the produce window."""

    __slots__ = ("expects_responses", "heavy_until", "overdue", "spent", "unacknowledged")

    def __init__(self) -> None:
        self.unacknowledged = 0
        self.expects_responses = True
        """False if the last request had acks=0."""
        self.heavy_until = -inf
        self.spent = 0
        """The part of the window's fair share that this writer has used or forfeited. The rest is its credit."""
        self.overdue = 0
        """Number of its requests that wait for something other than the queue, such as a failed follower."""


class WindowShare:
    """The bytes that one request occupies in the produce window, from its admission to its response."""

    __slots__ = ("is_overdue", "size", "started_at", "writer")

    def __init__(self, writer: WindowWriter, size: int, started_at: float) -> None:
        self.writer = writer
        self.size = size
        self.started_at = started_at
        self.is_overdue = False


class _WindowWaiter:
    __slots__ = ("resume", "since", "size")

    def __init__(self, size: int, since: float, resume: Callable[[WindowShare], None]) -> None:
        self.size = size
        self.since = since
        self.resume = resume


class ProduceWindow:
    """A broker's window. Each produce request gets a share from `try_acquire` or `wait`, and must `release` it."""

    def __init__(self) -> None:
        self.is_enabled: Callable[[], bool] = lambda: True
        self.size = WindowSize()
        self.delayed_requests = 0
        self._light_producers: dict[WindowWriter, float] = {}
        """The time of each light producer's last response, oldest first."""
        self._heavy_at = -inf
        """The last time at which a writer had `HEAVY_BYTES` unacknowledged, or had to wait."""
        self._leaders_protect_until = -inf
        self._leaders_delayed_until = -inf
        self._is_protecting = False
        self._admitted: dict[WindowShare, None] = {}
        """The requests that occupy the window, oldest first."""
        self._used = 0
        self._fair_share = BURST_BYTES
        """Total bytes to which each writer has been entitled so far: the virtual time of fair queuing."""
        self._accrued_at = 0.0
        self._committed_at = -inf
        """The time of the last response to a heavy writer."""
        self._committed_started_at = -inf
        """The start time of the newest heavy request that has a response."""
        self._waiting: dict[WindowWriter, _WindowWaiter] = {}
        """The queued writers, in arrival order."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_idle(self) -> bool:
        return not (self._used or self._admitted or self._waiting)

    # -- light producers ------------------------------------------------------------------------------------

    def light_state(self, now: float) -> int:
        """Returns the state of this broker's own light producers."""
        light = self._light_producers
        while light:
            oldest = next(iter(light))
            if now - light[oldest] < ACTIVITY_SECONDS:
                return LIGHT_DELAYED if self.size.delays_light_producers else LIGHT_ON_TIME
            del light[oldest]
        return NO_LIGHT_PRODUCERS

    def record_leader_state(self, state: int, now: float) -> None:
        if state != NO_LIGHT_PRODUCERS:
            self._leaders_protect_until = now + _OVERDUE_SECONDS * 2
        if state == LIGHT_DELAYED:
            self._leaders_delayed_until = now + _REPORT_SECONDS

    def _protects(self, now: float) -> bool:
        has_light_producers = now < self._leaders_protect_until or self.light_state(now) != NO_LIGHT_PRODUCERS
        protects = has_light_producers and self.is_enabled()
        if protects and not self._is_protecting:
            self.size.restart()
        self._is_protecting = protects
        return protects

    # -- requests -------------------------------------------------------------------------------------------

    def try_acquire(self, writer: WindowWriter, size: int, now: float) -> WindowShare | None:
        """Admits a request, or returns None if the connection must `wait`."""
        if writer.unacknowledged + size >= HEAVY_BYTES:
            writer.heavy_until = now + ACTIVITY_SECONDS
            self._heavy_at = now
            self._light_producers.pop(writer, None)

        is_limited = self._is_limited(writer, now)
        if is_limited:
            self._accrue_credit(now)
            if self._is_full and not self._is_within_share(writer, size):
                return None
        return self._admit(writer, size, now, is_limited)

    def wait(
        self, writer: WindowWriter, size: int, resume: Callable[[WindowShare], None], clock: Callable[[], float]
    ) -> None:
        """Queues a connection, and calls `resume` with the share for its request."""
        self._heavy_at = clock()
        self._waiting[writer] = _WindowWaiter(size, self._heavy_at, resume)
        self.delayed_requests += 1
        self._start_timer(clock)

    def cancel_wait(self, writer: WindowWriter) -> None:
        self._waiting.pop(writer, None)

    def release(self, share: WindowShare, now: float, *, is_sample: bool) -> None:
        """Frees a request's share. `is_sample` is False if the request ended without waiting for a commit."""
        writer = share.writer
        writer.unacknowledged -= share.size
        if is_sample:
            self._record_commit(share, now)

        if share.is_overdue:
            writer.overdue -= 1
        elif share in self._admitted:
            self._vacate(share, now)
            self._admit_waiting(now)

    def _record_commit(self, share: WindowShare, now: float) -> None:
        if now >= share.writer.heavy_until:
            if self._light_producers.pop(share.writer, None) is None:
                self.light_state(now)  # drops the entries of closed connections
            self._light_producers[share.writer] = now
            self.size.record_light(now - share.started_at, with_heavy_writers=now - self._heavy_at < 1.0)
            return

        self._committed_at = now
        self._committed_started_at = max(self._committed_started_at, share.started_at)
        if share in self._admitted:
            is_delaying = now < self._leaders_delayed_until or self.light_state(now) == LIGHT_DELAYED
            self.size.was_full = self.size.was_full or self._is_full
            self.size.record_heavy(share.size, share.started_at, now, is_delaying=is_delaying)

    # -- sharing --------------------------------------------------------------------------------------------

    @property
    def _is_full(self) -> bool:
        """True if the window is full.

        The last admitted request may overshoot, so that small ones cannot starve a large one.
        """
        return self._used >= self.size.limit

    def _is_limited(self, writer: WindowWriter, now: float) -> bool:
        return now < writer.heavy_until and not writer.overdue and self._protects(now)

    def _is_within_share(self, writer: WindowWriter, size: int) -> bool:
        return writer.spent + size <= self._fair_share and writer.unacknowledged + size <= BURST_BYTES

    def _accrue_credit(self, now: float) -> None:
        """Credits all writers for the time in which the window had room. Call it before the window's use changes."""
        if not self._is_full:
            self._fair_share += int((now - self._accrued_at) * _IDLE_CREDIT_RATE)
        self._accrued_at = now

    def _admit(self, writer: WindowWriter, size: int, now: float, is_limited: bool) -> WindowShare:
        share = WindowShare(writer, size, now)
        writer.unacknowledged += size
        if is_limited:
            # Whatever one writer gets beyond its credit, all others may send too.
            writer.spent = max(writer.spent, self._fair_share - BURST_BYTES) + size
            self._fair_share = max(self._fair_share, writer.spent)

            self.size.has_overlapped = self.size.has_overlapped or self._used >= HEAVY_BYTES
            self._admitted[share] = None
            self._used += size
        return share

    def _vacate(self, share: WindowShare, now: float) -> None:
        self._accrue_credit(now)
        del self._admitted[share]
        self._used -= share.size

    def _admit_waiting(self, now: float) -> None:
        """Fills the window, starting with the writer that has the fewest bytes in flight."""
        while self._waiting and not self._is_full:
            self._resume(min(self._waiting, key=_unacknowledged_bytes), now)

    def _resume(self, writer: WindowWriter, now: float) -> None:
        waiter = self._waiting.pop(writer)
        share = self._admit(writer, waiter.size, now, self._is_limited(writer, now))
        asyncio.get_running_loop().call_soon(waiter.resume, share)

    # -- deadlines ------------------------------------------------------------------------------------------

    def _start_timer(self, clock: Callable[[], float]) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_INTERVAL_SECONDS, self._enforce_deadlines, clock)

    def _enforce_deadlines(self, clock: Callable[[], float]) -> None:
        """Limits the time in the window and in its queue, so that an unavailable partition cannot block the others."""
        self._timer = None
        now = clock()

        for share in self._overdue_shares(now):
            self._vacate(share, now)
            share.is_overdue = True
            share.writer.overdue += 1

        for writer, waiter in list(self._waiting.items()):
            is_due = now + _INTERVAL_SECONDS >= waiter.since + MAX_WAIT_SECONDS
            if is_due or not self._is_limited(writer, now):
                self._resume(writer, now)
        self._admit_waiting(now)

        if self._waiting:
            self._start_timer(clock)

    def _overdue_shares(self, now: float) -> list[WindowShare]:
        """Returns the stuck requests: those overtaken by much later ones, or all old ones if nothing commits.

        A request in a long queue that is draining is not overdue, because its writer would fill the queue again.
        """
        seconds = self.size.overdue_seconds
        is_draining = now - self._committed_at < seconds
        cutoff = (self._committed_started_at if is_draining else now) - seconds
        return [share for share in self._admitted if share.started_at < cutoff]


def _unacknowledged_bytes(writer: WindowWriter) -> int:
    return writer.unacknowledged
