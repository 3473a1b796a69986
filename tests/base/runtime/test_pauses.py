"""Pauses double up to a limit, and end early with an event."""

import asyncio
from random import Random

from sprawl.base.runtime.pauses import backoff_delay, wait_for_event


def test_pauses_double_up_to_the_limit_however_many_failures_there_are() -> None:
    assert [backoff_delay(failures, 0.5, 3.0) for failures in (0, 1, 2, 3, 10_000)] == [0.5, 1.0, 2.0, 3.0, 3.0]


def test_random_pauses_are_at_least_half_as_long() -> None:
    found = [backoff_delay(1, 0.5, 3.0, Random(seed)) for seed in range(100)]
    assert 0.5 <= min(found) < 0.6 < 0.9 < max(found) <= 1.0


async def test_an_event_ends_the_wait() -> None:
    event = asyncio.Event()
    assert not await wait_for_event(event, 0.001)
    asyncio.get_running_loop().call_soon(event.set)
    assert await wait_for_event(event, None)
