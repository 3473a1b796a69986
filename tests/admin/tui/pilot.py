"""The screens under a test's hands: a terminal of 80 by 24, and waiting for what must come."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from textual.pilot import Pilot
from textual.widgets import Static

from sprawl.admin.session import Target
from sprawl.admin.tui.app import AdminApp
from sprawl.admin.tui.screen import ViewScreen
from sprawl.admin.tui.table import Table


class Hands:
    def __init__(self, app: AdminApp, pilot: Pilot[Any]) -> None:
        self.app = app
        self.pilot = pilot

    @property
    def screen(self) -> ViewScreen:
        return self.app.screens_open()[-1]

    @property
    def keys(self) -> list[str]:
        return [row.key for row in self.screen.listing.shown]

    @property
    def said(self) -> str:
        """Returns all lines of the dialog in front."""
        return "\n".join(str(each.content) for each in self.app.screen.query(Static))

    @property
    def told(self) -> str:
        """Returns the notifications so far."""
        return "\n".join(each.message for each in self.app._notifications)

    @property
    def drawn(self) -> list[str]:
        """Returns the lines of the table, as the terminal shows them."""
        table = self.screen.query_one(Table)
        return [table.render_line(y).text.rstrip() for y in range(table.size.height)]

    def text(self, name: str) -> str:
        return str(self.app.screen.query_one(name, Static).content)

    async def press(self, *keys: str) -> None:
        await self.pilot.press(*keys)

    async def type(self, text: str) -> None:
        await self.press(*text)

    async def say(self, command: str) -> None:
        await self.press("colon")
        await self.type(command)
        await self.press("enter")

    async def until(self, condition: Callable[[], object], what: str) -> None:
        for _ in range(600):
            if condition():
                return
            await self.pilot.pause(0.05)
        raise AssertionError(f"{what}; the screen says: {self.text('#status')!r}, rows: {self.keys[:5]}")


@asynccontextmanager
async def screens(servers: str, **options: Any) -> AsyncIterator[Hands]:
    app = AdminApp(Target(tuple(servers.split(",")), 30.0), **options)
    async with app.run_test(size=(80, 24)) as pilot:
        await pilot.pause()
        yield Hands(app, pilot)
