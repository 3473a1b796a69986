"""A person logs in to the console with an identity provider, in a browser."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from compat_tests import brokers
from tests.server.api.identity_provider import Issuer
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser


@pytest.fixture
def issuer() -> Iterator[Issuer]:
    """Serves the provider in a thread, because the browser holds up the test's own."""
    found, loop, ready = Issuer(), asyncio.new_event_loop(), threading.Event()
    servers: list[asyncio.Server] = []

    async def serve() -> None:
        server = await asyncio.start_server(found.serve, "127.0.0.1", 0)
        servers.append(server)
        found.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        ready.set()

    def run() -> None:
        loop.run_until_complete(serve())
        loop.run_forever()

    thread = threading.Thread(target=run)
    thread.start()
    assert ready.wait(60)
    yield found
    loop.call_soon_threadsafe(servers[0].close)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


def test_openid_login_returns_to_the_requested_view(page: Browser, issuer: Issuer, tmp_path: Path) -> None:
    if brokers.is_kafka():
        pytest.skip("Apache Kafka has no console")
    users, port = tmp_path / "users", leased_port()
    users.write_text("admin:secret\n")
    settings = {
        **brokers.SETTINGS,
        "listeners": f"SASL_PLAINTEXT://127.0.0.1:{port}",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "sprawl.initial.users.file": str(users),
        "sprawl.openid.issuer": issuer.url,
        "sprawl.openid.client.id": "console",
        "sprawl.openid.client.secret": "hush",
        "sprawl.openid.allowed": "User:ann",
        "authorizer.class.name": "StandardAuthorizer",
        "super.users": "User:admin;User:ann",
    }
    with SprawlServer(tmp_path, port=port, settings=settings) as broker:
        page.forget_logins()
        page.open(f"http://127.0.0.1:{broker.http_port}/console/#/brokers")
        page.click("a.button", "Log in with 127.0.0.1")
        page.shows("User:ann", "Brokers", "Features")
        page.click("button", "Log out")
        page.shows("Log in with 127.0.0.1")
        issuer.claims = {"nonce": "of another login"}
        page.click("a.button", "Log in with 127.0.0.1")
        page.shows("did not authenticate you")
