"""An error on one screen does not end the others, also if it comes after the screen was left."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from sprawl.admin.tui.names import view_of
from sprawl.admin.tui.view import Note, ViewContent
from tests.admin.tui.pilot import screens


async def test_response_for_a_closed_view_does_not_replace_the_current_one(
    refused_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with screens(refused_address) as hands:
        view, released, ask = view_of("features"), asyncio.Event(), hands.app.connection.ask

        async def late(work: Any, **options: Any) -> Any:
            if work != view.fetch:
                return await ask(work, **options)
            await released.wait()
            return ViewContent(notes=(Note("too", "late"),))

        monkeypatch.setattr(hands.app.connection, "ask", late)
        hands.app.frame.show(view)
        closed = hands.screen
        await hands.press("escape")
        released.set()
        await hands.until(lambda: closed.content, "the response has arrived")
        await hands.pilot.pause()
        assert "late" not in hands.text


async def test_a_broker_that_answers_otherwise_than_it_should_is_said_to_be_of_another_version(
    refused_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with screens(refused_address) as hands:

        async def ask(work: Any, *, reconnects: bool = False) -> Any:
            return None if reconnects else {}["lag"]

        monkeypatch.setattr(hands.app.connection, "ask", ask)
        hands.app.frame.show(view_of("quorum"))
        await hands.until(lambda: "may run a different version" in hands.screen.problem, "it is said")
