"""Accounts for the memory of incoming and in-flight requests, and of responses that clients have not read yet.

Connections report sizes, and learn whether they may continue. Regardless of the budgets, a connection may hold one read
of `SCRATCH_BYTES`, so that small requests (heartbeats, commits, most fetches) are never blocked.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from sprawl.base.wire.dispatch import ConnectionState
from sprawl_protocol.primitives import Buffer

MEMORY_WAIT_SECONDS: Final = 10.0
"""Time for which a fetch waits for memory, regardless of its `max_wait_ms`.

After an empty response, the client would fetch again immediately. Clients time out after 30 s.
"""
INITIAL_WINDOW: Final = 48 * 1024
"""Bytes that a broker may fetch for one consumer without reserving memory (`broker/any_node/pieces.py`)."""


class ArrivingRequest:
    """The memory that one connection holds for a partially received request."""

    __slots__ = ("_connection", "_memory", "granted", "held", "requested", "waits")

    def __init__(self, memory: RequestMemory, connection: ConnectionState) -> None:
        self._memory = memory
        self._connection = connection
        self.held = 0
        self.requested = 0
        self.waits = False
        """True while the request waits for memory."""
        self.granted: Callable[[], None] | None = None
        """Callback for when a waiting request has been granted its memory."""

    @property
    def from_peer(self) -> bool:
        return self._connection.peer is not None

    def grow(self, size: int) -> bool:
        """Returns True if the request may hold `size` bytes now. Otherwise it waits, and `granted` is called later."""
        return self._memory.grow(self, size)

    def release(self) -> None:
        """Releases the memory once the complete request has been accounted for, or its connection has closed."""
        self._memory.release_partial(self)


class RequestMemory:
    """The memory budget for requests (Kafka's `queued.max.request.bytes`).

    A complete request is charged on arrival, and released with its response. While the budget is exceeded, connections
    with in-flight requests pause reading until those complete.

    A partially received request asks for memory as it grows, and all such requests together may hold half the budget.
    The others wait in arrival order, except for one that may hold any amount and is charged once complete, so that a
    large request always finishes. The next one gets that privilege once the others are within the budget.

    Inter-broker requests are charged but never wait, because brokers that waited for each other's memory would
    deadlock.
    """

    def __init__(self, budget: int, allocate: Callable[[int], bytearray] = bytearray) -> None:
        """Creates a budget in bytes. `allocate` returns a request buffer of at least the given size."""
        self.allocate = allocate
        self._budget = budget
        self._complete_bytes = 0
        """Bytes held by completely received requests."""
        self._partial_bytes = 0
        """Bytes held by partially received requests, excluding `_unbounded`."""
        self._unbounded: ArrivingRequest | None = None
        """The one partially received request that may exceed the budget."""
        self._waiting: dict[ArrivingRequest, None] = {}
        """Waiting requests in the order of their arrival."""

    @property
    def taken(self) -> int:
        return self._complete_bytes + self._partial_bytes + (self._unbounded.held if self._unbounded is not None else 0)

    @property
    def exhausted(self) -> bool:
        return self._complete_bytes + self._partial_bytes > self._budget

    @property
    def is_idle(self) -> bool:
        """True if no request holds memory or waits for it."""
        return not (self.taken or self._waiting) and self._unbounded is None

    @property
    def contended(self) -> bool:
        """True if any request is waiting for memory."""
        return bool(self._waiting)

    def take(self, size: int) -> None:
        self._complete_bytes += size

    def release(self, size: int) -> None:
        self._complete_bytes -= size
        assert self._complete_bytes >= 0, "more request memory given back than taken"
        if self._waiting:
            self._grant()

    def grow(self, request: ArrivingRequest, size: int) -> bool:
        request.requested = size
        if self._may_grow(request):
            self._waiting.pop(request, None)
            request.waits = False
            return True

        request.waits = True
        self._waiting[request] = None
        return False

    def release_partial(self, request: ArrivingRequest) -> None:
        self._waiting.pop(request, None)
        if request is self._unbounded:
            self._unbounded = None
        else:
            self._partial_bytes -= request.held
        request.held = 0
        request.requested = 0
        request.waits = False

        if self._waiting:
            self._grant()

    def _grant(self) -> None:
        while self._waiting:
            request = next(iter(self._waiting))
            if not self._may_grow(request):
                return
            del self._waiting[request]
            request.waits = False
            if request.granted is not None:
                request.granted()

    def _may_grow(self, request: ArrivingRequest) -> bool:
        more = request.requested - request.held
        if request is not self._unbounded:
            arriving = self._partial_bytes + more
            fits = arriving <= self._budget // 2 and self._complete_bytes + arriving <= self._budget
            if fits or request.from_peer:
                self._partial_bytes = arriving
            elif self._unbounded is None and not self.exhausted:
                self._unbounded = request
                self._partial_bytes -= request.held
            else:
                return False

        request.held = request.requested
        return True


class ResponseMemory:
    """The memory budget for responses: records read for fetches, and data that clients have not read yet.

    Fetches get less as usage grows. Above half the budget, large responses are sent directly from their files, which
    takes no memory, and clients that do not read may be disconnected. When the budget is exhausted, fetches of large
    batches that are not in a file wait for memory in arrival order.
    """

    def __init__(self, budget: int) -> None:
        self.budget = budget
        self.taken = 0
        self._waiting: dict[asyncio.Future[None], int] = {}
        """Pending reservations and their sizes, in arrival order."""

    @property
    def is_idle(self) -> bool:
        """True if no response holds memory, and no fetch waits for it."""
        return not (self.taken or self._waiting)

    @property
    def is_low(self) -> bool:
        return self.taken > self.budget // 2

    @property
    def exhausted(self) -> bool:
        return self.taken >= self.budget or bool(self._waiting)

    @property
    def room(self) -> int:
        """Returns the size limit for one more response, which is half the free memory so that others get a share."""
        return max(self.budget - self.taken, 0) // 2

    @property
    def spare(self) -> int:
        """Returns the bytes that one inter-broker request may reserve without causing memory pressure."""
        return 0 if self._waiting else max(self.budget // 2 - self.taken, 0) // 4

    def take(self, size: int) -> None:
        self.taken += size

    def release(self, size: int) -> None:
        self.taken -= size
        assert self.taken >= 0, "more answer memory given back than taken"
        if self._waiting:
            self._grant()

    async def reserve(self, size: int, seconds: float) -> int:
        """Reserves `size` bytes once they are free, and returns that number, or 0 after a timeout of `seconds`.

        A reservation is capped at half the budget, so that even a larger batch is eventually served.
        """
        size = min(size, self.budget // 2)
        if not self._waiting and self.taken + size <= self.budget:
            self.taken += size
            return size
        if seconds <= 0:
            return 0

        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[waiter] = size
        try:
            await asyncio.wait([waiter], timeout=seconds)
        except asyncio.CancelledError:
            if waiter.done():
                self.release(size)
            raise
        finally:
            self._waiting.pop(waiter, None)
            self._grant()
        return size if waiter.done() else 0

    def _grant(self) -> None:
        while self._waiting:
            waiter, size = next(iter(self._waiting.items()))
            if self.taken + size > self.budget:
                return
            del self._waiting[waiter]
            self.taken += size
            waiter.set_result(None)


class FetchedRecordsMemory:
    """The memory for the records that one fetch has read, until its response is handed to the connection.

    It is released together with this object, because a fetch can end at any point.
    """

    __slots__ = ("_memory", "_reserved", "size")

    def __init__(self, memory: ResponseMemory) -> None:
        self._memory = memory
        self.size = 0
        self._reserved = 0

    async def reserve(self, size: int, seconds: float) -> bool:
        """Waits up to `seconds` for memory for the next records. Returns False if none is available.

        A fetch that already holds records does not wait, because such fetches could deadlock.
        """
        self._reserved = await self._memory.reserve(size, 0.0 if self.size else seconds)
        return self._reserved > 0

    def add(self, size: int) -> None:
        """Charges the records that were read, replacing the reservation."""
        self._memory.taken += size
        self.size += size
        if self._reserved:
            self.end_reservation()

    def end_reservation(self) -> None:
        reserved = self._reserved
        self._reserved = 0
        if reserved:
            self._memory.release(reserved)

    def clear(self) -> None:
        self.end_reservation()
        size = self.size
        self.size = 0
        if size:
            self._memory.release(size)

    def __del__(self) -> None:
        self.clear()


class Progress:
    """Detects a stalled transfer, by timing how long it takes to advance by 10% of its size."""

    __slots__ = ("_size", "since")

    def __init__(self) -> None:
        self.since = math.inf
        self._size = 0

    def observe(self, size: int, now: float) -> None:
        """Records `size`, the received part of a request or the unsent part of the responses."""
        if self.since == math.inf or abs(size - self._size) * 10 >= self._size:
            self.since = now
            self._size = size

    def end(self) -> None:
        self.since = math.inf
        self._size = 0


class UnreadResponses:
    """Accounts for one connection's buffered responses, whose memory is freed only once the client has read them all.

    File regions take no memory. Under memory pressure, the connection is closed if a transfer that holds memory stalls.
    """

    __slots__ = ("_held", "_memory", "_progress", "left", "size")

    def __init__(self, memory: ResponseMemory) -> None:
        self._memory = memory
        self._progress = Progress()
        self.size = 0
        """Total size of the buffered responses, or 0 if the client has read everything."""
        self.left = 0
        """Bytes that the client had not read at the last call of `record_unread`."""
        self._held = 0
        """The part of `size` that is in memory rather than in files."""

    def add(self, answer: list[Buffer]) -> None:
        self.size += sum(map(len, answer))
        held = sum(len(buffer) for buffer in answer if isinstance(buffer, Buffer))
        self._held += held
        self._memory.take(held)

    def all_read(self) -> None:
        self._memory.release(self._held)
        self.size = 0
        self._held = 0
        self._progress.end()

    def record_unread(self, left: int, now: float) -> bool:
        """Records the number of unread bytes. Returns True if it has decreased since the last call."""
        has_read = left < self.left
        self.left = left
        self._progress.observe(left, now)
        return has_read

    def stalled(self, seconds: float, now: float) -> bool:
        """Returns True if memory is low and the client has read almost nothing for the given time."""
        return self._held > 0 and self._memory.is_low and now - self._progress.since > seconds
