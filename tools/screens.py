"""Takes pictures of the terminal UI on a running cluster.

    python -m tools.screens --readme docs/screens                    # the README's picture, on its own cluster
    sprawl demo --keep
    python -m tools.screens -b 127.0.0.1:9092 docs/screens           # the manual's pictures, while the demo runs
    python -m tools.screens -b HOST:PORT --review build/screens      # every screen at three sizes, dark and light

For the README, the tool starts three brokers with a bucket and default capacities, and runs librdkafka clients against
them. The picture shows measured loads and latencies, so use an idle host and `PYTHONPATH=$(make -s compiled)`.

For the manual, the tool adds a healthy and a slow consumer group to the demo. With `--review` it only reads, and writes
one contact sheet per screen.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from threading import Event
from typing import Final

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from textual.pilot import Pilot

from sprawl.admin.session import Target
from sprawl.admin.tui.app import AdminApp
from sprawl.admin.tui.dialogs import PlanDialog
from sprawl.admin.tui.names import NAMES, view_of
from sprawl.admin.tui.palette import theme_name
from sprawl.server.demo.nodes import HTTP_ABOVE
from tools.console.browser import Browser, browser
from tools.harness.sprawl_server import SprawlServer

SIZES: Final = ((80, 24), (120, 36), (200, 50))
MANUAL: Final = {
    "topics": "topics",
    "messages": "messages orders",
    "groups": "groups",
    "brokers": "brokers",
    "storage": "storage",
}
_RECORDS_PER_SECOND: Final = {"orders": 400, "clicks": 1200}
_PRODUCE_INTERVAL_SECONDS: Final = 0.2


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    cluster = parser.add_mutually_exclusive_group(required=True)
    cluster.add_argument("--bootstrap-server", "-b")
    cluster.add_argument("--readme", action="store_true", help="start a cluster, and take a picture of its overview")
    parser.add_argument("--review", action="store_true", help="write contact sheets of all screens")
    parser.add_argument("--topic", default="orders")
    parser.add_argument("--group", default="fraud-check")
    parser.add_argument("--warm-up", type=float, default=215, help="seconds to collect data for charts and diagnoses")
    parser.add_argument("into", type=Path)
    options = parser.parse_args()
    options.into.mkdir(parents=True, exist_ok=True)
    if options.readme:
        _readme_picture(options.into / "tui-overview.png", options.warm_up)
        return

    app = AdminApp(Target((options.bootstrap_server,), 30.0), where="demo")
    if options.review:
        arguments = {"topic": options.topic, "group": options.group}
        lines = [
            f"{name} {arguments[screen.argument or '']}" if screen.needs_argument else name
            for name, screen in NAMES.items()
        ]
        sheets = asyncio.run(review(app, lines, options.warm_up))
    else:
        with _running(_consumers(options.bootstrap_server, seconds_per_order=0.05)):
            sheets = asyncio.run(_manual(app, options.warm_up))
            with browser() as page:
                _console_picture(page, options.bootstrap_server, options.into / "demo.png")
    with browser() as page:
        for name, pictures in sheets.items():
            save(page, pictures, options.into / f"{name}.png", 2940 if options.review else 1488)


def _readme_picture(path: Path, warm_up: float) -> None:
    with TemporaryDirectory() as directory:
        options = ["--bucket", f"{directory}/bucket"]
        with SprawlServer(Path(directory), nodes=3, options=options) as server:
            admin = AdminClient({"bootstrap.servers": server.bootstrap})
            config = {"min.insync.replicas": "2", "segment.bytes": str(4 << 20), "local.retention.bytes": str(4 << 20)}
            topics = [NewTopic(name, 6, 3, config=config) for name in _RECORDS_PER_SECOND]
            for creation in admin.create_topics(topics).values():
                creation.result(30)
            del admin  # it would log errors when the brokers stop

            target = Target((server.bootstrap,), 30.0, http=f"127.0.0.1:{server.http_port}")
            with _running([partial(_produce, server.bootstrap), *_consumers(server.bootstrap, seconds_per_order=0)]):
                picture = asyncio.run(_overview(AdminApp(target, where="shop"), warm_up))

    with browser() as page:
        save(page, [picture], path, 1488)


async def _overview(app: AdminApp, warm_up: float) -> str:
    await asyncio.sleep(warm_up)  # brokers keep the history of the charts
    async with app.run_test(size=SIZES[1]) as pilot:
        await asyncio.sleep(20)  # the TUI samples the rates of partitions itself
        return await _picture(app, pilot, "pulse")


def _console_picture(page: Browser, bootstrap: str, path: Path) -> None:
    host, _, port = bootstrap.rpartition(":")
    page.resize(1280, 900)
    page.open(f"http://{host}:{int(port) + HTTP_ABOVE}/console/")
    page.find(".heat i")
    page.find(".chart canvas")
    page.picture(path)


async def review(app: AdminApp, lines: Sequence[str], warm_up: float) -> Mapping[str, list[str]]:
    """Returns the pictures of each screen, as SVG."""
    sheets: dict[str, list[str]] = {line.split()[0]: [] for line in lines}
    async with app.run_test(size=SIZES[0]) as pilot:
        await asyncio.sleep(warm_up)
        for theme in ("dark", "light"):
            app.theme = theme_name(theme, {})
            for size in SIZES:
                await pilot.resize_terminal(*size)
                for line in lines:
                    sheets[line.split()[0]].append(await _picture(app, pilot, line))
    return sheets


async def _manual(app: AdminApp, warm_up: float) -> Mapping[str, list[str]]:
    async with app.run_test(size=SIZES[1]) as pilot:
        await asyncio.sleep(warm_up)
        sheets = {f"tui-{name}": [await _picture(app, pilot, line)] for name, line in MANUAL.items()}
        await _picture(app, pilot, "groups")
        await pilot.press("S", *"latest", "enter")
        async with asyncio.timeout(30):
            while not isinstance(app.screen, PlanDialog):
                await pilot.pause(0.2)
        await pilot.pause(0.2)
        return {**sheets, "tui-plan": [app.export_screenshot()]}


async def _picture(app: AdminApp, pilot: Pilot[None], line: str) -> str:
    app.frame.go_to(view_of(line))
    async with asyncio.timeout(60):
        while not all(pane.live.is_loaded for pane in app.frame.panes if pane.display and pane.live):
            await pilot.pause(0.1)
    await pilot.pause()
    return app.export_screenshot()


def save(page: Browser, pictures: Sequence[str], path: Path, width: int) -> None:
    """Draws SVG screenshots in rows of `width` pixels. Uses a local font, so that nothing is downloaded."""
    html = re.sub(r"@font-face\s*{.*?}", "", "".join(pictures), flags=re.DOTALL)
    html = re.sub(r'<svg class="rich-terminal" viewBox="0 0 ([\d.]+) ([\d.]+)"', _without_title_bar, html)
    html = html.replace("Fira Code, monospace", "DejaVu Sans Mono, monospace").replace(
        "font-size: 20px", "font-size: 20.3px"
    )
    page.open("about:blank")
    page.resize(width, 100)
    page.run(
        "document.body.style = 'margin: 0; line-height: 0; width: fit-content'; document.body.innerHTML = arguments[0]",
        html,
    )
    page.resize(*page.run("return [document.body.scrollWidth, document.body.scrollHeight]"))
    page.picture(path)
    print(path)


def _without_title_bar(svg: re.Match[str]) -> str:
    width, height = float(svg[1]) - 20, float(svg[2]) - 52
    return f'<svg width="{width:.0f}" height="{height:.0f}" viewBox="9 42 {width} {height}"'


def _produce(bootstrap: str, stop: Event) -> None:
    """Produces keyed records at a slowly varying rate. One customer places most of the orders."""
    producer = Producer({"bootstrap.servers": bootstrap, "client.id": "shop", "enable.idempotence": True})
    rng = Random(0)
    while not stop.wait(_PRODUCE_INTERVAL_SECONDS):
        factor = 1 + 0.25 * math.sin(time.monotonic() / 20)
        for topic, rate in _RECORDS_PER_SECOND.items():
            for _ in range(round(rate * factor * _PRODUCE_INTERVAL_SECONDS)):
                customer = 42 if topic == "orders" and rng.random() < 0.75 else rng.randrange(1000)
                producer.produce(topic, rng.randbytes(500), f"customer-{customer}")
        producer.poll(0)
    producer.flush(30)


def _consumers(bootstrap: str, *, seconds_per_order: float) -> list[Callable[[Event], None]]:
    def consume(group: str, topic: str, seconds: float, stop: Event) -> None:
        settings = {"group.id": group, "client.id": f"{group}-1", "auto.offset.reset": "earliest"}
        consumer = Consumer({"bootstrap.servers": bootstrap, **settings})
        consumer.subscribe([topic])
        while not stop.wait(seconds):
            consumer.poll(1)
        consumer.close()

    return [partial(consume, "billing", "clicks", 0), partial(consume, "fraud-check", "orders", seconds_per_order)]


@contextmanager
def _running(clients: Sequence[Callable[[Event], None]]) -> Iterator[None]:
    """Runs each client in a thread, and sets the client's stop event when the block ends."""
    stop = Event()
    with ThreadPoolExecutor(len(clients)) as threads:
        futures = [threads.submit(client, stop) for client in clients]
        try:
            yield
        finally:
            stop.set()
    for future in futures:
        future.result()


if __name__ == "__main__":
    main()
