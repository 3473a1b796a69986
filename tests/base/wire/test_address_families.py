"""Ports on all addresses serve IPv4 and IPv6, and the HTTP port takes health checks of balancers."""

import asyncio
import socket
from contextlib import closing

import pytest

from sprawl.base.reporting.http import HttpPage
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.runtime.real.network import RealNetwork
from sprawl.base.wire.proxy_protocol import V2_SIGNATURE, ProxyGate

HOSTS = ("127.0.0.1", "::1")


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


class TellsTheClient:
    def serves(self, path):
        return True

    async def answer(self, request):
        return HttpPage(200, "text/plain", request.client_host.encode())


async def page(host, port, header=b""):
    reader, writer = await asyncio.open_connection(host, port)
    with closing(writer):
        writer.write(header + b"GET / HTTP/1.0\r\n\r\n")
        head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    return int(head.split()[1]), body.decode()


@pytest.mark.parametrize("everywhere", ["0.0.0.0", "::", ""])
async def test_dual_stack_port_reports_ipv4_and_ipv6_client_addresses(everywhere):
    server = StatusServer(RealRuntime(), {}, TellsTheClient())
    port = await server.start(everywhere, 0)
    for host in HOSTS if has_ipv6() else HOSTS[:1]:
        assert await page(host, port) == (200, host)
    await server.stop()


async def test_datagrams_are_exchanged_over_ipv4_and_ipv6():
    with closing(await RealNetwork().datagram("", 0)) as everywhere:
        for host in HOSTS if has_ipv6() else HOSTS[:1]:
            with closing(await RealNetwork().datagram(host, 0)) as peer:
                await peer.send(b"ping", host, everywhere.port)
                assert await everywhere.receive() == (b"ping", (host, peer.port))
                await everywhere.send(b"ack", host, peer.port)
                assert await peer.receive() == (b"ack", (host, everywhere.port))


@pytest.mark.parametrize("header", [b"", V2_SIGNATURE + b"\x20\0\0\0", b"PROXY TCP4 192.0.2.7 192.0.2.9 1 2\r\n"])
async def test_http_port_ignores_the_proxy_header_of_a_health_check(header):
    server = StatusServer(RealRuntime(), {}, TellsTheClient())
    port = await server.start("127.0.0.1", 0, ProxyGate(["127.0.0.1"]).skip_header)
    assert await page("127.0.0.1", port, header) == (200, "127.0.0.1")
    await server.stop()
