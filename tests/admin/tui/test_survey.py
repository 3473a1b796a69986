"""Data for several screens is requested once, and a screen shows what it has without waiting for the rest."""

from __future__ import annotations

import asyncio
from typing import cast
from unittest.mock import AsyncMock

import pytest

from sprawl.admin.session import Session
from sprawl.admin.tui import survey
from sprawl.admin.tui.survey import CachedQuery
from sprawl.operations.errors import DENIED, ClusterRefusedError
from tests.broker.groups.fakes import on_virtual_time

FIRST, SECOND = cast("Session", object()), cast("Session", object())


class Question:
    """Answered when the test says so."""

    def __init__(self) -> None:
        self.asked: list[asyncio.Future[str]] = []

    async def __call__(self, session: Session) -> str:
        self.asked.append(asyncio.get_running_loop().create_future())
        return await self.asked[-1]

    async def until_asked(self, times: int) -> None:
        async with asyncio.timeout(30):
            while len(self.asked) < times:
                await asyncio.sleep(0)


@on_virtual_time
async def test_concurrent_cache_reads_share_one_request() -> None:
    question = Question()
    kept = CachedQuery(question)
    several = [asyncio.create_task(kept.get(FIRST)) for _ in range(3)]
    await question.until_asked(1)
    question.asked[0].set_result("here")
    assert await asyncio.gather(*several) == ["here"] * 3
    assert await kept.get(FIRST) == "here"
    assert len(question.asked) == 1, "what is young is not asked again"


@on_virtual_time
async def test_slow_refresh_shows_previous_response_until_it_finishes() -> None:
    question = Question()
    kept = CachedQuery(question, interval=0.0)
    first = asyncio.create_task(kept.get(FIRST))
    await question.until_asked(1)
    question.asked[0].set_result("old")
    assert await first == "old"
    kept.expire()
    assert await kept.get(FIRST) == "old"
    assert await kept.get(FIRST) == "old"
    assert len(question.asked) == 2, "one question at a time"
    question.asked[1].set_result("new")
    assert await kept.get(FIRST) == "new"


async def test_slow_refresh_is_repeated_only_after_its_response_was_shown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(survey, "WAIT_LIMIT_SECONDS", -1.0)  # every answer takes longer
    monkeypatch.setattr(survey, "DRAWN", 0.0)
    question = Question()
    kept = CachedQuery(question, interval=0.0)
    first = asyncio.create_task(kept.get(FIRST))
    await question.until_asked(1)
    question.asked[0].set_result("old")
    assert await first == "old"
    async with asyncio.timeout(30):
        while not kept.is_refreshing:
            before = len(question.asked)
            assert await kept.get(FIRST) == "old"
            assert len(question.asked) == before, "the screen waits for no new question"
            await asyncio.sleep(0)
    await question.until_asked(2)
    question.asked[1].set_result("new")
    async with asyncio.timeout(30):
        while await kept.get(FIRST) != "new":
            await asyncio.sleep(0)


@on_virtual_time
async def test_failed_request_reaches_all_waiting_readers_and_is_not_cached() -> None:
    question = Question()
    kept = CachedQuery(question, interval=0.0)
    several = [asyncio.create_task(kept.get(FIRST)) for _ in range(2)]
    await question.until_asked(1)
    question.asked[0].set_exception(ClusterRefusedError("not now"))
    for problem in await asyncio.gather(*several, return_exceptions=True):
        assert isinstance(problem, ClusterRefusedError)
    again = asyncio.create_task(kept.get(FIRST))
    await question.until_asked(2)
    question.asked[1].set_result("now")
    assert await again == "now"


async def test_error_of_lost_connection_does_not_affect_next_connection() -> None:
    question = Question()
    kept = CachedQuery(question)
    lost = asyncio.create_task(kept.get(FIRST))
    await question.until_asked(1)
    found = asyncio.create_task(kept.get(SECOND))
    await question.until_asked(2)
    question.asked[0].set_exception(ClusterRefusedError("gone"))
    question.asked[1].set_result("found")
    assert await found == "found"
    with pytest.raises(ClusterRefusedError):
        await lost


@on_virtual_time
async def test_old_response_is_not_served_as_fresh_while_a_failed_request_is_retried() -> None:
    fetch = AsyncMock(side_effect=["old", ClusterRefusedError("timed out")])
    query = CachedQuery(fetch, interval=0.0)
    assert await query.get(FIRST) == "old"
    assert await query.peek(FIRST) is None
    fetch.side_effect = Question().__call__  # the retry hangs
    with pytest.raises(ClusterRefusedError, match="timed out"):
        await query.get(FIRST)


@on_virtual_time
async def test_outdated_response_is_not_served_while_it_is_refreshed() -> None:
    fetch = AsyncMock(return_value="old")
    query = CachedQuery(fetch, interval=10)
    assert await query.get(FIRST) == "old"
    await asyncio.sleep(35)
    question = Question()
    fetch.side_effect = question.__call__
    reader = asyncio.create_task(query.get(FIRST))
    assert await query.peek(FIRST) is None
    question.asked[0].set_result("new")
    assert await reader == "new"


@on_virtual_time
async def test_denied_request_is_repeated_only_once_a_minute() -> None:
    fetch = AsyncMock(side_effect=ClusterRefusedError("denied", DENIED))
    query = CachedQuery(fetch)
    for _ in range(90):
        assert await query.peek(FIRST) is None
        await asyncio.sleep(1)
    assert fetch.await_count == 2
