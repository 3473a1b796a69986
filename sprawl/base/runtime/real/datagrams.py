"""UDP endpoints, based on asyncio-dgram.

Datagrams are delivered in order of arrival. The queue is bounded: while `LIMIT` datagrams are waiting, new ones are
dropped, as the kernel would do. A lost datagram is not an error.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from typing import Any, Final

from asyncio_dgram import TransportClosed
from asyncio_dgram.aio import DatagramServer, Protocol

log = logging.getLogger(__name__)

LIMIT: Final = 4096
"""The capacity of the receive queue. At 1,400 bytes per datagram, it takes less than 6 MB."""
_IPV4_MAPPED_PREFIX: Final = "::ffff:"
"""The prefix of an IPv4 address on a dual-stack socket."""


class RealDatagram:
    __slots__ = ("_ipv4_prefix", "_server", "port")

    def __init__(self, server: DatagramServer) -> None:
        self._server = server
        self.port: int = server.sockname[1]
        self._ipv4_prefix = _IPV4_MAPPED_PREFIX if server.sockname[0] == "::" else ""

    async def send(self, payload: bytes, host: str, port: int) -> None:
        try:
            await self._server.send(payload, (host if ":" in host else self._ipv4_prefix + host, port))
        except TransportClosed:
            raise ConnectionError(f"the UDP endpoint on port {self.port} is closed") from None
        except OSError as error:  # this or an earlier datagram was lost, which UDP permits
            log.debug("cannot send a datagram to %s, port %d: %s", host, port, error)

    async def receive(self) -> tuple[bytes, tuple[str, int]]:
        address: Any
        while True:
            try:
                payload, address = await self._server.recv()
            except TransportClosed:
                raise ConnectionError(f"the UDP endpoint on port {self.port} is closed") from None
            except OSError as error:  # reported late for something sent earlier
                log.debug("datagram reported lost: %s", error)
            else:
                return payload, (address[0].removeprefix(_IPV4_MAPPED_PREFIX), address[1])

    def close(self) -> None:
        self._server.close()


class _BoundedProtocol(Protocol):
    """asyncio-dgram's protocol, with bounded queues for datagrams and errors."""

    def __init__(self, received: asyncio.Queue[Any], errors: asyncio.Queue[Any], drained: asyncio.Event) -> None:
        super().__init__(received, errors, drained)
        self._received = received
        self._errors = errors

    def datagram_received(self, data: bytes, addr: Any) -> None:
        if self._received.qsize() < LIMIT:
            super().datagram_received(data, addr)

    def error_received(self, exc: Exception) -> None:
        if self._errors.qsize() < LIMIT:
            super().error_received(exc)


async def bind(host: str, port: int) -> RealDatagram:
    """Binds a UDP endpoint. An empty host means all IPv4 and IPv6 addresses. Raises `OSError`."""
    received: asyncio.Queue[Any] = asyncio.Queue()
    errors: asyncio.Queue[Any] = asyncio.Queue()
    drained = asyncio.Event()

    transport: Any
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: _BoundedProtocol(received, errors, drained),
        local_addr=(host, port) if host else None,
        sock=None if host else _bind_both_families(port),
    )
    return RealDatagram(DatagramServer(transport, received, errors, drained))


def _bind_both_families(port: int) -> socket.socket:
    has_ipv6 = socket.has_dualstack_ipv6()
    sock = socket.socket(socket.AF_INET6 if has_ipv6 else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        if has_ipv6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        sock.bind(("", port))
    except OSError:
        sock.close()
        raise
    return sock
