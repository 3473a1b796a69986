"""The server side of OAUTHBEARER (RFC 7628): fetches the issuer's keys, and verifies signed JWTs (RFC 7519).

`verify` does no I/O, and returns the user's name and the token's expiry. joserfc checks the signatures. Only asymmetric
algorithms are accepted, because with a symmetric one, the public key would serve as a secret that everyone knows.
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
import re
from asyncio.tasks import sleep
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from joserfc import jwt
from joserfc.errors import InvalidKeyIdError, JoseError
from joserfc.jwk import Key, KeySet
from joserfc.jws import JWSRegistry

from sprawl.base.config.access import BearerRules
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.http_get import http_request
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.security.access import GROUP_PREFIX, UNKNOWN_GROUPS, Principal
from sprawl.base.security.logins import AuthenticatedClient, LoginRefused, SaslReply
from sprawl_protocol.text import InvalidFieldError, check_text

_ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "Ed25519", "EdDSA"),
)
_KEY_TYPES: Final = {"RS": "RSA", "PS": "RSA", "ES": "EC", "Ed": "OKP"}
"""By the first letters of an algorithm."""
_HEADER: Final = re.compile(r"n,(?:a=((?:[^=,]|=2C|=3D)+))?,")
_BEARER: Final = re.compile(r"auth=bearer +([A-Za-z0-9._~+/-]+=*)", re.IGNORECASE)
_LATEST_MS: Final = 2**53
log = logging.getLogger(__name__)
_FETCH_SECONDS: Final = 5.0
_POLL_SECONDS: Final = 1.0
_MAX_KEYS_BYTES: Final = 1024 * 1024
_UNREADABLE: Final = (JoseError, KeyError, TypeError, ValueError, AttributeError, RecursionError)


class InvalidToken(Exception):
    """The token is invalid. The message is safe to send to the client."""


class UnknownKey(InvalidToken):
    """The token is signed by a key that is not known, and may be new."""


@dataclass(frozen=True, slots=True)
class BearerUser:
    name: str
    expires_ms: int
    groups: frozenset[str] = frozenset()
    """As ACLs name them: `Group:billing`."""

    @property
    def principal(self) -> Principal:
        return Principal("User", self.name, groups=self.groups)


def token_in(message: bytes) -> tuple[str, str]:
    """Returns the authorization id, which may be empty, and the token. Raises `LoginRefused`."""
    header, *fields = message.decode("utf-8", "replace").split("\x01")
    client = _HEADER.fullmatch(header)
    tokens = [found[1] for field in fields if (found := _BEARER.fullmatch(field))]
    if client is None or len(tokens) != 1 or fields[-2:] != ["", ""]:
        raise LoginRefused("Authentication failed: the OAUTHBEARER message is invalid.")
    return (client[1] or "").replace("=2C", ",").replace("=3D", "="), tokens[0]


def verify(token: str, keys: KeySet, rules: BearerRules, now_ms: int) -> BearerUser:
    """Verifies a token's signature and claims, and returns its user. Raises `InvalidToken`."""
    claims = signed_claims(token, keys)
    _check_claims(claims, rules, now_ms)
    return user_in(claims, rules)


def signed_claims(token: str, keys: KeySet) -> Mapping[str, Any]:
    """Verifies a token's signature, and returns its claims. Raises `InvalidToken`."""
    registry = JWSRegistry(algorithms=_ALGORITHMS, strict_check_header=False)
    registry.max_header_length = 8192  # some issuers put certificates there
    try:
        claims: Mapping[str, Any] = jwt.decode(
            token, lambda signed: _key_for(signed.headers(), keys), registry=registry
        ).claims
    except InvalidKeyIdError as problem:
        raise UnknownKey("the token is signed by an unknown key") from problem
    except (JoseError, ValueError, TypeError, KeyError, RecursionError) as problem:
        raise InvalidToken("the signature or the form of the token is invalid") from problem
    return claims


def _key_for(header: Mapping[str, Any], keys: KeySet) -> KeySet | Key:
    """Selects the signing key. A token may omit the key ID if only one key matches."""
    if header.get("kid"):
        return keys
    algorithm = str(header.get("alg"))
    kind = _KEY_TYPES.get(algorithm[:2])
    fitting = [
        key
        for key in keys
        if key.key_type == kind and key.get("use") in (None, "sig") and key.get("alg") in (None, algorithm)
    ]
    return fitting[0] if len(fitting) == 1 else keys


def _check_claims(claims: Mapping[str, Any], rules: BearerRules, now_ms: int) -> None:
    """Checks times, issuer and audience. Raises `InvalidToken`."""
    expires_ms, issued_ms = (_time(claims, name) for name in ("exp", "iat"))
    if expires_ms + rules.skew_ms <= now_ms:
        raise InvalidToken("the token has expired")
    if max(issued_ms, _time(claims, "nbf") if "nbf" in claims else 0) - rules.skew_ms > now_ms:
        raise InvalidToken("the token is not valid yet")
    if rules.issuer is not None and claims.get("iss") != rules.issuer:
        raise InvalidToken("the token is from another issuer")
    audience = claims.get("aud")
    named = {each for each in (audience if isinstance(audience, list) else [audience]) if isinstance(each, str)}
    if rules.audiences and not rules.audiences & named:
        raise InvalidToken("the token is for another audience")


def user_in(claims: Mapping[str, Any], rules: BearerRules) -> BearerUser:
    """Extracts the user, the expiry and the groups from the claims. Raises `InvalidToken`."""
    user = claims.get(rules.user_claim)
    if not isinstance(user, str) or not user.strip():
        raise InvalidToken(f"the token has no {rules.user_claim}")
    if rules.user_claim == "email" and has_unverified_email(claims):
        raise InvalidToken("the issuer has not verified the email address that identifies the user")
    groups = frozenset(GROUP_PREFIX + name for name in groups_in(claims, rules.groups_claim) or ())
    if groups_in(claims, f"_claim_names.{rules.groups_claim}"):  # Entra ID leaves out more than 200 groups
        groups |= {UNKNOWN_GROUPS}
    try:
        check_text(f"User:{user}", f"the claim {rules.user_claim}")
        for group in groups:
            check_text(group, f"a group in the claim {rules.groups_claim}")
    except InvalidFieldError as problem:
        raise InvalidToken(str(problem)) from None
    return BearerUser(user, _time(claims, "exp"), groups)


def has_unverified_email(claims: Mapping[str, Any]) -> bool:
    """Returns True if the email address is marked as unverified.

    Amazon Cognito sends the flag as text. Entra ID sends no flag.
    """
    return str(claims.get("email_verified")).lower() == "false"


def groups_in(claims: Mapping[str, Any], claim: str) -> list[str] | None:
    """Returns a claim's groups, or None if it is missing. A string is one group, because LDAP names contain commas."""
    value: Any = claims
    for step in [claim] if claim in claims else claim.split("."):  # Auth0 names its claims by URLs, which have dots
        value = value.get(step) if isinstance(value, Mapping) else None
    if value is None:
        return None
    return [name for name in (value if isinstance(value, list) else [value]) if isinstance(name, str) and name]


def _time(claims: Mapping[str, Any], name: str) -> int:
    """Returns a timestamp claim in milliseconds. Raises `InvalidToken`."""
    value = claims.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float) or not math.isfinite(min(value, _LATEST_MS)):
        raise InvalidToken(f"the token has no valid {name}")
    return int(min(max(value, 0), _LATEST_MS / 1000) * 1000)


class KeyRefresh:
    """Decides when to refresh the signing keys of bearer tokens. It has no clock and no I/O.

    A token with an unknown key can trigger an early refresh, but anyone can send such tokens. Each fetch that returns
    no new keys therefore doubles the backoff.
    """

    def __init__(self, refresh: float, backoff: float, longest_backoff: float) -> None:
        """All times are in seconds."""
        self._refresh = refresh
        self._first = backoff
        self._longest = max(longest_backoff, backoff)
        self._failures = 0
        self._fetched_at = -math.inf
        self._next_at = -math.inf

    def is_due(self, now: float, *, key_is_missing: bool) -> bool:
        return now >= self._next_at and (key_is_missing or now - self._fetched_at >= self._refresh)

    def fetched(self, now: float, *, has_news: bool) -> None:
        """Records a fetch, and updates the backoff.

        `has_news` is False if the keys are the same as before, or if the fetch failed.
        """
        self._failures = 0 if has_news else self._failures + 1
        self._next_at = now + backoff_delay(self._failures, self._first, self._longest)

    def succeeded(self, now: float) -> None:
        self._fetched_at = now


class KeysUnavailable(Exception):
    """There are no keys to verify a token with."""


class SigningKeys:
    """Fetches the keys that sign bearer tokens, from a file or by HTTP, and keeps them.

    `KeyRefresh` decides when. One fetch runs at a time, however many clients wait. Redirects are not followed, because
    they could lead to any address.
    """

    def __init__(self, rules: BearerRules, runtime: Runtime) -> None:
        self._url = urlsplit(rules.keys_url)
        self._runtime = runtime
        self._refresh = KeyRefresh(rules.refresh, rules.backoff, rules.longest_backoff)
        self._fetching = asyncio.Lock()
        self._text = b""
        self._keys: KeySet | None = None
        self._is_kept_fresh = False

    async def keep_fresh(self) -> None:
        """Fetches the keys whenever they are old, so that no login with a known key waits for the issuer."""
        self._is_kept_fresh = True
        while True:
            await sleep(_POLL_SECONDS)
            await self._fetch_if_due(None)

    async def present(self, *, without: KeySet | None = None) -> KeySet:
        """Returns the keys, after a refresh if one is due.

        `without` is a key set that lacked a required key. Raises `KeysUnavailable`.
        """
        if self._lacks_key(without) or not (self._is_kept_fresh or self._fetching.locked()):
            await self._fetch_if_due(without)
        if self._keys is None:
            raise KeysUnavailable("the keys that sign tokens are not available")
        return self._keys

    def _lacks_key(self, without: KeySet | None) -> bool:
        return self._keys is None or self._keys is without

    async def _fetch_if_due(self, without: KeySet | None) -> None:
        async with self._fetching:
            if self._refresh.is_due(self._runtime.clock.monotonic(), key_is_missing=self._lacks_key(without)):
                await self._fetch()

    async def _fetch(self) -> None:
        before = self._text
        try:
            async with asyncio.timeout(_FETCH_SECONDS):
                text = await self._read()
            if text != before:
                self._keys = keys_in(text)
                self._text = text
            self._refresh.succeeded(self._runtime.clock.monotonic())
        except (OSError, ValueError) as problem:
            reason = str(problem) or type(problem).__name__
            log.warning(
                "cannot read the signing keys for bearer tokens from %s, retrying: %s", self._url.geturl(), reason
            )
        self._refresh.fetched(self._runtime.clock.monotonic(), has_news=self._text != before)

    async def _read(self) -> bytes:
        if self._url.scheme == "file":
            return self._runtime.files.read_bytes(unquote(self._url.path))
        answer = await http_request(self._runtime, "GET", self._url, max_bytes=_MAX_KEYS_BYTES)
        if answer.status != 200:
            raise ValueError(f"unexpected HTTP status {answer.status}")
        return answer.body


def keys_in(text: bytes) -> KeySet:
    """Reads a JSON Web Key Set. Leaves out keys of unknown kinds, as RFC 7517 asks for. Raises `ValueError`."""
    found: list[Key] = []
    problem: Exception | None = None
    try:
        for each in json.loads(text)["keys"]:
            try:
                found += KeySet.import_key_set({"keys": [each]}).keys
            except _UNREADABLE as failure:
                problem = failure
    except _UNREADABLE as failure:
        problem = failure
    if problem is not None and not found:
        raise ValueError(f"invalid JWKS: {problem!r}") from problem
    return KeySet(found)


class BearerTokens:
    """The tokens that one listener accepts."""

    def __init__(self, rules: BearerRules, runtime: Runtime) -> None:
        self.rules = rules
        self._clock = runtime.clock
        self.keys = SigningKeys(rules, runtime)

    async def user_of(self, token: str) -> BearerUser:
        """Verifies a token, and returns its user. Raises `InvalidToken`, `KeysUnavailable`."""
        return user_in(await self.claims_of(token), self.rules)

    async def claims_of(self, token: str) -> Mapping[str, Any]:
        """Returns the claims of a valid token. Raises `InvalidToken`, `KeysUnavailable`."""
        keys = await self.keys.present()
        try:
            claims = signed_claims(token, keys)
        except UnknownKey:
            newer = await self.keys.present(without=keys)
            if newer is keys:
                raise
            claims = signed_claims(token, newer)
        _check_claims(claims, self.rules, self._clock.wall_ms())
        return claims


class BearerExchange:
    """Accepts one token, or sends a challenge with the reason and waits for the client's last message."""

    def __init__(self, tokens: BearerTokens) -> None:
        self._tokens = tokens
        self._refusal = ""

    async def reply(self, message: bytes) -> SaslReply:
        """Authenticates an OAUTHBEARER message. Raises `LoginRefused`."""
        if self._refusal:
            raise LoginRefused(self._refusal)
        authorization_id, token = token_in(message)
        try:
            user = await self._tokens.user_of(token)
        except (InvalidToken, KeysUnavailable) as problem:
            self._refusal = f"Authentication failed: {problem}."
            status = "invalid_token" if isinstance(problem, InvalidToken) else "temporarily_unavailable"
            return SaslReply(json.dumps({"status": status}).encode())
        if authorization_id not in ("", user.name):
            raise LoginRefused("Authentication failed: the authorization ID must match the user in the token.")
        return SaslReply(b"", AuthenticatedClient(user.principal, expires_ms=user.expires_ms))
