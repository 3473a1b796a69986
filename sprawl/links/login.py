"""Logs a link in at its source. For OAUTHBEARER (RFC 7628), gets tokens by the client credentials grant (RFC 6749).

A broker closes a connection whose token has expired. The link then connects again, with a newer token.
"""

from __future__ import annotations

import asyncio
import json
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, Self
from urllib.parse import quote_plus, urlencode, urlsplit

import h11

from sprawl.config.listeners import is_loopback
from sprawl.runtime import Runtime
from sprawl.runtime.http_get import http_request
from sprawl.wire.client import KafkaClient
from sprawl.wire.sasl import OAUTHBEARER, Credentials, SaslError, credentials_in, jaas_options, prove

_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_CLIENT: Final = "sasl.oauthbearer.client.credentials.client"
_EXTENSION: Final = "extension_"
_SECONDS: Final = 10.0
_MOST_BYTES: Final = 64 * 1024
_USED_PART: Final = 0.5
"""Part of a token's life in which new connections use it."""


@dataclass(frozen=True, slots=True)
class TokenGrant:
    url: str
    client: str
    secret: str = field(repr=False)
    scope: str
    extensions: Mapping[str, str]

    @classmethod
    def of(cls, given: Mapping[str, str]) -> Self:
        """Reads the settings of a Java client. Raises `ValueError`."""
        jaas, url = jaas_options(given), urlsplit(given[_URL])
        if not url.hostname or not (url.scheme == "https" or (url.scheme == "http" and is_loopback(url.hostname))):
            raise ValueError(f"{_URL} must be an https:// address, because the client's secret is sent there")
        client = given[f"{_CLIENT}.id"] or jaas.get("clientId")
        secret = given[f"{_CLIENT}.secret"] or jaas.get("clientSecret")
        if not client or not secret:
            raise ValueError(f"OAUTHBEARER needs {_CLIENT}.id and {_CLIENT}.secret")
        extensions = {name.removeprefix(_EXTENSION): jaas[name] for name in jaas if name.startswith(_EXTENSION)}
        return cls(given[_URL], client, secret, given["sasl.oauthbearer.scope"] or jaas.get("scope", ""), extensions)


def login_in(given: Mapping[str, str]) -> Credentials | TokenGrant:
    """Raises `ValueError`."""
    return TokenGrant.of(given) if given["sasl.mechanism"] == OAUTHBEARER else credentials_in(given)


class LinkLogin:
    def __init__(self, given: Mapping[str, str], runtime: Runtime) -> None:
        self._given = given
        self._runtime = runtime
        self._token = ""
        self._renewed_at = 0.0
        self._asking = asyncio.Lock()

    async def prove(self, client: KafkaClient) -> None:
        """Raises `SaslError`, `ClientError`."""
        try:
            login = login_in(self._given)
        except ValueError as problem:
            raise SaslError(str(problem)) from None
        if isinstance(login, TokenGrant):
            async with self._asking:
                if not self._token or self._runtime.clock.monotonic() >= self._renewed_at:
                    await self._renew(login)
            parts = {"auth": f"Bearer {self._token}", **login.extensions}
            login = Credentials(OAUTHBEARER, "", "".join(f"{name}={value}\1" for name, value in parts.items()))
        try:
            await prove(client, login, self._runtime.token_bytes(32))
        except SaslError:
            self._token = ""
            raise

    async def _renew(self, grant: TokenGrant) -> None:
        """Raises `SaslError`."""
        form = {"grant_type": "client_credentials", **({"scope": grant.scope} if grant.scope else {})}
        basic = b64encode(f"{quote_plus(grant.client)}:{quote_plus(grant.secret)}".encode()).decode()
        try:
            async with asyncio.timeout(_SECONDS):
                answer = await http_request(
                    self._runtime.network,
                    "POST",
                    urlsplit(grant.url),
                    urlencode(form).encode(),
                    most_bytes=_MOST_BYTES,
                    headers=[("Authorization", f"Basic {basic}")],
                    content_type="application/x-www-form-urlencoded",
                )
        except (OSError, TimeoutError, h11.ProtocolError, ValueError) as problem:
            raise SaslError(f"no token from {_URL}: {str(problem) or type(problem).__name__}") from None
        try:
            told = json.loads(answer.body)
            token, seconds = str(told["access_token"]), float(told.get("expires_in", 0))
        except (ValueError, KeyError, TypeError, RecursionError):
            raise SaslError(f"no token from {_URL}, status {answer.status}: check the client's id and secret") from None
        self._token, self._renewed_at = token, self._runtime.clock.monotonic() + _USED_PART * seconds
