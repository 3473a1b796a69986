"""Requests that wait get their timeout, and answered ones are let go."""

import asyncio
import weakref

from sprawl.handlers.request_timeouts import RequestTimeouts
from tools.simulated_runtime import Simulation


class Request:
    settled = False
    ended_at = None

    def give_up(self):
        assert not self.settled
        self.settled, self.ended_at = True, asyncio.get_running_loop().time()


def test_request_that_is_answered_late_leaves_the_memory_long_before_its_timeout():
    async def scenario():
        request = Request()
        RequestTimeouts().watch(request, 30)
        await asyncio.sleep(1)
        request.settled = True
        kept = weakref.ref(request)
        del request
        await asyncio.sleep(0.1)
        assert kept() is None

    with Simulation(1) as world:
        world.run(scenario(), limit=60)


def test_each_request_ends_at_its_own_time_and_never_early():
    async def scenario():
        timeouts, began = RequestTimeouts(), asyncio.get_running_loop().time()
        requests = {seconds: Request() for seconds in (30, 0, 2.01)}
        for seconds, request in requests.items():
            timeouts.watch(request, seconds)
        await asyncio.sleep(31)
        for seconds, request in requests.items():
            assert seconds <= request.ended_at - began <= seconds + 0.06

    with Simulation(1) as world:
        world.run(scenario(), limit=60)
