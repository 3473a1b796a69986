"""An identity provider for OpenID Connect on this machine, which asks for no password."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import time
from typing import Any
from urllib.parse import parse_qs, parse_qsl, urlencode, urlsplit

from joserfc import jwt
from joserfc.jwk import ECKey, KeySet

KEY = ECKey.generate_key("P-256", {"kid": "one"})


class Issuer:
    """An identity provider in which everyone is `ann`."""

    def __init__(self) -> None:
        self.url = ""
        self.claims: dict[str, Any] = {}
        """Replace those of the token."""
        self.user_info: dict[str, Any] = {"sub": "ann"}
        self.user_info_status = 200
        self.scope = ""
        """The granted scopes."""
        self._codes: dict[str, dict[str, str]] = {}

    def log_in(self, address: str) -> dict[str, str]:
        """Returns what the provider sends back after a person has logged in at this address."""
        asked = dict(parse_qsl(urlsplit(address).query))
        assert (asked["response_type"], asked["client_id"], asked["code_challenge_method"]) == (
            "code",
            "console",
            "S256",
        )
        code = f"code-{len(self._codes)}"
        self._codes[code] = asked
        return {"code": code, "state": asked["state"], "iss": self.url, "error": ""}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        length = next((int(line.split(":")[1]) for line in head.split("\r\n") if line.startswith("Content-Length")), 0)
        path, body = head.split(" ")[1], (await reader.readexactly(length)).decode()
        if path.startswith("/authorize"):  # in a browser
            back = f"{dict(parse_qsl(urlsplit(path).query))['redirect_uri']}?{urlencode(self.log_in(path))}"
            writer.write(f"HTTP/1.1 303 X\r\nLocation: {back}\r\nContent-Length: 0\r\n\r\n".encode())
            writer.close()
            return
        status, answer = self._answer(path, head, {name: values[0] for name, values in parse_qs(body).items()})
        text = json.dumps(answer).encode()
        writer.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(text)}\r\n\r\n".encode() + text)
        writer.close()

    def _answer(self, path: str, head: str, form: dict[str, str]) -> tuple[int, dict[str, Any]]:
        if path == "/.well-known/openid-configuration":
            paths = {"authorization_endpoint": "/authorize", "token_endpoint": "/token", "jwks_uri": "/keys"}
            paths["userinfo_endpoint"] = "/me"
            return 200, {"issuer": self.url, **{name: f"{self.url}{path}" for name, path in paths.items()}}
        if path == "/keys":
            return 200, dict(KeySet([KEY]).as_dict(private=False))
        if path == "/me":
            return (self.user_info_status, self.user_info) if "Authorization: Bearer access" in head else (400, {})
        if "client_id" in form and "Authorization" in head:  # as Okta
            return 400, {"error": "invalid_request"}
        asked = self._codes.pop(form["code"], None)
        verified = (
            base64.urlsafe_b64encode(hashlib.sha256(form["code_verifier"].encode()).digest()).decode().rstrip("=")
        )
        login = base64.b64encode(b"console:hush").decode()
        if asked is None or asked["code_challenge"] != verified or f"Authorization: Basic {login}" not in head:
            return 400, {"error": "invalid_grant"}
        now = int(time.time())
        claims = {"iss": self.url, "aud": "console", "sub": "ann", "iat": now, "exp": now + 60, "nonce": asked["nonce"]}
        id_token = jwt.encode({"alg": "ES256", "kid": "one"}, claims | self.claims, KEY)
        return 200, {"id_token": id_token, "access_token": "access", "scope": self.scope}
