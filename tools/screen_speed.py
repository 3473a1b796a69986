"""Measures the TUI on a large cluster: `python -m tools.screen_speed`.

Starts a broker with 5,000 partitions and 500 groups. For each tab, prints the time from a key press until the screen is
redrawn, and the share of a core that the open TUI costs the broker. On a busy host, only the CPU times are meaningful.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import psutil
from textual.events import Key

from sprawl.admin.session import Target, connected
from sprawl.admin.tui.app import AdminApp
from sprawl.base.runtime import collector
from sprawl.operations.groups.seeking import seek
from sprawl_protocol.messages import CreatableTopic, CreateTopicsRequest, CreateTopicsResponse
from tools.harness.server import cpu_seconds, family
from tools.harness.sprawl_server import SprawlServer

TOPICS: Final = 50
PARTITIONS: Final = 100
"""Number of partitions of each topic."""
GROUPS: Final = 500
_PARTITIONS_AT_ONCE: Final = 500
"""Partitions that one request creates."""
_SETTLE_SECONDS: Final = 15.0
_SCREENS: Final = {
    "overview": "1",
    "topics": "2",
    "partitions": "right_square_bracket",
    "groups": "3",
    "brokers": "4",
    "storage": "6",
}
_KEYS: Final = ("down", "pagedown", "end", "greater_than_sign", "home", "tab")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=120, help="duration of each measurement of the broker")
    seconds = parser.parse_args().seconds
    with TemporaryDirectory(prefix="sprawl-screens-") as directory, SprawlServer(Path(directory)) as server:
        asyncio.run(fill(server.bootstrap))
        asyncio.run(measure(server.bootstrap, family(server.pid), seconds))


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
            assert not any(topic.error_code for topic in answer.topics)
        for number in range(groups):
            await seek(session, f"billing-{number:04d}", _commits(number))
    finally:
        await session.close()


def _commits(number: int) -> dict[tuple[str, int], int]:
    """Returns the offsets of a group that reads ten partitions of one topic."""
    first = number % 10 * 10
    topic = f"orders-{number % TOPICS:03d}"
    return {(topic, partition): 0 for partition in range(first, first + 10)}


async def measure(bootstrap: str, broker: Sequence[psutil.Process], seconds: float) -> None:
    collector.freeze_and_tune()  # as `sprawl-admin tui` does
    await asyncio.sleep(_SETTLE_SECONDS)
    idle = await _core_share(broker, seconds)
    print(f"The broker uses {idle:.1%} of a core without a TUI.")
    app = AdminApp(Target((bootstrap,), 120.0))
    async with app.run_test(size=(200, 50)):
        print(f"{'screen':<12}{'rows':>8}{'slowest key':>14}{'its CPU':>10}{'broker CPU':>12}")
        for name, opening_key in _SCREENS.items():
            timings = [await _press(app, opening_key)]
            await asyncio.sleep(_SETTLE_SECONDS)
            share = await _core_share(broker, seconds) - idle
            timings += [await _press(app, key) for key in _KEYS]
            wall, cpu = map(max, zip(*timings, strict=True))
            print(
                f"{name:<12}{len(app.frame.page.main.listing):>8,}{wall:>11.0f} ms{cpu:>7.0f} ms{share:>12.1%}",
                flush=True,
            )


async def _core_share(broker: Sequence[psutil.Process], seconds: float) -> float:
    before = cpu_seconds(broker)
    await asyncio.sleep(seconds)
    return (cpu_seconds(broker) - before) / seconds


async def _press(app: AdminApp, key: str) -> tuple[float, float]:
    """Returns the elapsed time and the CPU time of the UI thread until the next frame, in milliseconds."""
    await asyncio.sleep(0.5)
    started, used = time.perf_counter(), time.thread_time()
    app.post_message(Key(key, key if len(key) == 1 else None))
    for _ in range(2):  # the key passes the application first, and then the screen
        drawn = asyncio.Event()
        app.call_later(app.frame.call_after_refresh, drawn.set)
        await drawn.wait()
    return (time.perf_counter() - started) * 1000, (time.thread_time() - used) * 1000


if __name__ == "__main__":
    main()
