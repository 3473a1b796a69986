"""Events are listed once, although a node writes them again if the first write was in doubt."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator
from typing import Any

import pytest

from sprawl.operations.cluster import events
from sprawl_protocol.records import Record

AGAIN = {"id": "a", "time": 1, "kind": "moved", "subject": "t"}


class StoredEvents:
    """The reader of a topic with repeated events, and with records of other kinds."""

    def __init__(self, *_: Any, **__: Any) -> None: ...

    async def records(self, *, follow: bool) -> AsyncGenerator[tuple[Any, Record]]:
        for each in (AGAIN, AGAIN, {**AGAIN, "id": ["b"]}, {"time": 2}, {"time": 3}, "no event"):
            yield ("t", 0), Record(0, 0, None, json.dumps(each).encode())


async def test_repeated_events_are_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    async def place(*_: Any) -> Any:
        return {("t", 0): 0}

    monkeypatch.setattr(events, "Reader", StoredEvents)
    monkeypatch.setattr(events, "_place", place)
    found = events.read_events(None, last=9, follow=False, kinds=())  # type: ignore[arg-type]
    assert [record.event.id async for record in found] == ["a", None, None]
