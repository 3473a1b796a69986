"""A killed broker closes its HTTP connections, as a killed process does."""

from __future__ import annotations

import http.client
from contextlib import closing, suppress
from urllib.parse import urlsplit

import pytest

from sprawl.testing import Cluster


@pytest.mark.long
def test_a_kill_closes_idle_http_connections() -> None:
    with Cluster(1, in_memory=True, console=True, timeout=120) as cluster:
        cluster.create_topic("orders")
        with closing(http.client.HTTPConnection(urlsplit(cluster.worker_url).netloc, timeout=60)) as connection:
            connection.request("GET", "/livez")
            assert connection.getresponse().read() == b"ok\n"
            cluster.leader("orders").kill()
            with suppress(ConnectionResetError):
                assert connection.sock.recv(1) == b""
