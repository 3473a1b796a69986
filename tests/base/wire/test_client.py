"""The client's side of a connection, against a broker that follows a script."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import (
    ClientError,
    ConnectionLostError,
    KafkaClient,
    NotConnectedError,
    TimedOutError,
    UnsupportedError,
)
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.framing import FrameHeader, frame_response, parse_request_header
from sprawl_protocol.message import Response
from sprawl_protocol.messages import (
    REQUESTS,
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    ProduceRequest,
)


class Broker:
    """Answers ApiVersions by itself; everything else as the test says."""

    def __init__(self) -> None:
        self.versions = {key: (request.MIN_VERSION, request.MAX_VERSION) for key, request in REQUESTS.items()}
        self.knows_flexible_versions = True
        self.seen: list[FrameHeader] = []
        self.answer: Callable[[FrameHeader, asyncio.StreamWriter], Awaitable[None]] = self.heartbeat
        self.port = 0
        self.gone = asyncio.Event()

    async def heartbeat(self, header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        send(writer, header, HeartbeatResponse(throttle_time_ms=header.correlation_id))

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))
                header = parse_request_header(memoryview(frame))
                self.seen.append(header)
                if header.api_key == ApiKey.API_VERSIONS:
                    self.answer_versions(header, writer)
                else:
                    await self.answer(header, writer)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            self.gone.set()
            writer.close()

    def answer_versions(self, header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        if header.api_version > 0 and not self.knows_flexible_versions:
            header.api_version = 0
            send(writer, header, ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION))
            return
        keys = [
            ApiVersion(api_key=key, min_version=low, max_version=high) for key, (low, high) in self.versions.items()
        ]
        send(writer, header, ApiVersionsResponse(api_keys=keys))


def send(writer: asyncio.StreamWriter, header: FrameHeader, response: Response) -> None:
    writer.writelines(frame_response(header.correlation_id, response, header.api_version))


@asynccontextmanager
async def running(broker: Broker) -> AsyncIterator[Broker]:
    server = await asyncio.start_server(broker.serve, "127.0.0.1", 0)
    broker.port = server.sockets[0].getsockname()[1]
    async with server:
        yield broker


@asynccontextmanager
async def connected(broker: Broker, **options: float) -> AsyncIterator[KafkaClient]:
    async with running(broker):
        client = KafkaClient(RealRuntime(), **options)  # type: ignore[arg-type]
        await client.connect("127.0.0.1", broker.port)
        try:
            yield client
        finally:
            await client.close()


async def test_client_negotiates_the_highest_common_api_version() -> None:
    broker = Broker()
    broker.versions[ApiKey.HEARTBEAT] = (0, 2)
    async with connected(broker) as client:
        answer = await client.request(HeartbeatRequest(group_id="g"), expect=HeartbeatResponse)
        assert answer.throttle_time_ms == broker.seen[-1].correlation_id
        assert broker.seen[-1].api_version == 2
        assert broker.seen[-1].client_id == "sprawl"


async def test_client_falls_back_to_api_versions_v0() -> None:
    broker = Broker()
    broker.knows_flexible_versions = False
    async with connected(broker) as client:
        assert len(broker.seen) == 2
        assert broker.seen[-1].api_version == 0
        assert client.versions[ApiKey.HEARTBEAT].highest == HeartbeatRequest.MAX_VERSION


async def test_unsupported_request_fails_without_being_sent() -> None:
    broker = Broker()
    del broker.versions[ApiKey.DESCRIBE_CLUSTER]
    broker.versions[ApiKey.HEARTBEAT] = (90, 99)
    async with connected(broker) as client:
        with pytest.raises(UnsupportedError, match="does not support DescribeCluster"):
            await client.request(DescribeClusterRequest(), expect=DescribeClusterResponse)
        with pytest.raises(UnsupportedError, match="versions 90 to 99"):
            await client.request(HeartbeatRequest())
        assert len(broker.seen) == 1


async def test_pipelined_responses_are_matched_to_their_requests() -> None:
    broker = Broker()
    held: list[FrameHeader] = []

    async def hold(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        held.append(header)
        if len(held) == 5:
            for one in held:
                await broker.heartbeat(one, writer)

    broker.answer = hold
    async with connected(broker) as client:
        asked = [client.request(HeartbeatRequest(), expect=HeartbeatResponse) for _ in range(5)]
        answers = await asyncio.gather(*asked)
        assert [answer.throttle_time_ms for answer in answers] == [header.correlation_id for header in held]


async def test_request_encoded_ahead_gets_correlation_id_when_sent() -> None:
    broker = Broker()
    async with connected(broker) as client:
        request = HeartbeatRequest(group_id="g")
        client.prepare(request)
        for _ in range(2):
            answer = await client.request(request, expect=HeartbeatResponse)
            assert answer.throttle_time_ms == client._next_id
        assert len({header.correlation_id for header in broker.seen}) == len(broker.seen) == 3


async def test_client_respects_max_in_flight() -> None:
    broker = Broker()
    on_their_way: list[int] = []
    async with connected(broker, max_in_flight=2) as client:

        async def slow(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
            assert client._protocol is not None
            on_their_way.append(len(client._protocol._pending))
            await broker.heartbeat(header, writer)

        broker.answer = slow
        await asyncio.gather(*(client.request(HeartbeatRequest()) for _ in range(6)))
        assert len(on_their_way) == 6
        assert max(on_their_way) == 2


async def test_request_timeout_closes_the_connection() -> None:
    broker = Broker()

    async def never(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        pass

    broker.answer = never
    async with connected(broker) as client:
        with pytest.raises(TimedOutError, match=r"no response to HeartbeatRequest within 0\.05 s") as caught:
            await client.request(HeartbeatRequest(), timeout=0.05)
        assert not caught.value.not_done
        await broker.gone.wait()
        with pytest.raises(NotConnectedError) as refused:
            await client.request(HeartbeatRequest())
        assert refused.value.not_done


async def test_a_timeout_resets_the_connection_so_that_the_kernel_sends_nothing_later() -> None:
    ended: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

    class Silent(asyncio.Protocol):
        def connection_lost(self, exc: Exception | None) -> None:
            ended.set_result(exc)

    client = KafkaClient(RealRuntime())
    async with await asyncio.get_running_loop().create_server(Silent, "127.0.0.1", 0) as server:
        host, port = server.sockets[0].getsockname()
        with pytest.raises(TimedOutError):
            await client.connect(host, port, lambda: client.request(ApiVersionsRequest(), 0, timeout=0.01))
        assert isinstance(await ended, ConnectionResetError)


async def test_short_timeout_fires_while_an_earlier_request_is_pending() -> None:
    broker = Broker()
    asked = asyncio.Event()

    async def never(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        asked.set()

    broker.answer = never
    async with connected(broker) as client:
        patient = asyncio.create_task(client.request(HeartbeatRequest(), timeout=3600))
        await asked.wait()
        with pytest.raises(TimedOutError):
            await client.request(HeartbeatRequest(), timeout=0.05)
        with pytest.raises(ConnectionLostError):
            await patient


async def test_connection_closes_if_cancelled_request_is_never_answered() -> None:
    """Otherwise a caller that always gives up in time would use a dead connection for ever."""
    broker = Broker()
    asked = asyncio.Event()

    async def never(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        asked.set()

    broker.answer = never
    async with connected(broker) as client:
        impatient = asyncio.create_task(client.request(HeartbeatRequest(), timeout=0.05))
        await asked.wait()
        impatient.cancel()
        await broker.gone.wait()
        assert not client.connected


async def test_lost_connection_fails_in_flight_requests() -> None:
    broker = Broker()

    async def hang_up(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    broker.answer = hang_up
    async with connected(broker) as client:
        asked = [client.request(HeartbeatRequest()) for _ in range(3)]
        outcomes = await asyncio.gather(*asked, return_exceptions=True)
        assert all(isinstance(outcome, ConnectionLostError) for outcome in outcomes)
        assert not client.connected


async def test_cancelling_a_request_does_not_affect_other_requests() -> None:
    broker = Broker()
    release = asyncio.Event()

    async def slow(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        arrived.set()
        await release.wait()
        await broker.heartbeat(header, writer)

    arrived = asyncio.Event()
    broker.answer = slow
    async with connected(broker) as client:
        first = asyncio.create_task(client.request(HeartbeatRequest()))
        second = asyncio.create_task(client.request(HeartbeatRequest(), expect=HeartbeatResponse))
        await arrived.wait()
        first.cancel()
        release.set()
        assert (await second).throttle_time_ms == broker.seen[-1].correlation_id


@pytest.mark.parametrize("shift", [1, -1])
async def test_wrong_correlation_id_closes_the_connection(shift: int) -> None:
    broker = Broker()

    async def confuse(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        header.correlation_id += shift
        await broker.heartbeat(header, writer)

    broker.answer = confuse
    async with connected(broker) as client:
        with pytest.raises(ConnectionLostError, match="got correlation ID"):
            await client.request(HeartbeatRequest())
        assert not client.connected


@pytest.mark.parametrize(
    "sent", [b"\x7f\xff\xff\xff", b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\0\0\0\4\0\0\0\2", b"\0\0\0\6\0\0\0\2\xff\xff"]
)
async def test_malformed_response_closes_the_connection(sent: bytes) -> None:
    broker = Broker()

    async def babble(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        writer.write(sent)

    broker.answer = babble
    async with connected(broker) as client:
        with pytest.raises(ConnectionLostError):
            await client.request(HeartbeatRequest(), timeout=5)


async def test_produce_with_acks_0_awaits_no_response() -> None:
    broker = Broker()
    arrived = asyncio.Event()

    async def note(header: FrameHeader, writer: asyncio.StreamWriter) -> None:
        arrived.set()

    broker.answer = note
    async with connected(broker) as client:
        await client.send(ProduceRequest(acks=0))
        await arrived.wait()
        broker.answer = broker.heartbeat
        assert await client.request(HeartbeatRequest(), expect=HeartbeatResponse)


async def test_connect_to_stopped_broker_fails_with_its_address() -> None:
    broker = Broker()
    async with running(broker):
        pass
    with pytest.raises(NotConnectedError, match=f"127.0.0.1:{broker.port}"):
        await KafkaClient(RealRuntime()).connect("127.0.0.1", broker.port)


async def test_connecting_to_an_http_server_raises_a_client_error() -> None:
    async def web(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(web, "127.0.0.1", 0)
    async with server:
        with pytest.raises(ClientError):
            await KafkaClient(RealRuntime()).connect("127.0.0.1", server.sockets[0].getsockname()[1])


def test_api_versions_v3_is_supported() -> None:
    assert ApiVersionsRequest.MIN_VERSION <= 3 <= ApiVersionsRequest.MAX_VERSION
