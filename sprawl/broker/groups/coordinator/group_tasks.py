"""Background work for groups: at most one task of a kind per group, and one timer per group."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from math import inf, isinf
from typing import Any, Final

log: Final = logging.getLogger(__name__)


class GroupTasks:
    """Runs at most one task per group. A failure is logged, because a later request begins the work again."""

    def __init__(self, purpose: str) -> None:
        self._purpose = purpose
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def running(self, group_id: str) -> asyncio.Task[None] | None:
        return self._tasks.get(group_id)

    def begin(self, group_id: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Starts a group's task. The group must not have a running one."""
        task = self._tasks[group_id] = asyncio.create_task(work, name=f"group {group_id}: {self._purpose}")
        task.add_done_callback(partial(self._on_done, group_id))
        return task

    def _on_done(self, group_id: str, task: asyncio.Task[None]) -> None:
        del self._tasks[group_id]
        if not task.cancelled() and task.exception() is not None:
            log.warning("%s failed, retrying later: %s", task.get_name(), task.exception())

    def end(self) -> None:
        for task in self._tasks.values():
            task.cancel()


class GroupTimers:
    """One timer per group, armed at the group's earliest deadline."""

    def __init__(self, now_ms: Callable[[], float], wake: Callable[[str], None]) -> None:
        """Calls `wake` with the group ID when a timer ends. Times are milliseconds of the monotonic clock."""
        self._now_ms = now_ms
        self._wake = wake
        self._timers: dict[str, tuple[float, asyncio.TimerHandle]] = {}
        self._stopped = False

    def arm(self, group_id: str, wake_at_ms: float) -> None:
        """Replaces the group's timer. Infinity means that the group has no deadline."""
        armed_at, timer = self._timers.get(group_id, (inf, None))
        if timer is not None:
            if armed_at <= wake_at_ms and not isinf(wake_at_ms):
                return  # the timer finds nothing due and is then set again
            timer.cancel()
            del self._timers[group_id]
        if not isinf(wake_at_ms) and not self._stopped:
            delay = max(wake_at_ms - self._now_ms(), 0.0) / 1000
            self._timers[group_id] = wake_at_ms, asyncio.get_running_loop().call_later(delay, self._fire, group_id)

    def stop(self) -> None:
        """Cancels all timers and arms no others."""
        self._stopped = True
        for _, timer in self._timers.values():
            timer.cancel()
        self._timers.clear()

    def _fire(self, group_id: str) -> None:
        del self._timers[group_id]
        self._wake(group_id)
