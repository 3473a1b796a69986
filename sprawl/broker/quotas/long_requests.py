"""The budget that all long-running requests of a broker share. Produce, Fetch, probes and the registry never use it.

    async with budget.admit(user), budget.slot(WorkKind.SEARCH, user):
        result = await budget.in_thread(user, step)

`admit` bounds the number of open requests and their duration, `slot` the number that run concurrently, and `in_thread`
their CPU work. Each has a share per user. Cancelling a request's task frees all three.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from enum import StrEnum
from functools import partial
from typing import Final

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import run_interruptibly
from sprawl.base.runtime.interface import LONG_REQUEST_THREADS
from sprawl.base.runtime.tasks import shielded
from sprawl.base.security.access import ANONYMOUS, Requester
from sprawl.broker.quotas.fair_slots import FairSlots
from sprawl_protocol.errors import ApiError, ErrorCode

_Slots = FairSlots[asyncio.Future[None]]

MAX_OPEN: Final = 2400
MAX_OPEN_PER_USER: Final = 1200
"""Leaves room for other requests of a user who runs 1,000 queue workers."""
BYTES_PER_REQUEST: Final = 64 * 1024
"""A larger body counts as several requests, which bounds the memory of the queue."""
DEADLINE_SECONDS: Final = 300.0
QUEUE_SECONDS: Final = 30.0


class WorkKind(StrEnum):
    """Each kind has its own slots, so that hour-long work cannot block interactive requests."""

    CONSUME = "consume"
    RECEIVE = "receive"
    SEARCH = "search"
    REPORT = "report"
    SQL = "sql"
    ERASURE = "erasure"
    VERIFICATION = "verification"


SLOTS: Final = {
    WorkKind.CONSUME: (128, 64),
    WorkKind.RECEIVE: (128, 64),
    WorkKind.SEARCH: (16, 8),
    WorkKind.REPORT: (32, 16),
    WorkKind.SQL: (2, 1),
    WorkKind.ERASURE: (3, 2),  # leaves one of the four threads for file reads to Fetch
    WorkKind.VERIFICATION: (4, 2),
}
"""Requests that run concurrently: on the broker, and for one user."""


class LongRequestOutcome(StrEnum):
    REJECTED = "rejected"
    CANCELLED = "cancelled"
    TIMED_OUT = "timed_out"


class DeadlineExceeded(ApiError):
    """A long request was cancelled at its deadline."""


def share_owner(user: Requester) -> str:
    """Returns the name under which a user's requests are counted. Unauthenticated clients count by address."""
    return f"{user.principal} at {user.client_host}" if user.principal == ANONYMOUS else str(user.principal)


class LongRequestBudget:
    def __init__(self, broker_id: int, runtime: Runtime) -> None:
        self._broker_id = broker_id
        self._runtime = runtime
        self._open: Counter[str] = Counter()
        self._threads: _Slots = FairSlots(LONG_REQUEST_THREADS, per_user=1)
        self.slots: Final[dict[WorkKind, _Slots]] = {kind: FairSlots(*limits) for kind, limits in SLOTS.items()}
        self.aborted: Final = dict.fromkeys(LongRequestOutcome, 0)

    @property
    def is_idle(self) -> bool:
        """True if no request is open, and none holds or waits for a slot or a thread."""
        pools = [self._threads, *self.slots.values()]
        return not self._open and not any(pool.running or pool.queued for pool in pools)

    @property
    def open_requests(self) -> int:
        return self._open.total()

    @asynccontextmanager
    async def admit(
        self, user: Requester, seconds: float = DEADLINE_SECONDS, body_bytes: int = 0
    ) -> AsyncIterator[None]:
        """Counts a request as open, and cancels it after `seconds`.

        Raises `ApiError` immediately if too many requests are open, and `DeadlineExceeded`.
        """
        owner = share_owner(user)
        weight = 1 + body_bytes // BYTES_PER_REQUEST
        if self._open[owner] + weight > MAX_OPEN_PER_USER:
            raise self._rejection(f"{owner} has reached the limit of {MAX_OPEN_PER_USER:,} open long-running requests")
        if self.open_requests + weight > MAX_OPEN:
            raise self._rejection(f"all users together have reached the limit of {MAX_OPEN:,} long-running requests")
        deadline = asyncio.timeout(seconds)
        self._open[owner] += weight
        try:
            async with deadline:
                yield
        except asyncio.CancelledError:
            self.aborted[LongRequestOutcome.CANCELLED] += 1
            raise
        except TimeoutError:
            if not deadline.expired():
                raise
            self.aborted[LongRequestOutcome.TIMED_OUT] += 1
            message = f"Broker {self._broker_id} canceled the request after the limit of {seconds:g} s."
            raise DeadlineExceeded(ErrorCode.REQUEST_TIMED_OUT, f"{message} Request less data.") from None
        finally:
            self._open -= Counter({owner: weight})

    @asynccontextmanager
    async def slot(
        self, kind: WorkKind, user: Requester, queue_seconds: float | None = QUEUE_SECONDS
    ) -> AsyncIterator[None]:
        """Waits until an admitted request may run. Raises `ApiError` after `queue_seconds`, unless that is None."""
        slots = self.slots[kind]
        owner = share_owner(user)
        try:
            async with asyncio.timeout(queue_seconds):
                await _acquire(slots, owner)
        except TimeoutError:
            limits = f"{slots.total} in total, {slots.per_user} per user"
            raise self._rejection(f"no {kind} slot ({limits}) became free within {queue_seconds:g} s") from None
        try:
            yield
        finally:
            _release(slots, owner)

    async def in_thread[R](self, user: Requester, step: Callable[[], R]) -> R:
        """Runs one step of CPU work on the threads for long requests, of which a user occupies at most one.

        After a cancellation, a queued step never starts, and a running step ends at its next call of `rest`.
        """
        owner = share_owner(user)
        await _acquire(self._threads, owner)
        interrupt = asyncio.Event()
        running = asyncio.ensure_future(
            self._runtime.in_long_request_thread(partial(run_interruptibly, step, interrupt.is_set))
        )
        try:
            return await shielded(running)
        except asyncio.CancelledError:
            interrupt.set()
            await asyncio.gather(running, return_exceptions=True)  # the thread is occupied until then
            raise
        finally:
            _release(self._threads, owner)

    def _rejection(self, cause: str) -> ApiError:
        self.aborted[LongRequestOutcome.REJECTED] += 1
        advice = "Retry later, send fewer requests concurrently, or use another broker."
        message = f"Broker {self._broker_id} rejected the request: {cause}. {advice}"
        return ApiError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, message)


async def _acquire(slots: _Slots, owner: str) -> None:
    granted = asyncio.get_running_loop().create_future()
    slots.enqueue(owner, granted)
    _wake_next(slots)
    try:
        await granted
    except asyncio.CancelledError:
        if granted.cancelled():
            slots.withdraw(owner, granted)
        else:
            _release(slots, owner)
        raise


def _release(slots: _Slots, owner: str) -> None:
    slots.release(owner)
    _wake_next(slots)


def _wake_next(slots: _Slots) -> None:
    while (holder := slots.grant()) is not None:
        owner, granted = holder
        if granted.cancelled():  # its task has not run since the cancellation
            slots.release(owner)
        else:
            granted.set_result(None)
