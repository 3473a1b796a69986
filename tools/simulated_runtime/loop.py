"""The event loop of one simulated process. All loops of a simulation share one scheduler.

Each iteration runs the callbacks that were ready when it began, in order, as asyncio guarantees. It takes a short
random virtual time, so that each seed interleaves the processes differently, and a process that never sleeps cannot
stop the clock.

A loop can be paused, busy (its next iteration is delayed) or dead. It has no sockets or threads, which come from the
`Runtime`.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.events import _set_running_loop
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context, copy_context
from inspect import iscoroutine
from operator import call
from typing import Any, Final, cast
from weakref import ref

from tools.simulated_runtime.scheduler import MAX_CANCELLED_TIMERS, Event, Scheduler

ErrorHandler = Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object]

log = logging.getLogger(__name__)

_MIN_ITERATION_SECONDS: Final = 2e-6
_ITERATION_JITTER_SECONDS: Final = 30e-6
_ITERATION_EVENT: Final = int(Event.ITEMS_PER_ITERATION)
_MIN_TRACKED_TASKS: Final = 100
_END_OF_SLEEP: Final[Callable[..., None]] = asyncio.futures._set_result_unless_cancelled  # type: ignore[attr-defined]
"""Callback of `asyncio.sleep`."""


class NumberedFuture[T](asyncio.Future[T]):
    """A future that is hashed by a sequence number, because asyncio iterates over sets of futures in hash order."""

    number: int
    """Set by the loop, because an `__init__` in Python would double the cost of a future."""

    def __hash__(self) -> int:
        return self.number


class NumberedTask[T](asyncio.Task[T]):
    def __init__(
        self, work: Coroutine[Any, Any, T], loop: SimulatedLoop, name: str | None, context: Context | None
    ) -> None:
        self._number = loop.next_number()
        name = f"{loop.name}:{self._number}" if name is None else name
        super().__init__(work, loop=loop, name=name, context=context)

    def __hash__(self) -> int:
        return self._number


class _SimulatedHandle(list[Any]):
    """A callback with its arguments and context. It is a list, which is cheaper to create than an object."""

    __slots__ = ()
    __hash__ = object.__hash__  # type: ignore[assignment]
    __eq__ = object.__eq__

    def cancel(self) -> None:
        self[0] = self[1] = None

    def cancelled(self) -> bool:
        return self[0] is None


class _SimulatedTimer(_SimulatedHandle):
    """A timer handle, which stores its scheduler as the fourth list item."""

    __slots__ = ()

    def when(self) -> float:
        raise AttributeError("uvloop's handles do not have this if they are due at once")

    def cancel(self) -> None:
        if self[0] is not None:
            self[0] = self[1] = None
            scheduler: Scheduler = self[3]
            scheduler.cancelled += 1
            if scheduler.cancelled > MAX_CANCELLED_TIMERS:
                scheduler.forget_cancelled()


class SimulatedLoop(asyncio.AbstractEventLoop):
    def __init__(self, scheduler: Scheduler, index: int, name: str, offset: float) -> None:
        self.name = name
        self.alive = True
        self.errors: list[dict[str, Any]] = []
        self.tasks: dict[int, asyncio.Task[Any]] = {}
        self._task_refs: list[ref[asyncio.Task[Any]]] = []
        """This loop's tasks, including some finished ones. `asyncio.all_tasks` would also scan the uncollected tasks of
        earlier simulations.
        """
        self._prune_above = _MIN_TRACKED_TASKS
        self._scheduler = scheduler
        self._index = index
        self._offset = offset
        self._ready: deque[_SimulatedHandle] = deque()
        self._iteration_end_actions: list[Callable[[], None]] = []
        self._is_in_iteration = False
        self._is_iteration_due = False
        self._paused = False
        self._busy_until = 0.0
        self._computes_until = 0.0
        self._last_number = 0
        self._handler: ErrorHandler | None = None
        self.set_debug(False)

    # asyncio's interface

    def time(self) -> float:
        return self._scheduler.now + self._offset

    def call_soon[*Ts](
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        handle = _SimulatedHandle((callback, args, copy_context() if context is None else context))
        self._ready.append(handle)
        if not self._is_iteration_due:
            self._schedule_iteration()
        return cast("asyncio.Handle", handle)

    def call_soon_threadsafe[*Ts](
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        return self.call_soon(callback, *args, context=context)

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        scheduler = self._scheduler
        when = scheduler.now + self._offset + delay
        handle = _SimulatedTimer((callback, args, copy_context() if context is None else context, scheduler))
        if self.alive:
            scheduler.at(when - self._offset, self._timer_due, handle)
        return cast("asyncio.TimerHandle", handle)

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = _SimulatedTimer((callback, args, copy_context() if context is None else context, self._scheduler))
        if self.alive:
            self._scheduler.at(when - self._offset, self._timer_due, handle)
        return cast("asyncio.TimerHandle", handle)

    def create_future(self) -> asyncio.Future[Any]:
        future: NumberedFuture[Any] = NumberedFuture(loop=self)
        future.number = self._last_number = self._last_number + 1
        return future

    def create_task[T](
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: str | None = None,
        context: Context | None = None,
        **_: Any,
    ) -> asyncio.Task[T]:
        task = NumberedTask(coro, self, name, context)
        self._task_refs.append(ref(task))
        if len(self._task_refs) > self._prune_above:
            self._task_refs = [known for known in self._task_refs if (live := known()) is not None and not live.done()]
            self._prune_above = 2 * len(self._task_refs) + _MIN_TRACKED_TASKS
        if not self.alive:
            _silence_pending_warning(task)
            _discard(coro)
        return task

    def run_in_executor[T](  # type: ignore[override]
        self, executor: object, func: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        raise NotImplementedError("threads do not exist here: use Runtime.in_thread")

    def run_until_complete[T](  # type: ignore[override]  # generators are no coroutines here
        self, future: Coroutine[Any, Any, T] | asyncio.Future[T]
    ) -> T:
        """Runs the whole simulation until `future` is done, for at most one virtual hour."""
        return self.run_for(future, 3600.0)

    def run_for[T](self, future: Coroutine[Any, Any, T] | asyncio.Future[T], limit: float) -> T:
        awaited = asyncio.ensure_future(future, loop=self)
        if awaited.done():
            return awaited.result()

        def stop(_: object) -> None:
            self._scheduler.stop()

        awaited.add_done_callback(stop)
        try:
            self._scheduler.run(limit)
        finally:
            awaited.remove_done_callback(stop)
        result: T = awaited.result()
        return result

    def is_running(self) -> bool:
        return self._is_in_iteration

    def is_closed(self) -> bool:
        return not self.alive

    def close(self) -> None:
        self.die()

    def stop(self) -> None:
        self._scheduler.stop()

    def get_debug(self) -> bool:
        raise NotImplementedError("`set_debug` puts another function here")

    def set_debug(self, enabled: bool) -> None:
        self.get_debug = enabled.__bool__  # type: ignore[method-assign]  # asyncio asks for each future: C is faster

    def get_exception_handler(self) -> ErrorHandler | None:
        return self._handler

    def set_exception_handler(self, handler: ErrorHandler | None) -> None:
        self._handler = handler

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        log.error("%s: %s", self.name, context.get("message"), exc_info=context.get("exception"))
        self.errors.append(context)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.alive:
            return
        if self._handler is None:
            self.default_exception_handler(context)
        else:
            self._handler(self, context)

    async def shutdown_asyncgens(self) -> None:
        pass

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        pass

    # The simulation's interface

    def next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def at_iteration_end(self, action: Callable[[], None]) -> None:
        """Calls `action` at the end of the current iteration, or immediately outside an iteration."""
        if self._is_in_iteration:
            self._iteration_end_actions.append(action)
        else:
            action()

    def charge(self, seconds: float) -> None:
        """Delays the next iteration, as if the process had been blocked for this long."""
        self._busy_until = max(self._busy_until, self._scheduler.now) + seconds

    def compute(self, seconds: float) -> float:
        """Extends the running iteration, which also delays its socket writes. Returns the virtual time of its end."""
        self.charge(seconds)
        self._computes_until = self._busy_until
        return self._computes_until

    def pause(self) -> None:
        self._paused = True

    def resume(self) -> None:
        if self._paused:
            self._paused = False
            if self._ready and not self._is_iteration_due:
                self._schedule_iteration()

    def die(self) -> None:
        """Stops the loop permanently. It keeps the unfinished tasks, so that their cleanup code does not run yet."""
        if not self.alive:
            return
        self.alive = False
        for task_ref in self._task_refs:
            task = task_ref()
            if task is None:
                continue
            asyncio._unregister_task(task)  # each later `asyncio.run` would scan the tasks of all dead worlds
            if not task.done():
                _silence_pending_warning(task)
                self.tasks[hash(task)] = task
        self._ready.clear()
        self._iteration_end_actions.clear()

    def _schedule_iteration(self) -> None:
        if self.alive and not self._paused:
            self._is_iteration_due = True
            self._scheduler.soon(self._next_iteration_at(), self._run_iterations)

    def _next_iteration_at(self) -> float:
        scheduler = self._scheduler
        begin = scheduler.now if scheduler.now > self._busy_until else self._busy_until
        return begin + _MIN_ITERATION_SECONDS + scheduler.rng.random() * _ITERATION_JITTER_SECONDS

    def _timer_due(self, handle: _SimulatedTimer) -> None:
        if self.alive and handle[0] is not None:
            self._ready.append(handle)
            if not self._is_iteration_due and not self._paused:
                self._is_iteration_due = True
                begin = self._next_iteration_at()
                if self._scheduler.skip_to(begin):
                    self._run_iterations(None)
                else:
                    self._scheduler.at(begin, self._run_iterations)

    def _run_iterations(self, _: None) -> None:
        """Runs one iteration, and further ones until another event of the simulation is due."""
        if not self.alive or self._paused:
            self._is_iteration_due = False
            return
        scheduler = self._scheduler
        _set_running_loop(self)
        try:
            while True:
                self._run_ready()
                if not self._ready or self._is_iteration_due or not self.alive or self._paused:
                    return
                self._is_iteration_due = True
                begin = self._next_iteration_at()
                if not scheduler.skip_to(begin):
                    scheduler.at(begin, self._run_iterations)
                    return
        finally:
            _set_running_loop(None)

    def _run_ready(self) -> None:
        ready = self._ready
        count = len(ready)
        scheduler = self._scheduler
        scheduler.trace.add(scheduler.now, _ITERATION_EVENT, self._index, count)
        self._is_in_iteration = True
        try:
            if count == 1 and ready[0][0] is _END_OF_SLEEP:
                # Nothing else is ready, so the task that slept resumes in the same iteration.
                _END_OF_SLEEP(*ready.popleft()[1])
                count = len(ready)
            for _ in range(count):
                if not ready:  # the node died in this iteration
                    break
                handle = ready.popleft()
                callback = handle[0]
                if callback is None:
                    continue
                try:
                    handle[2].run(callback, *handle[1])
                except SystemExit, KeyboardInterrupt:
                    raise
                except BaseException as error:  # noqa: BLE001 - asyncio reports errors of callbacks, and goes on
                    context = {"message": f"Exception in callback {callback!r}", "exception": error}
                    self.call_exception_handler(context)
        finally:
            self._is_in_iteration = False
            self._is_iteration_due = False
        if self._iteration_end_actions:
            actions, self._iteration_end_actions = self._iteration_end_actions, []
            for action in actions:
                if self._computes_until > scheduler.now:
                    scheduler.at(self._computes_until, call, action)
                else:
                    action()


def _discard(coro: Coroutine[Any, Any, Any]) -> None:
    """Closes a coroutine that will never run, and those among its arguments, so that none of them warns."""
    frame = getattr(coro, "cr_frame", None)
    for argument in filter(iscoroutine, frame.f_locals.values() if frame else ()):
        _discard(argument)
    coro.close()


def _silence_pending_warning(task: asyncio.Task[Any]) -> None:
    """Suppresses the warning about a pending task of a dead process."""
    task._log_destroy_pending = False  # type: ignore[attr-defined]
