"""An idle metadata fetch completes on a timer and leaves no waiter behind."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

import pytest

from sprawl.base.wire.dispatch import response_of
from sprawl.cluster.raft.idle_fetch import IdleFetch
from sprawl_protocol.messages import FetchResponse

LONG = 60.0
Waiting = dict[Callable[[], None], None]


async def _news() -> FetchResponse:
    return FetchResponse(session_id=2)


def begin(waiting: Waiting, seconds: float) -> IdleFetch:
    return IdleFetch(waiting, seconds, partial(FetchResponse, session_id=1), _news)


@pytest.mark.parametrize(("seconds", "news", "session_id"), [(0.0, False, 1), (LONG, True, 2)], ids=["none", "news"])
async def test_metadata_fetch_completes_on_timeout_or_new_records(seconds: float, news: bool, session_id: int) -> None:
    waiting: Waiting = {}
    answering = asyncio.ensure_future(response_of(begin(waiting, seconds)))
    await asyncio.sleep(0)
    if news:
        for wake in list(waiting):
            wake()
    assert await asyncio.wait_for(answering, LONG) == FetchResponse(session_id=session_id)
    assert not waiting


async def test_a_fetch_ends_with_its_connection() -> None:
    waiting: Waiting = {}
    fetch = begin(waiting, LONG)
    assert len(waiting) == 1
    fetch.cancel()
    assert fetch.settled
    assert not waiting
