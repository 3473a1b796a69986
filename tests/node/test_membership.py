"""A node gossips as soon as its UDP port is free."""

from __future__ import annotations

import errno
import logging
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.node.membership import Membership
from tests.broker.groups.fakes import on_virtual_time


@on_virtual_time
async def test_a_taken_udp_port_is_tried_again(caplog: pytest.LogCaptureFixture) -> None:
    ignore: Any = lambda *_: None  # noqa: E731
    quorum = SimpleNamespace(image=SimpleNamespace(brokers={}), subscribe=ignore, on_leadership=ignore)
    parts: list[Any] = [None, SimpleNamespace(node_id=1), "", b"", ("127.0.0.1", 9092), [], quorum]
    controller: Any = SimpleNamespace(brokers=SimpleNamespace(on_hang_up=ignore))
    membership = Membership(*parts, controller, ignore, ignore)
    attempts = [OSError(errno.EADDRINUSE, "in use"), OSError(errno.EADDRINUSE, "in use"), "gossip"]

    async def start() -> Any:
        attempt = attempts.pop(0)
        if isinstance(attempt, OSError):
            raise attempt
        return attempt

    membership._start_gossip = start  # type: ignore[method-assign]
    with caplog.at_level(logging.INFO):
        assert await membership._begun() == "gossip"  # type: ignore[comparison-overlap]
    assert [each.levelname for each in caplog.records] == ["WARNING", "INFO"]
