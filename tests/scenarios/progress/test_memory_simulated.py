"""The memory budgets serve requests of every size, and are fully available once clients stop."""

import asyncio
from collections import deque
from dataclasses import replace

import pytest

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import ConnectionState
from sprawl.base.wire.memory import (
    INITIAL_WINDOW,
    MEMORY_WAIT_SECONDS,
    ArrivingRequest,
    FetchedRecordsMemory,
    RequestMemory,
    ResponseMemory,
)
from sprawl.broker.any_node.pieces import PieceReservation, PieceWindows
from sprawl.records.reading.budget import ReadBudget
from sprawl.storage.manager import LogManager
from sprawl_protocol.framing import GROWTH
from sprawl_protocol.records import Record
from tests.scenarios.progress.traffic import check_progress
from tests.storage.conftest import SETTINGS, TOPIC_ID, append, config

BUDGET = 1 << 20
CLIENTS = 12
HOLD_SECONDS = 0.01


def random_size(traffic, client):
    """Client 0 needs more than the whole budget, while the others keep arriving with smaller requests."""
    return 2 * BUDGET if client == 0 else traffic.rng.randint(1, BUDGET // 3)


def test_a_request_of_any_size_gets_request_memory():
    async def story(traffic):
        memory = RequestMemory(BUDGET)

        async def receive(arriving, size):
            granted = asyncio.Event()
            arriving.granted = granted.set
            while arriving.held < size:
                granted.clear()
                if not arriving.grow(min(size, max(GROWTH * arriving.held, BUDGET // 8))):
                    traffic.reached["wait"] += 1
                    await granted.wait()
                await traffic.work(HOLD_SECONDS)

        async def request(client):
            size = random_size(traffic, client)
            arriving = ArrivingRequest(memory, ConnectionState("", ANONYMOUS, "", client))
            try:
                await receive(arriving, size)
                memory.take(size)
            finally:
                arriving.release()

            try:
                assert memory.taken <= 3 * BUDGET, "only one request may exceed the budget"
                await traffic.work(HOLD_SECONDS)
            finally:
                memory.release(size)

        # A request has up to three steps. The bound is the time for all clients' requests in sequence.
        await traffic.run(request, clients=CLIENTS, seconds=1, gap=HOLD_SECONDS, bound=3 * CLIENTS * HOLD_SECONDS)
        assert memory.is_idle

    check_progress(story, seeds=8, reaches=["wait", "error", "cancellation"])


def test_a_fetch_of_any_size_gets_response_memory():
    async def story(traffic):
        memory = ResponseMemory(BUDGET)

        async def fetch(client):
            size = random_size(traffic, client)
            timeout = traffic.rng.choice([0, HOLD_SECONDS]) if client % 4 == 2 else MEMORY_WAIT_SECONDS
            records = FetchedRecordsMemory(memory)
            must_queue = memory.exhausted
            arrival = traffic.now
            try:
                if not await records.reserve(size, timeout):
                    assert timeout < MEMORY_WAIT_SECONDS
                    traffic.record_wait(arrival, "timeout")
                    return

                assert timeout or not must_queue, "a new fetch overtook the queue"
                traffic.record_wait(arrival)
                await traffic.work(HOLD_SECONDS)
                records.add(traffic.rng.randint(0, size))
                await traffic.work(HOLD_SECONDS)
            finally:
                records.clear()

        await traffic.run(fetch, clients=CLIENTS, seconds=0.5, gap=HOLD_SECONDS, bound=2 * CLIENTS * HOLD_SECONDS)
        assert memory.is_idle

    check_progress(story, seeds=4, reaches=["wait", "timeout", "error", "cancellation"])


def test_a_hung_leader_does_not_block_relayed_fetches_from_other_leaders():
    async def story(traffic):
        windows = PieceWindows(ResponseMemory(BUDGET))
        hung = [PieceReservation(windows, leader=9) for _ in range(CLIENTS)]
        reserving = asyncio.gather(*(reservation.reserve(BUDGET, BUDGET // 8) for reservation in hung))

        async def fetch(client):
            batch_size = random_size(traffic, client)
            reservation = PieceReservation(windows, leader=client % 3)
            arrival = traffic.now
            try:
                assert await reservation.reserve(BUDGET, batch_size) >= max(batch_size, INITIAL_WINDOW)
                traffic.record_wait(arrival)
                await traffic.work(HOLD_SECONDS)
            finally:
                reservation.end()

        await traffic.run(fetch, clients=CLIENTS, seconds=0.3, gap=HOLD_SECONDS, bound=2 * CLIENTS * HOLD_SECONDS)

        traffic.reached["timeout"] += (await reserving).count(0)
        for reservation in hung:
            reservation.end()
        assert windows.is_idle
        assert windows.memory.is_idle

    check_progress(story, seeds=4, reaches=["wait", "timeout", "error", "cancellation"])


@pytest.mark.parametrize("durabilities", [["fsync", "disk"], ["memory", "fsync", "disk"], ["memory"]], ids="+".join)
def test_the_hot_tail_keeps_its_budget_beside_an_idle_log(durabilities):
    async def story(traffic):
        manager = LogManager(traffic.world.driver.runtime, "/data", replace(SETTINGS, memory_bytes=BUDGET))
        await manager.start()
        idle, *busy = [
            await manager.open(TOPIC_ID, "orders", index, config(sprawl_durability=durability))
            for index, durability in enumerate(2 * durabilities)
        ]
        append(idle)

        async def produce(_):
            log = traffic.rng.choice(busy)
            append(log, size=traffic.rng.choice([100, 5_000, 100_000]))
            traffic.reached["over budget"] += manager.budget.used > BUDGET
            end = log.log_end_offset
            while log.durable_offset < end:
                await asyncio.sleep(0.001)

        await traffic.run(produce, clients=4, seconds=0.2, gap=HOLD_SECONDS, bound=0.2)
        await asyncio.sleep(0.2)
        assert manager.budget.used <= BUDGET

        await manager.close()
        assert manager.budget.used == 0

    check_progress(story, seeds=1, reaches=["over budget", "cancellation"])


def test_every_response_advances_a_reader_whatever_its_read_budget():
    """A read budget belongs to one response, so it has no queue, and only an empty response could stall a reader."""

    async def story(traffic):
        rng = traffic.rng
        unread = deque(Record(offset, 0, None, bytes(rng.choice([0, 10, 1000]))) for offset in range(100))
        while unread:
            max_bytes = rng.choice([0, 50, 2000])
            budget = ReadBudget(max_bytes, max_records=rng.randint(1, 10))
            response = list(budget.fitting(unread))

            assert response
            assert response == [unread.popleft() for _ in response]
            assert budget.bytes <= max_bytes or len(response) == 1
            traffic.reached["oversized record"] += budget.bytes > max_bytes

    check_progress(story, seeds=4, reaches=["oversized record"])
