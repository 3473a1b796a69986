"""Measures the response time of each screen of `sprawl-admin` on a large cluster: `python -m tools.screen_speed`.

Starts a node with 10,000 partitions and 2,000 groups, and opens each screen several times. Prints the milliseconds
until its rows were drawn, for the first opening and for the quickest of the others, and the CPU time that the screens'
own process and the node spent meanwhile. On a busy machine only CPU times tell something.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import psutil

from sprawl.admin.operations.groups.seeking import seek
from sprawl.admin.session import Target, connected
from sprawl.admin.tui.app import AdminApp
from sprawl.admin.tui.names import NAMES, offered, view_of
from sprawl.admin.tui.screen import ViewScreen
from sprawl.admin.tui.view import ClusterAccess, View, ViewContent
from sprawl.base.runtime import collector
from sprawl_protocol.messages import CreatableTopic, CreateTopicsRequest, CreateTopicsResponse
from tools.harness.server import cpu_seconds, family
from tools.harness.sprawl_server import SprawlServer

TOPICS: Final = 100
PARTITIONS: Final = 100
"""Number of partitions of each topic."""
GROUPS: Final = 2000
_PARTITIONS_AT_ONCE: Final = 500
"""Partitions that one request creates."""
ROUNDS: Final = 4
_BETWEEN: Final = 1.0
_LONGEST: Final = 60.0
"""Seconds."""


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument(
        "--bootstrap-server", "-b", help="Address of a running cluster; by default one is made and filled."
    )
    given = parser.parse_args()
    if given.bootstrap_server:
        asyncio.run(measure(given.bootstrap_server))
        return
    with TemporaryDirectory(prefix="sprawl-screens-") as directory, SprawlServer(Path(directory)) as server:
        asyncio.run(fill(server.bootstrap))
        asyncio.run(measure(server.bootstrap, family(server.pid)))


async def fill(bootstrap: str, topics: int = TOPICS, partitions: int = PARTITIONS, groups: int = GROUPS) -> None:
    session = await connected(Target((bootstrap,), 120.0))
    try:
        at_once = max(_PARTITIONS_AT_ONCE // partitions, 1)
        for first in range(0, topics, at_once):
            wanted = [
                CreatableTopic(name=f"orders-{number:03d}", num_partitions=partitions, replication_factor=1)
                for number in range(first, min(first + at_once, topics))
            ]
            request = CreateTopicsRequest(topics=wanted, timeout_ms=session.timeout_ms)
            answer = await session.ask(request, CreateTopicsResponse)
            assert not any(each.error_code for each in answer.topics)
        for number in range(groups):
            await seek(session, f"billing-{number:04d}", _commits(number))
    finally:
        await session.close()


def _commits(number: int) -> dict[tuple[str, int], int]:
    """Returns the offsets of a group that reads ten partitions of one topic."""
    first = number % 10 * 10
    topic = f"orders-{number % TOPICS:03d}"
    return {(topic, partition): 0 for partition in range(first, first + 10)}


class Opening(NamedTuple):
    """Milliseconds that one opening of a screen took."""

    wall: float
    screens: float
    """CPU time of this process."""
    node: float
    """CPU time of the node."""


async def measure(bootstrap: str, node: Sequence[psutil.Process] = ()) -> None:
    """`node`: its processes, if they are on this machine."""
    collector.calm()  # as `sprawl-admin tui` does
    app = AdminApp(Target((bootstrap,), 120.0))
    async with app.run_test(size=(80, 24)):
        await app.connection.ask(_surveyed)
        await asyncio.sleep(_BETWEEN)
        await _opened(app, "profile", node)  # reads the style sheet of this class of screens
        print(f"{'':<24}{'milliseconds':>16}{'CPU ms of screens':>20}{'CPU ms of node':>20}")
        print(f"{'screen':<14}{'rows':>10}{'first':>8}{'later':>8}{'first':>12}{'later':>8}{'first':>12}{'later':>8}")
        for name in offered(app.connection.offers):
            words = {"topic": f"{name} orders-000", "group": f"{name} billing-0000"}
            text = words[NAMES[name].noun or ""] if NAMES[name].needed else name
            first, *others = [await _opened(app, text, node) for _ in range(ROUNDS)]
            later = Opening(*map(min, zip(*others, strict=True)))
            rows = len(app.screens_open()[-1].listing)
            spent = (f"{a:>{room}.0f}{b:>8.0f}" for a, b, room in zip(first, later, (8, 12, 12), strict=True))
            print(f"{name:<14}{rows:>10,}{''.join(spent)}", flush=True)


async def _surveyed(access: ClusterAccess) -> None:
    """Waits for what the screens ask ahead."""
    await access.survey.facts.get(access.session)
    await access.survey.groups.get(access.session)


async def _opened(app: AdminApp, text: str, node: Sequence[psutil.Process]) -> Opening:
    """Opens a screen as if it had not been open before."""
    app.remembered.clear()
    begun, used, used_by_node = time.perf_counter(), time.process_time(), cpu_seconds(node)
    screen = _WatchedScreen(view_of(text))
    await app.push_screen(screen)
    async with asyncio.timeout(_LONGEST):
        await screen.drawn.wait()
    spent = (time.perf_counter() - begun, time.process_time() - used, cpu_seconds(node) - used_by_node)
    await asyncio.sleep(_BETWEEN)
    return Opening(*(seconds * 1000 for seconds in spent))


class _WatchedScreen(ViewScreen):
    """Tells when it has drawn the cluster's first answer."""

    def __init__(self, view: View) -> None:
        super().__init__(view)
        self.drawn = asyncio.Event()

    def answered(self, found: ViewContent | None, problem: str) -> None:
        super().answered(found, problem)
        self.call_after_refresh(self.drawn.set)


if __name__ == "__main__":
    main()
