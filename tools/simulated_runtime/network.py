"""The `Network` of a simulated process. An address is a host's name, its 10.x address, or the loopback address.

TLS is not simulated. Both sides must agree on whether to use it, but nothing is encrypted.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
import zlib
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, cast

from sprawl.base.runtime.interface import Datagram, ListeningSocket, Preamble
from sprawl.base.runtime.resolver import HostResolver
from tools.simulated_runtime.fabric import Fabric, Listening
from tools.simulated_runtime.scheduler import Event

if TYPE_CHECKING:
    from tools.simulated_runtime.node import Process, SimulatedNode


_FIRST_RETRY: Final = 1.0


class SimulatedListener:
    __slots__ = ("_fabric", "_key", "_server")

    def __init__(self, fabric: Fabric, key: tuple[str, int], server: Listening) -> None:
        self._fabric = fabric
        self._key = key
        self._server = server

    @property
    def port(self) -> int:
        return self._key[1]

    def close(self) -> None:
        if self._fabric.listening.get(self._key) is self._server:
            del self._fabric.listening[self._key]

    async def wait_closed(self) -> None:
        await asyncio.sleep(0)


class SimulatedNetwork:
    __slots__ = ("_fabric", "_process", "resolver")
    encrypts = False

    def __init__(self, fabric: Fabric, process: Process) -> None:
        self._fabric = fabric
        self._process = process
        self.resolver = HostResolver(self._look_up)

    def zero_copy_transport(self, transport: asyncio.Transport, connection: asyncio.BaseProtocol) -> None:
        return None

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
        """Listens on a port. It ignores `preamble`, because no simulated load balancer sends headers."""
        self._process.check()
        node = self._process.node
        loopback_only = self._fabric.check_bindable(node, host)
        key = (node.name, port or self._fabric.free_port(node))
        if key in self._fabric.listening:
            raise OSError(errno.EADDRINUSE, f"{host}:{port} is in use")
        server = Listening(
            self._process, factory, backlog=backlog, loopback_only=loopback_only, secured=tls is not None
        )
        self._fabric.listening[key] = server
        return SimulatedListener(self._fabric, key, server)

    async def connect[P: asyncio.BaseProtocol](
        self, factory: Callable[[], P], host: str, port: int, *, tls: ssl.SSLContext | None = None
    ) -> tuple[asyncio.Transport, P]:
        self._process.check()
        if not self._fabric.has_dns:
            return await self._connect(factory, host, port, tls)
        return await self.resolver.connect(host, lambda address: self._connect(factory, address, port, tls))

    async def _connect[P: asyncio.BaseProtocol](
        self, factory: Callable[[], P], host: str, port: int, tls: ssl.SSLContext | None
    ) -> tuple[asyncio.Transport, P]:
        target = self._fabric.resolve(host, self._process.node)
        loopback = target is self._process.node and host != target.name and host != target.address
        handshake = _TcpHandshake(self._fabric, self._process, target, port, loopback)
        try:
            server = await handshake.answered
        except asyncio.CancelledError:
            handshake.forget()
            raise
        if server.secured != (tls is not None):
            server.waiting -= 1
            raise ssl.SSLError(1, f"{host}:{port} and its client do not agree on whether there is TLS")
        endpoint = self._fabric.connect_ends(self._process, server, port, loopback)
        protocol = factory()
        endpoint.open(protocol)
        return cast(asyncio.Transport, endpoint), protocol

    async def _look_up(self, host: str) -> list[str]:
        self._process.check()
        name_server = self._fabric.name_server_of(self._process.node.name)
        if name_server.delay:
            await asyncio.sleep(name_server.delay)
        if name_server.is_silent:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [self._fabric.wrong_addresses.get(host) or self._fabric.resolve(host, self._process.node).address]

    async def datagram(self, host: str, port: int) -> Datagram:
        self._process.check()
        node = self._process.node
        loopback_only = self._fabric.check_bindable(node, host)
        key = (node.name, port or self._fabric.free_port(node))
        if key in self._fabric.datagrams:
            raise OSError(errno.EADDRINUSE, f"{host}:{port} (UDP) is in use")
        endpoint = SimulatedDatagram(self._fabric, self._process, key[1], loopback_only=loopback_only)
        self._fabric.datagrams[key] = endpoint
        return endpoint


class _TcpHandshake:
    """Resends a SYN with exponential backoff, until the target's kernel accepts or refuses it, or time runs out."""

    def __init__(self, fabric: Fabric, process: Process, target: SimulatedNode, port: int, loopback: bool) -> None:
        self.answered: asyncio.Future[Listening] = process.loop.create_future()
        self._fabric = fabric
        self._source = process.node
        self._target = target
        self._port = port
        self._loopback = loopback
        self._process = process
        self._pause = _FIRST_RETRY
        self._deadline = fabric.scheduler.now + fabric.connect_timeout
        self._attempt(None)

    def forget(self) -> None:
        """Drops a request whose caller was cancelled, perhaps just after the answer had come."""
        if self.answered.done() and not self.answered.cancelled() and self.answered.exception() is None:
            self.answered.result().waiting -= 1

    def _attempt(self, _: None) -> None:
        if self.answered.done() or not self._process.alive:
            return
        scheduler = self._fabric.scheduler
        if scheduler.now >= self._deadline:
            self._fail(TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT)))
            return
        link = self._fabric.links.between(self._source.name, self._target.name)
        if link.tcp_rejected:
            scheduler.after(link.delay(0, scheduler.rng), self._answer, None)
        elif not (link.tcp_blocked or link.syn_blocked or scheduler.rng.random() < link.tcp_loss):
            scheduler.after(link.delay(0, scheduler.rng), self._reached)
        scheduler.at(min(scheduler.now + self._pause, self._deadline), self._attempt)
        self._pause *= 2

    def _reached(self, _: None) -> None:
        back = self._fabric.links.between(self._target.name, self._source.name)
        scheduler = self._fabric.scheduler
        if not self._target.up or back.tcp_blocked or scheduler.rng.random() < back.tcp_loss:
            return
        server = self._fabric.listening.get((self._target.name, self._port))
        if server is not None and server.loopback_only and not self._loopback:
            server = None
        if server is not None:
            if server.waiting >= server.backlog:
                return
            server.waiting += 1
        scheduler.after(back.delay(0, scheduler.rng), self._answer, server)

    def _answer(self, server: Listening | None) -> None:
        if self.answered.done() or not self._process.alive:
            if server is not None:
                server.waiting -= 1
        elif server is None:
            self._fail(ConnectionRefusedError(errno.ECONNREFUSED, f"{self._target.name}:{self._port} refused"))
        else:
            self.answered.set_result(server)

    def _fail(self, error: OSError) -> None:
        if not self.answered.done():
            self.answered.set_exception(error)


LIMIT: Final = 4096
_MAX_DATAGRAM_BYTES: Final = 65507

Arrival = tuple[bytes, tuple[str, int]]


class SimulatedDatagram:
    """A UDP endpoint whose datagrams may be lost, duplicated, delayed or reordered. It queues at most `LIMIT`."""

    __slots__ = ("_arrived", "_closed", "_fabric", "_loopback_only", "_port", "_readers", "process")

    def __init__(self, fabric: Fabric, process: Process, port: int, *, loopback_only: bool) -> None:
        self.process = process
        self._fabric = fabric
        self._port = port
        self._loopback_only = loopback_only
        self._arrived: deque[Arrival] = deque()
        self._readers: deque[asyncio.Future[None]] = deque()
        self._closed = False

    @property
    def port(self) -> int:
        return self._port

    async def send(self, payload: bytes, host: str, port: int) -> None:
        self.process.check()
        if self._closed:
            raise ConnectionError(f"the UDP endpoint on port {self._port} is closed")
        if len(payload) > _MAX_DATAGRAM_BYTES:
            return  # as the kernel would: EMSGSIZE, which is a loss like any other
        here = self.process.node
        try:
            target = self._fabric.resolve(host, here)
        except OSError:
            return
        link = self._fabric.links.between(here.name, target.name)
        scheduler = self._fabric.scheduler
        rng = scheduler.rng
        if link.udp_blocked or rng.random() < link.udp_loss:
            return
        loopback = target is here and host != here.name and host != here.address
        sender = ("127.0.0.1" if loopback else here.address, self._port)
        copies = 2 if rng.random() < link.udp_duplicates else 1
        for _ in range(copies):
            delay = link.delay(len(payload), rng)
            if rng.random() < link.udp_reordered:
                delay += rng.random() * link.reorder_delay
            scheduler.after(delay, self._reached, ((target.name, port), (bytes(payload), sender)))

    async def receive(self) -> Arrival:
        while not self._arrived:
            if self._closed:
                raise ConnectionError(f"the UDP endpoint on port {self._port} is closed")
            reader = self.process.loop.create_future()
            self._readers.append(reader)
            try:
                await reader
            except asyncio.CancelledError:
                if reader.done() and not reader.cancelled():
                    self._wake_one()
                raise
        return self._arrived.popleft()

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._arrived.clear()
            key = (self.process.node.name, self._port)
            if self._fabric.datagrams.get(key) is self:
                del self._fabric.datagrams[key]
            while self._readers:
                self._wake_one()

    def _reached(self, sent: tuple[tuple[str, int], Arrival]) -> None:
        key, (payload, sender) = sent
        target = self._fabric.datagrams.get(key)
        if target is None or not target.process.node.up:
            return
        if target._loopback_only and sender[0] != "127.0.0.1":
            return
        if len(target._arrived) < LIMIT:
            self._fabric.trace(Event.DATAGRAM, key[1], len(payload), zlib.crc32(payload))
            target._arrived.append((payload, sender))
            target._wake_one()

    def _wake_one(self) -> None:
        while self._readers:
            reader = self._readers.popleft()
            if not reader.done():
                reader.set_result(None)
                return
