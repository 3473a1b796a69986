"""Push-pull, in which two brokers authenticate each other and exchange their full gossip state over TCP.

The result is the peer's identity and snapshot, or `PeerRefused` with a reason that both sides receive. Authentication
is the handshake of `base/security/peers.py`, and the snapshots are encrypted with keys specific to this exchange. Every
frame has one response, so frames can use the client port, in SaslAuthenticate requests with a dedicated mechanism.

    client                                         server
    hello                                  ------>
                                           <------  0 and challenge, or 1 and the reason
    proof                                  ------>
                                           <------  0, or 1 and the reason
    snapshot, encrypted                    ------>
                                           <------  snapshot merged with the client's, encrypted
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import ssl
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from sprawl.base.config.listeners import address
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.resolver import is_literal
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.peers import (
    GOSSIP_MECHANISM,
    MAX_MESSAGE_BYTES,
    NONCE_BYTES,
    ConnectedToItself,
    PeerClientHandshake,
    PeerIdentity,
    PeerRefused,
    PeerServerHandshake,
    PeerSession,
)
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.cluster.gossip.envelope import expand, extract
from sprawl.cluster.gossip.members import State
from sprawl.cluster.gossip.packets import MAX_SNAPSHOT_BYTES, GossipSnapshot, decode_snapshot, encode_snapshot
from sprawl.cluster.gossip.swim import Swim
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.messages import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

log = logging.getLogger(__name__)
TlsTo = Callable[[str, int], Awaitable[ssl.SSLContext | None]]
"""Returns the TLS context for a listener; None if it speaks plain text. Push-pulls are encrypted in either case."""
_REQUEST_TIMEOUT: Final = 5.0
_MAX_OUTGOING: Final = 16
_MAX_ADDRESSES: Final = 8192
_HANDSHAKE_VERSION: Final = 1
_AUTHENTICATE_VERSION: Final = 2
_TAG_BYTES: Final = 16
_KEY_LABEL: Final = b"sprawl gossip push-pull"
_CLIENT_NONCE: Final = bytes(12)
_SERVER_NONCE: Final = bytes(11) + b"\x01"
_ACCEPTED: Final = b"\x00"
_REJECTED: Final = b"\x01"
SendFrame = Callable[[bytes], Awaitable[bytes]]
"""Sends a frame and returns the answer."""


class Exchanges:
    """Runs outgoing and incoming push-pulls.

    Received state goes to `Swim`, and failures are logged with a rate limit. Exchanges are bounded in number and
    duration, with at most one per peer at a time.
    """

    def __init__(
        self,
        runtime: Runtime,
        group: asyncio.TaskGroup,
        swim: Swim,
        cluster_id: str,
        secrets: ClusterSecrets,
        log_limiter: LogLimiter,
        on_change: Callable[[], None],
        tls_to: TlsTo,
    ) -> None:
        me = swim.me
        identity = PeerIdentity(me.node_id, me.directory_id, cluster_id)
        self._credentials = GossipCredentials(identity, secrets, runtime.token_bytes)
        self._runtime = runtime
        self._group = group
        self._swim = swim
        self._log_limiter = log_limiter
        self._on_change = on_change
        self._tls_to = tls_to
        self._outgoing: set[tuple[str, int]] = set()

    def begin(self, host: str, port: int, node_id: int) -> None:
        """Starts a push-pull with a known member, or skips it if too many are running, because another is due soon."""
        self._start(host, port, self._contact_member(host, port, node_id))

    def check_tcp(self, host: str, port: int, node_id: int) -> None:
        """Probes a member over TCP that does not respond over UDP."""
        self._start(host, port, self._contact_member(host, port, node_id, only_check=True))

    def resolve(self, host: str, port: int, addresses: Addresses) -> None:
        """Resolves a host's address by connecting to it."""
        self._start(host, port, self._resolve(host, port, addresses))

    async def join(self, host: str, port: int) -> bool:
        """Exchanges state with a seed. Returns False if the seed is this broker."""
        try:
            await self._exchange(host, port)
        except ConnectedToItself:
            return False
        except PeerRefused as error:
            self._warn(f"seed {address(host, port)}: cannot join the cluster", error)
        except _FAILURES as error:
            log.debug("gossip: cannot join through seed %s yet: %s", address(host, port), error)
        return True

    def accept(self, client_host: str) -> IncomingPushPull:
        on_rejected = partial(self._warn, f"push-pull from {client_host} rejected")
        return IncomingPushPull(self._credentials, self._check_peer, self._merge, on_rejected)

    def _start(self, host: str, port: int, work: Coroutine[Any, Any, None]) -> None:
        if (host, port) in self._outgoing or len(self._outgoing) >= _MAX_OUTGOING:
            work.close()
            return

        self._outgoing.add((host, port))
        task = self._group.create_task(work, name=f"gossip push-pull with {address(host, port)}")
        task.add_done_callback(lambda _: self._outgoing.discard((host, port)))

    async def _contact_member(self, host: str, port: int, node_id: int, *, only_check: bool = False) -> None:
        try:
            await (self._check_tcp(host, port) if only_check else self._exchange(host, port))
        except _FAILURES as error:
            log.debug("gossip: broker %d (%s): push-pull failed: %s", node_id, address(host, port), error)
        except PeerRefused as error:
            self._warn(f"broker {node_id} ({address(host, port)}): push-pull rejected", error)

    async def _exchange(self, host: str, port: int) -> None:
        session = partial(exchange_snapshots, credentials=self._credentials, snapshot=self._swim.snapshot)
        server, remote_snapshot = await self._run_session(host, port, session)
        self._swim.merge(remote_snapshot, self._runtime.clock.monotonic())
        self._record_contact(server, port)

    async def _check_tcp(self, host: str, port: int) -> None:
        """Verifies the peer's identity without exchanging state."""
        server, _ = await self._run_session(host, port, lambda send: _authenticate(send, self._credentials))
        self._record_contact(server, port)

    def _record_contact(self, server: PeerIdentity, port: int) -> None:
        now = self._runtime.clock.monotonic()
        if self._swim.reached(server.node_id, now) and self._log_limiter.due(("udp", server.node_id), now):
            log.warning(
                "gossip: broker %d responds over TCP but not over UDP: open UDP port %d on both brokers. If one has "
                "an IPv4 address and the other IPv6, let both listen on [::]",
                server.node_id,
                port,
            )
        self._on_change()

    async def _run_session[T](self, host: str, port: int, session: Callable[[SendFrame], Awaitable[T]]) -> T:
        client = KafkaClient(
            self._runtime,
            client_id=f"gossip-{self._credentials.identity.node_id}",
            timeout=_REQUEST_TIMEOUT,
            tls=await self._tls_to(host, port),
        )
        results: list[T] = []

        async def send(frame: bytes) -> bytes:
            request = SaslAuthenticateRequest(auth_bytes=frame)
            response = await client.request(request, _AUTHENTICATE_VERSION, expect=SaslAuthenticateResponse)
            if response.error_code:
                raise NoGossipPeer(response.error_message or f"error {response.error_code}")
            return bytes(response.auth_bytes)

        async def begin() -> None:
            request = SaslHandshakeRequest(mechanism=GOSSIP_MECHANISM)
            response = await client.request(request, _HANDSHAKE_VERSION, expect=SaslHandshakeResponse)
            if response.error_code:
                raise NoGossipPeer("the peer has not started gossip")
            results.append(await session(send))

        async with asyncio.timeout(_REQUEST_TIMEOUT):
            await client.connect(host, port, authenticate=begin)
        client.abort()
        return results[0]

    async def _resolve(self, host: str, port: int, addresses: Addresses) -> None:
        try:
            async with asyncio.timeout(_REQUEST_TIMEOUT):
                transport, _ = await self._runtime.network.connect(asyncio.Protocol, host, port)
        except (OSError, ValueError) as error:
            log.debug("gossip: %s: %s", address(host, port), error)
        else:
            peer = transport.get_extra_info("peername")
            addresses.learn(host, str(peer[0]) if peer else "")
            transport.close()

    def _check_peer(self, client: PeerIdentity) -> None:
        """Checks that the peer does not use the ID of another live member. Raises `PeerRefused`."""
        entry = self._swim.known(client.node_id)
        if entry is not None and entry[1] is State.ALIVE and entry[0].directory_id != client.directory_id:
            raise PeerRefused(
                f"two brokers have node.id {client.node_id}; the other one is at "
                f"{address(entry[0].host, entry[0].gossip_port)}: change the ID on one of them"
            )

    def _merge(self, remote_snapshot: GossipSnapshot) -> GossipSnapshot:
        self._swim.merge(remote_snapshot, self._runtime.clock.monotonic())
        self._on_change()
        return self._swim.snapshot()

    def _warn(self, context: str, error: Exception) -> None:
        count = self._log_limiter.due((context, str(error)), self._runtime.clock.monotonic())
        if count:
            log.warning("gossip: %s: %s (%d times)", context, str(error) or type(error).__name__, count)


class Addresses:
    """The IP addresses of the members' hosts, for sending datagrams.

    It does no DNS lookups, and instead takes each address from a TCP connection or a received packet.
    """

    def __init__(self) -> None:
        self._ip_by_host: dict[str, str] = {}

    def of(self, host: str) -> str | None:
        return host if is_literal(host) else self._ip_by_host.get(host)

    def learn(self, host: str, address: str) -> None:
        if address and not is_literal(host) and (host in self._ip_by_host or len(self._ip_by_host) < _MAX_ADDRESSES):
            self._ip_by_host[host] = address

    def forget(self, host: str) -> None:
        self._ip_by_host.pop(host, None)


@dataclass(frozen=True, slots=True)
class GossipCredentials:
    identity: PeerIdentity
    secrets: ClusterSecrets
    token_bytes: Callable[[int], bytes]


async def exchange_snapshots(
    send: SendFrame, credentials: GossipCredentials, snapshot: Callable[[], GossipSnapshot]
) -> tuple[PeerIdentity, GossipSnapshot]:
    """Runs the client side. Raises `PeerRefused`, `InvalidFrame`, and the errors of `send`."""
    server, cipher = await _authenticate(send, credentials)
    response = await send(cipher.encrypt(_CLIENT_NONCE, encode_snapshot(snapshot()), None))
    return server, _decrypt_snapshot(response, cipher, _SERVER_NONCE)


async def _authenticate(send: SendFrame, credentials: GossipCredentials) -> tuple[PeerIdentity, ChaCha20Poly1305]:
    handshake = PeerClientHandshake(credentials.identity, credentials.secrets, credentials.token_bytes(NONCE_BYTES))
    hello = handshake.hello()
    challenge = _payload_if_accepted(await send(hello))

    proof = handshake.answer(challenge)
    result = await send(proof)  # also sent to an untrusted server, so that it learns the reason
    server = handshake.server()
    _payload_if_accepted(result)
    return server, _cipher(credentials, handshake.secret, hello, challenge, proof)


class IncomingPushPull:
    """The server side of a push-pull, which responds to three frames, and reports a rejection to `on_rejected` too.

    `check_peer` may raise `PeerRefused`. `merge` takes the client's snapshot, and returns the one to send.
    """

    def __init__(
        self,
        credentials: GossipCredentials,
        check_peer: Callable[[PeerIdentity], None],
        merge: Callable[[GossipSnapshot], GossipSnapshot],
        on_rejected: Callable[[PeerRefused], None],
    ) -> None:
        self._credentials = credentials
        self._on_rejected = on_rejected
        self._check_peer = check_peer
        self._merge = merge

        self._handshake = PeerServerHandshake(
            credentials.identity, credentials.secrets, credentials.token_bytes(NONCE_BYTES)
        )
        self._frames: tuple[bytes, bytes] = b"", b""
        self._cipher: ChaCha20Poly1305 | None = None
        self.session: PeerSession | None = None
        """The client's session, or None until it has authenticated."""
        self._is_finished = False
        """True if no more frames are answered."""

    def reply(self, frame: bytes) -> bytes:
        """Returns the response to a frame. Raises `PeerRefused` if the frame does not belong to a push-pull."""
        try:
            if self._is_finished:
                raise InvalidFrame("the push-pull has ended")
            if self._cipher is not None:
                self._is_finished = True
                return self._exchange_snapshot(frame, self._cipher)
            return _ACCEPTED + (self._authenticate(frame) if self._handshake.begun else self._challenge(frame))
        except InvalidFrame as error:
            raise PeerRefused(f"invalid push-pull frame: {error}") from error
        except PeerRefused as error:
            self._is_finished = True
            if not isinstance(error, ConnectedToItself):
                self._on_rejected(error)
            return _REJECTED + str(error).encode()[:MAX_MESSAGE_BYTES]

    def _challenge(self, hello: bytes) -> bytes:
        challenge = self._handshake.challenge(hello)
        self._frames = hello, challenge
        return challenge

    def _authenticate(self, proof: bytes) -> bytes:
        client = self._handshake.accept(proof)
        self._check_peer(client)
        self.session = self._handshake.session(client)
        self._cipher = _cipher(self._credentials, self._handshake.secret, *self._frames, proof)
        return b""

    def _exchange_snapshot(self, ciphertext: bytes, cipher: ChaCha20Poly1305) -> bytes:
        remote_snapshot = _decrypt_snapshot(ciphertext, cipher, _CLIENT_NONCE)
        return cipher.encrypt(_SERVER_NONCE, encode_snapshot(self._merge(remote_snapshot)), None)


class InvalidFrame(Exception):
    """A frame that does not follow the push-pull protocol."""


def _decrypt_snapshot(ciphertext: bytes, cipher: ChaCha20Poly1305, nonce: bytes) -> GossipSnapshot:
    if len(ciphertext) > MAX_SNAPSHOT_BYTES + _TAG_BYTES:
        raise InvalidFrame(f"snapshot of {len(ciphertext)} bytes; the limit is {MAX_SNAPSHOT_BYTES}")
    try:
        return decode_snapshot(cipher.decrypt(nonce, ciphertext, None))
    except InvalidTag:
        raise InvalidFrame("the snapshot was changed in transit") from None
    except ProtocolError as error:
        raise InvalidFrame(f"invalid snapshot: {error}") from error


def _payload_if_accepted(frame: bytes) -> bytes:
    if frame[:1] == _REJECTED:
        raise PeerRefused("".join(filter(str.isprintable, frame[1:].decode("utf-8", "replace"))))
    if frame[:1] != _ACCEPTED:
        raise InvalidFrame("the peer does not support the gossip protocol")
    return frame[1:]


def _cipher(
    credentials: GossipCredentials, secret: bytes, hello: bytes, challenge: bytes, proof: bytes
) -> ChaCha20Poly1305:
    """Derives the key of this exchange. The frames contain both nonces, so no two exchanges have the same key."""
    transcript = hashlib.sha256()
    for part in (hello, challenge, proof):
        transcript.update(len(part).to_bytes(4, "big") + part)
    return ChaCha20Poly1305(expand(extract(secret, credentials.identity.cluster_id), _KEY_LABEL + transcript.digest()))


class NoGossipPeer(Exception):
    """The remote end is not a broker, or is not gossiping."""


# TimeoutError is a subclass of OSError. Resolving an invalid host name raises ValueError.
_FAILURES: Final = (OSError, ValueError, ClientError, InvalidFrame, NoGossipPeer)
