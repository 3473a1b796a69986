"""Logins of clients by SASL: the state of a connection, and what all mechanisms have in common.

`SaslExchange` is the server side of one login. PLAIN is here; `scram.py` and `bearer_tokens.py` have the other
mechanisms.
"""

from __future__ import annotations

import hashlib
import hmac
import math
from collections import OrderedDict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final, Protocol

from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.security.access import Principal
from sprawl.base.security.peers import PeerSession
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import ApiVersionsRequest

FREE_FAILURES: Final = 10
LONGEST_DELAY: Final = 5.0
"""Maximum delay after a failed login. It must be shorter than clients' timeouts."""
_FAILURES_KEPT_SECONDS: Final = 60.0
_MAX_ADDRESSES: Final = 4096
_PLAIN_PARTS: Final = 3
WRONG_CREDENTIALS: Final = "Authentication failed: wrong user name or password."


class LoginRefused(Exception):
    """Authentication failed. The message is sent to the client, so it never reveals whether a user exists."""

    def __init__(self, reason: str, code: ErrorCode = ErrorCode.SASL_AUTHENTICATION_FAILED, reply: bytes = b"") -> None:
        super().__init__(reason)
        self.code = code
        self.reply = reply


class MechanismNotReady(Exception):
    """This node is starting, and will offer the mechanism soon. Only other nodes use it, and they try again."""


@dataclass(frozen=True, slots=True)
class AuthenticatedClient:
    principal: Principal
    peer_session: PeerSession | None = None
    """Present if the client is a node."""
    expires_ms: int | None = None
    """End of the credential by the wall clock; None if it does not expire."""
    is_revoked: Callable[[], bool] = field(default=lambda: False, compare=False)
    """Returns True once the session must end, because its credential was withdrawn."""


@dataclass(frozen=True, slots=True)
class SaslReply:
    message: bytes
    client: AuthenticatedClient | None = None
    """Present once the client has proved its identity."""
    over: bool = True
    """False if the mechanism takes messages even after the proof."""


class SaslExchange(Protocol):
    async def reply(self, message: bytes) -> SaslReply:
        """Handles the client's next SASL message. Raises `LoginRefused`."""


class LoginDelays:
    """Delays responses to failed logins, so that passwords cannot be guessed quickly.

    After `FREE_FAILURES` of an address, the delay doubles with each further one. Before that it is constant, as in
    Kafka, because a client with an old password must get the response before its own timeout. An address without
    failures for a minute is reset. Successful logins are never delayed, because many clients may share one address.

    It has no clock and no I/O.
    """

    def __init__(self, first: float) -> None:
        """Sets the initial delay after failed logins to `first` seconds."""
        self._first = first
        self._failures: OrderedDict[str, tuple[int, float]] = OrderedDict()
        """Failure count and time of the latest failure, by address, oldest first."""

    def after_failure(self, address: str, now: float) -> float:
        """Counts a failure and returns the delay of its response in seconds."""
        times, last = self._failures.pop(address, (0, now))
        if now - last > _FAILURES_KEPT_SECONDS:
            times = 0
        self._failures[address] = times + 1, now
        if len(self._failures) > _MAX_ADDRESSES:
            self._failures.popitem(last=False)
        return backoff_delay(max(times + 1 - FREE_FAILURES, 0), self._first, max(self._first, LONGEST_DELAY))


class LoginPhase(Enum):
    NEW = auto()
    VERSIONS_KNOWN = auto()
    EXCHANGE = auto()
    OPEN = auto()
    EXPIRED = auto()


class ConnectionLogin:
    """Decides which requests a connection may send, by its login (KIP-43, KIP-152, KIP-368).

        phase            admits                              next phase
        NEW              ApiVersions                         VERSIONS_KNOWN
                         SaslHandshake                       EXCHANGE
        VERSIONS_KNOWN   SaslHandshake                       EXCHANGE; NEW if ApiVersions was refused
        EXCHANGE         SaslAuthenticate, or raw tokens     OPEN after the proof; closed after a failure
                         ApiVersions                         closed after the error ILLEGAL_SASL_STATE
        OPEN             everything                          EXPIRED at the end of the session
        EXPIRED          SaslHandshake                       EXCHANGE

    A client logs in again by a SaslHandshake in the phase OPEN. Its other requests go on meanwhile. Listeners that need
    no login begin with OPEN. Pure: no I/O, no clock.
    """

    __slots__ = ("_opened", "client", "ends_at", "exchange", "mechanism", "phase", "raw", "required")

    def __init__(self, opened: Callable[[], None] | None = None, ends_at: float = math.inf) -> None:
        """Creates a connection's authentication state.

        `opened` is called whenever the phase becomes OPEN. It is None if the listener requires no authentication.
        """
        self.required = opened is not None
        self._opened = opened
        self.phase = LoginPhase.NEW if self.required else LoginPhase.OPEN
        self.ends_at = ends_at
        """Monotonic time at which the login must be complete, or at which the session ends."""
        self.mechanism = ""
        self.exchange: SaslExchange | None = None
        """The exchange in progress."""
        self.raw = False
        """The client sends tokens without request headers, because its SaslHandshake had version 0."""
        self.client: AuthenticatedClient | None = None

    def admits(self, api_key: int, api_version: int) -> bool:
        match self.phase:
            case LoginPhase.NEW if api_key == ApiKey.API_VERSIONS:
                if api_version <= ApiVersionsRequest.MAX_VERSION:  # otherwise the client asks again, by a known version
                    self.phase = LoginPhase.VERSIONS_KNOWN
                return True
            case LoginPhase.EXCHANGE:
                return api_key in (ApiKey.SASL_AUTHENTICATE, ApiKey.API_VERSIONS)
            case LoginPhase.OPEN:
                return True
            case _:
                return api_key == ApiKey.SASL_HANDSHAKE

    def reject_versions(self) -> None:
        """Lets the client send ApiVersions again. librdkafka falls back to version 0 after INVALID_REQUEST."""
        if self.phase is LoginPhase.VERSIONS_KNOWN:
            self.phase = LoginPhase.NEW

    def begin(self, mechanism: str, exchange: SaslExchange, *, raw: bool = False) -> None:
        """Starts a SASL exchange. Raises `LoginRefused` if the client changes its mechanism during a session."""
        if self.client is not None and (mechanism != self.mechanism or raw):
            raise LoginRefused(f"A session that began with {self.mechanism} must reauthenticate with {self.mechanism}.")
        self.mechanism, self.exchange, self.raw = mechanism, exchange, raw
        if self.phase is not LoginPhase.OPEN:
            self.phase = LoginPhase.EXCHANGE

    def fail(self) -> None:
        self.exchange = None

    def succeed(self, client: AuthenticatedClient, ends_at: float, *, over: bool) -> None:
        """Marks the client as authenticated.

        `over` is False if the exchange continues after the proof. Raises `LoginRefused` if the principal has changed.
        """
        if self.client is not None and client.principal != self.client.principal:
            self.exchange = None
            raise LoginRefused(f"This session belongs to {self.client.principal}: another user needs a new connection.")
        self.client, self.ends_at = client, ends_at
        if over:
            self.exchange = None
        self.raw = False
        self.phase = LoginPhase.OPEN
        if self._opened is not None:
            self._opened()

    def forget_connection(self) -> None:
        """Breaks the reference cycle with a closed connection, so that its memory is freed immediately."""
        self._opened = None

    def expire(self) -> None:
        """Ends the session. The client may still log in again."""
        self.ends_at = math.inf
        self.phase = LoginPhase.EXPIRED if self.exchange is None else LoginPhase.EXCHANGE


class PlainExchange:
    """The server side of SASL PLAIN (RFC 4616): user name and password in one message.

    The authorization id must be empty or the user's own name. Otherwise any user could act as another (CVE-2017-12610).
    """

    def __init__(self, users: Mapping[str, str], key: bytes) -> None:
        """Takes the passwords by user, and a random `key` that hides their lengths from the comparison."""
        self._users = users
        self._key = key

    async def reply(self, message: bytes) -> SaslReply:
        """Checks the credentials in a PLAIN message. Raises `LoginRefused`."""
        authorization_id, user, password = _parsed(message)
        expected = self._users.get(user)
        is_right = hmac.compare_digest(self._digest(expected or ""), self._digest(password))
        if expected is None or not is_right:
            raise LoginRefused(WRONG_CREDENTIALS)
        if authorization_id not in ("", user):
            raise LoginRefused("Authentication failed: the authorization ID must match the user name.")
        return SaslReply(b"", AuthenticatedClient(Principal("User", user)))

    def _digest(self, password: str) -> bytes:
        return hmac.digest(self._key, password.encode(), hashlib.sha256)


def _parsed(message: bytes) -> tuple[str, str, str]:
    """Splits a PLAIN message into authorization ID, user and password. Raises `LoginRefused`."""
    try:
        parts = message.decode().split("\0")
    except UnicodeDecodeError:
        parts = []
    if len(parts) != _PLAIN_PARTS or not parts[1] or not parts[2]:
        raise LoginRefused(
            "Authentication failed: a PLAIN message must contain a user name and a password, each after a zero byte."
        )
    return parts[0], parts[1], parts[2]
