"""A request times out on silence, not on the duration of its transfer."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.wire.client import KafkaClient, TimedOutError
from sprawl_protocol.framing import FrameReader, frame_response, parse_request_header
from sprawl_protocol.messages import ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.fabric import Bottleneck

TIMEOUT = 2.0


class Responder(asyncio.BufferedProtocol):
    """Answers ApiVersions, and then each request with `size` bytes."""

    def __init__(self, size):
        self.size, self.reader = size, FrameReader()

    def connection_made(self, transport):
        self.transport = transport

    def get_buffer(self, sizehint):
        return self.reader.get_buffer(sizehint)

    def buffer_updated(self, nbytes):
        for header in map(parse_request_header, self.reader.advance(nbytes)):
            is_first = header.correlation_id == 1
            response = ApiVersionsResponse() if is_first else SaslAuthenticateResponse(auth_bytes=bytes(self.size))
            self.transport.writelines(frame_response(header.correlation_id, response, header.api_version))


def transfer(*, up=0, down=0, bytes_per_second=500_000, cut_after=None):
    """Returns the duration of two pipelined requests, and the number of reports of a slow response."""
    with Simulation(1) as world:
        server = world.node("server")
        links = [world.links.between(*ends) for ends in (("server", world.driver.name), (world.driver.name, "server"))]

        async def scenario():
            await server.run(server.runtime.network.listen(lambda: Responder(down), "", 9092))
            client, reports = KafkaClient(world.driver.runtime, timeout=TIMEOUT), []
            client.on_slow_response = lambda: reports.append(world.now)
            await client.connect("server", 9092)
            for link in links:
                link.bottleneck = Bottleneck(bytes_per_second)
            if cut_after is not None:
                world.at(cut_after, lambda: world.links.isolate("server"))
            requests = [client.request(SaslAuthenticateRequest(auth_bytes=bytes(size)), 2) for size in (0, up)]
            for outcome in await asyncio.gather(*requests, return_exceptions=True):
                if isinstance(outcome, Exception):
                    raise outcome
            return world.now, len(reports)

        return world.run(scenario(), limit=600 if cut_after is None else cut_after + 2 * TIMEOUT + 0.1)


@pytest.mark.parametrize("sizes", [{"down": 3_000_000}, {"up": 6_000_000}], ids=["response", "request"])
def test_transfer_may_take_longer_than_its_timeout(sizes):
    seconds, reports = transfer(**sizes)
    assert seconds > 5 * TIMEOUT
    assert not reports


@pytest.mark.parametrize("sizes", [{"down": 3_000_000}, {"up": 6_000_000}], ids=["response", "request"])
def test_transfer_times_out_once_it_stops(sizes):
    with pytest.raises(TimedOutError):
        transfer(**sizes, cut_after=5.0)


def test_overdue_response_is_reported_if_it_trickles():
    _, reports = transfer(down=200_000, bytes_per_second=25_000)
    assert reports
