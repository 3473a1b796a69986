"""Measures the response time of each view of the web console on large clusters: `python -m tools.console.speed`.

Starts a node with 10,000 topics, and one with 10,000 partitions in 100 topics and 2,000 groups. Opens each view several
times in Chromium, and prints the milliseconds until the view showed the node's answers, for the first opening and for
the quickest of the others, and the CPU time of the node and of the page, which hardly depends on other programs. The
page stays loaded in between, as it does for people.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import psutil

from tools.console.browser import Browser, browser
from tools.harness.server import cpu_seconds, family
from tools.harness.sprawl_server import SprawlServer
from tools.screen_speed import fill

ROUNDS: Final = 4
VIEWS: Final = (
    "#/topics",
    "#/",
    "#/topics/orders-000",
    "#/topics/orders-000/partitions",
    "#/topics/orders-000/settings",
    "#/unhealthy",
    "#/groups",
    "#/groups/billing-0000",
    "#/brokers",
    "#/brokers/1",
    "#/balancer",
    "#/events",
    "#/acls",
    "#/alerts",
)
_CLUSTERS: Final = ((10_000, 1, 0), (100, 100, 2000))
"""Topics, partitions of each, and groups."""
_ELSEWHERE: Final = "#/nowhere"
"""An address without a view, from which each measurement begins."""
_OPEN: Final = """
    const shown = () => document.querySelector("main h1") && !document.querySelector("main .loading");
    const begun = performance.now();
    location.hash = arguments[0];
    return new Promise((done) => {
        const look = () => (shown() ? done(performance.now() - begun) : requestAnimationFrame(look));
        requestAnimationFrame(() => requestAnimationFrame(look));
    });
"""


def main() -> None:
    with browser() as page:
        for topics, partitions, groups in _CLUSTERS:
            with TemporaryDirectory(prefix="sprawl-views-") as directory, SprawlServer(Path(directory)) as server:
                asyncio.run(fill(server.bootstrap, topics, partitions, groups))
                print(f"\n{topics:,} topics, {topics * partitions:,} partitions, {groups:,} groups")
                measure(page, server, (each for each in VIEWS if groups or "groups/" not in each))


def measure(page: Browser, server: SprawlServer, views: Iterable[str] = VIEWS) -> None:
    """Prints a line for each view."""
    node = family(server.pid)
    page.open(f"http://127.0.0.1:{server.http_port}/console/{_ELSEWHERE}")
    print(f"{'':<32}{'milliseconds':>16}{'CPU ms of node':>18}{'of page':>18}")
    print(f"{'view':<32}{'first':>8}{'later':>8}" + f"{'first':>10}{'later':>8}" * 2)
    for view in views:
        first, *others = [_opened(page, view, node) for _ in range(ROUNDS)]
        both = zip(first, map(min, zip(*others, strict=True)), strict=True)
        (once, later), *cpu = both
        columns = "".join(f"{one:>10,.0f}{other:>8,.0f}" for one, other in cpu)
        print(f"{view:<32}{once:>8,.0f}{later:>8,.0f}{columns}", flush=True)


def _opened(page: Browser, view: str, node: Sequence[psutil.Process]) -> tuple[float, float, float]:
    """Returns the milliseconds until the view showed its data, and the CPU time of the node and of the page."""
    page.go(_ELSEWHERE)
    page.shows("Page not found")
    by_node, by_page = cpu_seconds(node), page.cpu_seconds()
    spent = float(page.run(_OPEN, view))
    return spent, (cpu_seconds(node) - by_node) * 1000, (page.cpu_seconds() - by_page) * 1000


if __name__ == "__main__":
    main()
