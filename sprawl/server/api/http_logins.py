"""Authenticates HTTP API callers as Kafka principals.

A caller presents a client certificate, HTTP basic credentials (RFC 7617), or a session cookie or bearer token that was
issued for a password. Passwords are checked against PLAIN users and SCRAM credentials, if a Kafka listener enables
those mechanisms. Unauthenticated callers are `User:ANONYMOUS` if `required` is False, and are rejected otherwise.

Cookies and tokens are signed with the cluster secret, so every broker accepts them, even after a restart. They are
never re-signed with a newer secret, because the older one may have leaked.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
from asyncio.tasks import sleep
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.config.access import PLAIN, SCRAM, ListenerLogins
from sprawl.base.config.listeners import is_loopback
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import LoginDelays, LoginRefused, PlainExchange
from sprawl.base.security.scram import ScramCredential, ScramMechanism, credential_of, salted_password, unknown_user
from sprawl.cluster.metadata.security_image import SecurityImage
from sprawl.operations.http.problems import Problem
from sprawl.server.api.admission import ConsoleAdmission
from sprawl.server.api.proxies import proxy_ends_tls

PrincipalOf = Callable[[bytes | None], Principal]
"""Returns the principal of a DER certificate. Raises `PrincipalRefused`."""
_KEY_BYTES: Final = 32
_REMEMBERED: Final = 256
_ID_BYTES: Final = 16
_RENEWED_AFTER_MS: Final = 300_000
_CHALLENGE: Final = 'Basic realm="sprawl", charset="UTF-8"'
_CHALLENGE_TO_SCRIPTS: Final = 'Session realm="sprawl"'
"""A custom scheme, because browsers respond to the Basic challenge with their own login dialog."""
_GROUP_BYTES: Final = 2000
"""Room for groups in a cookie. Browsers drop cookies above 4 KiB, and nginx rejects responses with larger headers."""
_NEEDS_TLS: Final = (
    "password authentication from another host requires TLS: start the broker with --http https://HOST:PORT, or add "
    "the proxy that terminates TLS to sprawl.http.trusted.proxies"
)


class NotAdmitted(Exception):
    """A user has authenticated with the identity provider, but is not allowed a session."""


class HttpLogins:
    def __init__(
        self,
        listeners: Mapping[str, ListenerLogins],
        security: Callable[[], SecurityImage],
        runtime: Runtime,
        delays: LoginDelays,
        principal_of: PrincipalOf | None,
        *,
        required: bool,
        secrets: ClusterSecrets,
        cookie: str = "sprawl",
        admission: ConsoleAdmission | None = None,
        insecure: bool = False,
    ) -> None:
        """Sets up HTTP authentication.

        `security` returns the current SCRAM credentials. `principal_of` is None without TLS. `cookie` is the name of
        the session cookie, which must differ between clusters on one host. `admission` is None without an identity
        provider. `insecure` lets remote clients send passwords in clear text.
        """
        self._sessions = HttpSessions(secrets, self._credentials_of)
        self._cookie = cookie
        self._admission = admission
        self._insecure = insecure
        self._listeners = listeners
        self._security = security
        self._runtime = runtime
        self._delays = delays
        self._principal_of = principal_of
        self._required = required
        self._key = runtime.token_bytes(_KEY_BYTES)
        self._verified: OrderedDict[tuple[str, ScramMechanism], tuple[ScramCredential, bytes]] = OrderedDict()
        """Verified passwords, hashed with a per-process key, each with the credential that it matched."""

    async def identify(self, request: HttpRequest, *, required: bool | None = None) -> Principal:
        """Authenticates a request by its Authorization header, session cookie or client certificate.

        `required` overrides the constructor's value for another listener. Raises `Problem`.
        """
        header = request.headers.get("authorization", "")
        if header:
            if not self._insecure and not self.may_open(request.headers, request.client_host):
                raise Problem(403, _NEEDS_TLS)
            scheme, _, token = header.partition(" ")
            if scheme.lower() == "bearer":
                user = self._sessions.user_of(token)
                if user is None:
                    raise _refusal("this token is not valid: log in again")
                return Principal("User", user)
            user, password = _credentials(header)
            await self._check(user, password, request.client_host)
            return Principal("User", user)
        session = self._session(request.headers)
        if session is not None:
            return session.principal
        principal = ANONYMOUS if self._principal_of is None else self._by_certificate(request, self._principal_of)
        if principal == ANONYMOUS and (self._required if required is None else required):
            challenge = _CHALLENGE_TO_SCRIPTS if "x-requested-with" in request.headers else _CHALLENGE
            reason = "log in with the name and password of a Kafka user, or with a client certificate"
            raise _refusal(reason, challenge)
        return principal

    async def token(self, request: HttpRequest) -> str:
        """Returns a bearer token for a password or an earlier token. It is valid until the user's credentials change.

        Raises `Problem`.
        """
        if not request.headers.get("authorization"):
            raise _refusal("requesting a token requires the name and password of a Kafka user")
        user = await self.identify(request)
        scheme, _, earlier = request.headers["authorization"].partition(" ")
        return earlier if scheme.lower() == "bearer" else self._sessions.token_of(user.name)

    @property
    def has_users(self) -> bool:
        """Returns True if callers can log in by password."""
        return not self._mechanisms().isdisjoint((PLAIN, *SCRAM))

    def _mechanisms(self) -> set[str]:
        """Returns the accepted mechanisms.

        With an identity provider, SCRAM is accepted regardless of the listeners, because programs need a way to log in.
        """
        enabled = {name for listener in self._listeners.values() for name in listener.mechanisms}
        return enabled.union(SCRAM) if self._admission is not None and self._security().scram else enabled

    async def open_session(self, user: str, password: str, headers: Mapping[str, str], client_host: str) -> str:
        """Returns the value of `Set-Cookie` for a new session. Raises `Problem`."""
        if not self.may_open(headers, client_host):
            raise Problem(403, _NEEDS_TLS)
        await self._check(user, password, client_host, _CHALLENGE_TO_SCRIPTS)
        return self._new_session(user, frozenset(), headers)

    def open_session_of(self, person: Principal, headers: Mapping[str, str]) -> str:
        """Returns the value of `Set-Cookie` for a person of the identity provider. Raises `NotAdmitted`."""
        has_password = self._has_password(person.name)
        if self._admission is None or not self._admission.admits(person, has_password=has_password):
            raise NotAdmitted(
                f"a SCRAM user has the same name: if it is the same person, add {person} to sprawl.openid.allowed"
                if has_password
                else "neither the user nor any of these groups is listed in sprawl.openid.allowed"
            )
        for groups in (person.groups, self._admission.groups_in_use(person.groups)):
            if len(json.dumps(list(groups))) <= _GROUP_BYTES:
                return self._new_session(person.name, groups, headers)
        raise NotAdmitted(f"the names of the user's ACL groups exceed {_GROUP_BYTES} bytes in total: use fewer groups")

    def is_encrypted(self, headers: Mapping[str, str]) -> bool:
        """Returns True if the client speaks TLS, with this node or with a proxy."""
        return self._principal_of is not None or proxy_ends_tls(headers)

    def may_open(self, headers: Mapping[str, str], client_host: str) -> bool:
        """Returns False if passwords and cookies would cross a network as clear text."""
        return self.is_encrypted(headers) or is_loopback(client_host)

    def _new_session(self, user: str, groups: frozenset[str], headers: Mapping[str, str]) -> str:
        now_ms = self._runtime.clock.wall_ms()
        session = HttpSession(self._runtime.token_bytes(_ID_BYTES).hex(), user, now_ms, now_ms, sorted(groups))
        return self._set_cookie(session, headers)

    def login_state(self, headers: Mapping[str, str]) -> str:
        """Returns the state of the login that this browser has begun at the identity provider, if any."""
        return _cookie_in(headers, f"{self._cookie_name(headers)}-login")

    def login_cookie(self, headers: Mapping[str, str], state: str, seconds: int) -> str:
        """Returns the value of `Set-Cookie` for that state.

        The cookie is also sent on cross-site navigation. A lifetime of 0 removes it.
        """
        secure = "; Secure" if self.is_encrypted(headers) else ""
        return f"{self._cookie_name(headers)}-login={state}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}"

    def close_session(self, headers: Mapping[str, str]) -> str:
        """Returns the value of `Set-Cookie` that removes the cookie."""
        session = self._session(headers)
        if session is not None:
            self._sessions.close(session)
        return self._set_cookie(None, headers)

    def renewal(self, headers: Mapping[str, str]) -> str:
        """Returns the value of `Set-Cookie` that keeps a session from being idle; empty if it is not due."""
        session = self._session(headers)
        now_ms = self._runtime.clock.wall_ms()
        if session is None or now_ms - session.used_ms < _RENEWED_AFTER_MS:
            return ""
        if self._sessions.token(session) != _cookie_in(headers, self._cookie_name(headers)):
            return ""
        return self._set_cookie(replace(session, used_ms=now_ms), headers)

    def has_session(self, headers: Mapping[str, str]) -> bool:
        return self._session(headers) is not None

    def _session(self, headers: Mapping[str, str]) -> HttpSession | None:
        """Returns the request's session.

        An identity provider's user loses it as soon as they are no longer admitted.
        """
        token = _cookie_in(headers, self._cookie_name(headers))
        session = self._sessions.find(token, self._runtime.clock.wall_ms()) if token else None
        if session is None:
            return None
        has_password = self._has_password(session.user)
        if has_password and not session.groups:
            return session
        is_admitted = self._admission is not None and self._admission.admits(
            session.principal, has_password=has_password
        )
        return session if is_admitted else None

    def _cookie_name(self, headers: Mapping[str, str]) -> str:
        return f"__Host-{self._cookie}" if self.is_encrypted(headers) else self._cookie

    def _set_cookie(self, session: HttpSession | None, headers: Mapping[str, str]) -> str:
        secure = "; Secure" if self.is_encrypted(headers) else ""
        token, seconds = ("", 0) if session is None else (self._sessions.token(session), LIFETIME_MS // 1000)
        return f"{self._cookie_name(headers)}={token}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}"

    def _has_password(self, user: str) -> bool:
        has_scram = bool(self._security().mechanisms_of(user))
        return has_scram or any(user in listener.users for listener in self._listeners.values())

    def _credentials_of(self, user: str) -> bytes:
        """Returns a digest of the passwords of a user, which differs after any of them has changed."""
        known = self._security().scram
        scram = (known.get((user, mechanism)) for mechanism in ScramMechanism)
        plain = (listener.users.get(user, "") for _, listener in sorted(self._listeners.items()))
        parts = [
            *(b"" if credential is None else credential.stored_key for credential in scram),
            *(password.encode() for password in plain),
        ]
        return hashlib.sha256(b"".join(hashlib.sha256(part).digest() for part in parts)).digest()

    async def _check(self, user: str, password: str, client_host: str, challenge: str = _CHALLENGE) -> None:
        """Verifies a password. Raises `Problem` with status 401, after a delay."""
        if not await self._is_right(user, password):
            await sleep(self._delays.after_failure(client_host, self._runtime.clock.monotonic()))
            raise _refusal("wrong user name or password", challenge)

    def _by_certificate(self, request: HttpRequest, principal_of: PrincipalOf) -> Principal:
        from sprawl.base.security.certificate_principals import PrincipalRefused  # servers without TLS do not need it

        try:
            return principal_of(request.client_certificate)
        except PrincipalRefused as refused:
            raise _refusal(str(refused)) from None

    async def _is_right(self, user: str, password: str) -> bool:
        for listener in self._listeners.values():
            if PLAIN in listener.mechanisms and await self._is_plain(listener.users, user, password):
                return True
        enabled = self._mechanisms()
        for mechanism in ScramMechanism:
            if mechanism.sasl_name in enabled and await self._fits(mechanism, user, password):
                return True
        return False

    async def _is_plain(self, users: Mapping[str, str], user: str, password: str) -> bool:
        try:
            await PlainExchange(users, self._key).reply(f"\0{user}\0{password}".encode())
        except LoginRefused:
            return False
        return True

    async def _fits(self, mechanism: ScramMechanism, user: str, password: str) -> bool:
        """Verifies a password in a thread, and caches a match. An unknown user takes the same time."""
        known = self._security().scram.get((user, mechanism))
        digest = hmac.digest(self._key, password.encode(), "sha256")
        before = self._verified.get((user, mechanism))
        if before is not None and before[0] is known and hmac.compare_digest(before[1], digest):
            return True
        expected = known or unknown_user(mechanism, user, self._key)

        def stored_key() -> bytes:
            salted = salted_password(mechanism, password, expected.salt, expected.iterations)
            return credential_of(mechanism, salted, expected.salt, expected.iterations).stored_key

        is_equal = hmac.compare_digest(await self._runtime.in_thread(stored_key), expected.stored_key)
        if is_equal and known is not None:
            self._verified[user, mechanism] = known, digest
            if len(self._verified) > _REMEMBERED:
                self._verified.popitem(last=False)
        return is_equal and known is not None


def _cookie_in(headers: Mapping[str, str], wanted: str) -> str:
    """Returns an empty text if the request has no such cookie."""
    cookies = (cookie.strip().partition("=") for cookie in headers.get("cookie", "").split(";"))
    return next((value for name, _, value in cookies if name == wanted), "")


def _credentials(header: str) -> tuple[str, str]:
    """Returns user name and password. Raises `Problem`."""
    scheme, _, encoded = header.partition(" ")
    try:
        user, separator, password = base64.b64decode(encoded.strip(), validate=True).decode().partition(":")
    except ValueError:  # of base64, or of the text in it
        separator = ""
    if scheme.lower() != "basic" or not separator or not user or not password or "\0" in user + password:
        raise _refusal("the Authorization header must use the `Basic` scheme with a user name and a password")
    return user, password


def _refusal(reason: str, challenge: str = _CHALLENGE) -> Problem:
    return Problem(401, reason, WWW_Authenticate=challenge)


LIFETIME_MS: Final = 12 * 3_600_000
IDLE_MS: Final = 3_600_000
_MAX_CLOSED: Final = 10_000
_BEARER: Final = b"bearer "
"""Distinguishes the signatures of tokens from those of cookies, whose content is a JSON array."""

CredentialsOf = Callable[[str], bytes]
"""Returns a digest of a user's present credentials. A session ends when they change."""


@dataclass(frozen=True, slots=True)
class HttpSession:
    id: str
    user: str
    began_ms: int
    used_ms: int
    """Time of the use for which the token was made."""
    groups: Sequence[str] = ()

    @property
    def principal(self) -> Principal:
        return Principal("User", self.user, groups=frozenset(self.groups))


class HttpSessions:
    def __init__(self, secrets: ClusterSecrets, credentials_of: CredentialsOf) -> None:
        self._secrets = secrets
        self._credentials_of = credentials_of
        self._closed: OrderedDict[str, None] = OrderedDict()
        """Sessions that were closed on this node. Browsers forget them; other nodes accept them until they are idle."""

    def token(self, session: HttpSession) -> str:
        """Encodes a session. It omits an empty list of groups, so that nodes of version 0.1 accept the token."""
        fields = [session.id, session.user, session.began_ms, session.used_ms]
        content = json.dumps([*fields, session.groups] if session.groups else fields, ensure_ascii=False).encode()
        return f"{url_text(content)}.{url_text(self._signature(self._secrets.signing, session.user, content))}"

    def find(self, token: str, now_ms: int) -> HttpSession | None:
        """Returns a token's session, or None if the token is invalid or has expired."""
        signed, _, signature = token.partition(".")
        try:
            content, signature_bytes = _bytes(signed), _bytes(signature)
            session = HttpSession(*json.loads(content))
        except ValueError, TypeError, RecursionError:
            return None
        if not isinstance(session.user, str):
            return None
        if not self._is_signed(signature_bytes, session.user, content):
            return None
        ended = now_ms - session.began_ms > LIFETIME_MS or now_ms - session.used_ms > IDLE_MS
        return None if ended or session.id in self._closed else session

    def token_of(self, user: str) -> str:
        """Returns a token without a time limit."""
        name = user.encode()
        return f"{url_text(name)}.{url_text(self._signature(self._secrets.signing, user, _BEARER + name))}"

    def user_of(self, token: str) -> str | None:
        """Returns a bearer token's user, or None if the token is invalid or has been revoked."""
        encoded, _, signature = token.partition(".")
        try:
            name, signature_bytes = _bytes(encoded), _bytes(signature)
            user = name.decode()
        except ValueError:
            return None
        return user if self._is_signed(signature_bytes, user, _BEARER + name) else None

    def close(self, session: HttpSession) -> None:
        self._closed[session.id] = None
        if len(self._closed) > _MAX_CLOSED:
            self._closed.popitem(last=False)

    def _is_signed(self, signature: bytes, user: str, content: bytes) -> bool:
        return any(
            hmac.compare_digest(signature, self._signature(secret, user, content)) for secret in self._secrets.accepted
        )

    def _signature(self, secret: bytes, user: str, content: bytes) -> bytes:
        key = hmac.digest(secret, b"http sessions", "sha256")
        return hmac.digest(key, self._credentials_of(user) + content, "sha256")


def url_text(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _bytes(text: str) -> bytes:
    """Decodes unpadded base64url. Raises `ValueError`."""
    return base64.urlsafe_b64decode(text.encode("ascii") + b"=" * (-len(text) % 4))
