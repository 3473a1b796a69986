"""Ending tasks for their owner."""

import asyncio
import gc

import pytest

from sprawl.base.runtime.tasks import cancel_all, shielded


def test_an_owner_without_tasks_needs_no_event_loop() -> None:
    """A simulation closes coroutines after its loop has ended, and their `finally` blocks still run."""
    asyncio.set_event_loop(None)
    with pytest.raises(StopIteration):
        cancel_all([None]).send(None)


@pytest.mark.parametrize("fails", [False, True])
async def test_shielded_work_outlives_its_caller_and_its_failure_is_not_logged(fails):
    loop, reports, release = asyncio.get_running_loop(), [], asyncio.Event()
    loop.set_exception_handler(lambda _, context: reports.append(context))

    async def work():
        await release.wait()
        if fails:
            raise OSError("lookup failed")
        return 7

    task = asyncio.create_task(work())
    shielded(task).cancel()
    staying = shielded(task)
    await asyncio.sleep(0)
    release.set()
    (outcome,) = await asyncio.gather(staying, return_exceptions=True)
    assert isinstance(outcome, OSError) if fails else outcome == 7

    abandoned = asyncio.create_task(work())
    shielded(abandoned).cancel()
    await asyncio.wait([abandoned])
    del abandoned
    gc.collect()
    assert reports == []
