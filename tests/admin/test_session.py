"""Commands retry temporary errors, as long as no change can be applied twice."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from sprawl.admin import session as sessions
from sprawl.admin.session import Session, Target
from sprawl.base.wire.client import ConnectionLostError, NotConnectedError, UnsupportedError
from sprawl.operations import retries
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.retries import refusal_of
from sprawl_protocol.errors import ErrorCode

LOADING = ClusterRefusedError.of("group g", ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, None)
THERE = ClusterRefusedError.of("orders", ErrorCode.TOPIC_ALREADY_EXISTS, None)


@pytest.fixture(autouse=True)
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retries, "_AGAIN_AFTER", 0)


def tries(problem: Exception, timeout: float = 60.0, **how: Any) -> int:
    """Returns the number of tries for a command that would fail three times."""
    done = 0

    async def work() -> None:
        nonlocal done
        done += 1
        if done <= 3:
            raise problem

    asked = Session(None, Target((), timeout), None)  # type: ignore[arg-type]
    try:
        asyncio.run(asked.with_retries(work, **how))
    except ClusterRefusedError as last:
        assert last is problem
    return done


def test_a_coordinator_that_still_loads_is_asked_again() -> None:
    assert tries(LOADING) == 4
    assert tries(ClusterRefusedError.of_several([LOADING, LOADING], 2)) == 4


def test_permanent_error_is_not_retried() -> None:
    assert tries(THERE) == 1
    assert tries(refusal_of(UnsupportedError("no such request"))) == 1
    assert tries(ClusterRefusedError.of_several([LOADING, THERE], 2)) == 1


def test_partly_completed_request_is_not_retried() -> None:
    assert tries(ClusterRefusedError.of_several([LOADING], 2)) == 1


def test_request_with_lost_response_is_retried_only_if_read_only() -> None:
    assert tries(refusal_of(NotConnectedError("refused"))) == 4
    assert tries(refusal_of(ConnectionLostError("closed"))) == 1
    assert tries(refusal_of(ConnectionLostError("closed")), only_reads=True) == 4


def test_the_timeout_ends_it() -> None:
    assert tries(LOADING, timeout=-1.0) == 1


async def test_tunnels_to_an_offline_broker_back_off_and_recover(monkeypatch) -> None:
    connect = AsyncMock()
    open_tunnel = AsyncMock(side_effect=ConnectionLostError("closed"))
    monkeypatch.setattr(sessions, "_connect", connect)
    monkeypatch.setattr(sessions, "open_tunnel", open_tunnel)
    runtime = Mock()
    session = sessions.Session(Mock(), sessions.Target((), 10.0), runtime)

    for attempt in range(300):
        runtime.clock.monotonic.return_value = attempt / 5
        with pytest.raises((ConnectionLostError, NotConnectedError)):
            await session._tunnel(2, ("127.0.0.1", 1), is_own=False)
    assert connect.call_count <= 15

    open_tunnel.side_effect = None
    runtime.clock.monotonic.return_value = 70
    assert await session._tunnel(2, ("127.0.0.1", 1), is_own=False) is connect.return_value
