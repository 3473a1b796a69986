"""Runs the demo in a temporary directory, and leaves no process and no file behind."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from sprawl.admin.session import connected
from sprawl.admin.target import Target
from sprawl.base.runtime.pauses import set_within
from sprawl.intelligence.forecast.trees import TreesUnavailableError, load_library
from sprawl.server.demo.nodes import FIRST_NODES, DemoNodes
from sprawl.server.demo.shop import Shop
from sprawl.server.demo.story import SETTINGS, DemoError, DemoStory, Narrator
from sprawl.server.supervisor import ports_in_use

_TIMEOUT: Final = 20.0
_OFFER_SECONDS: Final = 30.0


def run_demo(port: int, write: Callable[[str], None], *, keep: bool = False) -> bool:
    """Returns False if it was interrupted. Raises `DemoError`, `ClusterRefusedError`, `ConfigError`, `OSError`."""
    try:
        load_library()
    except TreesUnavailableError as problem:
        raise DemoError(str(problem)) from None
    is_told = False

    async def until_signal() -> None:
        nonlocal is_told
        task = asyncio.current_task()
        assert task is not None, "a coroutine runs in a task"
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            asyncio.get_running_loop().add_signal_handler(number, lambda: task.cancelling() or task.cancel())
        with TemporaryDirectory(prefix="sprawl-demo-") as directory:
            async with started(Path(directory), port, write) as (story, _):
                await story.tell()
                is_told = True
                if keep or await _wants_to_keep(write):
                    await story.keep_running()

    with suppress(asyncio.CancelledError):
        asyncio.run(until_signal())
    return is_told


async def _wants_to_keep(write: Callable[[str], None]) -> bool:
    if not sys.stdin or not sys.stdin.isatty():
        write("\nWith --keep, the cluster would keep running now.")
        return False
    write(f"\nPress Enter within {_OFFER_SECONDS:.0f} s to keep the cluster running.")
    loop, pressed = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(sys.stdin, pressed.set)
    try:
        await set_within(pressed, _OFFER_SECONDS)
    finally:
        loop.remove_reader(sys.stdin)
    return pressed.is_set() and bool(sys.stdin.readline())


@asynccontextmanager
async def started(directory: Path, port: int, write: Callable[[str], None]) -> AsyncIterator[tuple[DemoStory, Shop]]:
    """Starts the first nodes, and kills all nodes at the end. Raises as `run_demo`."""
    nodes = DemoNodes(directory, port, {**SETTINGS, "sprawl.tier.url": (directory / "bucket").as_uri()})
    if taken := ports_in_use(nodes.configs):  # the demo must not write to another cluster
        raise DemoError(f"{taken} in use: choose other ports with --port")
    narrator = Narrator(nodes, write)
    narrator.chapter("Three nodes find each other")
    narrator.say(f"Starting {FIRST_NODES} nodes in {directory}. The demo takes 5 to 10 minutes; Ctrl-C removes it all.")
    target = Target(nodes.bootstrap, _TIMEOUT, http=nodes.http)
    try:
        await nodes.start_first()
        session = await narrator.until("a broker", lambda: connected(target))
        try:
            shop = Shop(session)
            yield DemoStory(nodes, session, shop, narrator), shop
        finally:
            await session.close()
    finally:
        await nodes.kill_all()
