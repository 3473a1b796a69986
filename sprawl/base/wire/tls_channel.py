"""Sits between asyncio's TLS transport and a Kafka connection, and encrypts responses in small chunks.

asyncio encrypts everything that it is given immediately, and then counts it as sent. A 55 MiB fetch response would
block the event loop for tens of milliseconds, and its encrypted copy would escape the memory budget. The channel
encrypts at most `TURN_BYTES` per iteration, and only while the client is reading; the rest stays in place and counts as
unread. File regions (`FilePart`) are read in chunks too.

TLS has no half-close. A client that sends its last request and disconnects is still served, and the connection closes
once it has no work left.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final, cast

from sprawl.base.reporting.client_harm import Validity
from sprawl.base.runtime import FilePart
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.certificate_principals import PrincipalRefused
from sprawl.base.security.listener_tls import ServerContext
from sprawl_protocol.primitives import Buffer

if TYPE_CHECKING:
    from sprawl.base.wire.connection import Connection

log = logging.getLogger("sprawl.wire.tls_channel")

PIECE_BYTES: Final = 64 * 1024
TURN_BYTES: Final = 1024 * 1024
"""Bytes encrypted per event loop iteration, which takes about 0.5 ms."""
CLOSING_SECONDS: Final = 2.0
"""Timeout for the client to confirm the TLS shutdown.

The Java client misses a shutdown that arrives together with a response. Its next request would then hang for the 30 s
during which asyncio keeps the socket open.
"""


class TlsChannel(asyncio.BufferedProtocol):
    """Acts as a protocol toward asyncio's transport, and as a transport toward the connection."""

    def __init__(
        self,
        connection: Connection,
        principal_of: Callable[[bytes | None], Principal] = lambda _: ANONYMOUS,
        *,
        below: asyncio.Transport | None = None,
    ) -> None:
        """Wraps a connection.

        `principal_of` returns the principal for a client's DER certificate, or raises `PrincipalRefused`. `below` is
        the transport of a connection that started in plaintext.
        """
        self._connection = connection
        self._principal_of = principal_of
        self._transport: asyncio.Transport | None = None
        self._below = below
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
        self._closing_deadline: asyncio.TimerHandle | None = None
        self._lost = False
        self._reading = True
        self._busy_at_eof: bool | None = None
        """Whether the connection still had requests to process at EOF, or None before EOF."""

    # asyncio callbacks

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast("asyncio.Transport", transport)  # uvloop's is no subclass
        transport.set_write_buffer_limits(high=PIECE_BYTES)
        self._connection.connection_made(cast("asyncio.Transport", self))

        tls: ssl.SSLObject = transport.get_extra_info("ssl_object")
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

    async def start_tls(self, context: ServerContext) -> None:
        """Upgrades a plaintext connection to TLS. Responses wait until the handshake is complete."""
        assert self._below is not None, "the connection began in plain text"
        problem: Exception | None = None
        transport: asyncio.Transport | None = None
        try:
            transport = await asyncio.get_running_loop().start_tls(self._below, self, context, server_side=True)
        except OSError as failure:
            log.debug("%s: TLS failed: %s", self._connection, failure)
            problem = failure

        if self._lost:
            return
        if transport is None:  # the loop reports no loss during a handshake
            self.connection_lost(problem)
            return

        self._transport = transport
        transport.set_write_buffer_limits(high=PIECE_BYTES)
        if not self._reading:
            transport.pause_reading()
        self._write()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._connection.get_buffer(sizehint)

    def buffer_updated(self, nbytes: int) -> None:
        self._connection.buffer_updated(nbytes)

    def eof_received(self) -> None:
        self._busy_at_eof = self._connection.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._lost = True
        if self._closing_deadline is not None:
            self._closing_deadline.cancel()
        self._drop_backlog()

        if exc is None and not self._closing and self._busy_at_eof is None:
            self._busy_at_eof = self._connection.eof_received()
        if exc is not None or self._closing or not self._busy_at_eof:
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
        if self._lost or self._closing:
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

    def pause_reading(self) -> None:
        self._reading = False
        if self._transport is not None:
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._reading = True
        if self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()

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
        if not self._backlog and self._transport is not None and self._closing_deadline is None:
            self._closing_deadline = asyncio.get_running_loop().call_later(CLOSING_SECONDS, self.abort)
            self._transport.close()

    def abort(self) -> None:
        if self._lost:
            self.close()
            return
        self._closing = True
        if self._transport is None:
            assert self._below is not None, "the channel has a transport, or is about to get one"
            self._below.abort()
            return
        self._drop_backlog()
        self._transport.abort()

    # chunked writing

    def _write(self) -> None:
        self._next_write = None
        left = TURN_BYTES
        while self._backlog and not self._transport_full and left > 0 and self._transport is not None:
            try:
                chunk = self._next_chunk()
            except OSError as problem:
                log.warning("%s: invalid TLS record: %s; closing the connection", self._connection, problem)
                self.abort()
                return
            if not chunk:
                self._next_write = asyncio.get_running_loop().create_task(self._load(), name="load a part of a file")
                return
            left -= len(chunk)
            self._transport.write(chunk)

        if self._backlog and not self._transport_full and self._transport is not None:
            self._next_write = asyncio.get_running_loop().call_soon(self._write)
        if self._paused and self._size <= self._high_water // 4:
            self._paused = False
            self._connection.resume_writing()
        if self._closing:
            self._close_if_flushed()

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
