"""Produces keyed records for SQL queries."""

from __future__ import annotations

from typing import Any

from tests.server.api.asked import Asked


async def keyed(api: Asked, topic: str, *records: tuple[str | None, Any], **more: Any) -> None:
    body = [{"key": key, "value": value and {"json": value}, **more} for key, value in records]
    assert (await api.ask("POST", f"/v1/topics/{topic}/records", {"records": body}))[0] == 200
