"""The asyncio loop of one simulated process. All loops of a world share one scheduler.

In: what asyncio asks of a loop: callbacks, timers, futures, tasks. Out: turns. A turn runs the callbacks that were
ready when it began, first come first served, as asyncio promises; it takes a little virtual time, drawn by seed, which
is what interleaves the nodes differently under each seed and keeps a node that never sleeps from stopping the world.

A loop may be paused (nothing runs; time goes on), busy (the next turn comes later) or dead (nothing will run again).
Never sockets or threads: those are asked of the runtime.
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
from typing import Any, Final, TypeVar, TypeVarTuple, cast
from weakref import ref

from tools.simulated_runtime.scheduler import MOST_CANCELLED, Event, Scheduler

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
ErrorHandler = Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object]

log = logging.getLogger(__name__)

_TURN_LEAST: Final = 2e-6
_TURN_SPREAD: Final = 30e-6
_TURN: Final = int(Event.ITEMS_PER_ITERATION)
_FEW_TASKS: Final = 100
_END_OF_SLEEP: Final[Callable[..., None]] = asyncio.futures._set_result_unless_cancelled  # type: ignore[attr-defined]
"""Callback of `asyncio.sleep`."""


class NumberedFuture(asyncio.Future[T]):
    """Hashed by a number, not by its address: asyncio keeps futures in sets and goes through them in hash order."""

    number: int
    """Set by the loop, because an `__init__` in Python would double the cost of a future."""

    def __hash__(self) -> int:
        return self.number


class NumberedTask(asyncio.Task[T]):
    def __init__(
        self, work: Coroutine[Any, Any, T], loop: SimulatedLoop, name: str | None, context: Context | None
    ) -> None:
        self._number = loop.next_number()
        name = f"{loop.name}:{self._number}" if name is None else name
        super().__init__(work, loop=loop, name=name, context=context)

    def __hash__(self) -> int:
        return self._number


class _SimulatedHandle(list[Any]):
    """A callback with its arguments and context. A list is made in C, and there are hundreds per simulated second."""

    __slots__ = ()
    __hash__ = object.__hash__  # type: ignore[assignment]
    __eq__ = object.__eq__

    def cancel(self) -> None:
        self[0] = self[1] = None

    def cancelled(self) -> bool:
        return self[0] is None


class _SimulatedTimer(_SimulatedHandle):
    """The same with its scheduler."""

    __slots__ = ()

    def when(self) -> float:
        raise AttributeError("uvloop's handles do not have this if they are due at once")

    def cancel(self) -> None:
        if self[0] is not None:
            self[0] = self[1] = None
            scheduler: Scheduler = self[3]
            scheduler.cancelled += 1
            if scheduler.cancelled > MOST_CANCELLED:
                scheduler.forget_cancelled()


class SimulatedLoop(asyncio.AbstractEventLoop):
    def __init__(self, scheduler: Scheduler, index: int, name: str, offset: float) -> None:
        self.name = name
        self.alive = True
        self.errors: list[dict[str, Any]] = []
        self.tasks: dict[int, asyncio.Task[Any]] = {}
        self._made: list[ref[asyncio.Task[Any]]] = []
        """Tasks of this loop, some of which are done. asyncio knows them, too, but among those of all worlds there were
        that no garbage collection has found."""
        self._most_made = _FEW_TASKS
        self._scheduler = scheduler
        self._index = index
        self._offset = offset
        self._ready: deque[_SimulatedHandle] = deque()
        self._at_turn_end: list[Callable[[], None]] = []
        self._in_turn = False
        self._turn_due = False
        self._paused = False
        self._busy_until = 0.0
        self._computes_until = 0.0
        self._numbers = 0
        self._handler: ErrorHandler | None = None
        self.set_debug(False)

    # Requests of asyncio

    def time(self) -> float:
        return self._scheduler.now + self._offset

    def call_soon(
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        handle = _SimulatedHandle((callback, args, copy_context() if context is None else context))
        self._ready.append(handle)
        if not self._turn_due:
            self._ask_for_turn()
        return cast("asyncio.Handle", handle)

    def call_soon_threadsafe(
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        return self.call_soon(callback, *args, context=context)

    def call_later(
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

    def call_at(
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
        future.number = self._numbers = self._numbers + 1
        return future

    def create_task(  # type: ignore[override]  # generators are no coroutines here
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: str | None = None,
        context: Context | None = None,
        **_: Any,
    ) -> asyncio.Task[T]:
        task = NumberedTask(coro, self, name, context)
        self._made.append(ref(task))
        if len(self._made) > self._most_made:
            self._made = [each for each in self._made if (one := each()) is not None and not one.done()]
            self._most_made = 2 * len(self._made) + _FEW_TASKS
        if not self.alive:
            _forget(task)
            _discard(coro)
        return task

    def run_in_executor(  # type: ignore[override]
        self, executor: object, func: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        raise NotImplementedError("threads do not exist here: use Runtime.in_thread")

    def run_until_complete(  # type: ignore[override]  # generators are no coroutines here
        self, future: Coroutine[Any, Any, T] | asyncio.Future[T]
    ) -> T:
        """Let the whole world run until `future` is done, for a virtual hour at most."""
        return self.run_for(future, 3600.0)

    def run_for(self, future: Coroutine[Any, Any, T] | asyncio.Future[T], limit: float) -> T:
        waited = asyncio.ensure_future(future, loop=self)
        if waited.done():
            return waited.result()

        def stop(_: object) -> None:
            self._scheduler.stop()

        waited.add_done_callback(stop)
        try:
            self._scheduler.run(limit)
        finally:
            waited.remove_done_callback(stop)
        result: T = waited.result()
        return result

    def is_running(self) -> bool:
        return self._in_turn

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

    # Events of the world

    def next_number(self) -> int:
        self._numbers += 1
        return self._numbers

    def at_turn_end(self, act: Callable[[], None]) -> None:
        """Do `act` once the running turn has ended; at once if none is running."""
        if self._in_turn:
            self._at_turn_end.append(act)
        else:
            act()

    def charge(self, seconds: float) -> None:
        """The node has done something that took this long: its next turn comes so much later."""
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
            if self._ready and not self._turn_due:
                self._ask_for_turn()

    def die(self) -> None:
        """Nothing that waits here will ever run; the tasks are kept, so that nothing of them is finalized yet."""
        if not self.alive:
            return
        self.alive = False
        for made in self._made:
            task = made()
            if task is None:
                continue
            asyncio._unregister_task(task)  # each later `asyncio.run` would scan the tasks of all dead worlds
            if not task.done():
                _forget(task)
                self.tasks[hash(task)] = task
        self._ready.clear()
        self._at_turn_end.clear()

    def _ask_for_turn(self) -> None:
        if self.alive and not self._paused:
            self._turn_due = True
            self._scheduler.soon(self._next_turn(), self._turn)

    def _next_turn(self) -> float:
        scheduler = self._scheduler
        begin = scheduler.now if scheduler.now > self._busy_until else self._busy_until
        return begin + _TURN_LEAST + scheduler.rng.random() * _TURN_SPREAD

    def _timer_due(self, handle: _SimulatedTimer) -> None:
        if self.alive and handle[0] is not None:
            self._ready.append(handle)
            if not self._turn_due and not self._paused:
                self._turn_due = True
                begin = self._next_turn()
                if self._scheduler.skip_to(begin):
                    self._turn(None)
                else:
                    self._scheduler.at(begin, self._turn)

    def _turn(self, _: None) -> None:
        """Runs one turn, and those that follow it as long as nothing else in the world happens in between."""
        if not self.alive or self._paused:
            self._turn_due = False
            return
        scheduler = self._scheduler
        _set_running_loop(self)
        try:
            while True:
                self._run_ready()
                if not self._ready or self._turn_due or not self.alive or self._paused:
                    return
                self._turn_due = True
                begin = self._next_turn()
                if not scheduler.skip_to(begin):
                    scheduler.at(begin, self._turn)
                    return
        finally:
            _set_running_loop(None)

    def _run_ready(self) -> None:
        ready = self._ready
        count = len(ready)
        scheduler = self._scheduler
        scheduler.trace.add(scheduler.now, _TURN, self._index, count)
        self._in_turn = True
        try:
            if count == 1 and ready[0][0] is _END_OF_SLEEP:
                # The task that slept goes on in the same turn, because there is nothing else to do before.
                _END_OF_SLEEP(*ready.popleft()[1])
                count = len(ready)
            for _ in range(count):
                if not ready:  # the node died in its own turn
                    break
                handle = ready.popleft()
                callback = handle[0]
                if callback is None:
                    continue
                try:
                    handle[2].run(callback, *handle[1])
                except (SystemExit, KeyboardInterrupt):
                    raise
                except BaseException as error:  # noqa: BLE001 - asyncio reports errors of callbacks, and goes on
                    context = {"message": f"Exception in callback {callback!r}", "exception": error}
                    self.call_exception_handler(context)
        finally:
            self._in_turn = False
            self._turn_due = False
        if self._at_turn_end:
            acts, self._at_turn_end = self._at_turn_end, []
            for act in acts:
                if self._computes_until > scheduler.now:
                    scheduler.at(self._computes_until, call, act)
                else:
                    act()


def _discard(coro: Coroutine[Any, Any, Any]) -> None:
    """Closes a coroutine that will never run, and those among its arguments, so that none of them warns."""
    frame = getattr(coro, "cr_frame", None)
    for argument in filter(iscoroutine, frame.f_locals.values() if frame else ()):
        _discard(argument)
    coro.close()


def _forget(task: asyncio.Task[Any]) -> None:
    """No complaint when a task of a dead process goes away unfinished."""
    task._log_destroy_pending = False  # type: ignore[attr-defined]
