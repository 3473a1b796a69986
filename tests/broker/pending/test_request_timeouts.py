"""Pending requests time out at their deadline, and completed requests are released."""

import asyncio
import weakref

import pytest

from sprawl.broker.pending.request_timeouts import RequestTimeouts
from tools.simulated_runtime import Simulation


class Request:
    ended_at = None

    def give_up(self):
        assert self.ended_at is None
        self.ended_at = asyncio.get_running_loop().time()


def run(scenario):
    with Simulation(1) as world:
        world.run(scenario(), limit=100)


def test_cancelled_timeout_releases_its_request():
    async def scenario():
        request = Request()
        timeout = RequestTimeouts().start(30, request.give_up)
        kept = weakref.ref(request)
        del request
        timeout.cancel()
        assert kept() is None

    run(scenario)


def test_each_request_times_out_at_its_own_deadline():
    async def scenario():
        timeouts, deadlines = RequestTimeouts(), {}
        for _ in range(3):
            for seconds in (30, 0, -1, 0.5, 2.01):
                request = Request()
                timeouts.start(seconds, request.give_up)
                deadlines[request] = asyncio.get_running_loop().time() + max(seconds, 0)
            await asyncio.sleep(0.3)
        await asyncio.sleep(31)
        for request, deadline in deadlines.items():
            assert request.ended_at == pytest.approx(deadline, abs=0.001, rel=0)

    run(scenario)


def test_cancelled_timeout_does_not_end_or_delay_the_others():
    async def scenario():
        timeouts, answered, waiting = RequestTimeouts(), Request(), Request()
        timeout = timeouts.start(0.5, answered.give_up)
        await asyncio.sleep(0.2)
        timeouts.start(0.5, waiting.give_up)
        deadline = asyncio.get_running_loop().time() + 0.5
        timeout.cancel()
        await asyncio.sleep(2)
        assert answered.ended_at is None
        assert waiting.ended_at == pytest.approx(deadline, abs=0.001, rel=0)

    run(scenario)


def test_timeout_cancelled_in_its_expiry_iteration_does_not_fire():
    async def scenario():
        timeouts, request = RequestTimeouts(), Request()
        timeouts.start(0.5, lambda: timeout.cancel())
        timeout = timeouts.start(0.5, request.give_up)
        await asyncio.sleep(1)
        assert request.ended_at is None

    run(scenario)


def test_cancelled_timeouts_leave_no_queues():
    async def scenario():
        timeouts = RequestTimeouts()
        for seconds in range(1000, 2000):
            timeouts.start(seconds, Request().give_up).cancel()
        await asyncio.sleep(1.1)
        assert not timeouts._queues

    run(scenario)
