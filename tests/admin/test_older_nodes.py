"""Commands during an upgrade, when some nodes lack an operation of the HTTP API."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

from sprawl.admin.http_api import OlderNodeError
from sprawl.admin.session import Session

NO_PATH = 404, {"detail": "no such path; see /v1/openapi.json for all operations"}
NO_METHOD = 405, {"detail": "GET is not supported here; use POST"}


@contextmanager
def node(status: int, body: object) -> Iterator[str]:
    class Answering(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    with HTTPServer(("127.0.0.1", 0), Answering) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


class KnownNodes(Session):
    def __init__(self, *addresses: str) -> None:
        self._http = dict(enumerate(addresses))
        self._target = SimpleNamespace(http=None, credentials=None)
        self._timeout = 60
        self._entry_node = None

    async def brokers(self) -> list[int]:
        return list(self._http)


@pytest.mark.parametrize("refusal", [NO_PATH, NO_METHOD])
async def test_an_upgraded_node_answers_or_the_older_one_is_named(refusal) -> None:
    with node(*refusal) as older, node(200, ["orders"]) as newer:
        assert await KnownNodes(older, newer).http("GET", "/v1/deleted-topics", answer=list[str]) == ["orders"]
        with pytest.raises(OlderNodeError, match=f"{older} runs an older version"):
            await KnownNodes(older).http("GET", "/v1/deleted-topics", answer=list[str])
        with pytest.raises(OlderNodeError):
            await KnownNodes(older, newer).http("GET", "/v1/deleted-topics", answer=list[str], broker=0)
