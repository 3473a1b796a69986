"""Compares the TUI's search with `topic consume --filter`: `python -m tools.bench.record_search`.

Each search runs in a new process, and must find exactly the expected records. The times of both tools include their
startup. Keys are pressed twice per second during the search, and timed from when they are due until the next frame.
On a busy host, only the CPU times and the memory are meaningful.

Exits with code 1 if a target is missed. With 10 MB values, the only target is memory, because a key waits while one
value is parsed.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from textual.events import Key

from sprawl.admin.operations.records.record_lines import RecordLine
from sprawl.admin.operations.records.record_writing import Writer
from sprawl.admin.operations.topics.topics import create_topic
from sprawl.admin.session import Target, connected
from sprawl.admin.tui.app import AdminApp
from sprawl.admin.tui.views.messages import MessagesView
from sprawl.base.contract.topics import NewTopic
from sprawl.base.runtime import collector
from sprawl_protocol.compression import Codec
from tools.bench.kafka_dist import KafkaServer, obtain
from tools.harness.sprawl_server import SPRAWL, SprawlServer

_PARTITIONS: Final = 6
_MATCHES: Final = 30
_FILTER: Final = "value.total > 1000"
"""No shortcut applies to this filter, so both tools parse every record."""
_KEYS: Final = ("up", "up", "down", "pageup", "end")
_KEY_SECONDS: Final = 0.5
_MAX_RATIO: Final = 1.5
_MAX_KEY_MS: Final = 100
_MAX_MEGABYTES: Final = 500


@dataclass(frozen=True, slots=True)
class SearchRun:
    output: str
    wall: float
    cpu: float

    def __str__(self) -> str:
        return f"{self.wall:6.1f} s wall {self.cpu:6.1f} s CPU"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument(
        "--cases", nargs="+", choices=("base", "tenfold", "large"), default=["base", "tenfold", "large"]
    )
    parser.add_argument("--kafka", action="store_true", help="use Apache Kafka instead of Sprawl")
    parser.add_argument("--child", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.child:
        asyncio.run(_search_in_tui(*options.child))
        return

    sizes = {"base": (options.records, 40), "tenfold": (10 * options.records, 40), "large": (90, 10_000_000)}
    with TemporaryDirectory(prefix="sprawl-search-") as directory:
        server = KafkaServer(obtain(), Path(directory)) if options.kafka else SprawlServer(Path(directory))
        with server:
            results = [_measure(server.bootstrap, case, *sizes[case]) for case in options.cases]
    sys.exit(0 if all(results) else "A target was missed.")


def _measure(bootstrap: str, topic: str, records: int, padding: int) -> bool:
    matching = range(0, records, max(records // _MATCHES, 1))
    asyncio.run(_fill(bootstrap, topic, records, padding, matching))
    print(f"{topic}: {records:,} records with {padding:,} bytes of padding", flush=True)

    tui = _run(sys.executable, "-m", "tools.bench.record_search", "--child", bootstrap, topic)
    matches, timings, screen_cpu, megabytes = json.loads(tui.output)
    assert matches == len(matching), f"the TUI found {matches} of {len(matching)} records"
    walls, cpus = map(sorted, zip(*timings, strict=True))
    median = walls[len(walls) // 2]
    print(f"  TUI            {tui} ({screen_cpu:.1f} s of the CPU time for startup and drawing), {megabytes:.0f} MB")
    print(f"  {len(walls)} keys: p50 {median:.0f} ms, max {walls[-1]:.0f} ms wall, max {cpus[-1]:.0f} ms CPU")
    is_met: bool = (topic == "large" or walls[-1] <= _MAX_KEY_MS) and megabytes <= _MAX_MEGABYTES
    if topic != "base":
        return is_met

    consume = _run(f"{SPRAWL}-admin", "topic", "consume", topic, "--filter", _FILTER, "-b", bootstrap)
    assert len(consume.output.splitlines()) == len(matching)
    print(f"  topic consume  {consume}")
    print(f"  ratio: {tui.wall / consume.wall:.2f} wall, {tui.cpu / consume.cpu:.2f} CPU", flush=True)
    return is_met and tui.wall <= _MAX_RATIO * consume.wall


async def _fill(bootstrap: str, topic: str, records: int, padding: int, matching: range) -> None:
    session = await connected(Target((bootstrap,), 120.0))
    try:
        await create_topic(session, NewTopic(topic, _PARTITIONS, 1, {"max.message.bytes": "11000000"}))
        writer = Writer(session, topic, Codec.NONE)
        first_ms = session.now_ms() - records
        note = b"x" * padding

        def line(number: int) -> RecordLine:
            total = 5000 if number in matching else number % 1000
            value = b'{"id":%d,"customer":"c%d","total":%d.90,"note":"%s"}' % (number, number % 997, total, note)
            return RecordLine(b"order-%d" % number, value, (), number % _PARTITIONS, first_ms + number)

        step = max(1_000_000 // padding, 1)
        for first in range(0, records, step):
            await writer.write(list(map(line, range(first, min(first + step, records)))))
    finally:
        await session.close()


def _run(*command: str) -> SearchRun:
    started = time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, f"{command} failed"
    return SearchRun(output, time.perf_counter() - started, usage.ru_utime + usage.ru_stime)


async def _search_in_tui(bootstrap: str, topic: str) -> None:
    collector.freeze_and_tune()  # as `sprawl-admin tui` does
    app = AdminApp(Target((bootstrap,), 120.0), first="topics")
    async with app.run_test(size=(160, 45)):
        app.frame.show(MessagesView(topic, query=_FILTER))
        results = app.frame.page.main
        keys = itertools.cycle(_KEYS)
        timings = []
        while results.content is None or results.content.is_partial:
            assert not results.problem, results.problem
            timings.append(await _press(app, next(keys)))
    print(json.dumps([len(results.listing), timings, time.thread_time(), _peak_megabytes()]))


def _peak_megabytes() -> float:
    """Reads the peak from Linux, because `ru_maxrss` starts at the size of the parent process."""
    return int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


async def _press(app: AdminApp, key: str) -> tuple[float, float]:
    """Returns the elapsed time and the CPU time of the UI thread until the next frame, in milliseconds."""
    due = time.perf_counter() + _KEY_SECONDS
    await asyncio.sleep(_KEY_SECONDS)
    used = time.thread_time()
    app.post_message(Key(key, None))
    for _ in range(2):  # the key passes the application first, and then the screen
        drawn = asyncio.Event()
        app.call_later(app.frame.call_after_refresh, drawn.set)
        await drawn.wait()
    return (time.perf_counter() - due) * 1000, (time.thread_time() - used) * 1000


if __name__ == "__main__":
    main()
