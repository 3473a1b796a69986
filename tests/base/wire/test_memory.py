"""Request and response memory stays bounded and never deadlocks."""

from __future__ import annotations

import asyncio
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import ConnectionState
from sprawl.base.wire.memory import ArrivingRequest, FetchedRecordsMemory, RequestMemory, ResponseMemory
from sprawl_protocol.framing import GROWTH


class Sender:
    """A client that sends one request, each piece as large as the memory it was given."""

    def __init__(self, memory: RequestMemory, size: int) -> None:
        connection = ConnectionState("", ANONYMOUS, "", 0)
        self.memory = memory
        self.size = size
        self.arriving = ArrivingRequest(memory, connection)

    def send(self) -> bool:
        """True once the request has arrived whole."""
        if self.arriving.held < self.size:
            self.arriving.grow(min(self.size, GROWTH * max(self.arriving.held, 1)))
            return False
        self.memory.take(self.size)
        self.arriving.release()
        return True


@given(st.lists(st.integers(1, 5000), min_size=1, max_size=40), st.integers(1, 6000), st.randoms(use_true_random=False))
def test_request_memory_never_deadlocks_and_overshoots_by_at_most_one_request(
    sizes: list[int], budget: int, rng: random.Random
) -> None:
    memory = RequestMemory(budget)
    sending = [Sender(memory, size) for size in sizes]
    whole: list[int] = []
    while sending or whole:
        able = [each for each in sending if not each.arriving.waits]
        assert able or whole, "all wait for each other"
        if whole and (not able or rng.random() < 0.3):
            memory.release(whole.pop(rng.randrange(len(whole))))
        else:
            sender = rng.choice(able)
            if sender.send():
                sending.remove(sender)
                whole.append(sender.size)
        assert memory.taken <= budget + max(sizes)
    assert memory.taken == 0
    assert not memory.contended


def test_released_request_memory_is_granted_to_the_next_waiting_connection() -> None:
    memory = RequestMemory(100)
    first, second, third = (Sender(memory, 1000) for _ in range(3))
    granted: list[Sender] = []
    third.arriving.granted = lambda: granted.append(third)
    assert first.arriving.grow(1000)
    assert not second.arriving.grow(1000)
    assert not third.arriving.grow(1000)
    second.arriving.release()
    assert granted == []
    first.arriving.release()
    assert granted == [third]


def test_response_size_limit_shrinks_as_response_memory_fills() -> None:
    memory = ResponseMemory(1000)
    assert memory.room == 500
    first, second = FetchedRecordsMemory(memory), FetchedRecordsMemory(memory)
    first.add(500)
    assert memory.room == 250
    assert not memory.is_low
    second.add(700)  # one batch is always given
    assert memory.room == 0
    assert memory.is_low
    first.clear()
    second.clear()
    assert memory.taken == 0


async def test_records_are_granted_memory_in_the_order_of_their_requests() -> None:
    memory = ResponseMemory(1000)
    first, second, third = (FetchedRecordsMemory(memory) for _ in range(3))
    assert await first.reserve(400, 0)
    first.add(900)
    assert memory.taken == 900, "records take the place of their reservation"
    waiting = [asyncio.ensure_future(each.reserve(5000, 10)) for each in (second, third)]
    await asyncio.sleep(0)
    assert memory.exhausted
    first.clear()
    assert await waiting[0]
    assert await waiting[1], "half of the budget is enough for any batch"
    second.clear()
    third.clear()
    assert (memory.taken, memory.exhausted) == (0, False)


async def test_cancelled_fetch_releases_its_memory_reservation() -> None:
    memory = ResponseMemory(1000)
    memory.take(1000)
    gone, late, last = (FetchedRecordsMemory(memory) for _ in range(3))
    cancelled = asyncio.ensure_future(gone.reserve(500, 10))
    assert not await late.reserve(500, 0.001)
    waiting = asyncio.ensure_future(last.reserve(500, 10))
    await asyncio.sleep(0)
    memory.release(500)
    cancelled.cancel()
    with pytest.raises(asyncio.CancelledError):
        await cancelled
    assert await waiting
    assert memory.taken == 1000


async def test_a_fetch_that_holds_records_does_not_wait_for_memory() -> None:
    memory = ResponseMemory(100)
    first, second = FetchedRecordsMemory(memory), FetchedRecordsMemory(memory)
    first.add(50)
    second.add(50)
    reserving = asyncio.create_task(first.reserve(10, 3600))
    await asyncio.sleep(0)
    assert reserving.done()
    assert not reserving.result()
