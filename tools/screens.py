"""Pictures of the screens of `sprawl-admin`, for the docs: each screen, once it has something to show, as SVG.

    python -m tools.screens --bootstrap-server 127.0.0.1:9092 docs/screens

takes them from a cluster that runs and does something. Looks only; changes nothing there.
"""

from __future__ import annotations

import argparse
import asyncio
import re
from pathlib import Path

from textual.widgets import Static

from sprawl.admin.session import Target
from sprawl.admin.tui.app import AdminApp
from sprawl.admin.tui.dialogs import Agree

SIZE = (96, 26)
WATCHED = 60.0
"""Seconds that the pulse is left to collect some history."""
SCREENS = {
    "group": "group {group}",
    "rebalances": "rebalances {group}",
    "segments": "segments {topic}",
    "messages": "messages {topic}",
    "doctor": "doctor",
}


def main() -> None:
    arguments = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    arguments.add_argument("--bootstrap-server", "-b", required=True)
    arguments.add_argument("--topic", default="orders")
    arguments.add_argument("--group", default="billing")
    arguments.add_argument("--idle-group", default="audit", help="a group without members, for the plan of a seek")
    arguments.add_argument("into", type=Path)
    given = arguments.parse_args()
    given.into.mkdir(parents=True, exist_ok=True)
    asyncio.run(take(given))


async def take(given: argparse.Namespace) -> None:
    app = AdminApp(Target((given.bootstrap_server,), 30.0), where="demo", readonly=False)
    async with app.run_test(size=SIZE) as pilot:
        await pilot.pause(WATCHED)
        while "all in sync" not in str(app.screen.query_one("#notes", Static).content):
            await pilot.pause(0.5)
        save(app, given.into / "pulse.svg")
        for name, command in SCREENS.items():
            await pilot.press("colon", *command.format(topic=given.topic, group=given.group), "enter")
            screen = app.screens_open()[-1]
            while not screen.listing.shown:
                await pilot.pause(0.2)
            await pilot.pause(5)  # rates need two looks
            save(app, given.into / f"{name}.svg")
        await pilot.press("colon", *f"group {given.idle_group}", "enter")
        while not app.screens_open()[-1].listing.shown:
            await pilot.pause(0.2)
        await pilot.press("S", *"earliest", "enter")
        while not isinstance(app.screen, Agree):
            await pilot.pause(0.2)
        await pilot.pause(2)
        save(app, given.into / "plan.svg")
        await pilot.press("n")


def save(app: AdminApp, path: Path) -> None:
    """Saves the screen without the fonts that Textual would load from the internet."""
    svg = re.sub(r"\s*@font-face\s*{.*?}", "", app.export_screenshot(title="sprawl-admin"), flags=re.DOTALL)
    path.write_text(svg + "\n", encoding="utf-8")
    print(path)


if __name__ == "__main__":
    main()
