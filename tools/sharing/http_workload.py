"""A share group with an order by key, read by workers over HTTP behind a round-robin proxy, and by Java's consumers."""

from __future__ import annotations

import http.client
import itertools
import sys
import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from statistics import median_low
from typing import Any, Final

from tools.exactly_once.workload import WorkloadPlace
from tools.sharing.keyed_workload import GROUP, SOURCES, TOPIC, KeyedSharing
from tools.sharing.work_log import WorkLog

_HTTP_WORKERS: Final = 16
_JAVA_WORKERS: Final = 2
_ANSWER_SECONDS: Final = 15.0


class RoundRobinProxy(ThreadingHTTPServer):
    """Passes each request to the next node, also to one that is down."""

    request_queue_size = 128

    def __init__(self, nodes: Sequence[tuple[str, int]]) -> None:
        super().__init__(("127.0.0.1", 0), _PassOn)
        self.nodes = itertools.cycle(nodes)


class _PassOn(BaseHTTPRequestHandler):
    server: RoundRobinProxy

    def do_POST(self) -> None:
        """Closes the connection without an answer if the node or the worker has gone."""
        node = http.client.HTTPConnection(*next(self.server.nodes), timeout=_ANSWER_SECONDS)
        with closing(node), suppress(OSError, http.client.HTTPException):
            node.request("POST", self.path, self.rfile.read(int(self.headers["Content-Length"])))
            answer = node.getresponse()
            body = answer.read()
            self.send_response(answer.status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_: Any, **__: Any) -> None:
        """Logs nothing: the workers do."""


class HttpSharing(KeyedSharing):
    def __init__(self, place: WorkloadPlace) -> None:
        self._proxy = RoundRobinProxy(place.http)
        threading.Thread(target=self._proxy.serve_forever, name="proxy", daemon=True).start()
        super().__init__(place)

    def workers(self) -> Mapping[str, tuple[int, list[str]]]:
        over_http = [sys.executable, str(SOURCES / "http_worker.py"), str(self._proxy.server_port), TOPIC, GROUP]
        return {"http": (_HTTP_WORKERS, over_http), "java": (_JAVA_WORKERS, self.java_worker())}

    def figures(self) -> Mapping[str, int]:
        log = WorkLog()
        for path in self.place.directory.glob("http-*.log"):
            with path.open(errors="replace") as lines:
                log.read(lines)
        seconds = Counter(handling.ended // 1_000_000 for handling in log.handlings if handling.confirmed)
        first = min(seconds, default=0)
        return {
            **super().figures(),
            "acknowledged over HTTP": seconds.total(),
            "of these in the median second": median_low(seconds[first + n] for n in range(int(self.place.seconds))),
        }

    def close(self) -> None:
        self._proxy.shutdown()
        self._proxy.server_close()
