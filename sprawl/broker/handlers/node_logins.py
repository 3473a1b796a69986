"""The SASL mechanisms with which brokers prove cluster membership on the inter-broker listener.

`PeerExchange` runs the handshake of `sprawl.base.security.peers`. `GossipExchange` carries gossip's push-pull sync, one
frame per SaslAuthenticate request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from sprawl.base.runtime import Runtime
from sprawl.base.security.access import Principal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import AuthenticatedClient, LoginRefused, MechanismNotReady, SaslExchange, SaslReply
from sprawl.base.security.peers import (
    GOSSIP_MECHANISM,
    MECHANISM,
    NONCE_BYTES,
    TLS_MECHANISM,
    PeerIdentity,
    PeerRefused,
    PeerServerHandshake,
    PeerSession,
)
from sprawl.base.wire.dispatch import ConnectionState
from sprawl.base.wire.given_up import GIVEN_UP, ExcludedNodes, PeerExcluded
from sprawl.base.wire.node_encryption import NodeEncryption

if TYPE_CHECKING:
    from sprawl.cluster.gossip.pushpull import IncomingPushPull

Admit = Callable[[PeerSession], Awaitable[AuthenticatedClient]]


class NodeLogins:
    def __init__(
        self,
        me: PeerIdentity,
        secrets: ClusterSecrets,
        runtime: Runtime,
        listener: str,
        encryption: NodeEncryption | None = None,
        push_pull: Callable[[str], IncomingPushPull | None] = lambda _: None,
        given_up: ExcludedNodes | None = None,
    ) -> None:
        """Sets up the SASL mechanisms for other brokers.

        `listener` is the inter-broker listener's name. Without `encryption`, brokers connect in plaintext. `push_pull`
        starts a push-pull with the broker at a host, and returns None while gossip is not running.
        """
        self._encryption = encryption
        self._me = me
        self._secrets = secrets
        self._runtime = runtime
        self._listener = listener
        self._push_pull = push_pull
        self._given_up = given_up

    def enabled_on(self, listener: str) -> list[str]:
        """Returns nothing, because clients cannot use these mechanisms."""
        return []

    async def begin(self, mechanism: str, connection: ConnectionState) -> SaslExchange | None:
        """Starts a SASL exchange, or returns None for other listeners and mechanisms. Raises `MechanismNotReady`."""
        if connection.listener != self._listener:
            return None
        if mechanism == MECHANISM or (mechanism == TLS_MECHANISM and self._encryption is not None):
            certificate_hash = await self._encrypted(connection) if mechanism == TLS_MECHANISM else b""
            nonce = self._runtime.token_bytes(NONCE_BYTES)
            return PeerExchange(
                PeerServerHandshake(self._me, self._secrets, nonce, certificate_hash),
                self._admit,
                bytes if self._given_up is None else self._given_up.history,
            )
        if mechanism == GOSSIP_MECHANISM:
            push_pull = self._push_pull(connection.client_host)
            if push_pull is None:
                raise MechanismNotReady("this broker has not started gossip yet")
            return GossipExchange(push_pull, self._admit)
        return None

    async def _admit(self, session: PeerSession) -> AuthenticatedClient:
        """Returns the identity of an authenticated broker.

        Raises `LoginRefused` for a broker that the cluster has permanently excluded.
        """
        if self._given_up is not None:
            await self._given_up.known.wait()
            try:
                self._given_up.check_client(session.peer)
            except PeerExcluded as refused:
                raise LoginRefused(str(refused), GIVEN_UP, self._given_up.history()) from refused
        return AuthenticatedClient(
            Principal("Node", str(session.peer.node_id)),
            session,
            is_revoked=lambda: session.secret not in self._secrets.accepted,
        )

    async def _encrypted(self, connection: ConnectionState) -> bytes:
        """Starts TLS after the response, unless it is already active. Returns the hash of this broker's certificate."""
        if connection.certificate_hash:
            return connection.certificate_hash
        encryption = self._encryption
        assert encryption is not None, "this node offers TLS"
        context = await self._runtime.in_thread(lambda: encryption.server_context)
        if connection.start_tls is not None:
            connection.start_tls(context)
        return context.certificate_hash

    def longest_session_ms(self, mechanism: str, listener: str) -> int:
        return 0


class PeerExchange:
    def __init__(self, handshake: PeerServerHandshake, admit: Admit, history: Callable[[], bytes]) -> None:
        self._history = history
        self._admit = admit
        self._handshake = handshake

    async def reply(self, message: bytes) -> SaslReply:
        """Processes the peer's next handshake message. Raises `LoginRefused`."""
        try:
            if not self._handshake.begun:
                return SaslReply(self._handshake.challenge(message))
            client = await self._admit(self._handshake.session(self._handshake.accept(message)))
            return SaslReply(self._history(), client)
        except PeerRefused as refused:
            raise LoginRefused(str(refused)) from refused


class GossipExchange:
    def __init__(self, push_pull: IncomingPushPull, admit: Admit) -> None:
        self._admit = admit
        self._push_pull = push_pull

    async def reply(self, message: bytes) -> SaslReply:
        """Processes the peer's next push-pull message. Raises `LoginRefused`."""
        try:
            answer = self._push_pull.reply(message)
        except PeerRefused as refused:
            raise LoginRefused(str(refused)) from refused
        session = self._push_pull.session
        return SaslReply(answer, None if session is None else await self._admit(session), over=False)
