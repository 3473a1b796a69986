"""A real broker withholds a silenced alert from its webhook, and sends it when the silence ends."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from tools.harness.server import call
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until

ALERT = "SprawlDefaultsUnconfirmed"


@pytest.fixture
def webhook() -> Iterator[tuple[str, list[str]]]:
    """A receiver's URL, and the names of the alerts that it has received."""
    names: list[str] = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            names.extend(alert["labels"]["alertname"] for alert in body["alerts"])
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/", names
        server.shutdown()


def test_a_silenced_alert_is_sent_only_after_its_silence(tmp_path: Path, webhook: tuple[str, list[str]]) -> None:
    url, received = webhook
    with SprawlServer(tmp_path, settings={"sprawl.alerts.webhook.url": url}) as broker:
        ask = partial(call, broker.http_port)
        ask("POST", "/v1/alerts/silence", {"name": ALERT, "minutes": 60})
        ask("PATCH", "/v1/cluster/configs", {"sprawl.defaults.unconfirmed": "true"})
        until(
            "the alert fires", lambda: any(row["name"] == ALERT for row in ask("GET", "/v1/alerts/history")), pause=0.5
        )
        assert ALERT not in received

        ask("POST", "/v1/alerts/silence", {"name": ALERT, "minutes": 0})
        until("the alert is sent", lambda: ALERT in received)
