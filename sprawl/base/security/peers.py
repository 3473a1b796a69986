"""Mutual authentication of two brokers, in which each proves that it has the cluster secret without sending it.

It is a challenge and a response in each direction, sent through SaslAuthenticate with Sprawl's own SASL mechanism. The
proofs cover both nonces, both brokers and the cluster, with a label per direction, so no proof can be replayed or
reflected. The design follows SCRAM (RFC 5802) and ISO/IEC 9798-4, with HMAC-SHA256 over one shared key.

Brokers on different hosts do this inside TLS (`sprawl.base.wire.node_encryption`). Both proofs then cover the hash of
the server's certificate, which exposes a man in the middle. A client that supports encryption but was told that the
server does not marks its nonce, and a server that supports encryption rejects that mark (as in RFC 8446, 4.1.3).

    client                                       server
    Hello: identity, nonce          ------>
                                    <------      Challenge: identity, nonce, proof
    Proof                           ------>
                                    <------      accepted, or the reason for the refusal

During a rotation, the server proves the secret that it signs with, and the client responds with the same one. A joining
broker that has no cluster ID yet sends an empty one, and takes the ID from the Challenge.

This module does no I/O, and callers supply the nonces. A failure raises `PeerRefused` with the reason.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Container
from dataclasses import dataclass
from typing import Final

from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import Struct, binary, field, int32, string
from sprawl_protocol.primitives import Buffer

MECHANISM: Final = "SPRAWL-PEER"
TLS_MECHANISM: Final = "SPRAWL-PEER-TLS"
"""The same handshake inside TLS, which begins after the SaslHandshake response unless the listener uses TLS."""
GOSSIP_MECHANISM: Final = "SPRAWL-GOSSIP"
"""The same handshake, followed by a push-pull that ends the conversation (cluster/gossip/pushpull.py)."""
NONCE_BYTES: Final = 32
MAX_MESSAGE_BYTES: Final = 512
_CLIENT: Final = b"sprawl peer handshake, client"
_SERVER: Final = b"sprawl peer handshake, server"
_AGAIN: Final = b", again"
_KEY: Final = b"sprawl peer handshake, key"


class PeerRefused(Exception):
    """The other side is not a node of this cluster, or not the expected one. The text may be sent to it."""


class ConnectedToItself(PeerRefused):
    """The other side is this node itself."""


@dataclass(frozen=True, slots=True)
class PeerIdentity:
    node_id: int
    directory_id: str
    cluster_id: str

    def __str__(self) -> str:
        return f"broker {self.node_id}"


STRANGER: Final = PeerIdentity(2**31 - 1, "", "")
"""The identity of a process that has the secret, but is no node of the cluster."""


class PeerSession:
    """One end of an authenticated connection, which is valid as long as its secret is accepted.

    Before a broker drops a secret, its peers vouch for their connections with the new one. Closing all these
    connections together would fail forwarded requests, and could cost a busy cluster its controller.
    """

    def __init__(self, peer: PeerIdentity, secret: bytes, transcript: bytes, *, is_client: bool) -> None:
        self.peer = peer
        self.secret = secret
        self._transcript = transcript
        self._own_label, self._peer_label = (_CLIENT, _SERVER) if is_client else (_SERVER, _CLIENT)

    def voucher(self, secret: bytes) -> str:
        return _proof(_key(secret), self._own_label + _AGAIN, self._transcript).hex()

    def renew(self, secret: bytes, vouchers: Container[str]) -> None:
        """Switches to this secret if the other end has vouched with it."""
        if _proof(_key(secret), self._peer_label + _AGAIN, self._transcript).hex() in vouchers:
            self.secret = secret


class _Hello(Struct, versions="0", flexible="none"):
    node_id: int = field(int32, default=0)
    directory_id: str = field(string, default="")
    cluster_id: str = field(string, default="")
    nonce: Buffer = field(binary, default=b"")


class _Challenge(Struct, versions="0", flexible="none"):
    node_id: int = field(int32, default=0)
    directory_id: str = field(string, default="")
    cluster_id: str = field(string, default="")
    nonce: Buffer = field(binary, default=b"")
    proof: Buffer = field(binary, default=b"")


class PeerClientHandshake:
    """The side that connects."""

    def __init__(self, me: PeerIdentity, secrets: ClusterSecrets, nonce: bytes, certificate_hash: bytes = b"") -> None:
        """Starts the client's handshake.

        `certificate_hash` identifies the server's certificate, and is empty without TLS.
        """
        self._me = me
        self._secrets = secrets
        self.secret = secrets.signing
        """After `answer`, the secret that the server has chosen."""
        self._nonce = _checked(nonce)
        self._certificate_hash = certificate_hash
        self._server: PeerIdentity | None = None
        self._server_proved = False
        self._transcript = b""

    def hello(self) -> bytes:
        me = self._me
        return _Hello(
            node_id=me.node_id, directory_id=me.directory_id, cluster_id=me.cluster_id, nonce=self._nonce
        ).encode(0)

    def answer(self, challenge: Buffer) -> bytes:
        """Returns the proof for the server. Raises `PeerRefused` if the challenge is invalid.

        Send the proof even to a server that `server()` will reject, so that it learns the reason. Nobody can reuse the
        proof.
        """
        parsed = _parsed(_Challenge, challenge)
        server = PeerIdentity(parsed.node_id, parsed.directory_id, parsed.cluster_id)
        transcript = _transcript(self._me, self._nonce, server, bytes(parsed.nonce), self._certificate_hash)
        self._server = server
        self._transcript = transcript
        for secret in self._secrets.accepted:
            if _proved(_key(secret), _SERVER, transcript, parsed.proof):
                self.secret = secret
                self._server_proved = True
        return _proof(_key(self.secret), _CLIENT, transcript)

    def server(self) -> PeerIdentity:
        """Returns the identity that the server has proved. Raises `PeerRefused`."""
        server = self._server
        assert server is not None, "answer() comes first"
        if not self._server_proved:
            raise PeerRefused(
                f"{server} and {self._me} have different cluster secrets: copy cluster.secret from one to the other"
            )
        _check(self._me, server)
        return server

    def session(self) -> PeerSession:
        """Returns the session with the authenticated server. Raises `PeerRefused`."""
        return PeerSession(self.server(), self.secret, self._transcript, is_client=True)


class PeerServerHandshake:
    """The side that accepts the connection."""

    def __init__(
        self,
        me: PeerIdentity,
        secrets: ClusterSecrets,
        nonce: bytes,
        certificate_hash: bytes = b"",
    ) -> None:
        """Starts the server's handshake.

        `certificate_hash` identifies its own certificate, and is empty without TLS.
        """
        self._me = me
        self.secret = secrets.signing
        self._key = _key(self.secret)
        self._nonce = _checked(nonce)
        self._certificate_hash = certificate_hash
        self._client: PeerIdentity | None = None
        self._transcript = b""

    def challenge(self, hello: Buffer) -> bytes:
        """Responds to the client's hello with the server's identity, nonce and proof. Raises `PeerRefused`."""
        parsed = _parsed(_Hello, hello)
        me = self._me
        self._client = PeerIdentity(parsed.node_id, parsed.directory_id, parsed.cluster_id)
        self._transcript = _transcript(self._client, bytes(parsed.nonce), me, self._nonce, self._certificate_hash)
        return _Challenge(
            node_id=me.node_id,
            directory_id=me.directory_id,
            cluster_id=me.cluster_id,
            nonce=self._nonce,
            proof=_proof(self._key, _SERVER, self._transcript),
        ).encode(0)

    @property
    def begun(self) -> bool:
        return self._client is not None

    def accept(self, proof: Buffer) -> PeerIdentity:
        """Returns the identity that the client has proved. Raises `PeerRefused`."""
        client = self._client
        assert client is not None, "challenge() comes first"
        if not _proved(self._key, _CLIENT, self._transcript, proof):
            raise PeerRefused(
                f"{client} and {self._me} have different cluster secrets: copy cluster.secret from one to the other"
            )
        _check(self._me, client)
        return client

    def session(self, client: PeerIdentity) -> PeerSession:
        """Returns the session with the authenticated client. `client` is the result of `accept`."""
        return PeerSession(client, self.secret, self._transcript, is_client=False)


def _check(me: PeerIdentity, other: PeerIdentity) -> None:
    """Checks the identity of a node that has proved to have the secret. Raises `PeerRefused`."""
    if other.cluster_id and me.cluster_id and other.cluster_id != me.cluster_id:
        raise PeerRefused(f"{other} belongs to cluster {other.cluster_id}, {me} to cluster {me.cluster_id}")
    if other.node_id != me.node_id:
        return
    if other.directory_id == me.directory_id:
        raise ConnectedToItself(f"{me} connected to itself")
    raise PeerRefused(f"two brokers have node.id {me.node_id}: change it on one of them")


def _parsed[S: (_Hello, _Challenge)](kind: type[S], data: Buffer) -> S:
    if len(data) > MAX_MESSAGE_BYTES:
        raise PeerRefused(f"handshake of {len(data)} bytes; the limit is {MAX_MESSAGE_BYTES}")
    try:
        found = kind.parse(data, 0)
    except ProtocolError as problem:
        raise PeerRefused(f"invalid handshake between brokers: {problem}") from problem
    if len(found.nonce) != NONCE_BYTES:
        raise PeerRefused(f"handshake nonce has {len(found.nonce)} bytes instead of {NONCE_BYTES}")
    if found.node_id < 0:
        raise PeerRefused(f"invalid node ID {found.node_id}")
    return found


def _checked(nonce: bytes) -> bytes:
    assert len(nonce) == NONCE_BYTES, "the nonce has the wrong length"
    return nonce


def _transcript(
    client: PeerIdentity, client_nonce: bytes, server: PeerIdentity, server_nonce: bytes, certificate_hash: bytes
) -> bytes:
    """Concatenates all exchanged values, each prefixed with its length."""
    parts: list[bytes] = [client_nonce, server_nonce]
    for node in (client, server):
        parts += [str(node.node_id).encode(), node.directory_id.encode(), node.cluster_id.encode()]
    if certificate_hash:
        parts.append(certificate_hash)
    return b"".join(len(part).to_bytes(4, "big") + part for part in parts)


def _key(secret: bytes) -> bytes:
    return hmac.digest(secret, _KEY, hashlib.sha256)


def _proof(key: bytes, label: bytes, transcript: bytes) -> bytes:
    return hmac.digest(key, label + b"\0" + transcript, hashlib.sha256)


def _proved(key: bytes, label: bytes, transcript: bytes, proof: Buffer) -> bool:
    expected = _proof(key, label, transcript)
    return len(proof) == len(expected) and hmac.compare_digest(expected, bytes(proof))
