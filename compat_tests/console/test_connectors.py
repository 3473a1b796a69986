"""The console creates, reconfigures and deletes a connector on a real Kafka Connect worker backed by Sprawl."""

from __future__ import annotations

import contextlib
import json
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.request import Request, urlopen

import pytest

from compat_tests import brokers
from tools.bench.kafka_dist import KafkaDist
from tools.harness.ports import leased_port
from tools.harness.server import Server
from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser

CONNECTOR = {"connector.class": "Greetings", "door": "closed", "door.password": "geheim"}


class ConnectWorker(Server):
    def __init__(self, dist: KafkaDist, directory: Path, port: int, bootstrap: str) -> None:
        super().__init__(directory, port)
        self._dist = dist
        plugin = directory / "plugins" / "greetings"
        shutil.copytree(dist.compiled(Path(__file__).with_name("Greetings.java")), plugin)
        listed = plugin / "META-INF" / "services" / "org.apache.kafka.connect.source.SourceConnector"
        listed.parent.mkdir(parents=True)
        listed.write_text("Greetings")
        converter = "org.apache.kafka.connect.storage.StringConverter"
        settings = {
            "bootstrap.servers": bootstrap,
            "listeners": f"http://127.0.0.1:{port}",
            "group.id": "connect",
            "key.converter": converter,
            "value.converter": converter,
            "plugin.path": str(plugin.parent),
            "plugin.discovery": "service_load",
            "offset.storage.partitions": "1",
            "status.storage.partitions": "1",
            "scheduled.rebalance.max.delay.ms": "0",
        }
        for name in ("offset", "config", "status"):
            settings |= {f"{name}.storage.topic": f"connect-{name}", f"{name}.storage.replication.factor": "1"}
        self._settings = directory / "worker.properties"
        self._settings.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

    def command(self) -> list[str]:
        program = "org.apache.kafka.connect.cli.ConnectDistributed"
        return self._dist.command(program, str(self._settings), options=self._dist.short_lived)

    def ready(self) -> bool:
        with contextlib.suppress(OSError), urlopen(f"http://127.0.0.1:{self.port}/connectors", timeout=5) as answer:
            return bool(answer.status == 200)
        return False


def ask(url: str, body: Any) -> None:
    urlopen(Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"}), timeout=60).close()


def test_connector_is_created_reconfigured_and_deleted(page: Browser, tmp_path: Path) -> None:
    dist, port = brokers.apache_kafka(), leased_port()
    settings = {**brokers.SETTINGS, "sprawl.connect.url": f"http://127.0.0.1:{port}"}
    with (
        SprawlServer(tmp_path / "sprawl", settings=settings) as node,
        ConnectWorker(dist, tmp_path / "connect", port, node.bootstrap),
    ):
        ask(f"http://127.0.0.1:{node.http_port}/v1/topics", {"name": "greetings"})
        page.open(f"http://127.0.0.1:{node.http_port}/console/#/connectors")
        page.shows("No connectors yet")
        page.click("button", "Add a connector")
        page.fill("dialog input", "hello")
        page.fill("dialog textarea", json.dumps(CONNECTOR))
        page.click("dialog .primary")
        page.click("td a", "hello")
        page.shows("source connector", "Error of task 0", "nobody opens the door", "(hidden)")
        assert "geheim" not in page.text()
        page.click("button", "Change")
        page.fill("dialog textarea", json.dumps({**CONNECTOR, "door": "open", "door.password": "(hidden)"}))
        page.click("dialog .primary")
        page.lacks("nobody opens the door")
        page.go("#/topics/greetings")
        page.shows("good morning")
        page.go("#/connectors/hello")
        page.click("button", "Delete")
        page.fill("dialog input", "hello")
        page.click("dialog .primary")
        page.shows("No connectors yet")
        assert page.problems() == []
