"""Mechanisms by which other nodes prove that they belong to the cluster, on the listener that nodes connect to.

`PeerExchange` runs the handshake of `sprawl.security.peers`. `GossipExchange` carries gossip's push-pulls: one frame in
each SaslAuthenticate request.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from sprawl.runtime import Runtime
from sprawl.security.access import Principal
from sprawl.security.logins import AuthenticatedClient, LoginRefused, MechanismNotReady, SaslExchange, SaslReply
from sprawl.security.peers import (
    GOSSIP_MECHANISM,
    MECHANISM,
    NONCE_BYTES,
    TLS_MECHANISM,
    PeerIdentity,
    PeerRefused,
    PeerServerHandshake,
)
from sprawl.wire.dispatch import RequestContext
from sprawl.wire.node_encryption import NodeEncryption

if TYPE_CHECKING:
    from sprawl.gossip.pushpull import IncomingPushPull


class NodeLogins:
    def __init__(
        self,
        me: PeerIdentity,
        secret: bytes,
        runtime: Runtime,
        listener: str,
        encryption: NodeEncryption | None = None,
        push_pull: Callable[[str], IncomingPushPull | None] = lambda _: None,
    ) -> None:
        """`listener` is the name of the listener that other nodes connect to. Without `encryption`, they do so in plain
        text. `push_pull` begins a push-pull with a node at this host; it returns None while this node does not
        gossip."""
        self._encryption = encryption
        self._me = me
        self._secret = secret
        self._runtime = runtime
        self._listener = listener
        self._push_pull = push_pull

    def enabled_on(self, listener: str) -> list[str]:
        """Returns nothing, because clients cannot use these mechanisms."""
        return []

    async def begin(self, mechanism: str, connection: RequestContext) -> SaslExchange | None:
        """Raises `MechanismNotReady`."""
        if connection.listener != self._listener:
            return None
        if mechanism == MECHANISM or (mechanism == TLS_MECHANISM and self._encryption is not None):
            certificate_hash = await self._encrypted(connection) if mechanism == TLS_MECHANISM else b""
            nonce, can_encrypt = self._runtime.token_bytes(NONCE_BYTES), self._encryption is not None
            return PeerExchange(
                PeerServerHandshake(self._me, self._secret, nonce, certificate_hash, can_encrypt=can_encrypt)
            )
        if mechanism == GOSSIP_MECHANISM:
            push_pull = self._push_pull(connection.client_host)
            if push_pull is None:
                raise MechanismNotReady("this node does not gossip yet")
            return GossipExchange(push_pull)
        return None

    async def _encrypted(self, connection: RequestContext) -> bytes:
        """Lets TLS begin behind the answer if it has not yet. Returns the hash of this node's certificate."""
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
    def __init__(self, handshake: PeerServerHandshake) -> None:
        self._handshake = handshake

    async def reply(self, message: bytes) -> SaslReply:
        """Raises `LoginRefused`."""
        try:
            if not self._handshake.begun:
                return SaslReply(self._handshake.challenge(message))
            return SaslReply(b"", _node(self._handshake.accept(message)))
        except PeerRefused as refused:
            raise LoginRefused(str(refused)) from refused


class GossipExchange:
    def __init__(self, push_pull: IncomingPushPull) -> None:
        self._push_pull = push_pull

    async def reply(self, message: bytes) -> SaslReply:
        """Raises `LoginRefused`."""
        try:
            answer = self._push_pull.reply(message)
        except PeerRefused as refused:
            raise LoginRefused(str(refused)) from refused
        client = self._push_pull.client
        return SaslReply(answer, None if client is None else _node(client), over=False)


def _node(peer: PeerIdentity) -> AuthenticatedClient:
    return AuthenticatedClient(Principal("Node", str(peer.node_id)), peer)
