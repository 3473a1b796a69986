"""Inter-broker connections, one per broker and channel, opened on demand.

Requests go to a broker ID or an address, and return a response or raise a `ClientError` whose type indicates whether
the peer may have processed them. Responses on a connection arrive in request order, so requests that may wait long use
their own channel. Each connection starts by proving that both ends belong to this cluster
(`sprawl.base.security.peers`), and that the peer is the intended broker. Connections to other hosts are encrypted
(`sprawl.base.wire.node_encryption`). Requests are never retried: those lost with a connection fail, and the next one
reconnects.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import ssl
from collections.abc import Awaitable, Callable, Container, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from sprawl.base.config import listeners
from sprawl.base.runtime import Clock, Runtime
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.peers import (
    MECHANISM,
    NONCE_BYTES,
    TLS_MECHANISM,
    PeerClientHandshake,
    PeerIdentity,
    PeerRefused,
    PeerSession,
)
from sprawl.base.wire.client import ClientError, KafkaClient, NotConnectedError, NotListeningError, TimedOutError
from sprawl.base.wire.given_up import GIVEN_UP, ExcludedNodes
from sprawl.base.wire.node_encryption import NodeEncryption
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

Address = tuple[str, int]
CONNECT_SECONDS: Final = 2.0
"""Timeout for connecting, including authentication and version negotiation."""
RECONNECT_BACKOFF: Final = 0.05
"""Backoff in seconds after a failed connection attempt."""
AUTH_FAILURE_BACKOFF: Final = 1.0
"""Backoff in seconds after a failed peer authentication, which only an operator can fix."""
_HANDSHAKE_VERSION: Final = 1
_AUTHENTICATE_VERSION: Final = 2
_MAX_REASON_LENGTH: Final = 300
_CANCELLABLE: Final = "cancellable-"
_IDLE_CHANNEL_SECONDS: Final = 10.0
_SHORT_TIMEOUT_SECONDS: Final = 3.0
"""Requests with such a timeout are no long polls, so they are slow if they take more than half of it."""


class PeerRefusedError(NotConnectedError):
    """The peer is not the expected broker, or does not accept this broker as a member of its cluster."""


@dataclass(frozen=True, slots=True)
class _PeerConnection:
    client: KafkaClient
    session: PeerSession


class PeerConnections:
    """A broker's pool of connections to other brokers."""

    def __init__(
        self,
        runtime: Runtime,
        me: PeerIdentity,
        secrets: ClusterSecrets,
        address_of: Callable[[int], Address | None],
        encryption: NodeEncryption | None = None,
        given_up: ExcludedNodes | None = None,
    ) -> None:
        """Creates an empty pool.

        `address_of` returns a broker's current address, if known. Without `encryption`, connections are plaintext.
        """
        self._runtime = runtime
        self._me = me
        self._secrets = secrets
        self._address_of = address_of
        self._encryption = encryption
        self._given_up = given_up
        self._channels: dict[tuple[int | Address, str], _Channel] = {}
        self._channel_numbers = itertools.count()
        self._idle_channels: dict[str, asyncio.TimerHandle] = {}
        """Cancellable channels that await reuse, each with the timer that closes it."""
        self._closed = False
        self.on_failure: Callable[[int], None] = lambda _: None
        """Callback that receives the ID of each broker to which a request has failed, or that responds slowly."""
        self._failed_to_connect: set[int] = set()

    async def request[R: Response](
        self, node_id: int, message: Request, *, expect: type[R], timeout: float, channel: str = ""
    ) -> R:
        """Sends a request to a broker, and returns the response. Raises `ClientError`."""
        address = self._address_of(node_id)
        if address is None:
            raise NotConnectedError(f"the address of broker {node_id} is unknown")
        clock = self._runtime.clock
        late_at = clock.monotonic() + timeout / 2
        try:
            response = await self._request_on(self._channel(node_id, channel), address, message, expect, timeout)
        except ClientError:
            self.on_failure(node_id)
            raise
        if timeout <= _SHORT_TIMEOUT_SECONDS and clock.monotonic() > late_at:
            self.on_failure(node_id)
        return response

    @contextmanager
    def cancellable_channel(self) -> Iterator[str]:
        """Yields an exclusive channel for one long request, so that it blocks no other request.

        A cancellation resets the connection. The other broker then cancels the request, even if it runs version 0.6.
        """
        if self._idle_channels:
            name, expiry = self._idle_channels.popitem()
            expiry.cancel()
        else:
            name = f"{_CANCELLABLE}{next(self._channel_numbers)}"

        try:
            yield name
        except BaseException:
            self.drop_channel(name)
            raise

        loop = asyncio.get_running_loop()
        self._idle_channels[name] = loop.call_later(_IDLE_CHANNEL_SECONDS, self._close_idle_channel, name)

    def _close_idle_channel(self, name: str) -> None:
        del self._idle_channels[name]
        self.drop_channel(name)

    async def client_of(self, node_id: int, channel: str) -> KafkaClient:
        """Returns a channel's connection, for a caller that uses the channel exclusively. Raises `ClientError`."""
        address = self._address_of(node_id)
        if address is None:
            raise NotConnectedError(f"the address of broker {node_id} is unknown")
        return (await self._channel(node_id, channel).connected(address)).client

    def prepare(self, node_id: int, message: Request, *, channel: str = "") -> None:
        """Encodes a channel's next `request` in advance, if it is connected. Raises `ClientError`."""
        found = self._channels.get((node_id, channel))
        if found is not None:
            found.prepare(message)

    async def request_at[R: Response](
        self, host: str, port: int, message: Request, *, expect: type[R], timeout: float, channel: str = ""
    ) -> R:
        """Sends a request to an address whose broker ID is unknown. Raises `ClientError`."""
        address = host, port
        return await self._request_on(self._channel(address, channel), address, message, expect, timeout)

    async def identity_at(self, host: str, port: int) -> PeerIdentity:
        """Returns the authenticated identity and cluster ID of the broker at an address. Raises `ClientError`."""
        address = host, port
        return (await self._channel(address, "").connected(address)).session.peer

    async def tls_to(self, host: str, port: int) -> ssl.SSLContext | None:
        """Returns the TLS context for an address, or None if its listener starts in plaintext."""
        encryption = self._encryption
        if encryption is None or not encryption.speaks_tls(host, port):
            return None
        return await self._runtime.in_thread(encryption.client_context)

    def drop(self, node_id: int, keep_channels: Container[str] = ()) -> None:
        """Closes the connections to a broker, except the channels in `keep_channels`. Their in-flight requests fail."""
        for (to, name), channel in self._channels.items():
            if to == node_id and name not in keep_channels:
                channel.abort()

    def is_connected(self, node_id: int, channel: str) -> bool:
        found = self._channels.get((node_id, channel))
        return found is not None and found.session is not None

    def has_failed_to_connect(self, node_id: int) -> bool:
        """Returns True if the latest connection attempt to a broker failed, on any channel."""
        return node_id in self._failed_to_connect

    def received_bytes(self, node_id: int) -> int:
        """Returns the number of bytes that all channels have received from a broker."""
        return sum(channel.received_bytes for (to, _), channel in self._channels.items() if to == node_id)

    def sessions(self) -> list[PeerSession]:
        return [session for channel in self._channels.values() if (session := channel.session)]

    def end_revoked(self) -> None:
        """Closes the connections that authenticated with a revoked secret."""
        for channel in self._channels.values():
            if channel.session is not None and channel.session.secret not in self._secrets.accepted:
                channel.abort()

    def drop_channel(self, name: str) -> None:
        """Closes a channel to all brokers and discards it, because its user is gone."""
        for key in [key for key in self._channels if key[1] == name]:
            self._channels.pop(key).abort()

    async def close(self) -> None:
        """Closes all connections. In-flight requests fail."""
        self._closed = True
        while self._idle_channels:
            self._idle_channels.popitem()[1].cancel()
        await asyncio.gather(*(channel.close() for channel in self._channels.values()))
        self._channels.clear()

    def _channel(self, to: int | Address, name: str) -> _Channel:
        if self._closed:
            raise NotConnectedError("this broker is stopping")
        found = self._channels.get((to, name))
        if found is None:
            node_id = to if isinstance(to, int) else None
            found = _Channel(self._runtime.clock, lambda address: self._connect_and_record(address, node_id, name))
            self._channels[to, name] = found
        return found

    async def _request_on[R: Response](
        self, channel: _Channel, address: Address, message: Request, expect: type[R], timeout: float
    ) -> R:
        clock = self._runtime.clock
        until = clock.monotonic() + timeout
        connection = channel.ready(address)
        if connection is None:
            try:
                async with asyncio.timeout(timeout):
                    connection = await channel.connected(address)
            except TimeoutError:
                raise NotConnectedError(f"{_name(address)}: no connection within {timeout:g} s") from None

        return await connection.client.request(message, timeout=max(until - clock.monotonic(), 0), expect=expect)

    # -- one connection -------------------------------------------------------------------------------------------

    async def _connect_and_record(self, address: Address, node_id: int | None, channel: str) -> _PeerConnection:
        if node_id is None:
            return await self._connect(address, node_id, channel)
        try:
            connection = await self._connect(address, node_id, channel)
        except ClientError:
            self._failed_to_connect.add(node_id)
            raise
        self._failed_to_connect.discard(node_id)
        return connection

    async def _connect(self, address: Address, node_id: int | None, channel: str) -> _PeerConnection:
        """Opens and authenticates a connection. Raises `ClientError`."""
        tls = await self.tls_to(*address)
        client = KafkaClient(self._runtime, client_id=f"node-{self._me.node_id}", timeout=CONNECT_SECONDS, tls=tls)
        if node_id is not None:
            client.on_slow_response = lambda: self.on_failure(node_id)
        found: list[_PeerConnection] = []

        async def authenticate() -> None:
            found.append(await self._authenticate(client, address[0], node_id))

        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                await client.connect(*address, authenticate=authenticate)
        except TimeoutError:
            raise NotConnectedError(f"{_name(address)}: no connection within {CONNECT_SECONDS:g} s") from None
        except PeerRefused as refused:
            raise PeerRefusedError(f"{_name(address)}: {refused}") from refused
        except NotListeningError:
            if self._encryption is not None:
                self._encryption.mark_not_listening(*address)
            raise
        except TimedOutError:
            raise
        except ClientError:
            if self._encryption is not None and not client.answered:
                self._encryption.mark_protocol_mismatch(*address, with_tls=tls is not None)
            raise

        if channel.startswith(_CANCELLABLE):
            client.reset_on_close()
        return found[0]

    async def _authenticate(self, client: KafkaClient, host: str, node_id: int | None) -> _PeerConnection:
        """Runs the peer handshake, and verifies the peer's identity. Raises `ClientError`, `PeerRefused`."""
        nonce = self._runtime.token_bytes(NONCE_BYTES)
        encryption = self._encryption
        if encryption is not None and client.certificate is None and encryption.is_local(host):
            encryption = None
        if not await _offers(client, MECHANISM if encryption is None else TLS_MECHANISM):
            raise PeerRefused(
                "the remote endpoint is not a Sprawl broker, or is not the broker's first listener: check the address"
            )
        if encryption is not None and client.certificate is None:
            await client.start_tls(await self._runtime.in_thread(encryption.client_context))

        certificate = client.certificate
        certificate_hash = b"" if certificate is None else hashlib.sha256(certificate).digest()
        handshake = PeerClientHandshake(self._me, self._secrets, nonce, certificate_hash)
        challenge = await _send_token(client, handshake.hello())
        if challenge.error_code:
            raise PeerRefused(_sanitized(challenge.error_message))

        final = await _send_token(client, handshake.answer(challenge.auth_bytes))
        peer = handshake.server()
        if self._given_up is not None:
            is_excluded = final.error_code == GIVEN_UP
            self._given_up.check_server(peer, bytes(final.auth_bytes), excludes_this_node=is_excluded)
        if final.error_code:
            raise PeerRefused(_sanitized(final.error_message))
        if node_id is not None and peer.node_id != node_id:
            raise PeerRefused(f"this address belongs to {peer}, not to broker {node_id}")
        return _PeerConnection(client, handshake.session())


class _Channel:
    """Holds one connection to one address at a time. A connection attempt continues if its callers stop waiting."""

    def __init__(self, clock: Clock, connect: Callable[[Address], Awaitable[_PeerConnection]]) -> None:
        self._clock = clock
        self._connect = connect
        self._lock = asyncio.Lock()
        self._waiting = 0
        """Number of callers that wait for the connection."""
        self._address: Address | None = None
        self._connection: _PeerConnection | None = None
        self._attempt: asyncio.Task[None] | None = None
        self._failure: ClientError | None = None
        self._failed_at = 0.0
        self._closed = False

    def ready(self, address: Address) -> _PeerConnection | None:
        """Returns the connection if it exists and no caller is queued for it, because requests must stay in order."""
        return None if self._waiting else self._current_connection(address)

    def prepare(self, message: Request) -> None:
        if self._connection is not None:
            self._connection.client.prepare(message)

    async def connected(self, address: Address) -> _PeerConnection:
        """Returns the connection, and opens it first if necessary. Raises `ClientError`."""
        self._waiting += 1
        try:
            return await self._connect_in_order(address)
        finally:
            self._waiting -= 1

    async def _connect_in_order(self, address: Address) -> _PeerConnection:
        async with self._lock:
            if self._address != address:
                self.abort()
                self._address = address

            found = self._current_connection(address)
            if found is None:
                self._check_backoff()
                if self._attempt is None:
                    self._attempt = asyncio.create_task(
                        self._attempt_connection(address), name=f"connect to {_name(address)}"
                    )
                attempt = self._attempt
                await asyncio.wait((attempt,))
                if not attempt.cancelled():
                    attempt.result()
                found = self._current_connection(address)

            if found is None:
                raise self._last_failure() or NotConnectedError(f"{_name(address)}: connection lost")
            return found

    @property
    def session(self) -> PeerSession | None:
        connection = self._connection
        return connection.session if connection is not None and connection.client.connected else None

    @property
    def received_bytes(self) -> int:
        """The bytes that the current connection has received."""
        return 0 if self._connection is None else self._connection.client.received_bytes

    def abort(self) -> None:
        if self._attempt is not None:
            self._attempt.cancel()
        if self._connection is not None:
            self._connection.client.abort()
        self._attempt = None
        self._connection = None
        self._failure = None

    async def close(self) -> None:
        self._closed = True
        attempt = self._attempt
        connection = self._connection
        self.abort()

        if attempt is not None:
            await asyncio.wait((attempt,))
        if connection is not None:
            await connection.client.close()

    def _current_connection(self, address: Address) -> _PeerConnection | None:
        connection = self._connection
        is_open = connection is not None and connection.client.connected and self._address == address
        return connection if is_open else None

    def _check_backoff(self) -> None:
        if self._closed:
            raise NotConnectedError("this broker is stopping")
        failure = self._last_failure()
        if failure is None:
            return
        pause = AUTH_FAILURE_BACKOFF if isinstance(failure, PeerRefusedError) else RECONNECT_BACKOFF
        if self._clock.monotonic() - self._failed_at < pause:
            raise failure

    def _last_failure(self) -> ClientError | None:
        """Returns the last connection failure, as an error for a caller whose request was never sent."""
        failure = self._failure
        if failure is None:
            return None
        return (type(failure) if isinstance(failure, NotConnectedError) else NotConnectedError)(str(failure))

    async def _attempt_connection(self, address: Address) -> None:
        me = asyncio.current_task()
        try:
            connection = await self._connect(address)
        except ClientError as failure:
            if self._attempt is me:
                self._failure = failure
                self._failed_at = self._clock.monotonic()
        else:
            assert self._attempt is me, "an attempt that is given up is cancelled"
            self._connection = connection
            self._failure = None
        finally:
            if self._attempt is me:
                self._attempt = None


async def _offers(client: KafkaClient, mechanism: str) -> bool:
    """Returns True if the broker accepts a SASL mechanism. Raises `ClientError`."""
    request = SaslHandshakeRequest(mechanism=mechanism)
    return not (await client.request(request, _HANDSHAKE_VERSION, expect=SaslHandshakeResponse)).error_code


async def _send_token(client: KafkaClient, token: bytes) -> SaslAuthenticateResponse:
    request = SaslAuthenticateRequest(auth_bytes=token)
    return await client.request(request, _AUTHENTICATE_VERSION, expect=SaslAuthenticateResponse)


def _name(address: Address) -> str:
    return listeners.address(*address)


def _sanitized(reason: str | None) -> str:
    """Sanitizes text from an unknown sender for the log."""
    return "".join(filter(str.isprintable, reason or ""))[:_MAX_REASON_LENGTH] or "rejected without a reason"
