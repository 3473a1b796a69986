"""Heavy and light producers on real connections, in front of a modeled commit path, on virtual time."""

import asyncio
from statistics import median

import pytest

from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.produce_turns import ProduceTurns
from sprawl.base.wire.produce_window import HEAVY_BYTES, LIGHT_DELAYED, MEMORY_SECONDS, NO_LIGHT_PRODUCERS, WindowSize
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from tests.base.wire.test_connection import Harness
from tools.simulated_runtime import Simulation

BANDWIDTH = 20e6
REQUEST = 300_000


class Broker:
    """Commits through one queue of `BANDWIDTH`, and then after `latency`. Some client IDs have paths of their own."""

    def __init__(self, latency):
        self.loop = asyncio.get_running_loop()
        self.latency = latency
        self.turns = ProduceTurns()
        self.clients = []
        self._queue_ends = 0.0

    def client(self, name, size, in_flight, pause=0.0):
        self.clients.append(client := Client(self, name, size, in_flight, pause))
        return client

    async def commit(self, client, context):
        if client.name == "diskless":
            await asyncio.sleep(0.3)
        elif client.name == "stuck":
            await asyncio.sleep(3600)
        else:
            self._queue_ends = max(self._queue_ends, self.loop.time()) + client.size / BANDWIDTH
            await asyncio.sleep(self._queue_ends + self.latency - self.loop.time())
        client.acknowledged()
        return ProduceResponse()

    async def measure(self, seconds=5):
        """Lets the window settle, and then starts the clients' figures anew."""
        await asyncio.sleep(3)
        for client in self.clients:
            client.latencies.clear()
        await asyncio.sleep(seconds)


class Client(Harness):
    now = property(lambda self: self.broker.loop.time(), lambda *_: None)

    def __init__(self, broker, name, size, in_flight, pause):
        self.broker, self.name, self.size, self.pause = broker, name, size, pause
        super().__init__({ApiKey.PRODUCE: self._produce}, ConnectionLimits(), turns=broker.turns)
        topics = [TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=bytes(size))])]
        self.frame = b"".join(frame_request(1, name, ProduceRequest(acks=-1, topic_data=topics), 9))
        self.sent, self.latencies, self.is_stopped = [], [], False
        for _ in range(in_flight):
            self.send()

    def _produce(self, context, request):
        context.connection.waits_for_store = self.name == "diskless"
        return self.broker.commit(self, context)

    def send(self):
        if not self.is_stopped:
            self.sent.append(self.now)
            self.receive(self.frame)

    def acknowledged(self):
        self.latencies.append(self.now - self.sent.pop(0))
        self.broker.loop.call_later(self.pause, self.send)

    @property
    def throughput(self):
        return len(self.latencies) * self.size / 5


def simulated(story):
    with Simulation(1) as world:
        return world.run(story())


@pytest.mark.parametrize("latency", [0.004, 0.06], ids=["near followers", "distant followers"])
@pytest.mark.parametrize("imports", [1, 4])
def test_quiet_producer_stays_fast_and_imports_share_the_throughput(latency, imports):
    async def story():
        broker = Broker(latency)
        quiet = broker.client("quiet", 200, 1, pause=0.05)
        await broker.measure()
        idle = median(quiet.latencies)
        heavy = [broker.client("import", REQUEST, 30) for _ in range(imports)]
        await broker.measure()
        assert median(quiet.latencies) < 5 * idle
        assert all(client.throughput > 0.75 * BANDWIDTH / imports for client in heavy)

    simulated(story)


def test_queue_of_other_leaders_does_not_enlarge_the_window():
    size, now = WindowSize(), 0.0
    for commit_seconds in [0.05] + [0.15] * 15:
        size.was_full = True
        size.record_heavy(now, now + commit_seconds, is_delaying=True)
        now += commit_seconds
    assert size.limit == HEAVY_BYTES


def test_import_regains_its_throughput_after_a_distant_follower_joins():
    async def story():
        broker = Broker(0.004)
        broker.client("quiet", 200, 1, pause=0.05)
        await broker.measure()
        heavy = broker.client("import", REQUEST, 30)
        await broker.measure()
        broker.latency = 0.06
        await asyncio.sleep(MEMORY_SECONDS)
        await broker.measure()
        assert heavy.throughput > 0.75 * BANDWIDTH

    simulated(story)


def test_lone_import_is_not_limited_even_if_it_starts_with_a_small_request():
    async def story():
        broker = Broker(0.004)
        heavy = broker.client("import", 20_000, 1)
        await asyncio.sleep(0.1)
        assert broker.turns.window.light_state(broker.loop.time()) != NO_LIGHT_PRODUCERS
        for _ in range(30):
            heavy.send()
        await asyncio.sleep(0.1)
        assert heavy.connection._pipeline.received == []
        assert broker.turns.window.light_state(broker.loop.time()) == NO_LIGHT_PRODUCERS

    simulated(story)


def test_limit_ends_after_the_quiet_producer_has_stopped():
    async def story():
        broker = Broker(0.004)
        quiet, heavy = broker.client("quiet", 200, 1, pause=0.05), broker.client("import", REQUEST, 10)
        await asyncio.sleep(2)
        assert len(heavy.connection._pipeline.under_way) <= 2
        quiet.is_stopped = True
        await asyncio.sleep(MEMORY_SECONDS + 1)
        assert len(heavy.connection._pipeline.under_way) >= 9

    simulated(story)


def test_follower_limits_its_imports_for_the_quiet_producers_of_a_leader():
    async def story():
        broker = Broker(0.004)
        heavy = broker.client("import", REQUEST, 10)
        for _ in range(40):
            broker.turns.window.record_leader_state(LIGHT_DELAYED, broker.loop.time())
            await asyncio.sleep(0.05)
        assert len(heavy.connection._pipeline.under_way) <= 2

    simulated(story)


@pytest.mark.parametrize("other", ["diskless", "stuck", "disconnected"])
def test_writer_that_waits_for_something_else_does_not_occupy_the_window(other):
    async def story():
        broker = Broker(0.004)
        broker.client("quiet", 200, 1, pause=0.05)
        await asyncio.sleep(1)
        waiting, heavy = broker.client(other, REQUEST, 5), broker.client("import", REQUEST, 10)
        if other == "disconnected":
            waiting.is_stopped = True
            waiting.connection.connection_lost(None)
        await broker.measure()
        assert heavy.throughput > 0.75 * BANDWIDTH
        if other == "diskless":
            assert waiting.throughput == pytest.approx(5 * REQUEST / 0.3, rel=0.1)

    simulated(story)


def test_many_stuck_writers_block_the_window_only_once():
    async def story():
        broker = Broker(0.004)
        broker.client("quiet", 200, 1, pause=0.05)
        await asyncio.sleep(1)
        for _ in range(30):
            broker.client("stuck", REQUEST, 2)
        heavy = broker.client("import", REQUEST, 10)
        await broker.measure()
        assert heavy.throughput > 0.75 * BANDWIDTH

    simulated(story)
