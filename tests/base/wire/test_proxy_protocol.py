"""The PROXY protocol: its parser and its reader. `compat_tests/cluster/test_haproxy_recipe.py` has real listeners."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import pytest

from sprawl.base.wire.proxy_protocol import V2_SIGNATURE, ProxyGate, parse_proxy_header
from sprawl_protocol.errors import ProtocolError
from tools.fuzz.targets.proxy_headers import proxy_header
from tools.simulated_runtime import Simulation


@pytest.mark.parametrize(
    ("header", "client"),
    [
        *((proxy_header(version, host, 7), (host, 7)) for version in (1, 2) for host in ("192.0.2.1", "2001:db8::1")),
        (proxy_header(2, "::ffff:192.0.2.1", 7, b"\x04\0\1x"), ("192.0.2.1", 7)),
        (b"PROXY UNKNOWN\r\n", None),
        (V2_SIGNATURE + b"\x20\0\0\0", None),
    ],
)
@pytest.mark.parametrize("piece", [1, 5, 4096])
async def test_fragmented_proxy_header_is_read_without_consuming_the_request(
    header: bytes, client: object, piece: int
) -> None:
    accepted = Arriving(header + b"request", piece)
    assert await ProxyGate(["10.0.0.0/8"]).client_of(accepted) == (client or accepted.peer)
    assert accepted.data == b"request"


@pytest.mark.parametrize(
    "header",
    [
        b"\0",
        b"PROXY " + b"x" * 101,
        b"PROXY TCP4 ::1 ::1 1 2\r\n",
        b"PROXY TCP6 ::1%\n ::1 1 2\r\n",
        b"PROXY TCP4 192.0.2.1 192.0.2.1 65536 2\r\n",
        b"PROXY TCP4 example.com 192.0.2.1 1 2\r\n",
        V2_SIGNATURE + b"\x31\x11\0\0",
        V2_SIGNATURE + b"\x21\x11\xff\xff",
        V2_SIGNATURE + b"\x21\x11\0\x01" + bytes(12),
        V2_SIGNATURE + b"\x21\x12\0\x0c" + bytes(12),
    ],
)
def test_invalid_proxy_header_raises_protocol_error(header: bytes) -> None:
    with pytest.raises(ProtocolError, match="PROXY"):
        parse_proxy_header(header)


def test_half_a_header_times_out() -> None:
    with Simulation(1) as world, pytest.raises(ProtocolError, match="within 10 s"):
        world.run(ProxyGate(["10.0.0.9"]).client_of(Arriving(b"PROXY TCP4", 99)), limit=60)


@dataclass
class Arriving:
    data: bytes
    piece: int
    peer: tuple[str, int] = ("10.0.0.9", 1)

    async def peek(self, size: int) -> bytes:
        if not self.data:
            await asyncio.Event().wait()
        return self.data[: min(size, self.piece)]

    def skip(self, size: int) -> None:
        self.data = self.data[size:]
