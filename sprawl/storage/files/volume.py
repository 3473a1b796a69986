"""Shares the data volume between acknowledgments and background I/O, and measures whether it is saturated.

A network volume serves requests in order, within limits for IOPS and throughput, so an acknowledgment's fsync waits for
everything that was submitted before it. All background I/O of a broker therefore runs in *slices* of about 1 MiB or 32
requests, one slice at a time. While producers are active, a pause follows each slice. The pause grows with the
slice's duration, which also reflects other brokers on the same volume.

docs/inside/storage-design.md#background-io explains the design.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from math import exp, inf
from typing import Final

from sprawl.base.runtime import File
from sprawl.base.runtime.interface import is_damage

log_ = logging.getLogger(__name__)

SLICE_BYTES: Final = 1024 * 1024
REQUEST_BYTES: Final = 32 * 1024
"""Cost of one disk request, in the bytes that a network volume transfers in the same time."""
_TARGET_SECONDS: Final = 0.004
"""Expected I/O time for one slice. A longer time indicates a busy disk, and lengthens the following pause."""
_MAX_PAUSE_FACTOR: Final = 3.0
_MAX_PAUSE_SECONDS: Final = 0.05
_MIN_PAUSE_SECONDS: Final = 0.001
"""Resolution of the event loop's timers. Shorter pauses accumulate."""
_MAX_SLICE_SECONDS: Final = 1.0
"""Time after which the next slice starts anyway, so that one hung file does not stop all background work."""
_BACKGROUND_SHARE: Final = 0.25
"""Minimum background I/O, as a fraction of the produced bytes, so that a bulk import cannot starve it."""
_MAX_SLICE_BYTES: Final = 16 * SLICE_BYTES
_STARTS_PER_ITERATION: Final = 8
"""Jobs to start per event loop iteration. Writing and fsyncing one log takes about 0.2 ms of the loop."""
_PRODUCER_ACTIVE_SECONDS: Final = 5.0
_SLOW_SYNC_SECONDS: Final = 0.010
_SLOW_SYNC_FACTOR: Final = 4.0
"""Ratio to the fastest fsync from which an fsync counts as queued, if it also takes `_SLOW_SYNC_SECONDS`."""
_PRESSURE_SECONDS: Final = 5.0
_CONGESTED_SECONDS: Final = 0.02
_CONGESTED_SHARE: Final = 0.15
"""Share of waiting time that counts as congestion: about one second of waiting for a WAL rotation."""


class SlicePolicy:
    """Decides the size of each slice, and the pause after it."""

    def __init__(self) -> None:
        self._produced_at = -inf
        self._produced_bytes = 0
        self._pause_owed = 0.0

    def record_produced(self, size: int, now: float) -> None:
        self._produced_at = now
        self._produced_bytes += size

    def has_producers(self, now: float) -> bool:
        return now - self._produced_at < _PRODUCER_ACTIVE_SECONDS

    def end_slice(self, seconds: float, now: float) -> tuple[float, int]:
        """Returns the pause after a slice that took `seconds`, and the size of the next slice."""
        size = min(max(SLICE_BYTES, int(self._produced_bytes * _BACKGROUND_SHARE)), _MAX_SLICE_BYTES)
        if not self.has_producers(now):
            return 0.0, size

        self._pause_owed += seconds * min(max(seconds / _TARGET_SECONDS, 1.0), _MAX_PAUSE_FACTOR)
        if self._pause_owed < _MIN_PAUSE_SECONDS:
            return 0.0, size
        pause = min(self._pause_owed, _MAX_PAUSE_SECONDS)
        self._pause_owed = 0.0
        return pause, size

    def begin_slice(self) -> None:
        self._produced_bytes = 0


class PressureGauge:
    """The share of recent time in which acknowledgments waited for a saturated volume, as a moving average."""

    def __init__(self) -> None:
        self._value = 0.0
        self._updated_at = 0.0

    def value(self, now: float) -> float:
        return self._value and self._value * exp(min(self._updated_at - now, 0.0) / _PRESSURE_SECONDS)

    def record_wait(self, started_at: float, now: float) -> None:
        """Records a wait. Time that an earlier wait has covered counts once."""
        started_at = max(started_at, self._updated_at)
        self._value = 1 - (1 - self.value(started_at)) * exp(min(started_at - now, 0.0) / _PRESSURE_SECONDS)
        self._updated_at = now


@dataclass(slots=True, eq=False)
class _Slice:
    started_at: float
    remaining_bytes: int
    deadline: asyncio.TimerHandle
    running: int = 0


@dataclass(frozen=True, slots=True)
class _Waiter:
    cost: int
    is_urgent: bool
    start: Callable[[_Slice], None]


class Volume:
    """One broker's use of the volume that holds its data directory."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._now = monotonic
        self._policy = SlicePolicy()
        self._urgent: deque[_Waiter] = deque()
        self._ordinary: deque[_Waiter] = deque()
        self._serving = self._ordinary
        """The queue that fills the current slice. The two take turns, so that neither starves."""
        self._slice: _Slice | None = None
        self._next_size = SLICE_BYTES
        self._started = 0
        """Waiters that have started in this event loop iteration."""
        self._pause: asyncio.TimerHandle | None = None

        self._fsync_gauge = PressureGauge()
        self._rotation_gauge = PressureGauge()
        self._sample: asyncio.Future[None] | None = None
        """The fsync whose latency is currently being sampled."""
        self._sample_started_at = 0.0
        self._has_queued = False
        """True once the sample is known to be slow because of the volume, rather than a busy event loop."""
        self._previous_seconds = 0.0
        self._mean_seconds = 0.0
        self._fastest_seconds = inf

    # -- acknowledgments ------------------------------------------------------------------------------------

    @property
    def has_producers(self) -> bool:
        """True if producers have recently waited for an fsync, here or through a leader."""
        return self._policy.has_producers(self._now())

    def pressure(self, loop_busy: float) -> float:
        """Returns the share of the last seconds, from 0 to 1, in which acknowledgments waited for a saturated volume.

        A WAL rotation needs the event loop too, so waits for it count only up to the loop's idle share.
        """
        now = self._now()
        if self._has_queued:
            self.record_wait(self._sample_started_at)
        return max(self._fsync_gauge.value(now), min(self._rotation_gauge.value(now), 1 - loop_busy))

    @property
    def is_congested(self) -> bool:
        """True while commits are slow, because either the volume or the event loop cannot keep up with the writes."""
        is_slow = self._mean_seconds > max(_CONGESTED_SECONDS, _SLOW_SYNC_FACTOR * self._fastest_seconds)
        return is_slow or self._rotation_gauge.value(self._now()) > _CONGESTED_SHARE

    def record_wait(self, started_at: float) -> None:
        """Records that acknowledgments have waited for an fsync from `started_at` until now."""
        self._fsync_gauge.record_wait(started_at, self._now())

    def record_rotation_wait(self, started_at: float) -> None:
        """Records that acknowledgments have waited for a WAL rotation from `started_at` until now."""
        self._rotation_gauge.record_wait(started_at, self._now())

    def record_sync(self, sync: asyncio.Future[None], size: int) -> None:
        """Records the start of an fsync of `size` bytes that producers wait for."""
        now = self._now()
        self._policy.record_produced(size, now)
        if self._sample is not None:
            return

        self._sample = sync
        self._sample_started_at = now
        sync.add_done_callback(self._end_sample)

        limit = max(_SLOW_SYNC_SECONDS, _SLOW_SYNC_FACTOR * self._fastest_seconds)
        if self._previous_seconds > limit:
            # A busy event loop detects completions late. It polls for them between the two timers.
            loop = asyncio.get_running_loop()
            loop.call_later(limit, loop.call_later, _MIN_PAUSE_SECONDS, self._confirm_queue, sync)

    def record_baseline(self, sync: asyncio.Future[None]) -> None:
        """Records the duration of a metadata log fsync. At startup, this shows the latency of the idle volume."""
        started_at = self._now()

        def end(_: asyncio.Future[None]) -> None:
            self._fastest_seconds = min(self._fastest_seconds, self._now() - started_at)

        sync.add_done_callback(end)

    def _confirm_queue(self, sync: asyncio.Future[None]) -> None:
        if not sync.done():
            self._has_queued = True

    def _end_sample(self, _: asyncio.Future[None]) -> None:
        if self._has_queued:
            self.record_wait(self._sample_started_at)
        self._sample = None
        self._has_queued = False
        self._previous_seconds = self._now() - self._sample_started_at
        self._mean_seconds += (self._previous_seconds - self._mean_seconds) / 16
        self._fastest_seconds = min(self._fastest_seconds, self._previous_seconds)

    # -- background work ------------------------------------------------------------------------------------

    @property
    def is_idle(self) -> bool:
        """True if no background work is queued, or running in the current slice."""
        return not (self._urgent or self._ordinary) and self._slice is None

    @asynccontextmanager
    async def background(self, size: int = 0, requests: int = 1, *, is_urgent: bool = False) -> AsyncIterator[None]:
        """Runs the block's disk I/O as part of a slice. The block must not wait for anything else.

        Urgent work skips the pauses and gets at least every second slice, because acknowledgments, replication
        or failovers would stall without it.
        """
        admitted: asyncio.Future[_Slice] = asyncio.get_running_loop().create_future()

        def start(current: _Slice) -> None:
            if not admitted.cancelled():
                current.running += 1
                admitted.set_result(current)

        self._enqueue(_Waiter(size + requests * REQUEST_BYTES, is_urgent, start))
        try:
            await admitted
            yield
        finally:
            if not admitted.cancelled():
                self._release(admitted.result())

    def sync_in_background(self, size: int, sync: Callable[[], asyncio.Future[None]]) -> None:
        """Calls `sync` as urgent work in a slice, which lasts until its future is done."""

        def start(current: _Slice) -> None:
            current.running += 1
            sync().add_done_callback(lambda _: self._release(current))

        self._enqueue(_Waiter(size + REQUEST_BYTES, True, start))

    def prepare_append(self, file: File) -> None:
        """Loads a file's last block into the page cache in the background, so that an append does not block on it."""

        def start(current: _Slice) -> None:
            if file.append_may_block():
                current.running += 1
                file.load_end().add_done_callback(partial(end, current))

        def end(current: _Slice, load: asyncio.Future[object]) -> None:
            self._release(current)
            if not load.cancelled() and (error := load.exception()) is not None:
                log_.warning("cannot read the end of %s, so the next write to it may fail: %s", file.path, error)

        if file.append_may_block():
            self._enqueue(_Waiter(REQUEST_BYTES, False, start))

    async def prefetch(self, file: File, position: int, size: int) -> None:
        """Reads the parts of a range that the page cache lacks, as background work. Raises `OSError`, `ValueError`."""
        end = min(position + size, file.size)
        for start in range(position, end, SLICE_BYTES):
            length = min(SLICE_BYTES, end - start)
            try:
                if file.read_now(start + length - 1, 1) is None:
                    async with self.background(length):
                        await file.read(start, length)
            except OSError as error:
                if not is_damage(error):
                    raise
                return  # the read that follows reports the damage

    def _enqueue(self, waiter: _Waiter) -> None:
        (self._urgent if waiter.is_urgent else self._ordinary).append(waiter)
        self._admit()

    def _admit(self) -> None:
        if self._pause is not None:
            if not self._urgent:
                return
            self._pause.cancel()
            self._pause = None

        while (self._urgent or self._ordinary) and self._started < _STARTS_PER_ITERATION:
            current = self._slice
            served_before = self._serving
            if current is None:
                other = self._urgent if self._serving is self._ordinary else self._ordinary
                self._serving = other or self._serving
                deadline = asyncio.get_running_loop().call_later(_MAX_SLICE_SECONDS, self._end_slice)
                current = _Slice(self._now(), self._next_size, deadline)
                self._slice = current
                self._policy.begin_slice()

            queue = self._serving or self._urgent or self._ordinary
            if current.running and queue[0].cost > current.remaining_bytes:
                return

            waiter = queue.popleft()
            current.remaining_bytes -= waiter.cost
            if not self._started:
                asyncio.get_running_loop().call_soon(self._next_iteration)
            self._started += 1
            waiter.start(current)

            if not current.running:  # canceled or no longer needed, so its queue keeps the turn
                current.deadline.cancel()
                self._slice = None
                self._serving = served_before

    def _next_iteration(self) -> None:
        self._started = 0
        self._admit()

    def _release(self, released: _Slice) -> None:
        released.running -= 1
        if released is self._slice and not released.running:
            self._end_slice()

    def _end_slice(self) -> None:
        ended = self._slice
        self._slice = None
        assert ended is not None, "the deadline of an ended slice is cancelled"
        ended.deadline.cancel()

        now = self._now()
        pause, size = self._policy.end_slice(now - ended.started_at, now)
        self._next_size = size if self._urgent or self._ordinary else SLICE_BYTES
        if pause:
            self._pause = asyncio.get_running_loop().call_later(pause, self._end_pause)
        self._admit()

    def _end_pause(self) -> None:
        self._pause = None
        self._admit()
