"""A small schema registry on a port of this machine, for tests with real clients."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


@contextmanager
def loopback_registry(
    answers: Mapping[str, Any], login: str = "", tls: ssl.SSLContext | None = None, not_found: Any = None
) -> Iterator[str]:
    """Serves answers by path, with or without a query, to requests with this `Authorization`. Yields the address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            allowed = self.headers.get("Authorization", "") == login
            answer = answers.get(self.path, answers.get(self.path.partition("?")[0])) if allowed else None
            self.send_response(200 if answer is not None else 404 if allowed else 401)
            error = not_found or {"error_code": 40403 if allowed else 401}
            body = json.dumps(error if answer is None else answer).encode()
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None: ...

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    if tls is not None:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    try:
        yield f"{'http' if tls is None else 'https'}://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
