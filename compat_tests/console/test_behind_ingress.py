"""Users log in with a real identity provider, through a proxy that terminates TLS and serves two nodes under a path."""

from __future__ import annotations

import http.client
import itertools
import json
import shutil
import ssl
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from compat_tests import brokers
from compat_tests.programs.building import npm_installed
from tools.harness.certificates import Authority
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser

PROXY = "127.0.0.2"
PREFIX = "/tools/kafka"
FETCH = """
    const [method, path, body] = arguments;
    const headers = { "Content-Type": "application/json", "X-Requested-With": "test" };
    return fetch(`..${path}`, { method, headers, body }).then((answer) => answer.status);
"""


@contextmanager
def provider(redirect_url: str) -> Iterator[str]:
    """Yields the issuer's URL."""
    directory = npm_installed(Path(__file__).with_name("provider"))
    port = leased_port()
    command = [shutil.which("node") or "node", str(directory / "provider.mjs"), str(port), redirect_url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert "listening\n" in iter(process.stdout.readline, "")
            yield f"http://127.0.0.1:{port}"
        finally:
            process.kill()


@contextmanager
def ingress(directory: Path, node_ports: list[int]) -> Iterator[str]:
    """Yields the address under which browsers see the nodes. The nodes take turns, and only the first one gets the
    prefix, because proxies differ in that."""
    turns = itertools.count()

    class Forwarder(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            node = next(turns) % len(node_ports)
            if not self.path.startswith(PREFIX):
                self.send_error(404)
                return
            forwarded = {
                "X-Forwarded-For": "192.0.2.7",
                "X-Forwarded-Proto": "https",
                "X-Forwarded-Host": self.headers["Host"],
                "Host": "node",
            }
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            path = self.path.removeprefix(PREFIX) if node else self.path
            upstream = http.client.HTTPConnection("127.0.0.1", node_ports[node], source_address=(PROXY, 0))
            with closing(upstream):
                upstream.request(self.command, path, body, {**self.headers, **forwarded})
                answer = upstream.getresponse()
                self.send_response(answer.status)
                for name, value in answer.getheaders():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(answer.read())

        def do_POST(self) -> None:
            self.do_GET()

        def do_DELETE(self) -> None:
            self.do_GET()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(Authority().sign("proxy", PROXY).pem(directory / "proxy.pem"))
    try:
        server = ThreadingHTTPServer((PROXY, 0), Forwarder)
    except OSError as problem:
        pytest.skip(f"this system has no address {PROXY}: {problem}")
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever).start()
    with server:
        try:
            yield f"https://{PROXY}:{server.server_port}{PREFIX}"
        finally:
            server.shutdown()


def log_in(page: Browser, address: str, name: str) -> None:
    page.forget_logins()
    page.open(f"{address}/console/#/topics")
    page.click("a.button", "Log in with 127.0.0.1")
    page.fill("[name=login]", name)
    page.fill("[name=password]", "any")
    page.click("button", "Sign-in")
    page.click("button", "Continue")


def status_of(page: Browser, method: str, path: str, body: Any = None) -> int:
    return int(page.run(FETCH, method, path, body and json.dumps(body)))


def test_openid_groups_determine_permissions_behind_an_ingress(page: Browser, tmp_path: Path) -> None:
    if brokers.is_kafka():
        pytest.skip("Apache Kafka has no console")
    broker = SprawlServer(tmp_path, nodes=2)
    with (
        ingress(tmp_path, [broker.http_port, broker.http_port + 1]) as address,
        provider(f"{address}/v1/session/openid/callback") as issuer,
    ):
        broker.settings = {
            **brokers.SETTINGS,
            "sprawl.openid.issuer": issuer,
            "sprawl.openid.client.secret": "a+b/c=d~e%f",
            "sprawl.openid.allowed": "Group:staff",
            "sasl.oauthbearer.sub.claim.name": "preferred_username",
            "sprawl.http.trusted.proxies": PROXY,
            "sprawl.http.path.prefix": PREFIX,
            "authorizer.class.name": "StandardAuthorizer",
            "super.users": "Group:operators",
        }
        with broker:
            with pytest.raises(urllib.error.HTTPError, match="401") as refusal:
                urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}/v1/topics")
            refusal.value.close()
            page.accept_any_certificate()

            log_in(page, address, "eve")
            page.shows("Your account may not use this console")
            assert status_of(page, "GET", "/v1/topics") == 401

            log_in(page, address, "ann")
            page.shows("User:ann.b", "Topics")
            assert [(cookie["name"][:7], cookie["secure"]) for cookie in page.cookies()] == [("__Host-", True)]
            acl = {"resource_type": "topic", "resource": "team-", "pattern": "prefixed", "operation": "all"}
            acl |= {"principal": "Group:staff", "host": "192.0.2.0/24", "permission": "allow"}
            assert status_of(page, "POST", "/v1/acls", acl) == 201

            log_in(page, address, "bob")
            page.shows("User:bob.b")
            for name in ("team-a", "team-b", "team-c", "team-d"):  # at both nodes, of which one is the controller
                assert status_of(page, "POST", "/v1/topics", {"name": name}) == 201
            assert status_of(page, "POST", "/v1/topics", {"name": "other"}) == 403
            page.shows("team-d")
            page.click("button", "Log out")
            page.shows("Log in with 127.0.0.1")
            assert status_of(page, "GET", "/v1/topics") == 401
    page.problems()  # the refusals above
