"""Runs the demo in a temporary directory, and leaves no process and no file behind."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from sprawl.admin.session import connected
from sprawl.admin.target import Target
from sprawl.base.runtime.tasks import cancel_all
from sprawl.intelligence.forecast.trees import TreesUnavailableError, load_library
from sprawl.server.demo.nodes import FIRST_NODES, DemoNodes
from sprawl.server.demo.shop import Shop
from sprawl.server.demo.story import SETTINGS, DemoError, DemoStory, Narrator
from sprawl.server.demo.terminal import DemoTerminal
from sprawl.server.supervisor import ports_in_use

_TIMEOUT: Final = 20.0
_OFFER_SECONDS: Final = 30.0


def run_demo(port: int, write: Callable[[str], None], *, keep: bool = False) -> bool:
    """Returns False if it was interrupted. Raises `DemoError`, `ClusterRefusedError`, `ConfigError`, `OSError`."""
    try:
        load_library()
    except TreesUnavailableError as problem:
        raise DemoError(str(problem)) from None
    is_complete = False
    terminal = DemoTerminal(write)

    async def until_signal() -> None:
        nonlocal is_complete
        task = asyncio.current_task()
        assert task is not None, "a coroutine runs in a task"
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            asyncio.get_running_loop().add_signal_handler(number, lambda: task.cancelling() or task.cancel())
        with TemporaryDirectory(prefix="sprawl-demo-") as directory:
            async with started(Path(directory), port, terminal.write, offers_tui=terminal.is_interactive) as (story, _):
                offer = asyncio.create_task(terminal.offer_tui(story.tui_command))
                try:
                    await story.tell()
                    is_complete = True
                    if not keep and not terminal.is_tui_open:  # the cluster must not vanish under an open TUI
                        await cancel_all([offer])
                        if not await _wants_to_keep(terminal):
                            return
                        offer = asyncio.create_task(terminal.offer_tui(story.tui_command))
                    await story.keep_running()
                finally:
                    await cancel_all([offer])

    with suppress(asyncio.CancelledError):
        asyncio.run(until_signal())
    return is_complete


async def _wants_to_keep(terminal: DemoTerminal) -> bool:
    if not terminal.is_interactive:
        terminal.write("\nUse --keep to keep the cluster running after the demo.")
        return False
    terminal.write(f"\nPress Enter within {_OFFER_SECONDS:.0f} s to keep the cluster running.")
    return await terminal.entered(_OFFER_SECONDS)


@asynccontextmanager
async def started(
    directory: Path, port: int, write: Callable[[str], None], *, offers_tui: bool = False
) -> AsyncIterator[tuple[DemoStory, Shop]]:
    """Starts the first nodes, and kills all nodes at the end. Raises as `run_demo`."""
    nodes = DemoNodes(directory, port, {**SETTINGS, "sprawl.tier.url": (directory / "bucket").as_uri()})
    if taken := ports_in_use(nodes.configs):  # the demo must not write to another cluster
        raise DemoError(f"{taken} in use: choose other ports with --port")
    narrator = Narrator(nodes, write)
    narrator.chapter("Three brokers form a cluster")
    narrator.say(
        f"Starting {FIRST_NODES} brokers in {directory}. The demo takes 5 to 10 minutes, and Ctrl-C cleans up."
    )
    target = Target(nodes.bootstrap, _TIMEOUT, http=nodes.http)
    try:
        await nodes.start_first()
        session = await narrator.until("a broker", lambda: connected(target))
        try:
            shop = Shop(session)
            yield DemoStory(nodes, session, shop, narrator, offers_tui=offers_tui), shop
        finally:
            await session.close()
    finally:
        await nodes.kill_all()
