"""Drives the real TUI application in a test: presses keys, reads the screen, and waits for conditions."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from textual.pilot import Pilot

from sprawl.admin.session import Target, connected
from sprawl.admin.tui.app import AdminApp
from sprawl.admin.tui.cells import text_of
from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.pane import LiveView
from sprawl.admin.tui.view import ClusterAccess


class Hands:
    def __init__(self, app: AdminApp, pilot: Pilot[Any]) -> None:
        self.app = app
        self.pilot = pilot

    @property
    def screen(self) -> LiveView:
        """The main view of the current page."""
        return self.app.frame.page.main

    @property
    def keys(self) -> list[str]:
        return [row.key for row in self.screen.listing.shown]

    @property
    def lines(self) -> list[str]:
        """The lines that the terminal shows."""
        return [strip.text for strip in self.app.screen._compositor.render_strips()]

    @property
    def text(self) -> str:
        return "\n".join(self.lines)

    @property
    def notifications(self) -> str:
        return "\n".join(notification.message for notification in self.app._notifications)

    async def press(self, *keys: str) -> None:
        await self.pilot.press(*keys)

    async def type(self, text: str) -> None:
        await self.press(*text)

    async def say(self, command: str) -> None:
        await self.press("colon", *command, "enter")

    async def shows(self, *texts: str) -> None:
        await self.until(lambda: all(text in self.text for text in texts), f"the screen shows {texts}")

    async def until(self, condition: Callable[[], object], what: str) -> None:
        for _ in range(600):
            if condition():
                return
            await self.pilot.pause(0.1)
        raise AssertionError(f"expected: {what}\n{self.text}")


def texts(row: Row) -> list[str]:
    return [text_of(cell) for cell in row.cells]


@asynccontextmanager
async def screens(servers: str | Target, size: tuple[int, int] = (80, 24), **options: Any) -> AsyncIterator[Hands]:
    app = AdminApp(Target(tuple(servers.split(",")), 30.0) if isinstance(servers, str) else servers, **options)
    async with app.run_test(size=size) as pilot:
        await pilot.pause()
        yield Hands(app, pilot)


@asynccontextmanager
async def cluster_access(address: str) -> AsyncIterator[ClusterAccess]:
    """Connects views to a cluster without a screen."""
    session = await connected(Target((address,), 30.0))
    try:
        yield ClusterAccess(session)
    finally:
        await session.close()
