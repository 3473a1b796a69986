"""Ending tasks for their owner."""

import asyncio

import pytest

from sprawl.base.runtime.tasks import cancel_all


def test_an_owner_without_tasks_needs_no_event_loop() -> None:
    """A simulation closes coroutines after its loop has ended, and their `finally` blocks still run."""
    asyncio.set_event_loop(None)
    with pytest.raises(StopIteration):
        cancel_all([None]).send(None)
