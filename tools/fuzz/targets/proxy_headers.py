"""The header of the PROXY protocol, which a listener reads before TLS and before any login."""

from __future__ import annotations

import struct
from ipaddress import ip_address
from random import Random
from typing import Final

from sprawl.base.wire.proxy_protocol import MAX_HEADER_BYTES, V2_SIGNATURE, parse_proxy_header
from sprawl_protocol.errors import ProtocolError
from tools.fuzz.verdicts import FuzzTarget


def proxy_header(version: int, host: str, port: int, extensions: bytes = b"") -> bytes:
    address = ip_address(host)
    if version == 1:
        return f"PROXY TCP{address.version} {host} {host} {port} 9092\r\n".encode()
    body = address.packed * 2 + struct.pack(">HH", port, 9092) + extensions
    return V2_SIGNATURE + struct.pack(">BBH", 0x21, 0x11 if address.version == 4 else 0x21, len(body)) + body


def _read(data: bytes) -> None:
    header = parse_proxy_header(data)
    if header is None:
        assert len(data) < MAX_HEADER_BYTES, "the listener would read on without a limit"
        return
    assert header.size <= len(data)
    assert parse_proxy_header(data[: header.size]) == header
    assert parse_proxy_header(data[: header.size - 1]) is None
    if header.client is not None:
        assert set(header.client[0]) <= set("0123456789abcdef.:"), "the address goes into logs"


def _sample(rng: Random) -> bytes:
    host = str(ip_address(rng.randbytes(rng.choice((4, 16)))))
    return proxy_header(rng.choice((1, 2)), host, rng.randrange(65536), rng.randbytes(rng.randrange(20))) + b"next"


TARGETS: Final = (FuzzTarget("proxy-headers", _read, (ProtocolError,), _sample),)
