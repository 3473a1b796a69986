"""A link logs in at its source with the settings of a Java client."""

from __future__ import annotations

import json
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from click.testing import CliRunner
from joserfc import jwt

from compat_tests.conftest import StartBroker
from compat_tests.logins.conftest import ISSUER_KEY
from sprawl.admin import cli

pytestmark = pytest.mark.long


class TokenEndpoint(BaseHTTPRequestHandler):
    """Knows one client. The scope becomes the audience."""

    def do_POST(self) -> None:
        scope = self.rfile.read(int(self.headers["Content-Length"])).decode().partition("&scope=")[2]
        known = self.headers["Authorization"] == "Basic " + b64encode(b"alice:open-sesame").decode()
        claims = {"sub": "alice", "iss": "the-issuer", "aud": scope, "iat": 1, "exp": int(time.time()) + 300}
        token = {"access_token": jwt.encode({"alg": "ES256", "kid": "one"}, claims, ISSUER_KEY), "expires_in": 300}
        self.send_response(200 if known else 401)
        self.end_headers()
        self.wfile.write(json.dumps(token if known else {"error": "invalid_client"}).encode())


@pytest.fixture
def tokens() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), TokenEndpoint) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/token"
        server.shutdown()


def test_a_link_logs_in_by_a_bearer_token(logins: str, tokens: str, start_broker: StartBroker, tmp_path: Path) -> None:
    bootstrap, file = start_broker({}).bootstrap, tmp_path / "client.properties"

    def create(secret: str, scope: str) -> tuple[int, str]:
        file.write_text(
            f"bootstrap.servers={logins}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"
            f"sasl.oauthbearer.token.endpoint.url={tokens}\n"
            f'sasl.jaas.config=OAuthBearerLoginModule required clientId="alice" clientSecret="{secret}" scope={scope};'
        )
        done = CliRunner().invoke(cli.app, ["link", "create", "old", "--from", str(file), "--yes", "-b", bootstrap])
        assert secret not in done.output
        return done.exit_code, done.output

    assert "status 401" in create("forgotten", "kafka")[1]
    assert "authentication failed" in create("open-sesame", "other")[1]
    assert create("open-sesame", "kafka")[0] == 0
