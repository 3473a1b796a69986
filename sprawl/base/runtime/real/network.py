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
from typing import Final, TypeVar

from sprawl.base.runtime.interface import Datagram, ListeningSocket, Preamble
from sprawl.base.runtime.real import datagrams
from sprawl.base.runtime.real.file_parts import SendfileTransport

log = logging.getLogger("sprawl.runtime.real.network")

P = TypeVar("P", bound=asyncio.BaseProtocol)


class RealNetwork:
    """Sockets; TCP_NODELAY is set by the loops themselves (asyncio and uvloop alike)."""

    __slots__ = ()
    encrypts = True

    def with_files(self, transport: asyncio.Transport, connection: asyncio.BaseProtocol) -> SendfileTransport | None:
        plain = transport.get_extra_info("ssl_object") is None and transport.get_extra_info("socket") is not None
        return SendfileTransport(transport, connection) if plain else None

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
        bound = [socket.socket(fileno=os.dup(each.fileno())) for each in server.sockets]
        server.close()
        return Acceptor(bound, factory, tls, backlog, preamble)

    async def connect(
        self, factory: Callable[[], P], host: str, port: int, *, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.Transport, P]:
        loop = asyncio.get_running_loop()
        try:
            return await loop.create_connection(factory, host, port, ssl=tls)
        except OSError as problem:
            if problem.errno is None and _all_refused(str(problem)):
                raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED)) from None
            raise

    async def addresses(self, host: str) -> frozenset[str]:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return frozenset(str(address[0]) for *_, address in found)

    async def datagram(self, host: str, port: int) -> Datagram:
        return await datagrams.bind(host, port)


def _bind_both_families(port: int) -> list[socket.socket]:
    """Binds a socket for each family, so that no IPv4 client has an address of IPv6. Raises `OSError`."""
    if not socket.has_dualstack_ipv6():
        return [socket.create_server(("", port))]
    while True:
        ipv4 = socket.create_server(("", port))
        try:
            return [ipv4, socket.create_server(("", ipv4.getsockname()[1]), family=socket.AF_INET6)]
        except OSError as problem:
            if problem.errno == errno.EADDRNOTAVAIL:  # IPv6 is turned off
                return [ipv4]
            ipv4.close()
            if port or problem.errno != errno.EADDRINUSE:
                raise


def _all_refused(problem: str) -> bool:
    """asyncio has one error without a number for a host with several addresses, and quotes those of all attempts."""
    attempts = problem.count("[Errno ")
    return attempts > 0 and attempts == problem.count(f"[Errno {errno.ECONNREFUSED}]")


def notifier(environment: Mapping[str, str]) -> Callable[[bytes], None] | None:
    """Returns a function that sends datagrams to the socket of the service manager (sd_notify); None if it has none.

    What cannot be sent is lost: nothing depends on it here.
    """
    address = environment.get("NOTIFY_SOCKET", "")
    if not address.startswith(("/", "@")):
        return None
    where = "\0" + address[1:] if address.startswith("@") else address

    def send(message: bytes) -> None:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as to:
            to.setblocking(False)
            to.sendto(message, where)

    return send


BURST: Final = 1000
PER_SECOND: Final = 500
_IN_ONE_TURN: Final = 5
_HANDSHAKE_SECONDS: Final = 10.0
"""A client that has not finished its TLS handshake by then is cut off."""
_OUT_OF_FILES_SECONDS: Final = 1.0


class AcceptPace:
    """A token bucket for connections."""

    __slots__ = ("_filled_at", "_left")

    def __init__(self) -> None:
        self._left = float(BURST)
        self._filled_at = 0.0

    def take(self, connections: int, now: float) -> float:
        """Counts connections, and returns the seconds to wait before the next one."""
        self._left = min(BURST, self._left + PER_SECOND * (now - self._filled_at)) - connections
        self._filled_at = now
        return max(0.0, -self._left / PER_SECOND)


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
    """Accepts connections a few at a time, so that a flood of them does not hold up requests.

    A burst is accepted at once, because all clients of a node come back together after a restart. Further clients wait
    in the system's backlog while more of them come than `PER_SECOND`. Opening and closing a connection takes 0.3 ms, so
    a flood uses at most a sixth of a core.
    """

    __slots__ = ("_factory", "_listening", "_loop", "_opening", "_pace", "_preamble", "_resuming", "_tls", "port")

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
        self._pace = AcceptPace()
        self._opening: set[asyncio.Task[object]] = set()
        self._resuming: asyncio.TimerHandle | None = None
        for each in listening:
            each.setblocking(False)
            each.listen(backlog)
        self._resume()

    def close(self) -> None:
        """Stops listening. Connections stay open."""
        self._pause()
        for each in self._listening:
            each.close()
        self._listening = ()

    async def wait_closed(self) -> None:
        """Waits for the turn after `close`, in which the loop forgets the sockets."""
        await sleep(0)

    def _resume(self) -> None:
        self._resuming = None
        for each in self._listening:
            self._loop.add_reader(each, self._accept, each)

    def _pause(self) -> None:
        if self._resuming is not None:
            self._resuming.cancel()
            self._resuming = None
        for each in self._listening:
            self._loop.remove_reader(each)

    def _accept(self, listening: socket.socket) -> None:
        accepted, wait = 0, 0.0
        try:
            while accepted < _IN_ONE_TURN:
                connection, _ = listening.accept()
                accepted += 1
                self._open(connection)
        except (BlockingIOError, InterruptedError, ConnectionAbortedError):
            pass
        except OSError as problem:
            log.warning("cannot accept a connection: %s; retrying in %.0f s", problem, _OUT_OF_FILES_SECONDS)
            wait = _OUT_OF_FILES_SECONDS
        wait = max(wait, self._pace.take(accepted, self._loop.time()))
        if wait:
            self._pause()
            self._resuming = self._loop.call_later(wait, self._resume)

    def _open(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        task: asyncio.Task[object] = self._loop.create_task(self._connect(connection), name="accept")
        self._opening.add(task)
        task.add_done_callback(self._opened)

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

    def _opened(self, task: asyncio.Task[object]) -> None:
        self._opening.discard(task)
        if not task.cancelled() and (problem := task.exception()) is not None:
            log.debug("a connection ended before it was open: %s", problem)
