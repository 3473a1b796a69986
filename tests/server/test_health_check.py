"""Health checks and the HTTP API's clients, against a server with TLS."""

from __future__ import annotations

import asyncio
import http.client
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from sprawl.admin import http_api
from sprawl.admin.client_settings import client_settings
from sprawl.admin.session import Target
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import HealthStatus, HttpPage, HttpRequest, status_pages
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.certificates import Certificates
from sprawl.base.wire.sasl import Credentials
from sprawl.operations.errors import ClusterRefusedError
from sprawl.server.health_check import ask_ready
from tools.harness.certificates import Authority


class Echo:
    """Answers with what it learns of its caller."""

    def serves(self, path: str) -> bool:
        return True

    async def answer(self, request: HttpRequest) -> HttpPage:
        login = request.headers.get("authorization", "")
        return HttpPage(200, "application/json", b'["%s", %d]' % (login.encode(), bool(request.client_certificate)))


async def test_health_checks_and_clients_use_tls_where_the_node_does(tmp_path: Path) -> None:
    authority, runtime = Authority(), RealRuntime()
    ca = authority.file(tmp_path / "ca.pem")
    config = BrokerConfig.of(
        {
            "sprawl.http.listener": "https://127.0.0.1:0",
            "listener.name.http.ssl.keystore.location": authority.sign("node", "127.0.0.1").p12(tmp_path / "n", "word"),
            "listener.name.http.ssl.keystore.password": "word",
            "ssl.truststore.location": ca,
            "ssl.client.auth": "required",
        }
    )
    assert config.http_asks_for_certificate == "requested"
    tls = Certificates(config, runtime).of_listener("http", config.http_asks_for_certificate)
    states = [HealthStatus(True), HealthStatus(False, "starting")]
    pages = status_pages(live=states.pop, started=states.pop, ready=states.pop)
    server = StatusServer(runtime, pages, Echo(), tls.context)
    port = await server.start("127.0.0.1", 0)
    try:
        assert await asyncio.to_thread(ask_ready, "127.0.0.1", port, 10.0) == (False, "starting")
        assert await asyncio.to_thread(partial(ask_ready, "127.0.0.1", port, 10.0, encrypted=True)) == (True, "ok")
        given = {"security.protocol": "SSL", "ssl.truststore.location": ca}
        given["ssl.keystore.location"] = authority.sign("ann").pem(tmp_path / "ann.pem", "word")
        given["ssl.key.password"] = "word"
        where = Target((), 10.0, client_settings(given).tls, Credentials("PLAIN", "ann", "secret"))

        def ask(scheme: str) -> object:
            return http_api.request(where, f"{scheme}127.0.0.1:{port}", "GET", "/v1/x", answer=object, timeout=10.0)

        assert await asyncio.to_thread(ask, "https://") == ["Basic YW5uOnNlY3JldA==", 1]

        def send_too_much() -> int:
            connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=60, context=where.tls)
            with closing(connection):
                connection.request("POST", "/v1/x", bytes(8_000_000))
                return connection.getresponse().status

        assert await asyncio.to_thread(send_too_much) == 413, "the client reads the refusal"
    finally:
        await server.stop()
        runtime.close()


def test_a_password_is_never_sent_to_another_machine_without_tls() -> None:
    where = Target((), 1.0, None, Credentials("PLAIN", "ann", "secret"))
    assert http_api.login_headers(where, "broker.example", encrypted=True) != {}
    assert http_api.login_headers(where, "127.0.0.1", encrypted=False) != {}
    with pytest.raises(ClusterRefusedError, match="requires https"):
        http_api.login_headers(where, "broker.example", encrypted=False)
