"""Authenticates console users with OpenID Connect, using the authorization code flow with PKCE (RFC 7636).

The endpoints come from the provider's discovery document, and redirects are not followed. The ID token is validated
like the tokens of Kafka clients (`bearer_tokens.py`), so that a person has the same name and groups in both. UserInfo
supplies claims that the ID token lacks. A missing groups claim counts as no groups only if the provider has returned
all its claims.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final
from urllib.parse import quote, urlencode, urlsplit

from sprawl.base.config.access import BearerRules
from sprawl.base.config.listeners import is_loopback
from sprawl.base.config.openid import OpenIdRules
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.http_get import basic_authorization, http_request
from sprawl.base.security.access import UNKNOWN_GROUPS, Principal
from sprawl.base.security.bearer_tokens import (
    BearerTokens,
    InvalidToken,
    KeysUnavailable,
    groups_in,
    has_unverified_email,
    user_in,
)

log = logging.getLogger(__name__)

_DISCOVERY: Final = "/.well-known/openid-configuration"
_SECONDS: Final = 10.0
_MAX_BYTES: Final = 1024 * 1024
_KEPT: Final = 3600.0
"""Seconds for which the discovery document is cached."""
_KEYS_REFRESH: Final = 3600.0
_KEYS_BACKOFF: Final = 0.1
_KEYS_LONGEST_BACKOFF: Final = 10.0
_FORM: Final = "application/x-www-form-urlencoded"
_BASIC: Final = "client_secret_basic"


class ProviderUnavailable(Exception):
    """The identity provider is unreachable, or returned an invalid response."""


class CodeRefused(Exception):
    """The provider rejected the login, or its token does not identify the user."""


@dataclass(frozen=True, slots=True)
class _Endpoints:
    authorization: str
    token: str
    tokens: BearerTokens
    secret_in_header: bool
    user_info: str
    """Empty if the provider has no such endpoint."""


class OpenIdProvider:
    def __init__(self, rules: OpenIdRules, runtime: Runtime) -> None:
        self.rules = rules
        self._runtime = runtime
        self._known: tuple[float, _Endpoints] | None = None
        self._polling = asyncio.Lock()

    async def login_url(self, redirect_url: str, state: str, nonce: str, challenge: str) -> str:
        """Returns the address at which the provider asks a person to log in. Raises `ProviderUnavailable`."""
        endpoints = await self._endpoints()
        query = {
            "response_type": "code",
            "client_id": self.rules.client_id,
            "redirect_uri": redirect_url,
            "scope": " ".join(self.rules.scopes),
            "state": state,
            "nonce": nonce,
            "code_challenge": challenge,
            "code_challenge_method": "S256",
        }
        separator = "&" if urlsplit(endpoints.authorization).query else "?"
        return f"{endpoints.authorization}{separator}{urlencode(query)}"

    async def user_of(self, code: str, redirect_url: str, nonce: str, verifier: str) -> Principal:
        """Returns the person to whom the provider has given the code. Raises `ProviderUnavailable`, `CodeRefused`."""
        endpoints = await self._endpoints()
        id_token, access_token, scopes = await self._tokens(endpoints, code, redirect_url, verifier)
        is_complete = self._has_all_scopes(scopes)
        try:
            claims = await endpoints.tokens.claims_of(id_token)
            if claims.get("nonce") != nonce:
                raise CodeRefused("the token is for another login")
            if claims.get("azp", self.rules.client_id) != self.rules.client_id:
                raise CodeRefused("the token is for another client")
            if endpoints.user_info and access_token and self._lacks_claims(claims):
                user_info = await self._user_info(endpoints.user_info, access_token, claims.get("sub"))
                if user_info is None and self.rules.user_claim == "email" and "email_verified" not in claims:
                    raise CodeRefused(
                        "the UserInfo endpoint did not report whether the user's email address is verified"
                    )
                is_complete = is_complete and user_info is not None
                claims = {**(user_info or {}), **claims}
            user = user_in(claims, endpoints.tokens.rules)
        except KeysUnavailable as problem:
            raise ProviderUnavailable(str(problem)) from problem
        except InvalidToken as problem:
            raise CodeRefused(str(problem)) from problem
        is_email = self.rules.user_claim != "sub" and user.name.lower() == str(claims.get("email")).lower()
        if is_email and has_unverified_email(claims):
            raise CodeRefused("the provider has not verified the email address that identifies the user")
        if groups_in(claims, f"_claim_names.{self.rules.groups_claim}"):
            raise CodeRefused(
                f"{user.name!r} has too many groups for a token: configure the provider to send only this "
                "application's groups, or change or clear sprawl.oauthbearer.groups.claim.name"
            )
        if not is_complete and self.rules.groups_claim and groups_in(claims, self.rules.groups_claim) is None:
            return replace(user.principal, groups=frozenset({UNKNOWN_GROUPS}))
        return user.principal

    def _has_all_scopes(self, granted: str) -> bool:
        """Returns True if all scopes were granted.

        Users can deny scopes, or remove them from the login URL. Google reports scopes as URLs.
        """
        wanted = set(self.rules.scopes) - {"openid", "offline_access"}
        return not granted or all(any(name.endswith(scope) for name in granted.split()) for scope in wanted)

    def _lacks_claims(self, claims: Mapping[str, Any]) -> bool:
        rules = self.rules
        return (
            rules.user_claim not in claims
            or (rules.user_claim == "email" and "email_verified" not in claims)
            or (bool(rules.groups_claim) and groups_in(claims, rules.groups_claim) is None)
        )

    async def _user_info(self, url: str, access_token: str, subject: object) -> Mapping[str, Any] | None:
        """Returns the UserInfo claims, or None if access is denied. Raises `ProviderUnavailable`, `CodeRefused`."""
        status, claims = await self._ask(url, headers=[("Authorization", f"Bearer {access_token}")])
        if status in (401, 403):
            log.warning(
                "%s rejected the console's UserInfo request with status %d: the user's groups are unknown, so every "
                "DENY ACL for a group applies",
                url,
                status,
            )
            return None
        if status != 200:
            raise ProviderUnavailable(f"{url} returned status {status}")
        if claims.get("sub") != subject:  # OpenID Connect Core, 5.3.2
            raise CodeRefused("UserInfo describes a different user than the ID token")
        return claims

    async def _tokens(self, endpoints: _Endpoints, code: str, redirect_url: str, verifier: str) -> tuple[str, str, str]:
        """Returns the ID token, the access token and the granted scopes. The last two may be empty."""
        rules = self.rules
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": redirect_url,
            "code_verifier": verifier,
        }
        headers = []
        if rules.client_secret and endpoints.secret_in_header:  # Okta rejects a client id in both places
            login = basic_authorization(quote(rules.client_id, safe=""), quote(rules.client_secret, safe=""))
            headers.append(("Authorization", login))
        else:
            form["client_id"] = rules.client_id
            if rules.client_secret:
                form["client_secret"] = rules.client_secret
        status, answer = await self._ask(endpoints.token, urlencode(form).encode(), headers)
        if status != 200:
            raise CodeRefused(
                f"the token endpoint returned {answer.get('error', 'without a reason')} (status {status})"
            )
        id_token = answer.get("id_token")
        if not isinstance(id_token, str):
            raise CodeRefused("the provider has sent no ID token")
        return id_token, str(answer.get("access_token") or ""), str(answer.get("scope") or "")

    async def _endpoints(self) -> _Endpoints:
        """Returns the provider's endpoints, from the cache or by discovery. Raises `ProviderUnavailable`."""
        async with self._polling:
            now = self._runtime.clock.monotonic()
            if self._known is None or now >= self._known[0] + _KEPT:
                self._known = now, await self._look_up()
            return self._known[1]

    async def _look_up(self) -> _Endpoints:
        issuer = self.rules.issuer
        status, document = await self._ask(issuer.rstrip("/") + _DISCOVERY)
        if status != 200:
            raise ProviderUnavailable(f"{issuer}{_DISCOVERY} returned status {status}")
        if document.get("issuer") != issuer:
            raise ProviderUnavailable(
                f"its discovery document has the issuer {document.get('issuer')!r} instead of {issuer!r}"
            )
        urls = [document.get(name) for name in ("authorization_endpoint", "token_endpoint", "jwks_uri")]
        user_info = document.get("userinfo_endpoint") or ""
        for url in [*urls, user_info] if user_info else urls:
            if not isinstance(url, str) or not _is_safe(url, issuer):
                raise ProviderUnavailable(f"its discovery document has an endpoint that is not an https URL: {url!r}")
        authorization, token, keys = map(str, urls)
        methods = document.get("token_endpoint_auth_methods_supported", [_BASIC])
        rules = BearerRules(
            keys,
            frozenset({self.rules.client_id}),
            issuer,
            self.rules.skew_ms,
            self.rules.user_claim,
            _KEYS_REFRESH,
            _KEYS_BACKOFF,
            _KEYS_LONGEST_BACKOFF,
            self.rules.groups_claim,
        )
        return _Endpoints(authorization, token, BearerTokens(rules, self._runtime), _BASIC in methods, user_info)

    async def _ask(
        self, url: str, form: bytes | None = None, headers: list[tuple[str, str]] | None = None
    ) -> tuple[int, Mapping[str, Any]]:
        """Returns the status, and the JSON object of the response. Raises `ProviderUnavailable`."""
        try:
            async with asyncio.timeout(_SECONDS):
                answer = await http_request(
                    self._runtime,
                    "GET" if form is None else "POST",
                    urlsplit(url),
                    form or b"",
                    max_bytes=_MAX_BYTES,
                    headers=headers or (),
                    content_type=_FORM,
                )
        except (OSError, ValueError) as problem:
            raise ProviderUnavailable(f"{url}: {str(problem) or type(problem).__name__}") from problem
        try:
            content = json.loads(answer.body)
        except ValueError, RecursionError:
            if answer.status == 200:
                raise ProviderUnavailable(f"{url} returned something other than JSON") from None
            content = {}
        return answer.status, content if isinstance(content, dict) else {}


def _is_safe(url: str, issuer: str) -> bool:
    """Returns False for an endpoint without TLS, unless the issuer has none either."""
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname or "", parts.port
    except ValueError:
        return False
    plain = parts.scheme == "http" and (is_loopback(host) or issuer.startswith("http:"))
    return bool(host) and (parts.scheme == "https" or plain)
