"""The node's memory for requests that arrive or wait for their answers, and for answers that wait for their clients.

Plain bookkeeping: connections report sizes, and are told whether they may go on. Beyond all budgets, a connection may
hold one read of `SCRATCH_BYTES`, so that small requests (heartbeats, commits, most fetches) always come in.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from sprawl.base.wire.dispatch import RequestContext
from sprawl_protocol.primitives import Buffer

MEMORY_SECONDS: Final = 10.0
"""Time for which a fetch waits for memory, whatever its `max_wait_ms`. After an empty answer, the client would ask
again at once. Clients give up after 30 s."""
INITIAL_WINDOW: Final = 48 * 1024
"""Bytes that a node may ask of a leader for one consumer without a reservation (`broker/any_node/pieces.py`)."""


class ArrivingRequest:
    """The memory that one connection holds for a request of which a part is still to come."""

    __slots__ = ("_connection", "_memory", "granted", "held", "waits", "wanted")

    def __init__(self, memory: RequestMemory, connection: RequestContext) -> None:
        self._memory = memory
        self._connection = connection
        self.held = 0
        self.wanted = 0
        self.waits = False
        """True while the request waits for memory."""
        self.granted: Callable[[], None] | None = None
        """Called once a request that had to wait has the memory that it wants."""

    @property
    def from_peer(self) -> bool:
        return self._connection.peer is not None

    def grow(self, size: int) -> bool:
        """Returns True if the request may hold `size` bytes now. Otherwise it waits, and `granted` is called later."""
        return self._memory.grow(self, size)

    def release(self) -> None:
        """The request has arrived whole, and was taken as such, or its connection is gone."""
        self._memory.release(self)


class RequestMemory:
    """The budget for requests (Kafka's `queued.max.request.bytes`).

    A whole request is taken when it arrives and given back with its answer. Over budget, connections that have
    requests under way pause reading until those are answered.

    A request that arrives in pieces asks for memory as it grows. All arriving ones together may hold half the budget.
    Those beyond wait in the order in which they came, except one: it may hold any amount, which counts once it has
    arrived, so that a large request always finishes. The next one follows once the others are within the budget.

    Requests of other nodes count, but never wait: nodes that wait for each other's memory would deadlock.
    """

    def __init__(self, budget: int, allocate: Callable[[int], bytearray] = bytearray) -> None:
        """`allocate` returns memory for at least so many bytes of a request."""
        self.allocate = allocate
        self._budget = budget
        self._whole = 0
        self._arriving = 0
        """Held by arriving requests, without `_unbounded`."""
        self._unbounded: ArrivingRequest | None = None
        self._waiting: dict[ArrivingRequest, None] = {}
        """Waiting requests in the order of their arrival."""

    @property
    def taken(self) -> int:
        return self._whole + self._arriving + (self._unbounded.held if self._unbounded is not None else 0)

    @property
    def exhausted(self) -> bool:
        return self._whole + self._arriving > self._budget

    @property
    def contended(self) -> bool:
        """True if requests wait for memory that others hold."""
        return bool(self._waiting)

    def take(self, size: int) -> None:
        self._whole += size

    def give_back(self, size: int) -> None:
        self._whole -= size
        assert self._whole >= 0, "more request memory given back than taken"
        if self._waiting:
            self._grant()

    def grow(self, request: ArrivingRequest, size: int) -> bool:
        request.wanted = size
        if self._may_grow(request):
            self._waiting.pop(request, None)
            request.waits = False
            return True
        request.waits = True
        self._waiting[request] = None
        return False

    def release(self, request: ArrivingRequest) -> None:
        self._waiting.pop(request, None)
        if request is self._unbounded:
            self._unbounded = None
        else:
            self._arriving -= request.held
        request.held = request.wanted = 0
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
        more = request.wanted - request.held
        if request is not self._unbounded:
            arriving = self._arriving + more
            fits = arriving <= self._budget // 2 and self._whole + arriving <= self._budget
            if fits or request.from_peer:
                self._arriving = arriving
            elif self._unbounded is None and not self.exhausted:
                self._unbounded = request
                self._arriving -= request.held
            else:
                return False
        request.held = request.wanted
        return True


class AnswerMemory:
    """The budget for answers: records read for fetches, and what clients have not taken off the connection yet.

    Fetches get less the more of it is in use. Once half of it is in use, large answers are sent from the files of their
    records, which takes no memory, and clients that do not read their answers may be cut. Once all of it is in use,
    fetches of large batches that are in no file wait for memory, in the order in which they came.
    """

    def __init__(self, budget: int) -> None:
        self.budget = budget
        self.taken = 0
        self._waiting: dict[asyncio.Future[None], int] = {}
        """Sizes for which fetches wait, in the order of their arrival."""

    @property
    def short(self) -> bool:
        return self.taken > self.budget // 2

    @property
    def exhausted(self) -> bool:
        return self.taken >= self.budget or bool(self._waiting)

    @property
    def room(self) -> int:
        """Returns the bytes that one more response may have: half of the rest, so that others get some too."""
        return max(self.budget - self.taken, 0) // 2

    @property
    def spare(self) -> int:
        """Returns the bytes that one request to another node may reserve. Such bytes never make the memory short."""
        return 0 if self._waiting else max(self.budget // 2 - self.taken, 0) // 4

    def take(self, size: int) -> None:
        self.taken += size

    def give_back(self, size: int) -> None:
        self.taken -= size
        assert self.taken >= 0, "more answer memory given back than taken"
        if self._waiting:
            self._grant()

    async def reserve(self, size: int, seconds: float) -> int:
        """Takes `size` bytes once they are free, and returns their number; 0 if they are not within `seconds`.

        A batch of more than half the budget reserves so much only, because it must have its turn, too."""
        size = min(size, self.budget // 2)
        if not self._waiting and self.taken + size <= self.budget:
            self.taken += size
            return size
        if seconds <= 0:
            return 0
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[turn] = size
        try:
            await asyncio.wait([turn], timeout=seconds)
        except asyncio.CancelledError:
            if turn.done():
                self.give_back(size)
            raise
        finally:
            self._waiting.pop(turn, None)
            self._grant()
        return size if turn.done() else 0

    def _grant(self) -> None:
        while self._waiting:
            turn, size = next(iter(self._waiting.items()))
            if self.taken + size > self.budget:
                return
            del self._waiting[turn]
            self.taken += size
            turn.set_result(None)


class AnswerRecords:
    """The memory of the records that one fetch has read, until its answer is handed to the connection.

    It is given back with this object, because a fetch may end at any point."""

    __slots__ = ("_memory", "_reserved", "size")

    def __init__(self, memory: AnswerMemory) -> None:
        self._memory = memory
        self.size = 0
        self._reserved = 0

    async def reserve(self, size: int, seconds: float) -> bool:
        """Waits for memory for the next records, at most for `seconds`. Returns False if there is none.

        A fetch that holds records does not wait, because such fetches would wait for each other."""
        self._reserved = await self._memory.reserve(size, 0.0 if self.size else seconds)
        return self._reserved > 0

    def add(self, size: int) -> None:
        """Counts records that were read. They take the place of the reservation."""
        self._memory.taken += size
        self.size += size
        if self._reserved:
            self.end_reservation()

    def end_reservation(self) -> None:
        reserved, self._reserved = self._reserved, 0
        if reserved:
            self._memory.give_back(reserved)

    def clear(self) -> None:
        self.end_reservation()
        size, self.size = self.size, 0
        if size:
            self._memory.give_back(size)

    def __del__(self) -> None:
        self.clear()


class Progress:
    """Measures for how long a transfer has advanced by less than a tenth of its size."""

    __slots__ = ("_size", "since")

    def __init__(self) -> None:
        self.since = math.inf
        self._size = 0

    def note(self, size: int, now: float) -> None:
        """`size`: the received part of a request, or the unsent part of answers."""
        if self.since == math.inf or abs(size - self._size) * 10 >= self._size:
            self.since, self._size = now, size

    def end(self) -> None:
        self.since, self._size = math.inf, 0


class UnreadAnswers:
    """Holds memory for all answers until the client has read the last one, because none of it is free before that.

    Parts of files take none. While memory is short, the connection closes if a transfer that holds some stands still
    for too long.
    """

    __slots__ = ("_held", "_memory", "_progress", "left", "size")

    def __init__(self, memory: AnswerMemory) -> None:
        self._memory = memory
        self._progress = Progress()
        self.size = 0
        """Bytes of the answers; 0 if the client has read everything."""
        self.left = 0
        """Bytes that the client had not read at the last call of `note_left`."""
        self._held = 0
        """Bytes in memory."""

    def add(self, answer: list[Buffer]) -> None:
        self.size += sum(map(len, answer))
        held = sum(len(each) for each in answer if isinstance(each, Buffer))
        self._held += held
        self._memory.take(held)

    def all_read(self) -> None:
        self._memory.give_back(self._held)
        self.size = self._held = 0
        self._progress.end()

    def note_left(self, left: int, now: float) -> bool:
        """Returns True if the client has read some bytes since the last call."""
        reads, self.left = left < self.left, left
        self._progress.note(left, now)
        return reads

    def stalled(self, seconds: float, now: float) -> bool:
        """Returns True if memory is short and the client has read next to nothing for so long."""
        return self._held > 0 and self._memory.short and now - self._progress.since > seconds
