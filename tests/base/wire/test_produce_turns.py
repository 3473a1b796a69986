"""Producers share a time budget per event loop iteration, which other requests bypass."""

import asyncio

import pytest

from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.produce_turns import BUDGET_SECONDS, ProduceTurns
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.framing import SCRATCH_BYTES
from sprawl_protocol.messages import (
    HeartbeatRequest,
    HeartbeatResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from tests.base.wire.connection_harness import Harness


@pytest.fixture(autouse=True)
def loop_time(monkeypatch):
    """The event loop's time, which only the test moves."""
    now = [0.0]
    monkeypatch.setattr(asyncio.BaseEventLoop, "time", lambda _: now[0])
    return now


class Node:
    """Each produce request takes the whole budget."""

    def __init__(self, connections):
        self.served = []
        turns = self.turns = ProduceTurns()
        routes = {ApiKey.PRODUCE: self._produce, ApiKey.HEARTBEAT: self._heartbeat}
        self.clients = [Harness(routes, ConnectionLimits(), turns=turns) for _ in range(connections)]

    def _produce(self, context, request):
        self.served.append(context.client_id)
        for client in self.clients:
            client.now += 1.5 * BUDGET_SECONDS
        return ProduceResponse()

    def _heartbeat(self, context, request):
        self.served.append("heartbeat")
        return HeartbeatResponse()

    def flood(self, connection, name, count):
        self.clients[connection].receive(b"".join(frame_request(1, name, ProduceRequest(acks=1), 9)) * count)


async def test_heartbeat_bypasses_the_round_robin_queue_of_producers():
    node = Node(3)
    node.flood(0, "a", 4)
    node.flood(1, "b", 2)
    node.clients[2].request(1, HeartbeatRequest(), 4)
    assert node.served == ["a", "heartbeat"]
    assert [client.transport.reading for client in node.clients] == [False, False, True]
    for served in range(2, 7):
        for _ in range(5):
            assert len(node.served) == served, "other work gets four turns to itself"
            await asyncio.sleep(0)
    assert node.served[2:] == ["a", "b", "a", "b", "a"]
    assert all(client.transport.reading for client in node.clients)


async def test_disconnect_of_a_queued_producer_does_not_block_others():
    node = Node(3)
    for connection, name in enumerate("abc"):
        node.flood(connection, name, 1)
    node.clients[1].connection.connection_lost(None)
    for _ in range(5):
        await asyncio.sleep(0)
    assert node.served == ["a", "c"]


async def test_slow_loop_iterations_do_not_starve_producers(loop_time):
    node = Node(1)
    node.flood(0, "a", 10)
    for _ in range(6):
        loop_time[0] += 10 * BUDGET_SECONDS
        await asyncio.sleep(0)
    assert len(node.served) == 7


async def test_queue_time_is_measured_from_arrival_to_processing():
    node = Node(2)
    node.flood(0, "a", 2)
    node.flood(1, "b", 1)
    while len(node.served) < 3:
        await asyncio.sleep(0)
    # The first request starts at once. Each of the others waits for one request.
    assert node.turns.pacer.take_delay().wait == pytest.approx(BUDGET_SECONDS)
    assert node.turns.pacer.take_delay().requests == 0


@pytest.mark.parametrize(
    ("requests_in_read", "mute_seconds", "piles_up"),
    [(4, 0, False), (64, 0, True), (64, 1, False)],
    ids=["a window", "a backlog", "a quota"],
)
async def test_requests_that_pile_up_in_the_socket_count_as_waiting(requests_in_read, mute_seconds, piles_up):
    turns = ProduceTurns()
    client = Harness({ApiKey.PRODUCE: lambda *_: produce()}, ConnectionLimits(), turns=turns)

    def produce():
        client.now += 1e-6
        return ProduceResponse()

    batch = ProduceRequest(acks=1, topic_data=[TopicProduceData(name="t", partition_data=[PartitionProduceData()])])
    name = "x" * (SCRATCH_BYTES // requests_in_read - len(b"".join(frame_request(1, "", batch, 9))))
    request = b"".join(frame_request(1, name, batch, 9))
    for second in range(5):
        client.now = second
        client.connection.state.mute_seconds = mute_seconds
        client.receive(request * requests_in_read)
        client.connection.end_throttling()
    assert (turns.pacer.take_delay().in_sockets > 0) == piles_up


async def test_quota_throttle_time_does_not_count_as_queue_time():
    turns = ProduceTurns()
    client = Harness({ApiKey.PRODUCE: lambda *_: ProduceResponse()}, ConnectionLimits(), turns=turns)
    client.connection.state.mute_seconds = 5.0
    client.receive(b"".join(frame_request(1, "a", ProduceRequest(acks=1), 9)) * 2)
    assert turns.pacer.take_delay().wait == 0
    client.now = 5.0
    client.connection.end_throttling()
    assert turns.pacer.take_delay().wait == 0
