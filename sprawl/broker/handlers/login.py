"""SaslHandshake (17) and SaslAuthenticate (36), which authenticate clients and other brokers.

`ConnectionLogin` holds a connection's state, and `NodeLogins` and `ClientLogins` provide the mechanisms. A client that
fails gets a delayed error response, and is then disconnected. Without the response, its library would retry forever.
"""

from __future__ import annotations

import asyncio
import base64
import logging
import math
from asyncio.tasks import sleep
from collections import OrderedDict
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from sprawl.base.config.access import OAUTHBEARER, PLAIN, ListenerLogins
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime import Clock, Runtime
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.runtime.tasks import cancel_all, restarting, shielded
from sprawl.base.security.access import Principal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import (
    WRONG_CREDENTIALS,
    AuthenticatedClient,
    ConnectionLogin,
    LoginDelays,
    LoginRefused,
    MechanismNotReady,
    PlainExchange,
    SaslExchange,
    SaslReply,
)
from sprawl.base.security.scram import (
    NONCE_BYTES,
    ScramCredential,
    ScramMechanism,
    ScramServer,
    ScramUser,
    TokenPasswords,
    unknown_user,
)
from sprawl.base.wire.dispatch import ConnectionState, Hangup, RequestContext
from sprawl.broker.handlers.api import ApiHandlers, Callers, api
from sprawl.cluster.controller.security_changes import SESSION_ENDS, is_valid_token
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

if TYPE_CHECKING:
    from sprawl.base.security.bearer_tokens import BearerTokens


log = logging.getLogger(__name__)

_HEADERS_SINCE: Final = 1
"""First version of SaslHandshake that is followed by SaslAuthenticate requests, not by raw tokens."""
_CREDENTIALS_KEPT: Final = 1000
_SCRAM: Final = {mechanism.sasl_name: mechanism for mechanism in ScramMechanism}
_KEY_BYTES: Final = 32


class Logins(Protocol):
    """A family of SASL mechanisms."""

    def enabled_on(self, listener: str) -> list[str]:
        """Returns the mechanisms that the listener advertises to clients."""

    async def begin(self, mechanism: str, connection: ConnectionState) -> SaslExchange | None:
        """Starts an exchange, or returns None if the connection's listener does not accept this mechanism."""

    def longest_session_ms(self, mechanism: str, listener: str) -> int:
        """Returns the maximum session lifetime, or 0 if unlimited."""


class LoginHandlers(ApiHandlers):
    def __init__(
        self,
        families: list[Logins],
        clock: Clock,
        delays: LoginDelays,
        count: Callable[[str, str, str], None] = lambda *_: None,
    ) -> None:
        """Creates the SASL handlers.

        `count` is called with the listener, mechanism and outcome of each authentication.
        """
        self._count = count
        self._families = families
        self._clock = clock
        self._delays = delays
        self._log_limiter = LogLimiter()

    @api(ApiKey.SASL_HANDSHAKE, callers=Callers.UNAUTHENTICATED)
    async def handshake(self, context: RequestContext, request: SaslHandshakeRequest) -> SaslHandshakeResponse:
        connection = context.connection
        if connection.is_internal:
            return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
        login = connection.login or ConnectionLogin()
        mechanisms = [mechanism for family in self._families for mechanism in family.enabled_on(context.listener)]
        for family in self._families:
            try:
                exchange = await family.begin(request.mechanism, connection)
            except MechanismNotReady as early:
                log.debug(
                    "another broker failed to authenticate from %s, and will retry: %s", context.client_host, early
                )
                refusal = SaslHandshakeResponse(error_code=ErrorCode.UNSUPPORTED_SASL_MECHANISM, mechanisms=mechanisms)
                raise Hangup("tried to authenticate before the broker was ready", refusal) from None
            if exchange is not None:
                break
        else:
            if not login.required:
                return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
            self._count(context.listener, "other", "refused")
            refusal = SaslHandshakeResponse(error_code=ErrorCode.UNSUPPORTED_SASL_MECHANISM, mechanisms=mechanisms)
            raise await self._refused(context, f"{request.mechanism[:40]!r} is not enabled", refusal)
        try:
            login.begin(request.mechanism, exchange, raw=context.api_version < _HEADERS_SINCE)
        except LoginRefused as problem:
            refusal = SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, mechanisms=mechanisms)
            raise await self._refused(context, str(problem), refusal) from None
        connection.login = login
        return SaslHandshakeResponse(mechanisms=mechanisms or [request.mechanism])

    @api(ApiKey.SASL_AUTHENTICATE, callers=Callers.UNAUTHENTICATED)
    async def authenticate(self, context: RequestContext, request: SaslAuthenticateRequest) -> SaslAuthenticateResponse:
        connection = context.connection
        login = connection.login
        if login is None or login.exchange is None:
            return SaslAuthenticateResponse(
                error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message="Send SaslHandshake first."
            )
        try:
            reply = await login.exchange.reply(bytes(request.auth_bytes))
            if reply.client is None:
                return SaslAuthenticateResponse(error_message=None, auth_bytes=reply.message)
            if reply.client.is_revoked():  # during the exchange
                raise LoginRefused(WRONG_CREDENTIALS)
            lifetime_ms = self._lifetime_ms(login.mechanism, context.listener, reply.client)
            ends_at = math.inf if lifetime_ms is None else self._clock.monotonic() + lifetime_ms / 1000
            login.succeed(reply.client, ends_at, over=reply.over)
        except LoginRefused as problem:
            login.fail()
            self._count(context.listener, login.mechanism, "refused")
            refusal = SaslAuthenticateResponse(
                error_code=problem.code, error_message=str(problem), auth_bytes=problem.reply
            )
            if login.required:
                raise await self._refused(context, str(problem), refusal) from None
            self._log(context.client_host, str(problem))
            return refusal
        if reply.over or connection.peer is None:  # gossip continues after authentication
            self._count(context.listener, login.mechanism, "accepted")
        session = reply.client.peer_session
        connection.peer = None if session is None else session.peer
        connection.principal = reply.client.principal
        return SaslAuthenticateResponse(
            error_message=None, auth_bytes=reply.message, session_lifetime_ms=lifetime_ms or 0
        )

    def _lifetime_ms(self, mechanism: str, listener: str, client: AuthenticatedClient) -> int | None:
        """Returns the session lifetime, or None if unlimited.

        An expired credential gets 1 ms, because clients interpret 0 as unlimited (KAFKA-13848).
        """
        limits = [limit for family in self._families if (limit := family.longest_session_ms(mechanism, listener))]
        if client.expires_ms is not None:
            limits.append(client.expires_ms - self._clock.wall_ms())
        return max(min(limits), 1) if limits else None

    async def _refused(
        self, context: RequestContext, reason: str, answer: SaslHandshakeResponse | SaslAuthenticateResponse
    ) -> Hangup:
        """Delays to slow down password guessing, and returns the `Hangup` that follows the response."""
        self._log(context.client_host, reason)
        await sleep(self._delays.after_failure(context.client_host, self._clock.monotonic()))
        return Hangup("failed to authenticate", answer)

    def _log(self, host: str, reason: str) -> None:
        times = self._log_limiter.due(host, self._clock.monotonic())
        if times:
            again = f" ({times} times recently)" if times > 1 else ""
            log.warning("authentication from %s failed%s: %s", host, again, reason)


class ScramCredentials:
    """Looks up the SCRAM credential of a user or a delegation token."""

    def __init__(
        self, image: Callable[[], MetadataImage], tokens: TokenPasswords, secrets: ClusterSecrets, runtime: Runtime
    ) -> None:
        """The cluster secret makes the fake credentials of unknown users identical on all brokers."""
        self._image = image
        self._tokens = tokens
        self._secrets = secrets
        self._runtime = runtime
        self._of_tokens: OrderedDict[tuple[str, ScramMechanism], ScramCredential] = OrderedDict()
        """Cached credentials of recently used tokens, because deriving one takes milliseconds."""

    async def of(self, user: ScramUser, mechanism: ScramMechanism) -> tuple[AuthenticatedClient, ScramCredential]:
        """Returns the credential, or one that matches no password if the user or token is unknown."""
        if user.by_token:
            token = self._image().security.tokens.get(user.name) if self._tokens.enabled else None
            if token is not None and is_valid_token(token, self._runtime.clock.wall_ms()):
                kind, _, name = token.owner.partition(":")
                owner = AuthenticatedClient(
                    Principal(kind, name, by_token=True),
                    expires_ms=token.expires_ms,
                    is_revoked=lambda: user.name not in self._image().security.tokens,
                )
                return owner, await self._of_token(token.id, mechanism)
        else:
            known = self._image().security.scram.get((user.name, mechanism))
            if known is not None:
                is_revoked = partial(self._has_ended, user.name, SESSION_ENDS.get(self._image(), user.name))
                return AuthenticatedClient(Principal("User", user.name), is_revoked=is_revoked), known
        return AuthenticatedClient(Principal("User", user.name)), unknown_user(
            mechanism, user.name, self._secrets.signing
        )

    def _has_ended(self, user: str, end_at_login: str | None) -> bool:
        image = self._image()
        return not image.security.mechanisms_of(user) or SESSION_ENDS.get(image, user) not in (None, end_at_login)

    async def _of_token(self, token_id: str, mechanism: ScramMechanism) -> ScramCredential:
        key = token_id, mechanism
        credential = self._of_tokens.get(key)
        if credential is None:
            credential = await self._runtime.in_thread(lambda: self._tokens.credential(mechanism, token_id))
            self._of_tokens[key] = credential
        self._of_tokens.move_to_end(key)
        if len(self._of_tokens) > _CREDENTIALS_KEPT:
            self._of_tokens.popitem(last=False)
        return credential


class ClientLogins:
    """The client mechanisms: PLAIN with users from settings, SCRAM with credentials from the metadata log, and
    OAUTHBEARER with an issuer's tokens.

    During startup, clients wait until the broker has the cluster's metadata (`open`).
    """

    def __init__(self, listeners: Mapping[str, ListenerLogins], runtime: Runtime) -> None:
        self._listeners = listeners
        self._runtime = runtime
        self._bearer: dict[str, BearerTokens] = {}
        self._key_refreshes: list[asyncio.Task[None]] = []
        self._credentials: asyncio.Future[ScramCredentials] = asyncio.get_running_loop().create_future()

    def open(self, credentials: ScramCredentials) -> None:
        """Allows clients to authenticate."""
        self._credentials.set_result(credentials)

    async def close(self) -> None:
        await cancel_all(self._key_refreshes)

    def enabled_on(self, listener: str) -> list[str]:
        logins = self._listeners.get(listener)
        return [] if logins is None else logins.mechanisms

    async def begin(self, mechanism: str, connection: ConnectionState) -> SaslExchange | None:
        listener = connection.listener
        if mechanism not in self.enabled_on(listener):
            return None
        credentials = await shielded(self._credentials)
        if mechanism == PLAIN:
            return PlainExchange(self._listeners[listener].users, self._runtime.token_bytes(_KEY_BYTES))
        if mechanism == OAUTHBEARER:
            return await self._bearer_exchange(listener)
        nonce = base64.b64encode(self._runtime.token_bytes(NONCE_BYTES)).decode()
        return ScramExchange(_SCRAM[mechanism], nonce, credentials)

    async def _bearer_exchange(self, listener: str) -> SaslExchange:
        if not self._bearer:  # most nodes need no JOSE library, whose import takes 0.15 s
            await import_in_thread(self._runtime.in_thread, "sprawl.base.security.bearer_tokens")
        from sprawl.base.security.bearer_tokens import BearerExchange, BearerTokens

        rules = self._listeners[listener].bearer
        assert rules is not None, "the mechanism is enabled"
        if listener not in self._bearer:
            self._bearer[listener] = BearerTokens(rules, self._runtime)
            self._key_refreshes.append(restarting(self._bearer[listener].keys.keep_fresh, f"keys of {listener}"))
        return BearerExchange(self._bearer[listener])

    def longest_session_ms(self, mechanism: str, listener: str) -> int:
        logins = self._listeners.get(listener)
        return 0 if logins is None else logins.max_reauth_ms.get(mechanism, 0)


class ScramExchange:
    def __init__(self, mechanism: ScramMechanism, nonce: str, credentials: ScramCredentials) -> None:
        self._mechanism = mechanism
        self._server = ScramServer(mechanism, nonce)
        self._credentials = credentials
        self._client: AuthenticatedClient | None = None
        """The client that has to prove its identity."""

    async def reply(self, message: bytes) -> SaslReply:
        """Processes the client's next SCRAM message. Raises `LoginRefused`."""
        if self._client is None:
            user = self._server.begin(message)
            self._client, credential = await self._credentials.of(user, self._mechanism)
            return SaslReply(self._server.challenge(credential))
        return SaslReply(self._server.finish(message), self._client)
