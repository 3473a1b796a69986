"""Three real brokers with some data, and a tour of every view that the console links to."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sprawl.testing import Cluster
from tests.server.api.connect_worker import connect
from tools.harness.cluster import REPLICATED, RealCluster
from tools.harness.ports import leased_port
from tools.harness.server import call
from tools.harness.waiting import until

if TYPE_CHECKING:
    from tools.console.browser import Browser

BROWSER_ZONE: Final = "Pacific/Chatham"
"""Differs from the zone of any broker, even in its minutes."""
GUEST: Final = "guest"
"""The name and password of a user without permissions."""
LOGIN_BROKER: Final = 3
"""Has a SASL listener, so that its console requires a login."""
_SETTINGS: Final = {
    **REPLICATED,
    "authorizer.class.name": "StandardAuthorizer",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "super.users": "User:ANONYMOUS",
    "offsets.topic.num.partitions": "3",
    "share.coordinator.state.topic.num.partitions": "1",
}
_VARIANTS: Final = ("#/topics/orders.later", "#/groups/packers")
"""A delay topic and a share group, which have tabs that other topics and groups lack."""
_LINKS: Final = "return [...document.querySelectorAll('a[href^=\"#/\"]')].map((link) => link.getAttribute('href'))"
_VISIT: Final = """
    const frame = () => new Promise(requestAnimationFrame);
    const go = async (view, hasHeading) => {
        location.hash = view;
        while (Boolean(document.querySelector("main h1")) !== hasHeading) await frame();
    };
    return go("#/nowhere", false).then(() => go(arguments[0], true)).then(frame).then(frame);
"""


class ConsoleCluster:
    def __init__(self, brokers: RealCluster) -> None:
        self.brokers = brokers

    def url(self, view: str = "#/", broker: int = 1) -> str:
        return f"http://127.0.0.1:{self.brokers.node(broker).http_port}/console/{view}"

    def ask(self, method: str, path: str, body: object = None) -> Any:
        return call(self.brokers.node(1).http_port, method, path, body)

    def get(self, path: str) -> Any:
        return self.ask("GET", path)

    def produce(self, topic: str, records: list[dict[str, Any]]) -> None:
        self.ask("POST", f"/v1/topics/{topic}/records", {"records": records})

    def setting(self, resource: str, name: str) -> tuple[str, str]:
        """Returns the value and its source."""
        [setting] = [row for row in self.get(f"/v1/{resource}/configs") if row["name"] == name]
        return setting["value"], setting["source"]

    def add_quota_and_silence(self) -> None:
        self.ask("POST", "/v1/quotas", {"entity": {"user": "CN=Ada,O=Shop"}, "limits": {"producer_byte_rate": 1e6}})
        self.ask("POST", "/v1/alerts/silence", {"name": "SprawlDiskFull", "minutes": 600})

    def fill(self, source: str) -> None:
        """Creates one of everything that has a view. `source` is the address of a cluster to mirror."""
        self.ask("POST", "/v1/topics", {"name": "orders", "partitions": 3})
        self.produce("orders", [{"value": {"json": {"total": 105}}, "partition": at % 3} for at in range(30)])
        self.ask("POST", "/v1/users", {"name": GUEST, "password": GUEST, "new": True})
        self.ask("POST", "/v1/acls/grant", {"principal": "User:shop", "write": ["orders"]})
        self.add_quota_and_silence()
        until("the registry answers", self._register_schema)
        self.brokers.admin("group", "seek", "billing", "--topic", "orders", "--to-earliest", "--yes")
        self.brokers.admin("share", "seek", "packers", "--topic", "orders", "--to-earliest", "--yes")
        delay = {"sprawl.deliver.to": "orders", "sprawl.deliver.after.ms": "86400000"}
        self.ask("POST", "/v1/topics", {"name": "orders.later", "partitions": 3, "configs": delay})
        self.produce("orders.later", [{"value": "tomorrow"}])
        self.ask("POST", "/v1/topics", {"name": "mistake", "partitions": 1})
        self.ask("DELETE", "/v1/topics/mistake")
        self.ask("POST", "/v1/links", {"name": "old", "settings": {"bootstrap.servers": source}, "plan": False})
        until("the link has a topic", lambda: self.get("/v1/links/old")["topics"])

    def _register_schema(self) -> bool:
        try:
            self.ask("POST", "/v1/schema-registry/subjects/names-value/versions", {"schema": '"string"'})
        except OSError:
            return False  # its topic is being created
        return True


@contextmanager
def console_cluster(directory: Path) -> Iterator[ConsoleCluster]:
    with connect() as (worker, _), Cluster(in_memory=True) as source:
        source.create_topic("moving")
        brokers = RealCluster(directory, {**_SETTINGS, "sprawl.connect.url": worker})
        node = brokers.node(LOGIN_BROKER)
        node.options += ["--listeners", f"PLAINTEXT://{node.bootstrap},SASL_PLAINTEXT://127.0.0.1:{leased_port()}"]
        with brokers:
            cluster = ConsoleCluster(brokers)
            cluster.fill(source.bootstrap_servers)
            yield cluster


def visit(page: Browser, view: str) -> None:
    """Goes to a view without loading the page again, and waits until it is drawn."""
    page.find(".menu")
    page.run(_VISIT, view)


def settle(page: Browser) -> None:
    page.find("main:not(.outdated):not(:has(.loading))")


def all_views(page: Browser) -> list[str]:
    """Follows all links from the overview, so that new views are found. Returns one view of each shape."""
    views = {"#/": "#/"}
    waiting = ["#/"]
    while waiting:
        visit(page, waiting.pop(0))
        settle(page)
        for link in sorted(page.run(_LINKS), key=lambda link: ("?" in link, len(link))):  # unfiltered views show more
            shape = link.partition("?")[0]
            if shape not in _VARIANTS:
                shape = re.sub(r"^(#/(?:topics|brokers|groups|schemas|help))/[^/]+", r"\1/NAME", shape)
            is_other_topic = link.startswith("#/topics/") and not link.startswith("#/topics/orders")
            if shape not in views and not is_other_topic:
                views[shape] = link
                waiting.append(link)
    return list(views.values())
