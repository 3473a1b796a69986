"""Connects the console's sessions with an identity provider.

A login begins with a random `state`, which the browser keeps in a cookie. Nonce and PKCE verifier follow from that text
and the cluster's secret. So nodes keep nothing, and any node of the cluster can end a login that another one began.
"""

from __future__ import annotations

import hashlib
import hmac
import logging
from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from sprawl.api.http_logins import HttpLogins, cookie_in, url_text
from sprawl.config.openid import CALLBACK
from sprawl.runtime import Runtime
from sprawl.security.openid import CodeRefused, OpenIdProvider, ProviderUnavailable

log = logging.getLogger(__name__)

_CONSOLE: Final = "/console/"
_LOGIN_MS: Final = 600_000
"""Time that a person has to log in."""
_RANDOM_BYTES: Final = 24
Headers = tuple[tuple[str, str], ...]
_PRIVATE: Final = (("Cache-Control", "no-store"), ("Referrer-Policy", "no-referrer"))


class OpenIdLogin:
    def __init__(self, provider: OpenIdProvider, logins: HttpLogins, runtime: Runtime, secret: bytes) -> None:
        """`secret` is the cluster's."""
        self._provider = provider
        self._logins = logins
        self._runtime = runtime
        self._key = hmac.digest(secret, b"openid logins", "sha256")

    @property
    def provider(self) -> str:
        """Returns the host of the provider, for people."""
        return urlsplit(self._provider.rules.issuer).hostname or ""

    async def begin(self, headers: Mapping[str, str], client_host: str) -> Headers:
        """Returns the headers that send the browser to the provider, or back to the console with a reason."""
        if not self._logins.may_open(client_host):
            return self._back("insecure")
        state = f"{self._runtime.clock.wall_ms()}.{self._runtime.token_bytes(_RANDOM_BYTES).hex()}"
        challenge = url_text(hashlib.sha256(self._derived("verifier", state).encode()).digest())
        try:
            url = await self._provider.login_url(
                self._redirect_url(headers), state, self._derived("nonce", state), challenge
            )
        except ProviderUnavailable as problem:
            log.warning("login with %s is not possible: %s", self._provider.rules.issuer, problem)
            return self._back("unavailable")
        cookie = self._logins.short_cookie("login", state, _LOGIN_MS // 1000)
        return ("Location", url), ("Set-Cookie", cookie), *_PRIVATE

    async def end(self, headers: Mapping[str, str], answer: Mapping[str, str], client_host: str) -> Headers:
        """Takes the provider's answer. Returns the headers that lead to the console, with a session or a reason."""
        state = cookie_in(headers, self._logins.short_name("login"))
        if not state or not hmac.compare_digest(state.encode(), answer["state"].encode()) or self._is_old(state):
            return self._back("expired")
        if answer["iss"] not in ("", self._provider.rules.issuer):  # RFC 9207
            return self._back("refused")
        if answer["error"] or not answer["code"]:
            log.info("login with %s ended: %r", self._provider.rules.issuer, answer["error"][:100])
            return self._back("refused")
        try:
            user = await self._provider.user_of(
                answer["code"],
                self._redirect_url(headers),
                self._derived("nonce", state),
                self._derived("verifier", state),
            )
        except ProviderUnavailable as problem:
            log.warning("login with %s failed: %s", self._provider.rules.issuer, problem)
            return self._back("unavailable")
        except CodeRefused as problem:
            log.warning("login with %s refused for %s: %s", self._provider.rules.issuer, client_host, problem)
            return self._back("refused")
        session = self._logins.session_of(user)
        return ("Location", _CONSOLE), ("Set-Cookie", session), ("Set-Cookie", self._ended()), *_PRIVATE

    def _back(self, reason: str) -> Headers:
        """The console has the text for each reason."""
        return ("Location", f"{_CONSOLE}#/login/{reason}"), ("Set-Cookie", self._ended()), *_PRIVATE

    def _ended(self) -> str:
        return self._logins.short_cookie("login", "", 0)

    def _is_old(self, state: str) -> bool:
        began = state.partition(".")[0]
        return not began.isdecimal() or not 0 <= self._runtime.clock.wall_ms() - int(began) <= _LOGIN_MS

    def _redirect_url(self, headers: Mapping[str, str]) -> str:
        scheme = "https" if self._logins.encrypted else "http"
        return self._provider.rules.redirect_url or f"{scheme}://{headers.get('host', '')}{CALLBACK}"

    def _derived(self, what: str, state: str) -> str:
        return url_text(hmac.digest(self._key, f"{what} {state}".encode(), "sha256"))
