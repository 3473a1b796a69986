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
from functools import lru_cache, partial
from ipaddress import ip_address
from typing import Any, Final, TypeVar

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from sprawl.base.config.listeners import address
from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime import Runtime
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

log = logging.getLogger("sprawl.gossip.pushpull")
T = TypeVar("T")
TlsTo = Callable[[str, int], Awaitable[ssl.SSLContext | None]]
"""Returns the TLS context for a listener; None if it speaks plain text. Push-pulls are encrypted in either case."""
_REQUEST_TIMEOUT: Final = 5.0
_MAX_OUTGOING: Final = 16
_MAX_ADDRESSES: Final = 8192
_HANDSHAKE_VERSION: Final = 1
_AUTHENTICATE_VERSION: Final = 2
_TAG_BYTES: Final = 16
_LABEL: Final = b"sprawl gossip push-pull"
_CLIENT_NONCE: Final = bytes(12)
_SERVER_NONCE: Final = bytes(11) + b"\x01"
_YES: Final = b"\x00"
_NO: Final = b"\x01"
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
        touched: Callable[[], None],
        tls_to: TlsTo,
    ) -> None:
        me = swim.me
        identity = PeerIdentity(me.node_id, me.directory_id, cluster_id)
        self._mine = GossipCredentials(identity, secrets, runtime.token_bytes)
        self._runtime = runtime
        self._group = group
        self._swim = swim
        self._log_limiter = log_limiter
        self._touched = touched
        self._tls_to = tls_to
        self._outgoing: set[tuple[str, int]] = set()

    def begin(self, host: str, port: int, node_id: int) -> None:
        """Starts a push-pull with a known member, or skips it if too many are running, because another is due soon."""
        self._start(host, port, self._with_member(host, port, node_id))

    def check_tcp(self, host: str, port: int, node_id: int) -> None:
        """Probes a member over TCP that does not respond over UDP."""
        self._start(host, port, self._with_member(host, port, node_id, only_check=True))

    def resolve(self, host: str, port: int, addresses: Addresses) -> None:
        """Resolves a host's address by connecting to it."""
        self._start(host, port, self._resolved(host, port, addresses))

    async def join(self, host: str, port: int) -> bool:
        """Exchanges state with a seed. Returns False if the seed is this broker."""
        try:
            await self._exchange(host, port)
        except ConnectedToItself:
            return False
        except PeerRefused as problem:
            self._warn(f"seed {address(host, port)}: cannot join the cluster", problem)
        except _FAILURES as problem:
            log.debug("gossip: cannot join through seed %s yet: %s", address(host, port), problem)
        return True

    def accept(self, client_host: str) -> IncomingPushPull:
        refused = partial(self._warn, f"push-pull from {client_host} rejected")
        return IncomingPushPull(self._mine, self._welcome, self._merged, refused)

    def _start(self, host: str, port: int, work: Coroutine[Any, Any, None]) -> None:
        if (host, port) in self._outgoing or len(self._outgoing) >= _MAX_OUTGOING:
            work.close()
            return
        self._outgoing.add((host, port))
        task = self._group.create_task(work, name=f"gossip push-pull with {address(host, port)}")
        task.add_done_callback(lambda _: self._outgoing.discard((host, port)))

    async def _with_member(self, host: str, port: int, node_id: int, *, only_check: bool = False) -> None:
        try:
            await (self._check_tcp(host, port) if only_check else self._exchange(host, port))
        except _FAILURES as problem:
            log.debug("gossip: broker %d (%s): push-pull failed: %s", node_id, address(host, port), problem)
        except PeerRefused as problem:
            self._warn(f"broker {node_id} ({address(host, port)}): push-pull rejected", problem)

    async def _exchange(self, host: str, port: int) -> None:
        server, theirs = await self._talk(
            host, port, lambda send: exchange_snapshots(send, self._mine, self._swim.snapshot)
        )
        self._swim.merge(theirs, self._runtime.clock.monotonic())
        self._reached(server, port)

    async def _check_tcp(self, host: str, port: int) -> None:
        """Verifies the peer's identity without exchanging state."""
        server, _ = await self._talk(host, port, lambda send: _proved(send, self._mine))
        self._reached(server, port)

    def _reached(self, server: PeerIdentity, port: int) -> None:
        now = self._runtime.clock.monotonic()
        if self._swim.reached(server.node_id, now) and self._log_limiter.due(("udp", server.node_id), now):
            log.warning(
                "gossip: broker %d responds over TCP but not over UDP: open UDP port %d on both brokers. If one has "
                "an IPv4 address and the other IPv6, let both listen on [::]",
                server.node_id,
                port,
            )
        self._touched()

    async def _talk(self, host: str, port: int, talk: Callable[[SendFrame], Awaitable[T]]) -> T:
        client = KafkaClient(
            self._runtime,
            client_id=f"gossip-{self._mine.identity.node_id}",
            timeout=_REQUEST_TIMEOUT,
            tls=await self._tls_to(host, port),
        )
        results: list[T] = []

        async def send(frame: bytes) -> bytes:
            answer = await client.request(
                SaslAuthenticateRequest(auth_bytes=frame), _AUTHENTICATE_VERSION, expect=SaslAuthenticateResponse
            )
            if answer.error_code:
                raise NoGossipPeer(answer.error_message or f"error {answer.error_code}")
            return bytes(answer.auth_bytes)

        async def begin() -> None:
            offered = await client.request(
                SaslHandshakeRequest(mechanism=GOSSIP_MECHANISM), _HANDSHAKE_VERSION, expect=SaslHandshakeResponse
            )
            if offered.error_code:
                raise NoGossipPeer("the peer has not started gossip")
            results.append(await talk(send))

        async with asyncio.timeout(_REQUEST_TIMEOUT):
            await client.connect(host, port, authenticate=begin)
        client.abort()
        return results[0]

    async def _resolved(self, host: str, port: int, addresses: Addresses) -> None:
        try:
            async with asyncio.timeout(_REQUEST_TIMEOUT):
                transport, _ = await self._runtime.network.connect(asyncio.Protocol, host, port)
        except (OSError, ValueError) as problem:
            log.debug("gossip: %s: %s", address(host, port), problem)
        else:
            peer = transport.get_extra_info("peername")
            addresses.learn(host, str(peer[0]) if peer else "")
            transport.close()

    def _welcome(self, client: PeerIdentity) -> None:
        """Raises `PeerRefused` for a peer that uses the ID of another live member."""
        known = self._swim.known(client.node_id)
        if known is not None and known[1] is State.ALIVE and known[0].directory_id != client.directory_id:
            raise PeerRefused(
                f"two brokers have node.id {client.node_id}; the other one is at "
                f"{address(known[0].host, known[0].gossip_port)}: change the ID on one of them"
            )

    def _merged(self, theirs: GossipSnapshot) -> GossipSnapshot:
        self._swim.merge(theirs, self._runtime.clock.monotonic())
        self._touched()
        return self._swim.snapshot()

    def _warn(self, what: str, problem: Exception) -> None:
        times = self._log_limiter.due((what, str(problem)), self._runtime.clock.monotonic())
        if times:
            log.warning("gossip: %s: %s (%d times)", what, str(problem) or type(problem).__name__, times)


class Addresses:
    """The IP addresses of the members' hosts, for sending datagrams.

    It does no DNS lookups, and instead takes each address from a TCP connection or a received packet.
    """

    def __init__(self) -> None:
        self._found: dict[str, str] = {}

    def of(self, host: str) -> str | None:
        return host if is_literal(host) else self._found.get(host)

    def learn(self, host: str, address: str) -> None:
        if address and not is_literal(host) and (host in self._found or len(self._found) < _MAX_ADDRESSES):
            self._found[host] = address

    def forget(self, host: str) -> None:
        self._found.pop(host, None)


@lru_cache(maxsize=_MAX_ADDRESSES)
def is_literal(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


@dataclass(frozen=True, slots=True)
class GossipCredentials:
    identity: PeerIdentity
    secrets: ClusterSecrets
    token_bytes: Callable[[int], bytes]


async def exchange_snapshots(
    send: SendFrame, mine: GossipCredentials, snapshot: Callable[[], GossipSnapshot]
) -> tuple[PeerIdentity, GossipSnapshot]:
    """Runs the client side. Raises `PeerRefused`, `InvalidFrame`, and the errors of `send`."""
    server, cipher = await _proved(send, mine)
    answer = await send(cipher.encrypt(_CLIENT_NONCE, encode_snapshot(snapshot()), None))
    return server, _snapshot_in(answer, cipher, _SERVER_NONCE)


async def _proved(send: SendFrame, mine: GossipCredentials) -> tuple[PeerIdentity, ChaCha20Poly1305]:
    handshake = PeerClientHandshake(mine.identity, mine.secrets, mine.token_bytes(NONCE_BYTES))
    hello = handshake.hello()
    challenge = _accepted(await send(hello))
    proof = handshake.answer(challenge)
    verdict = await send(proof)  # also sent to an untrusted server, so that it learns the reason
    server = handshake.server()
    _accepted(verdict)
    return server, _cipher(mine, handshake.secret, hello, challenge, proof)


class IncomingPushPull:
    """The server side of a push-pull, which responds to three frames, and reports a rejection to `refused` too.

    `welcome` may raise `PeerRefused`. `merged` takes the client's snapshot, and returns the one to send.
    """

    def __init__(
        self,
        mine: GossipCredentials,
        welcome: Callable[[PeerIdentity], None],
        merged: Callable[[GossipSnapshot], GossipSnapshot],
        refused: Callable[[PeerRefused], None],
    ) -> None:
        self._mine = mine
        self._refused = refused
        self._welcome = welcome
        self._merged = merged
        self._handshake = PeerServerHandshake(mine.identity, mine.secrets, mine.token_bytes(NONCE_BYTES))
        self._frames: tuple[bytes, bytes] = b"", b""
        self._cipher: ChaCha20Poly1305 | None = None
        self.session: PeerSession | None = None
        """Present once the client has proved its identity."""
        self._over = False
        """True if no more frames are answered."""

    def reply(self, frame: bytes) -> bytes:
        """Raises `PeerRefused` if the frame does not belong to a push-pull."""
        try:
            if self._over:
                raise InvalidFrame("the push-pull has ended")
            if self._cipher is not None:
                self._over = True
                return self._exchanged(frame, self._cipher)
            return _YES + (self._proved(frame) if self._handshake.begun else self._challenge(frame))
        except InvalidFrame as problem:
            raise PeerRefused(f"invalid push-pull frame: {problem}") from problem
        except PeerRefused as problem:
            self._over = True
            if not isinstance(problem, ConnectedToItself):
                self._refused(problem)
            return _NO + str(problem).encode()[:MAX_MESSAGE_BYTES]

    def _challenge(self, hello: bytes) -> bytes:
        challenge = self._handshake.challenge(hello)
        self._frames = hello, challenge
        return challenge

    def _proved(self, proof: bytes) -> bytes:
        client = self._handshake.accept(proof)
        self._welcome(client)
        self.session = self._handshake.session(client)
        self._cipher = _cipher(self._mine, self._handshake.secret, *self._frames, proof)
        return b""

    def _exchanged(self, sealed: bytes, cipher: ChaCha20Poly1305) -> bytes:
        theirs = _snapshot_in(sealed, cipher, _CLIENT_NONCE)
        return cipher.encrypt(_SERVER_NONCE, encode_snapshot(self._merged(theirs)), None)


class InvalidFrame(Exception):
    """A frame that does not follow the push-pull protocol."""


def _snapshot_in(sealed: bytes, cipher: ChaCha20Poly1305, nonce: bytes) -> GossipSnapshot:
    if len(sealed) > MAX_SNAPSHOT_BYTES + _TAG_BYTES:
        raise InvalidFrame(f"snapshot of {len(sealed)} bytes; the limit is {MAX_SNAPSHOT_BYTES}")
    try:
        return decode_snapshot(cipher.decrypt(nonce, sealed, None))
    except InvalidTag:
        raise InvalidFrame("the snapshot was changed in transit") from None
    except ProtocolError as problem:
        raise InvalidFrame(f"invalid snapshot: {problem}") from problem


def _accepted(frame: bytes) -> bytes:
    if frame[:1] == _NO:
        raise PeerRefused("".join(filter(str.isprintable, frame[1:].decode("utf-8", "replace"))))
    if frame[:1] != _YES:
        raise InvalidFrame("the peer does not support the gossip protocol")
    return frame[1:]


def _cipher(mine: GossipCredentials, secret: bytes, hello: bytes, challenge: bytes, proof: bytes) -> ChaCha20Poly1305:
    """Derives the key of this exchange. The frames contain both nonces, so no two exchanges have the same key."""
    transcript = hashlib.sha256()
    for part in (hello, challenge, proof):
        transcript.update(len(part).to_bytes(4, "big") + part)
    return ChaCha20Poly1305(expand(extract(secret, mine.identity.cluster_id), _LABEL + transcript.digest()))


class NoGossipPeer(Exception):
    """The remote end is not a broker, or is not gossiping."""


# TimeoutError is a subclass of OSError. Resolving an invalid host name raises ValueError.
_FAILURES: Final = (OSError, ValueError, ClientError, InvalidFrame, NoGossipPeer)
