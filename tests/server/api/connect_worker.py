"""A mock of a Kafka Connect worker with one connector, whose task has failed."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

SECRETS = {
    "connection.password": "geheim",
    "connection.uri": "mongodb://ann:geheim@db:27017/shop",
    "connection.url": "jdbc:postgresql://db/shop?user=ann&password=geheim",
    "producer.override.ssl.keystore.key": "geheim",
    "value.converter.basic.auth.user.info": "ann:geheim",
}
PLAIN = {
    "connector.class": "Sink",
    "db.password": "${file:/run/secrets:db}",
    "key.converter": "StringConverter",
    "mail.url": "http://mail:8080/send?to=ann@example.com",
    "topics": "orders",
}
CONFIG = {**PLAIN, **SECRETS}
FAILED = {"id": 0, "state": "FAILED", "worker_id": "w:8083", "trace": "refused"}
TRACE = "a.ConnectException: stopped\n\tat a.B.run\nCaused by: org.postgresql.PSQLException: password geheim"
STATUS = {"name": "to search", "connector": {"state": "RUNNING", "worker_id": "w:8083"}, "tasks": [FAILED]}


@contextmanager
def connect() -> Iterator[tuple[str, list[tuple[str, str, Any]]]]:
    """Answers as Kafka Connect with one connector. Yields its address, and the changes that it was asked for."""
    changes: list[tuple[str, str, Any]] = []

    class Worker(BaseHTTPRequestHandler):
        def answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if self.command != "GET":
                changes.append((self.command, self.path, json.loads(body) if body else None))
            answers = {
                "/connectors?expand=status": {
                    "to search": {"status": {**STATUS, "tasks": [{**FAILED, "trace": TRACE}]}}
                },
                "/connectors?expand=status&expand=info": {
                    "to search": {"status": STATUS, "info": {"type": "sink", "config": CONFIG}}
                },
                "/connectors/to%20search/config": CONFIG,
                "/connectors/to%20search/restart?includeTasks=true": None,
            }
            known = self.path in answers
            found = answers[self.path] if known else {"error_code": 404, "message": "Connector x not found"}
            sent = b"" if found is None else json.dumps(found).encode()
            self.send_response(404 if not known else 200 if sent else 204)
            if sent:
                self.send_header("Content-Length", str(len(sent)))
            self.end_headers()
            self.wfile.write(sent)

        def do_GET(self) -> None:
            self.answer()

        def do_PUT(self) -> None:
            self.answer()

        def do_POST(self) -> None:
            self.answer()

        def log_message(self, format: str, *args: object) -> None: ...

    server = ThreadingHTTPServer(("127.0.0.1", 0), Worker)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}", changes
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
