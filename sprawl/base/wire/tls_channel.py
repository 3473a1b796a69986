"""The server side of TLS, between a socket's transport and a Kafka connection.

The event loop's own TLS transport allocates 256 KiB per connection, whereas this channel decrypts into the connection's
buffer (docs/inside/wire.md#connections).

Encrypting a whole 55 MiB fetch response would block the event loop for tens of milliseconds, and the encrypted copy
would escape the memory budget. The channel encrypts at most `TURN_BYTES` per iteration, and only while the client is
reading; the rest stays in place and counts as unread. File regions (`FilePart`) are read in chunks too.

TLS has no half-close. A client that sends its last request and disconnects is still served, and the connection closes
once it has no work left.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast

from sprawl.base.reporting.client_harm import Validity
from sprawl.base.runtime import FilePart
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.certificate_principals import PrincipalRefused
from sprawl.base.security.listener_tls import ServerContext
from sprawl_protocol.primitives import Buffer

if TYPE_CHECKING:
    from sprawl.base.wire.connection import Connection

log = logging.getLogger(__name__)

PIECE_BYTES: Final = 64 * 1024
TURN_BYTES: Final = 1024 * 1024
"""Bytes encrypted or decrypted per event loop iteration, which takes about 0.5 ms."""
HANDSHAKE_SECONDS: Final = 10.0
CLOSING_SECONDS: Final = 2.0
"""Timeout for the client to confirm the TLS shutdown.

The Java client misses a shutdown that arrives together with a response. Its next request would hang for as long as
the socket stays open.
"""


class TlsChannel:
    """Acts as an `asyncio.Protocol` toward the socket, and as a transport toward the connection."""

    def __init__(
        self,
        connection: Connection,
        context: ssl.SSLContext,
        principal_of: Callable[[bytes | None], Principal] = lambda _: ANONYMOUS,
    ) -> None:
        """Wraps a connection.

        `principal_of` returns the principal for a client's DER certificate, or raises `PrincipalRefused`.
        """
        self._connection = connection
        self._principal_of = principal_of
        self._transport: asyncio.Transport | None = None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._has_plaintext = False
        """True if the connection's buffer was too small for the last decrypted record."""
        self._received_bytes = 0
        """Bytes received since the channel last yielded to other connections."""
        self._has_handshake = False
        self._awaits_turn = False
        """True while a step of the handshake waits in the scheduler."""
        self._is_connected = False
        """True once the connection uses this channel, and must be notified of its loss."""
        self._backlog: deque[memoryview | FilePart] = deque()
        self._size = 0
        """Bytes in the backlog."""
        self._high_water = PIECE_BYTES
        self._transport_full = False
        """True while the transport's write buffer is full."""
        self._paused = False
        """True while this channel has paused the connection's writing."""
        self._next_write: asyncio.Handle | asyncio.Task[None] | None = None
        self._closing = False
        self._has_sent_shutdown = False
        self._is_half_closed = False
        self._deadline: asyncio.TimerHandle | None = None
        """Ends a handshake or a shutdown that takes too long."""
        self._lost = False
        self._reading = True
        self._busy_at_eof: bool | None = None
        """Whether the connection still had requests to process at EOF, or None before EOF."""

    def take_over(self, transport: asyncio.Transport) -> None:
        """Upgrades a plaintext connection to TLS. Responses wait until the handshake is complete."""
        self._is_connected = True
        self.connection_made(transport)
        transport.set_protocol(cast("asyncio.Protocol", self))
        transport.resume_reading()

    # handshake and decryption

    def _continue_handshake(self) -> None:
        """Raises `SSLWantReadError` while the handshake is incomplete, and `SSLError` if it fails."""
        self._tls.do_handshake()
        self._has_handshake = True
        self._cancel_deadline()
        if self._is_connected:
            self._write()
        else:
            self._connect()

    def _connect(self) -> None:
        self._is_connected = True
        self._connection.connection_made(cast("asyncio.Transport", self))

        tls = self._tls
        assert isinstance(tls.context, ServerContext), "listeners have such contexts"
        principal = ANONYMOUS
        try:
            principal = self._principal_of(tls.getpeercert(binary_form=True))
        except PrincipalRefused as refused:
            self._connection.refused = f"is rejected: {refused}"

        if certificate := tls.getpeercert():
            times = (ssl.cert_time_to_seconds(str(certificate[name])) for name in ("notBefore", "notAfter"))
            self._connection.certificate = Validity(*times)
        self._connection.log_in(principal, tls.context.certificate_hash)

    def _process_incoming(self) -> None:
        try:
            if not self._has_handshake:
                self._continue_handshake()
            while self._reading and not self._closing and self._has_unread_bytes():
                self._decrypt()
        except ssl.SSLWantReadError:
            pass  # the rest of a TLS record has not arrived yet
        except ssl.SSLZeroReturnError:
            self.eof_received()
        except ssl.SSLError as problem:
            log.debug("%s: TLS failed: %s", self._connection, problem)
            if self._is_half_closed:
                self.eof_received()  # OpenSSL responds to the FIN with an alert
            else:
                self.abort()
        self._send_outgoing()

    def _has_unread_bytes(self) -> bool:
        return self._incoming.pending > 0 or self._has_plaintext

    def _decrypt(self) -> None:
        """Fills one buffer of the connection. Raises `SSLError`, after it has passed on the intact bytes."""
        buffer = self._connection.get_buffer(-1)
        read: Any = self._tls.read  # with a buffer it returns a count, which its type stub omits
        filled = 0
        try:
            while True:
                count: int = read(len(buffer) - filled, buffer[filled:] if filled else buffer)
                if not count:
                    raise ssl.SSLZeroReturnError
                filled += count
                if filled == len(buffer) or not self._incoming.pending:
                    break
        finally:
            self._has_plaintext = filled == len(buffer) and self._tls.pending() > 0
            if filled:
                self._connection.buffer_updated(filled)

    def _continue_reading(self) -> None:
        """Processes the bytes that arrived before a pause, and only then reads more, so that they cannot pile up."""
        transport = self._open_transport()
        if transport is not None and not self._closing:
            self._process_incoming()
            if self._reading and not transport.is_closing():
                transport.resume_reading()

    def _open_transport(self) -> asyncio.Transport | None:
        transport = self._transport
        return None if transport is None or transport.is_closing() else transport

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    # asyncio callbacks

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast("asyncio.Transport", transport)  # uvloop's is no subclass
        transport.set_write_buffer_limits(high=PIECE_BYTES)
        self._deadline = asyncio.get_running_loop().call_later(HANDSHAKE_SECONDS, self.abort)

    def data_received(self, data: bytes) -> None:
        if self._closing:
            return
        self._incoming.write(data)
        self._received_bytes += len(data)
        if self._received_bytes >= TURN_BYTES and (transport := self._open_transport()) is not None:
            self._received_bytes = 0
            transport.pause_reading()  # uvloop would read up to 8 MiB in one iteration
            asyncio.get_running_loop().call_soon(self._continue_reading)

        if self._has_handshake:
            self._process_incoming()
        elif not self._awaits_turn:
            self._awaits_turn = True
            self._connection.run_handshake(self._take_turn)

    def _take_turn(self) -> None:
        if self._awaits_turn:
            self._awaits_turn = False
            if not self._closing and self._open_transport() is not None:
                self._process_incoming()

    def eof_received(self) -> None:
        self._take_turn()  # the client's last request may have arrived with the end of its handshake
        if self._is_connected and not self._closing:
            self._busy_at_eof = self._connection.eof_received()
        self._drop_backlog()
        self._send_shutdown()
        if self._transport is not None:
            self._transport.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._lost = True
        self._cancel_deadline()
        self._drop_backlog()

        if not self._is_connected:
            self._closing = True  # the connection only has to release its state
        if exc is None and not self._closing and self._busy_at_eof is None:
            self._busy_at_eof = self._connection.eof_received()
        if self._closing or not self._busy_at_eof:
            self._connection.connection_lost(exc)
        elif self._paused:
            self._paused = False
            self._connection.resume_writing()

    def pause_writing(self) -> None:
        self._transport_full = True

    def resume_writing(self) -> None:
        self._transport_full = False
        if self._next_write is None:
            self._write()

    # transport interface for the connection

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default if self._transport is None else self._transport.get_extra_info(name, default)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high_water = PIECE_BYTES if high is None else high

    def get_write_buffer_size(self) -> int:
        return self._size + (0 if self._transport is None else self._transport.get_write_buffer_size())

    def writelines(self, buffers: Iterable[Buffer | FilePart]) -> None:
        if self._lost or self._closing or self._has_sent_shutdown:
            return
        for buffer in buffers:
            if len(buffer):
                self._backlog.append(memoryview(buffer) if isinstance(buffer, Buffer) else buffer)
                self._size += len(buffer)

        if self._next_write is None:
            self._write()
        if self._size > self._high_water and not self._paused:
            self._paused = True
            self._connection.pause_writing()

    def write_eof(self) -> None:
        """Sends a FIN without `close_notify`, after which TLS 1.2 would discard the client's remaining requests."""
        self._is_half_closed = True
        if (transport := self._open_transport()) is not None:
            transport.write_eof()

    def pause_reading(self) -> None:
        self._reading = False
        if not self._has_sent_shutdown and (transport := self._open_transport()) is not None:
            transport.pause_reading()

    def resume_reading(self) -> None:
        self._reading = True
        if self._has_unread_bytes():
            asyncio.get_running_loop().call_soon(self._continue_reading)
        elif (transport := self._open_transport()) is not None:
            transport.resume_reading()

    def is_closing(self) -> bool:
        return self._closing or self._lost

    def close(self) -> None:
        """Closes once all data has been sent."""
        if self._closing:
            return
        self._closing = True
        if self._lost:
            asyncio.get_running_loop().call_soon(self._connection.connection_lost, None)
        else:
            self._close_if_flushed()

    def _close_if_flushed(self) -> None:
        if not self._has_handshake:
            self.abort()
        elif not self._backlog:
            self._send_shutdown()

    def _send_shutdown(self) -> None:
        """Sends `close_notify` and a FIN, and discards what the client sends until it closes its side.

        Closing a socket with unread bytes would send a reset, which can discard the last response.
        """
        transport = self._open_transport()
        if transport is None or self._has_sent_shutdown or not self._has_handshake:
            return
        self._has_sent_shutdown = True
        self._deadline = asyncio.get_running_loop().call_later(CLOSING_SECONDS, transport.abort)

        self._incoming.read()  # OpenSSL would reject unread requests with an alert
        with suppress(ssl.SSLError):  # it also tries to read the client's confirmation
            self._tls.unwrap()
        self._send_outgoing()
        if self._closing and not transport.is_closing():
            transport.resume_reading()
            with suppress(OSError):  # the client has reset the connection, which the next read reports
                transport.write_eof()

    def abort(self) -> None:
        if self._lost:
            self.close()
            return
        self._closing = True
        self._drop_backlog()
        if self._transport is not None:
            self._transport.abort()

    # chunked writing

    def _write(self) -> None:
        self._next_write = None
        if not self._has_handshake:
            return

        left = TURN_BYTES
        while self._backlog and not self._transport_full and left > 0:
            try:
                chunk = self._next_chunk()
                if chunk:
                    self._tls.write(chunk)
            except OSError as problem:
                log.warning("%s: cannot send a response: %s; closing the connection", self._connection, problem)
                self.abort()
                return
            if not chunk:
                self._next_write = asyncio.get_running_loop().create_task(self._load(), name="load a part of a file")
                return
            left -= len(chunk)
            self._send_outgoing()

        if self._backlog and not self._transport_full:
            self._next_write = asyncio.get_running_loop().call_soon(self._write)
        if self._paused and self._size <= self._high_water // 4:
            self._paused = False
            self._connection.resume_writing()
        if self._closing:
            self._close_if_flushed()

    def _send_outgoing(self) -> None:
        records = self._outgoing.read()
        if records and not self._is_half_closed and (transport := self._open_transport()) is not None:
            transport.write(records)

    async def _load(self) -> None:
        first = self._backlog[0]
        assert not isinstance(first, memoryview), "only parts of files must be loaded"
        try:
            await first.load()
        except OSError:
            self.abort()
            return
        self._write()

    def _next_chunk(self) -> Buffer:
        """Returns the next chunk, joining small buffers because each chunk becomes separate TLS records.

        It returns nothing if a file region must be loaded first. Raises `OSError`.
        """
        parts: list[Buffer] = []
        room = PIECE_BYTES
        while self._backlog and room:
            first = self._backlog[0]
            if not isinstance(first, memoryview):
                data = first.take(room)
                if data is None:
                    break
                parts.append(data)
                if not len(first):
                    self._backlog.popleft()
            elif len(first) > room:
                parts.append(first[:room])
                self._backlog[0] = first[room:]
            else:
                parts.append(first)
                self._backlog.popleft()
            room -= len(parts[-1])

        self._size -= PIECE_BYTES - room
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def _drop_backlog(self) -> None:
        self._backlog.clear()
        self._size = 0
        if self._next_write is not None:
            self._next_write.cancel()
            self._next_write = None
