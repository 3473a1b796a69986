"""Drives a flow control with random clients on virtual time.

`PROGRESS_SEEDS=200 pytest --timeout 0 tests/scenarios/progress` tries more seeds. A failure reports its seed.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Coroutine

from sprawl_protocol.errors import ApiError, ErrorCode
from tools.simulated_runtime import Simulation

_SHORTEST_WAIT = 0.0005
"""Event loop iterations take virtual time too, so a shorter delay does not prove that a request was queued."""


class InjectedError(ApiError):
    def __init__(self) -> None:
        super().__init__(ErrorCode.KAFKA_STORAGE_ERROR, "injected by the test")


class RandomTraffic:
    """Clients with odd numbers time out and disconnect. The others never do, so that starvation cannot hide."""

    def __init__(self, world: Simulation, reached: Counter[str]) -> None:
        self.world = world
        self.rng = random.Random(world.seed)
        self.reached = reached
        self._cancellable: dict[int, asyncio.Task[None]] = {}

    @property
    def now(self) -> float:
        return self.world.now

    async def run(
        self, request: Callable[[int], Awaitable[None]], *, clients: int, seconds: float, gap: float, bound: float
    ) -> None:
        """Calls `request` with each client's number for `seconds`, and fails if a call takes longer than `bound`.

        A client pauses for up to `gap` between its requests.
        """
        end = self.now + seconds

        async def attempt(client: int) -> None:
            try:
                await request(client)
            except InjectedError:
                self.reached["error"] += 1
            self._maybe_disconnect()  # just after a release, when the next holder has not resumed yet

        async def send_requests(client: int) -> None:
            while self.now < end:
                await asyncio.sleep(self.rng.choice([0, self.rng.uniform(0, gap)]))
                task = asyncio.create_task(attempt(client))
                if client % 2:
                    self._cancellable[client] = task
                    asyncio.get_running_loop().call_later(bound * self.rng.random() ** 4, task.cancel)

                await asyncio.wait([task], timeout=bound)
                assert task.done(), f"client {client} got no response within {bound:g} s"
                if client % 2 and task.cancelled():
                    self.reached["cancellation"] += 1
                else:
                    task.result()

        await asyncio.gather(*(send_requests(client) for client in range(clients)))

    async def work(self, max_seconds: float) -> None:
        """Completes immediately or within `max_seconds`, and sometimes raises `InjectedError`."""
        if self.rng.random() < 0.8:
            await asyncio.sleep(self.rng.uniform(0, max_seconds))

        self._maybe_disconnect()  # just before a release, which then finds a canceled waiter
        if self.rng.random() < 0.1:
            raise InjectedError

    def record_wait(self, since: float, path: str = "wait") -> None:
        self.reached[path] += self.now - since > _SHORTEST_WAIT

    def _maybe_disconnect(self) -> None:
        if self._cancellable and self.rng.random() < 0.1:
            self.rng.choice(list(self._cancellable.values())).cancel()


def check_progress(
    story: Callable[[RandomTraffic], Coroutine[None, None, None]], *, seeds: int, reaches: Collection[str]
) -> None:
    """Runs the story once per seed. The runs together must have counted each path of `reaches`."""
    reached: Counter[str] = Counter()
    for seed in range(int(os.environ.get("PROGRESS_SEEDS", seeds))):
        with Simulation(seed) as world:
            world.run(story(RandomTraffic(world, reached)))

    missed = [path for path in reaches if not reached[path]]
    assert not missed, f"no seed reached {missed}"
