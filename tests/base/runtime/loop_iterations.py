"""Measures how a coroutine shares the event loop."""

import asyncio


async def turns_of(work):
    """Returns the result of `work` and how often another task ran meanwhile."""
    count = 0

    async def other():
        nonlocal count
        while True:
            count += 1
            await asyncio.sleep(0)

    task = asyncio.create_task(other())
    try:
        return await work, count
    finally:
        task.cancel()
