"""Producers on real connections, in front of a modeled commit path, on virtual time."""

import asyncio
from collections import deque
from functools import lru_cache

from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.memory import RequestMemory
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from tests.base.wire.connection_harness import Harness
from tools.simulated_runtime import Simulation

BANDWIDTH = 20e6
MEASURED_SECONDS = 5


def simulated(story):
    with Simulation(1) as world:
        return world.run(story())


@lru_cache(maxsize=16)
def produce_frame(size, acks=-1):
    topics = [TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=bytes(size))])]
    return b"".join(frame_request(1, "app", ProduceRequest(acks=acks, topic_data=topics), 9))


class CommitPath:
    """Commits through one queue of `bandwidth`, and then after `latency`."""

    def __init__(self, latency, bandwidth=BANDWIDTH):
        self.latency = latency
        self.bandwidth = bandwidth
        self._queue_ends = 0.0

    async def commit(self, size):
        now = asyncio.get_running_loop().time()
        self._queue_ends = max(self._queue_ends, now) + size / self.bandwidth
        await asyncio.sleep(self._queue_ends + self.latency - now)
        return ProduceResponse()


class Broker:
    def __init__(self, latency, bandwidth=BANDWIDTH, memory=1 << 30):
        self.loop = asyncio.get_running_loop()
        self.path = CommitPath(latency, bandwidth)
        self.memory = RequestMemory(memory)
        self.flow = FlowControl(self.loop.time)
        self.window = self.flow.window
        self.clients = []

    def client(self, size, in_flight, pause=0.0, **options):
        """Starts a producer that sends its next request `pause` after each response."""
        client = Client(self, **options)
        client.on_response = lambda: self.loop.call_later(pause, client.send, size)
        for _ in range(in_flight):
            client.send(size)
        return client

    def quiet_client(self):
        return self.client(200, 1, pause=0.05)

    def application(self, interval, sizes_of, **options):
        """Starts a producer that sends requests of `sizes_of(tick)` at a fixed rate, whatever their latency."""
        client = Client(self, **options)

        def send(tick):
            for size in sizes_of(tick):
                client.send(size)
            self.loop.call_later(interval, send, tick + 1)

        send(0)
        return client

    async def measure(self):
        """Lets the window settle, and then measures all clients."""
        await asyncio.sleep(3)
        for client in self.clients:
            client.latencies.clear()
            client.acknowledged_bytes = 0
        await asyncio.sleep(MEASURED_SECONDS)


class Client(Harness):
    """Its requests stay in a modeled socket while the broker does not read."""

    now = property(lambda self: self.broker.loop.time(), lambda *_: None)

    def __init__(self, broker, path=None, is_diskless=False):
        self.broker = broker
        self.path = path or broker.path
        self.is_diskless = is_diskless
        self.is_stopped = False
        self.on_response = lambda: None
        self.unanswered = deque()
        self.latencies = []
        self.acknowledged_bytes = 0
        self.socket = deque()
        super().__init__({ApiKey.PRODUCE: self.handle}, ConnectionLimits(), memory=broker.memory, flow=broker.flow)
        self.transport.writelines = self._read_responses
        self.transport.resume_reading = self._resume_reading
        self.transport.abort = self.transport.close = lambda: broker.loop.call_soon(self.disconnect)
        broker.clients.append(self)

    def handle(self, context, request):
        context.connection.waits_for_store = self.is_diskless
        return self.path.commit(len(request.topic_data[0].partition_data[0].records))

    def send(self, size, acks=-1):
        if self.is_stopped:
            return
        if acks:
            self.unanswered.append((self.now, size))
        self.socket.append(memoryview(produce_frame(size, acks)))
        self._deliver()

    def disconnect(self):
        self.is_stopped = True
        self.socket.clear()
        self.unanswered.clear()
        if not self.lost:
            self.connection.connection_lost(None)

    def _resume_reading(self):
        self.transport.reading = True
        self.broker.loop.call_soon(self._deliver)

    def _deliver(self):
        while self.socket and self.transport.reading:
            data = self.socket.popleft()
            buffer = self.connection.get_buffer(-1)
            count = min(len(buffer), len(data))
            buffer[:count] = data[:count]
            if count < len(data):
                self.socket.appendleft(data[count:])
            self.connection.buffer_updated(count)

    def _read_responses(self, buffers):
        self.transport.sent[:] = b"".join(buffers)
        for _ in self.transport.correlation_ids():
            sent_at, size = self.unanswered.popleft()
            self.latencies.append(self.now - sent_at)
            self.acknowledged_bytes += size
            self.on_response()

    @property
    def in_flight(self):
        return len(self.connection._pipeline.in_flight)

    @property
    def throughput(self):
        return self.acknowledged_bytes / MEASURED_SECONDS

    @property
    def worst_latency(self):
        return max(self.latencies + [self.now - sent_at for sent_at, _ in self.unanswered])
