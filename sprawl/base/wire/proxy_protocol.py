"""Parses PROXY protocol headers (versions 1 and 2), with which a load balancer passes on the client's address.

The header precedes all other bytes, including TLS. A listed address must send it and no other address may, because the
sender chooses the address that ACLs and limits apply to.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final, NamedTuple

from sprawl.base.runtime.interface import AcceptedSocket
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.framing import PROXY_STARTS, UNEXPECTED_PROXY_HEADER

MAX_HEADER_BYTES: Final = 4096
"""Size limit of a header. Version 2 allows 64 KiB of extensions, but cloud providers use about 100 bytes."""
V2_SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
_HEADER_SECONDS: Final = 10.0
_V1_SIGNATURE: Final = b"PROXY "
_V1_MAX_BYTES: Final = 107
_V2_HEAD: Final = struct.Struct(">12xBBH")
_V2_LOCAL: Final = 0x20
_V2_PROXY: Final = 0x21
_V2_UNSPECIFIED: Final = 0x00
_V2_TCP: Final = {0x11: struct.Struct(">4s4xH2x"), 0x21: struct.Struct(">16s16xH2x")}
"""Source address and source port, by address family."""


class ProxyHeader(NamedTuple):
    size: int
    client: tuple[str, int] | None
    """The client's address, or None for the load balancer's own connections, such as health checks."""


class ProxyGate:
    def __init__(self, proxies: Iterable[str]) -> None:
        self._proxies = [ip_network(proxy, strict=False) for proxy in proxies]

    async def client_of(self, accepted: AcceptedSocket) -> tuple[str, int]:
        """Consumes the PROXY header, and returns the client's address. Raises `ProtocolError`, `OSError`."""
        if not self._is_proxy(accepted):
            return accepted.peer

        received = b""
        try:
            async with asyncio.timeout(_HEADER_SECONDS):
                while True:
                    waiting = await accepted.peek(MAX_HEADER_BYTES)
                    if header := parse_proxy_header(received + waiting):
                        accepted.skip(header.size - len(received))
                        return header.client or accepted.peer
                    accepted.skip(len(waiting))
                    received += waiting
        except TimeoutError:
            raise ProtocolError(f"no complete PROXY header arrived within {_HEADER_SECONDS:g} s") from None

    async def skip_header(self, accepted: AcceptedSocket) -> None:
        """Discards a health check's header on the HTTP port, if there is one. Raises `ProtocolError`, `OSError`.

        Its address is ignored, because the header is optional there, so a client of the load balancer could have forged
        it.
        """
        if self._is_proxy(accepted):
            async with asyncio.timeout(_HEADER_SECONDS):
                if await accepted.peek(4) in PROXY_STARTS:
                    await self.client_of(accepted)

    def _is_proxy(self, accepted: AcceptedSocket) -> bool:
        peer = _unmapped(ip_address(accepted.peer[0]))
        return any(peer in proxy for proxy in self._proxies)


async def reject_header_before_tls(accepted: AcceptedSocket) -> None:
    """Reports an unexpected header, which would otherwise be an obscure TLS error.

    Raises `ProtocolError`, `OSError`.
    """
    async with asyncio.timeout(_HEADER_SECONDS):
        if await accepted.peek(4) in PROXY_STARTS:
            raise ProtocolError(UNEXPECTED_PROXY_HEADER)


def parse_proxy_header(data: bytes) -> ProxyHeader | None:
    """Returns the header at the start of `data`, or None if it is incomplete. Raises `ProtocolError`."""
    if V2_SIGNATURE.startswith(data[: len(V2_SIGNATURE)]):
        return _parse_v2(data)
    if _V1_SIGNATURE.startswith(data[: len(_V1_SIGNATURE)]):
        return _parse_v1(data)
    raise ProtocolError(
        "the PROXY header is missing: enable it on the load balancer, or remove this address from "
        "sprawl.trusted.proxies"
    )


def _parse_v1(data: bytes) -> ProxyHeader | None:
    line, end, _ = data[:_V1_MAX_BYTES].partition(b"\r\n")
    if not end:
        if len(data) >= _V1_MAX_BYTES:
            raise ProtocolError(f"the PROXY header has no end within {_V1_MAX_BYTES} bytes")
        return None

    size = len(line) + len(end)
    _, family, *fields = line.split(b" ")
    if family == b"UNKNOWN":
        return ProxyHeader(size, None)

    invalid = ProtocolError(
        f"the PROXY header needs TCP4 or TCP6, two addresses of that IP version and two ports, but is {line!r}"
    )
    if len(fields) != 4 or b"%" in line or not all(port.isdigit() and int(port) <= 0xFFFF for port in fields[2:]):
        raise invalid
    try:
        addresses = [ip_address(field.decode("ascii")) for field in fields[:2]]
    except ValueError:
        raise invalid from None
    if any(family != b"TCP%d" % address.version for address in addresses):
        raise invalid
    return ProxyHeader(size, (str(_unmapped(addresses[0])), int(fields[2])))


def _parse_v2(data: bytes) -> ProxyHeader | None:
    if len(data) < _V2_HEAD.size:
        return None

    command, family, length = _V2_HEAD.unpack_from(data)
    size = _V2_HEAD.size + length
    if command not in (_V2_LOCAL, _V2_PROXY):
        raise ProtocolError(f"the PROXY header has the unknown version or command {command:#x}")
    if size > MAX_HEADER_BYTES:
        raise ProtocolError(
            f"the PROXY header has {size} bytes, the limit is {MAX_HEADER_BYTES}: send fewer extensions"
        )

    if len(data) < size:
        return None
    if command == _V2_LOCAL or family == _V2_UNSPECIFIED:
        return ProxyHeader(size, None)

    layout = _V2_TCP.get(family)
    if layout is None or length < layout.size:
        raise ProtocolError(
            f"the PROXY header does not describe a TCP client: it has the family {family:#x}, and {size} bytes"
        )
    source, port = layout.unpack_from(data, _V2_HEAD.size)
    return ProxyHeader(size, (str(_unmapped(ip_address(source))), port))


def _unmapped(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Converts an IPv4-mapped IPv6 address to IPv4, so that a client has the same address on either kind of socket."""
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
