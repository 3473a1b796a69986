"""Connects console sessions to an OpenID Connect provider.

A login starts with a random `state`, which the browser stores in a cookie. The nonce and PKCE verifier are derived from
it and the cluster secret, so brokers are stateless, and any broker can complete a login that another started.
"""

from __future__ import annotations

import hashlib
import hmac
import logging
from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from sprawl.base.config.openid import CALLBACK
from sprawl.base.contract.access import ProviderAnswer
from sprawl.base.runtime import Runtime
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.openid import CodeRefused, OpenIdProvider, ProviderUnavailable
from sprawl.server.api.http_logins import HttpLogins, NotAdmitted, url_text
from sprawl_protocol.text import whole_number

log = logging.getLogger(__name__)

_CONSOLE: Final = "/console/"
_LOGIN_MS: Final = 600_000
"""Time that a person has to log in."""
_RANDOM_BYTES: Final = 24
Headers = tuple[tuple[str, str], ...]
_PRIVATE: Final = (("Cache-Control", "no-store"), ("Referrer-Policy", "no-referrer"))


class OpenIdLogin:
    def __init__(
        self, provider: OpenIdProvider, logins: HttpLogins, runtime: Runtime, secrets: ClusterSecrets, prefix: str = ""
    ) -> None:
        """Sets up the login flow. `prefix` is the path under which browsers reach this broker."""
        self._prefix = prefix
        self._provider = provider
        self._logins = logins
        self._runtime = runtime
        self._secrets = secrets

    @property
    def provider(self) -> str:
        """Returns the provider's host name, for display."""
        return urlsplit(self._provider.rules.issuer).hostname or ""

    async def begin(self, headers: Mapping[str, str], client_host: str) -> Headers:
        """Returns the headers that send the browser to the provider, or back to the console with a reason."""
        if not self._logins.may_open(headers, client_host):
            return self._back(headers, "insecure")
        state = f"{self._runtime.clock.wall_ms()}.{self._runtime.token_bytes(_RANDOM_BYTES).hex()}"
        challenge = url_text(hashlib.sha256(self._derived("verifier", state).encode()).digest())
        try:
            url = await self._provider.login_url(
                self._redirect_url(headers), state, self._derived("nonce", state), challenge
            )
        except ProviderUnavailable as problem:
            log.warning("login with %s is not possible: %s", self._provider.rules.issuer, problem)
            return self._back(headers, "unavailable")
        cookie = self._logins.login_cookie(headers, state, _LOGIN_MS // 1000)
        return ("Location", url), ("Set-Cookie", cookie), *_PRIVATE

    async def end(self, headers: Mapping[str, str], answer: ProviderAnswer, client_host: str) -> Headers:
        """Handles the provider's callback. Returns a redirect to the console, with a session or a failure reason."""
        state = self._logins.login_state(headers)
        if not state or not hmac.compare_digest(state.encode(), answer.state.encode()) or self._is_old(state):
            return self._back(headers, "expired")
        if answer.iss not in ("", self._provider.rules.issuer):  # RFC 9207
            return self._back(headers, "refused")
        if answer.error or not answer.code:
            log.info("login with %s ended: %r", self._provider.rules.issuer, answer.error[:100])
            return self._back(headers, "refused")
        try:
            person = await self._provider.user_of(
                answer.code,
                self._redirect_url(headers),
                self._derived("nonce", state),
                self._derived("verifier", state),
            )
        except ProviderUnavailable as problem:
            log.warning("login with %s failed: %s", self._provider.rules.issuer, problem)
            return self._back(headers, "unavailable")
        except CodeRefused as problem:
            log.warning("login with %s rejected for %s: %s", self._provider.rules.issuer, client_host, problem)
            return self._back(headers, "refused")
        try:
            session = self._logins.open_session_of(person, headers)
        except NotAdmitted as problem:
            log.warning("console login of %r with groups %s rejected: %s", str(person), sorted(person.groups), problem)
            return self._back(headers, "unwanted")
        log.info("console login of %r with groups %s from %s", str(person), sorted(person.groups), client_host)
        return ("Set-Cookie", session), *self._back(headers)

    def _back(self, headers: Mapping[str, str], refusal: str = "") -> Headers:
        """Ends the login, and redirects to the console, which has a message for each failure reason."""
        location = f"{self._prefix}{_CONSOLE}#/login/{refusal}" if refusal else f"{self._prefix}{_CONSOLE}"
        return ("Location", location), ("Set-Cookie", self._logins.login_cookie(headers, "", 0)), *_PRIVATE

    def _is_old(self, state: str) -> bool:
        began = whole_number(state.partition(".")[0])
        return began is None or not 0 <= self._runtime.clock.wall_ms() - began <= _LOGIN_MS

    def _redirect_url(self, headers: Mapping[str, str]) -> str:
        scheme = "https" if self._logins.is_encrypted(headers) else "http"
        return self._provider.rules.redirect_url or f"{scheme}://{headers.get('host', '')}{self._prefix}{CALLBACK}"

    def _derived(self, what: str, state: str) -> str:
        key = hmac.digest(self._secrets.signing, b"openid logins", "sha256")
        return url_text(hmac.digest(key, f"{what} {state}".encode(), "sha256"))
