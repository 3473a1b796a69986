"""The status server, asked by a client that behaves and by some that do not."""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

import pytest

from sprawl.base.reporting import http
from sprawl.base.reporting.http import (
    MAX_ANSWERS,
    MAX_BODY_BYTES,
    MAX_CONNECTIONS,
    HealthStatus,
    HttpPage,
    HttpRequest,
    status_pages,
)
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime import Network
from sprawl.base.runtime.http_get import http_request
from sprawl.base.runtime.real import RealRuntime
from tools.simulated_runtime import Simulation


class Node:
    def __init__(self) -> None:
        self.is_ready = True
        self.warning = ""

    def ready(self) -> HealthStatus:
        return HealthStatus(self.is_ready, "recovering 3 of 7 partitions", self.warning)


@asynccontextmanager
async def served(node: Node) -> AsyncIterator[tuple[StatusServer, int]]:
    pages = status_pages(live=lambda: HealthStatus(True), started=node.ready, ready=node.ready)
    server = StatusServer(RealRuntime(), pages)
    port = await server.start("127.0.0.1", 0)
    try:
        yield server, port
    finally:
        await server.stop()


async def talk(port: int, sent: bytes, *, end: bool = True) -> bytes:
    """Send, and read until the server closes."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(sent)
        if end:
            writer.write_eof()
        return await asyncio.wait_for(reader.read(), 10)
    finally:
        writer.close()


async def get(port: int, path: str) -> tuple[int, bytes]:
    answer = await talk(port, f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
    head, _, body = answer.partition(b"\r\n\r\n")
    return int(head.split()[1]), body


async def test_a_ready_node_says_so() -> None:
    async with served(Node()) as (_, port):
        for path in ("/livez", "/readyz", "/startupz", "/readyz?verbose", "/readyz/"):
            assert await get(port, path) == (200, b"ok\n")
        assert json.loads((await get(port, "/v1/status/ready"))[1]) == {"status": "ready"}


async def test_a_node_that_is_not_ready_says_why_but_lives() -> None:
    node = Node()
    node.is_ready = False
    async with served(node) as (_, port):
        assert await get(port, "/readyz") == (503, b"recovering 3 of 7 partitions\n")
        assert (await get(port, "/v1/status/ready"))[0] == 503
        assert await get(port, "/livez") == (200, b"ok\n")


async def test_a_ready_node_says_that_it_refuses_writes() -> None:
    node = Node()
    node.warning = "writes are rejected"
    async with served(node) as (_, port):
        assert await get(port, "/readyz") == (200, b"ok; writes are rejected\n")
        answer = json.loads((await get(port, "/v1/status/ready"))[1])
        assert answer == {"status": "ready", "warning": "writes are rejected"}


async def test_an_unknown_page_lists_the_known_ones() -> None:
    async with served(Node()) as (_, port):
        status, body = await get(port, "/admin")
        assert status == 404
        assert b"/readyz" in body


async def test_a_large_head_may_arrive_in_pieces() -> None:
    """Browsers send the cookies of all services on a host, and Ethernet delivers 1,448 bytes at a time."""
    head = b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\nCookie: " + b"a=1;" * 5000 + b"\r\n\r\n"
    async with served(Node()) as (_, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for at in range(0, len(head), 1448):
            writer.write(head[at : at + 1448])
            await asyncio.sleep(0)  # the server reads in the same loop
        assert (await reader.read()).startswith(b"HTTP/1.1 200")
        writer.close()


async def test_requests_of_one_connection_are_answered_in_turn() -> None:
    async with served(Node()) as (_, port):
        answer = await talk(port, b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n" * 3)
        assert answer.count(b"HTTP/1.1 200") == 3


@pytest.mark.parametrize("asked", ["OPTIONS /", "OPTIONS *", "HEAD /", "GET /"])
async def test_health_checkers_of_proxies_are_answered(asked: str) -> None:
    async with served(Node()) as (server, port):
        server.pages = {"/": lambda: HttpPage(200, "text/plain", b"start")}
        for ending in (" HTTP/1.0\r\n\r\n", " HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"):
            assert (await talk(port, f"{asked}{ending}".encode())).split()[1] == b"200"


async def test_options_tells_that_a_node_is_not_ready() -> None:
    node = Node()
    node.is_ready = False
    async with served(node) as (_, port):
        assert (await talk(port, b"OPTIONS /readyz HTTP/1.0\r\n\r\n")).startswith(b"HTTP/1.0 503")


async def test_head_gets_no_body() -> None:
    async with served(Node()) as (_, port):
        answer = await talk(port, b"HEAD /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        assert b" 200 " in answer
        assert answer.lower().endswith(b"content-length: 3\r\nconnection: close\r\n\r\n")


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"POST /livez HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc", b"405"),
        (b"DELETE /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", b"405"),
        (b"GET /livez HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx", b"200"),
        (b"GET /livez HTTP/1.1\r\n\r\n", b"400"),
        (b"\x00\x00\x00\x11\x00\x12\x00\x00 a kafka request\r\n\r\n", b"400"),
        (b"GET /" + b"a" * 40_000 + b" HTTP/1.1\r\n", b"400"),
        (b"GET /livez HTTP/1.1\r\nHost: x\r\n" + b"Cookie: %s\r\n" % (b"a" * 20_000) * 2 + b"\r\n", b"431"),
    ],
)
async def test_http_server_refuses_invalid_request_and_serves_next_one(sent: bytes, status: bytes) -> None:
    async with served(Node()) as (_, port):
        answer = await talk(port, sent)
        assert answer.split()[1] == status
        assert await get(port, "/livez") == (200, b"ok\n")


async def test_silent_clients_do_not_keep_probes_out() -> None:
    async with served(Node()) as (server, port):
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(MAX_CONNECTIONS)]
        for _ in range(3):
            assert await get(port, "/readyz") == (200, b"ok\n")
        assert len(server.connections) <= MAX_CONNECTIONS
        assert await held[0][0].read() == b"", "the first to come has made room"
        for _, writer in held:
            writer.close()


class Echo:
    """A service that says what it was asked."""

    def __init__(self) -> None:
        self.may_answer = asyncio.Event()
        self.may_answer.set()
        self.fails = False
        self.asked = 0

    def serves(self, path: str) -> bool:
        return path.startswith("/v1/echo")

    async def answer(self, request: HttpRequest) -> HttpPage:
        self.asked += 1
        self.headers = request.headers
        await self.may_answer.wait()
        if self.fails:
            raise ValueError("broken")
        body = {"method": request.method, "path": request.path, "query": request.query, "body": request.body.decode()}
        return HttpPage(200, "application/json", json.dumps(body).encode())


@asynccontextmanager
async def echoing() -> AsyncIterator[tuple[Echo, int]]:
    async with served(Node()) as (server, port):
        server.service = echo = Echo()
        yield echo, port


def post(body: bytes, *, close: bool = True, more: str = "") -> bytes:
    ending = "Connection: close\r\n" if close else ""
    head = f"POST /v1/echo?x=1 HTTP/1.1\r\nHost: x\r\n{ending}{more}Content-Length: {len(body)}\r\n\r\n"
    return head.encode() + body


async def test_http_service_receives_requests_with_body() -> None:
    async with echoing() as (_, port):
        answer = await talk(port, post(b"hello"))
        told = json.loads(answer.partition(b"\r\n\r\n")[2])
        assert told == {"method": "POST", "path": "/v1/echo", "query": "x=1", "body": "hello"}
        assert (await get(port, "/livez"))[0] == 200
        assert (await get(port, "/nowhere"))[0] == 404


async def test_requests_of_one_connection_are_answered_one_after_the_other() -> None:
    async with echoing() as (_, port):
        answer = await talk(port, post(b"first", close=False) + post(b"second", close=False) + post(b"third"))
        assert answer.count(b"HTTP/1.1 200") == 3
        assert answer.index(b"first") < answer.index(b"second") < answer.index(b"third")


async def test_a_client_that_goes_away_is_not_answered() -> None:
    async with echoing() as (echo, port):
        echo.may_answer.clear()
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(post(b"x"))
        await writer.drain()
        writer.close()
        echo.may_answer.set()
        assert (await get(port, "/livez"))[0] == 200, "and nothing is broken by it"
        assert await reader.read() is not None


async def test_pages_are_served_while_the_service_has_all_it_may_have() -> None:
    async with echoing() as (echo, port):
        echo.may_answer.clear()
        held = [await asyncio.open_connection("127.0.0.1", port) for _ in range(MAX_ANSWERS)]
        for _, writer in held:
            writer.write(post(b"x"))
        async with asyncio.timeout(30):
            while echo.asked < MAX_ANSWERS:
                await asyncio.sleep(0)
        assert (await talk(port, post(b"x"))).startswith(b"HTTP/1.1 503")
        assert (await talk(port, b"HEAD /v1/echo HTTP/1.0\r\n\r\n")).startswith(b"HTTP/1.0 503")
        assert await get(port, "/readyz") == (200, b"ok\n")
        echo.may_answer.set()
        for reader, writer in held:
            assert (await reader.read()).startswith(b"HTTP/1.1 200")
            writer.close()


async def test_letters_in_a_url_need_no_encoding() -> None:
    async with echoing() as (_, port):
        once = "GET /v1/echo/grün?x=größe HTTP/1.1\r\nHost: x\r\n"
        answer = await talk(port, f"{once}Connection: close\r\n\r\n".encode())
        told = json.loads(answer.partition(b"\r\n\r\n")[2])
        assert (told["path"], told["query"]) == ("/v1/echo/gr%C3%BCn", "x=gr%C3%B6%C3%9Fe")


class Client(asyncio.Protocol):
    """Keeps the answer until the server closes the connection."""

    def __init__(self) -> None:
        self.answer = b""
        self.closed = asyncio.Event()

    def data_received(self, data: bytes) -> None:
        self.answer += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed.set()


def test_a_client_that_dawdles_is_cut_off() -> None:
    async def main() -> None:
        server = StatusServer(node.runtime, {})
        await server.start("0.0.0.0", 9644)
        transport, client = await node.runtime.network.connect(Client, "localhost", 9644)
        transport.write(b"GET /livez HT")
        await client.closed.wait()
        assert client.answer == b""
        assert not server.connections
        await server.stop()

    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(main(), on=node, limit=2 * http.REQUEST_SECONDS)


def test_a_client_that_does_not_read_is_cut_off() -> None:
    async def main() -> None:
        server = StatusServer(
            node.runtime,
            {"/large": lambda: HttpPage(200, "text/plain", bytes(50_000_000))},
        )
        await server.start("0.0.0.0", 9644)
        transport, _ = await node.runtime.network.connect(Client, "localhost", 9644)
        transport.pause_reading()
        transport.write(b"GET /large HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        await asyncio.sleep(http.REQUEST_SECONDS / 2)
        assert server.connections
        await asyncio.sleep(2 * http.REQUEST_SECONDS)
        assert not server.connections
        await server.stop()

    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(main(), on=node)


def test_a_slow_body_is_received_and_one_that_stops_is_refused() -> None:
    async def slow(network: Network, body: bytes) -> bytes:
        transport, client = await network.connect(Client, "localhost", 9644)
        transport.write(post(b"12345")[:-5])
        for at in range(len(body)):
            await asyncio.sleep(http.REQUEST_SECONDS * 0.8)
            transport.write(body[at : at + 1])
        await client.closed.wait()
        return client.answer

    async def main() -> None:
        server = StatusServer(node.runtime, {}, Echo())
        await server.start("0.0.0.0", 9644)
        whole, part = await asyncio.gather(slow(node.runtime.network, b"12345"), slow(node.runtime.network, b"12"))
        assert whole.startswith(b"HTTP/1.1 200")
        assert part.startswith(b"HTTP/1.1 408")
        assert b"send the request again" in part
        await server.stop()

    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(main(), on=node)


async def test_a_body_beyond_the_limit_is_refused() -> None:
    async with echoing() as (_, port):
        answer = await talk(port, post(b"x" * (MAX_BODY_BYTES + 1)))
        assert answer.startswith(b"HTTP/1.1 413")
        announced = post(b"", more=f"Expect: 100-continue\r\nContent-Length: {MAX_BODY_BYTES + 1}\r\n")
        answer = await talk(port, announced.replace(b"Content-Length: 0\r\n", b""))
        assert answer.startswith(b"HTTP/1.1 413"), "before the body is sent"


async def test_a_client_that_sends_on_reads_the_refusal() -> None:
    async with echoing() as (_, port):
        head = b"POST /v1/echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n800000\r\n"
        assert (await talk(port, head + bytes(0x800000))).startswith(b"HTTP/1.1 413")


async def test_a_body_that_a_page_does_not_need_leaves_the_connection_open() -> None:
    async with served(Node()) as (_, port):
        asked = b"POST /livez HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc"
        asked += b"GET /readyz HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nab"
        asked += b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
        answer = await talk(port, asked, end=False)
        assert [part[:3] for part in answer.split(b"HTTP/1.1 ")[1:]] == [b"405", b"200", b"200"]


async def test_a_client_that_waits_to_be_told_to_go_on_is_told() -> None:
    async with echoing() as (_, port):
        assert (await talk(port, post(b"hello", more="Expect: 100-continue\r\n"))).startswith(b"HTTP/1.1 ")
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        whole = post(b"hello", more="Expect: 100-continue\r\n")
        writer.write(whole[:-5])
        assert (await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 30)).startswith(b"HTTP/1.1 100")
        writer.write(whole[-5:])
        assert b"hello" in await asyncio.wait_for(reader.read(), 30)
        writer.close()


async def test_a_service_that_breaks_is_an_error_of_this_side() -> None:
    async with echoing() as (echo, port):
        echo.fails = True
        assert (await talk(port, post(b"x"))).startswith(b"HTTP/1.1 500")


async def test_the_lines_of_one_header_are_one_list() -> None:
    lines = "X-Forwarded-For: 192.0.2.7\r\nCookie: a=1\r\nx-forwarded-for: 198.51.100.1\r\nCookie: b=2\r\n"
    async with echoing() as (echo, port):
        await talk(port, post(b"", more=lines), end=False)
        assert (echo.headers["x-forwarded-for"], echo.headers["cookie"]) == ("192.0.2.7, 198.51.100.1", "a=1; b=2")


async def test_an_offer_of_http_2_is_ignored() -> None:
    """Java's HTTP client makes this offer by default."""
    offer = "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAEAAEAA\r\n"
    async with echoing() as (_, port):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for body in (b"first", b"second"):
            writer.write(post(body, close=False, more=offer))
            assert body in await asyncio.wait_for(reader.readuntil(b"}"), 30)
        writer.close()


@pytest.mark.parametrize("pause", [0, 1])
def test_invalid_chunks_are_an_error_of_the_client(pause: int, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        server = StatusServer(node.runtime, {}, Echo())
        await server.start("0.0.0.0", 9644)
        transport, client = await node.runtime.network.connect(Client, "localhost", 9644)
        transport.write(b"POST /v1/echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
        await asyncio.sleep(pause)
        transport.write(b"no size\r\n")
        await client.closed.wait()
        assert client.answer.split()[1] in (b"400", b"408")
        await server.stop()

    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(main(), on=node)
    assert not caplog.records


def test_an_ordinary_request_runs_to_its_end_and_keeps_its_slot_without_its_client() -> None:
    async def send() -> tuple[asyncio.Transport, Client]:
        transport, client = await node.runtime.network.connect(Client, "localhost", 9644)
        transport.write(post(b"x"))
        await asyncio.sleep(1)
        return transport, client

    async def main() -> None:
        server = StatusServer(node.runtime, {}, echo := Echo())
        await server.start("0.0.0.0", 9644)
        echo.may_answer.clear()
        for _ in range(MAX_ANSWERS):
            (await send())[0].abort()
        assert (await send())[1].answer.startswith(b"HTTP/1.1 503")
        echo.may_answer.set()
        assert (await send())[1].answer.startswith(b"HTTP/1.1 200")
        assert not server.connections
        await server.stop()

    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(main(), on=node)


def test_the_real_time_does_not_change_a_simulated_exchange(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        server = StatusServer(node.runtime, {}, Echo())
        await server.start("0.0.0.0", 9644)
        url = urlsplit("http://localhost:9644/v1/echo/a%2Fb?x=%2B")
        answer = await http_request(node.runtime, "PUT", url, b"hello", max_bytes=1000)
        assert json.loads(answer.body) == {"method": "PUT", "path": url.path, "query": url.query, "body": "hello"}
        await server.stop()

    digests = set()
    for real_time in (1e9, 2e9):
        monkeypatch.setattr("time.time", lambda now=real_time: now)
        with Simulation(1) as world:
            node = world.node("localhost")
            world.run(main(), on=node)
            digests.add(world.trace.digest())
    assert len(digests) == 1


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"", ConnectionError),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc", ConnectionError),
        (b"HTTP/1.1 200 OK\r\n\r\n" + bytes(101), ValueError),
        (b"SSH-2.0\r\n\r\n", ValueError),
    ],
)
def test_the_client_reports_a_broken_response_and_does_not_retry(response: bytes, error: type[Exception]) -> None:
    connections = []

    class Broken(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            connections.append(transport)

        def data_received(self, data: bytes) -> None:
            connections[-1].write(response)
            connections[-1].close()

    async def main() -> None:
        await node.runtime.network.listen(Broken, "0.0.0.0", 80)
        with pytest.raises(error, match="response"):
            await http_request(node.runtime, "DELETE", urlsplit("http://localhost/x"), max_bytes=100)

    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(main(), on=node)
    assert len(connections) == 1


async def test_a_client_that_is_still_sending_gets_the_rejection_of_its_request() -> None:
    def send_and_read(port: int) -> bytes:
        with socket.create_connection(("127.0.0.1", port), 30) as client, client.makefile("rb") as response:
            client.sendall(b"GET /" + b"a" * 30_000_000)  # more than the buffers of both sockets
            return response.read()

    async with served(Node()) as (_, port):
        assert (await asyncio.to_thread(send_and_read, port)).split()[1] == b"400"
