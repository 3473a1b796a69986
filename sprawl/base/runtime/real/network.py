"""Opens TCP listeners and connections on the running event loop, and sends messages to the service manager."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import socket
import ssl
from asyncio.tasks import sleep
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from sprawl.base.runtime.interface import Datagram, ListeningSocket, Preamble
from sprawl.base.runtime.real import datagrams
from sprawl.base.runtime.real.file_parts import SendfileTransport
from sprawl.base.runtime.real.threads import in_detached_thread
from sprawl.base.runtime.resolver import HostResolver

log = logging.getLogger(__name__)


class RealNetwork:
    """The host's network. Both asyncio and uvloop set TCP_NODELAY themselves."""

    __slots__ = ("resolver",)
    encrypts = True

    def __init__(self) -> None:
        self.resolver = HostResolver(look_up_addresses)

    def zero_copy_transport(
        self, transport: asyncio.Transport, connection: asyncio.BaseProtocol
    ) -> SendfileTransport | None:
        is_plaintext = transport.get_extra_info("ssl_object") is None and transport.get_extra_info("socket") is not None
        return SendfileTransport(transport, connection) if is_plaintext else None

    async def listen(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        *,
        backlog: int = 1024,
        tls: ssl.SSLContext | None = None,
        preamble: Preamble | None = None,
    ) -> ListeningSocket:
        if not host:
            return Acceptor(_bind_both_families(port), factory, tls, backlog, preamble)

        loop = asyncio.get_running_loop()
        server = await loop.create_server(factory, host, port, reuse_address=True, start_serving=False)
        listeners = [socket.socket(fileno=os.dup(listener.fileno())) for listener in server.sockets]
        server.close()
        return Acceptor(listeners, factory, tls, backlog, preamble)

    async def connect[P: asyncio.BaseProtocol](
        self, factory: Callable[[], P], host: str, port: int, *, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.Transport, P]:
        loop = asyncio.get_running_loop()
        server_name = None if tls is None else host
        return await self.resolver.connect(
            host, lambda address: loop.create_connection(factory, address, port, ssl=tls, server_hostname=server_name)
        )

    async def datagram(self, host: str, port: int) -> Datagram:
        return await datagrams.bind(host, port)


async def look_up_addresses(host: str) -> list[str]:
    """Asks the system's resolver. Raises `OSError`.

    Each lookup has its own thread, because the event loop's few threads would queue behind a silent name server.
    """
    try:
        results = await in_detached_thread(lambda: socket.getaddrinfo(host, None, type=socket.SOCK_STREAM))
    except UnicodeError as error:
        reason = f"{host!r} is not a valid host name: each part between dots needs 1 to 63 characters"
        raise socket.gaierror(socket.EAI_NONAME, reason) from error
    return list(dict.fromkeys(str(address[0]) for *_, address in results))


def _bind_both_families(port: int) -> list[socket.socket]:
    """Binds one socket per address family, so that IPv4 clients do not get IPv4-mapped addresses. Raises `OSError`."""
    if not socket.has_dualstack_ipv6():
        return [socket.create_server(("", port))]

    while True:
        ipv4 = socket.create_server(("", port))
        try:
            return [ipv4, socket.create_server(("", ipv4.getsockname()[1]), family=socket.AF_INET6)]
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL:  # IPv6 is turned off
                return [ipv4]
            ipv4.close()
            if port or error.errno != errno.EADDRINUSE:
                raise


def notifier(environment: Mapping[str, str]) -> Callable[[bytes], None] | None:
    """Returns a function that sends datagrams to the socket of the service manager (sd_notify); None if it has none.

    Send errors are ignored, because the broker does not depend on these messages.
    """
    address = environment.get("NOTIFY_SOCKET", "")
    if not address.startswith(("/", "@")):
        return None
    path = "\0" + address[1:] if address.startswith("@") else address

    def send(message: bytes) -> None:
        with (
            contextlib.suppress(OSError),
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sock,
        ):
            sock.setblocking(False)
            sock.sendto(message, path)

    return send


_ACCEPTS_PER_ITERATION: Final = 5
_ACCEPTS_WITH_PREAMBLE: Final = 32
"""A Kafka listener's preamble schedules the expensive part, so accepting a socket takes only about 30 µs."""
_HANDSHAKE_SECONDS: Final = 10.0
"""The timeout for a client's TLS handshake."""
_ACCEPT_RETRY_SECONDS: Final = 1.0


class PeekedSocket:
    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self.peer: tuple[str, int] = connection.getpeername()[:2]

    async def peek(self, size: int) -> bytes:
        loop = asyncio.get_running_loop()
        readable = asyncio.Event()
        loop.add_reader(self._connection, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self._connection)
        if data := self._connection.recv(size, socket.MSG_PEEK):
            return data
        raise ConnectionResetError("the other end has closed the connection")

    def skip(self, size: int) -> None:
        self._connection.recv(size)


class Acceptor:
    """Accepts a few connections per event loop iteration, so that a connection storm does not block the loop."""

    __slots__ = (
        "_factory",
        "_handshakes",
        "_listening",
        "_loop",
        "_preamble",
        "_resume_timer",
        "_tls",
        "port",
    )

    def __init__(
        self,
        listening: Sequence[socket.socket],
        factory: Callable[[], asyncio.BaseProtocol],
        tls: ssl.SSLContext | None,
        backlog: int,
        preamble: Preamble | None = None,
    ) -> None:
        self.port: int = listening[0].getsockname()[1]
        self._listening = listening
        self._factory = factory
        self._tls = tls
        self._preamble = preamble
        self._loop = asyncio.get_running_loop()
        self._handshakes: set[asyncio.Task[object]] = set()
        self._resume_timer: asyncio.TimerHandle | None = None

        for listener in listening:
            listener.setblocking(False)
            listener.listen(backlog)
        self._resume()

    def close(self) -> None:
        """Stops listening. Connections stay open."""
        self._pause()
        for listener in self._listening:
            listener.close()
        self._listening = ()

    async def wait_closed(self) -> None:
        """Waits for the event loop's next iteration, in which it unregisters the closed sockets."""
        await sleep(0)

    def _resume(self) -> None:
        self._resume_timer = None
        for listener in self._listening:
            self._loop.add_reader(listener, self._accept, listener)

    def _pause(self) -> None:
        if self._resume_timer is not None:
            self._resume_timer.cancel()
            self._resume_timer = None
        for listener in self._listening:
            self._loop.remove_reader(listener)

    def _accept(self, listening: socket.socket) -> None:
        try:
            for _ in range(_ACCEPTS_PER_ITERATION if self._preamble is None else _ACCEPTS_WITH_PREAMBLE):
                connection, _ = listening.accept()
                self._open(connection)
        except BlockingIOError, InterruptedError, ConnectionAbortedError:
            pass
        except OSError as error:
            log.warning("cannot accept a connection: %s; retrying in %.0f s", error, _ACCEPT_RETRY_SECONDS)
            self._pause()
            self._resume_timer = self._loop.call_later(_ACCEPT_RETRY_SECONDS, self._resume)

    def _open(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        task: asyncio.Task[object] = self._loop.create_task(self._connect(connection), name="accept")
        self._handshakes.add(task)
        task.add_done_callback(self._on_handshake_done)

    async def _connect(self, connection: socket.socket) -> None:
        factory = self._factory
        if self._preamble is not None:
            with contextlib.ExitStack() as on_failure:
                on_failure.callback(connection.close)
                factory = await self._preamble(PeekedSocket(connection))
                if not self._listening:
                    return
                on_failure.pop_all()

        timeout = None if self._tls is None else _HANDSHAKE_SECONDS
        await self._loop.connect_accepted_socket(factory, connection, ssl=self._tls, ssl_handshake_timeout=timeout)

    def _on_handshake_done(self, task: asyncio.Task[object]) -> None:
        self._handshakes.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.debug("a connection ended before it was open: %s", error)
