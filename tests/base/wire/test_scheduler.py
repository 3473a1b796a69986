"""A burst delays only work of its own kind and subject, and nothing starves."""

import asyncio
from collections import Counter
from functools import partial

import pytest

from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.fair_queue import FairQueue, QueuedWork
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.scheduler import ACCEPT, FETCH, LOGIN, TURN_SECONDS
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.framing import SCRATCH_BYTES
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    FetchRequest,
    HeartbeatRequest,
    MetadataRequest,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from tests.base.wire.connection_harness import Harness

PRODUCE_SECONDS = 5 * TURN_SECONDS
"""Longer than a turn of produce requests."""


class ScheduledClient(Harness):
    now = property(lambda self: self.node.now, lambda *_: None)

    def __init__(self, node, host="10.0.0.1"):
        self.node = node
        super().__init__(node.routes, ConnectionLimits(), flow=node.flow)
        self.connection.set_client(host, 1)
        self.connection.id = node.connections = node.connections + 1

    def send(self, name, request, version=3, count=1):
        self.receive(b"".join(frame_request(1, name, request, version)) * count)


class Node:
    """Serves requests that each take at least a whole turn. Only they advance its clock."""

    def __init__(self):
        self.now = 0.0
        self.connections = 0
        self.served = []
        self.flow = FlowControl(lambda: self.now)
        self.scheduler = self.flow.scheduler
        keys = ApiKey.PRODUCE, ApiKey.FETCH, ApiKey.HEARTBEAT, ApiKey.METADATA, ApiKey.API_VERSIONS
        self.routes = dict.fromkeys(keys, self.handle)

    def handle(self, context, request):
        self.work(context.client_id, PRODUCE_SECONDS if isinstance(request, ProduceRequest) else 1.1 * TURN_SECONDS)
        return request.RESPONSE()

    def work(self, name, seconds):
        self.served.append(name)
        self.now += seconds

    def burst(self, request, version=3, connections=50):
        for _ in range(connections):
            ScheduledClient(self).send("burst", request, version)

    async def drain(self):
        for _ in range(10_000):
            await asyncio.sleep(0)
        assert self.scheduler.is_open
        assert not self.scheduler.queued


async def test_request_overtakes_a_burst_of_another_kind():
    node = Node()
    node.burst(MetadataRequest())
    ScheduledClient(node).send("quiet", HeartbeatRequest())
    await node.drain()
    assert node.served.index("quiet") <= 2
    assert node.served.count("burst") == 50


async def test_heartbeat_overtakes_those_of_another_group():
    node = Node()
    members = [("burst", ScheduledClient(node)) for _ in range(50)] + [("quiet", ScheduledClient(node))]
    for _ in range(2):  # the first request reveals a connection's group
        node.served.clear()
        for group, member in members:
            member.send(group, HeartbeatRequest(group_id=group))
        await node.drain()
    assert node.served.index("quiet") <= 2


async def test_broker_never_waits_but_its_relay_does():
    node = Node()
    node.burst(FetchRequest(), 12)
    follower, relay = ScheduledClient(node), ScheduledClient(node)
    follower.connection.state.peer = relay.connection.state.peer = PeerIdentity(2, "directory", "cluster")
    relay.connection.state.relay_resolver = relay.connection.state.new_context

    relay.send("relay", FetchRequest(), 12)
    follower.send("follower", FetchRequest(), 12)
    assert node.served == ["burst", "follower"]
    await node.drain()
    assert "relay" in node.served


async def test_login_from_the_host_of_a_broker_overtakes_a_storm_from_many_hosts():
    node = Node()
    node.flow.broker_hosts[2] = "10.0.1.2"
    for number in range(50):
        ScheduledClient(node, f"10.0.2.{number}").send("storm", ApiVersionsRequest())
    ScheduledClient(node, "10.0.3.1").send("broker-2", ApiVersionsRequest())
    ScheduledClient(node, "10.0.1.2").send("real", ApiVersionsRequest())
    await node.drain()
    assert node.served.index("real") <= 2
    assert node.served[-1] == "broker-2", "a name claims nothing"


async def test_requests_of_one_connection_keep_their_order_across_kinds():
    node = Node()
    node.burst(MetadataRequest())
    client = ScheduledClient(node)
    for name, request in ("1", MetadataRequest()), ("2", HeartbeatRequest()), ("3", ProduceRequest(acks=1)):
        client.send(name, request)
    await node.drain()
    assert [name for name in node.served if name != "burst"] == ["1", "2", "3"]


async def test_producers_alternate_and_are_not_read_while_they_wait():
    node = Node()
    first, second, third = (ScheduledClient(node) for _ in range(3))
    first.send("a", ProduceRequest(acks=1), count=4)
    second.send("b", ProduceRequest(acks=1), count=2)
    third.send("c", ProduceRequest(acks=1))
    third.connection.connection_lost(None)
    assert not first.transport.reading
    assert not second.transport.reading

    await node.drain()
    assert Counter(node.served[:5]) == {"a": 3, "b": 2}
    assert node.served[5:] == ["a"]
    assert first.transport.reading
    assert second.transport.reading


async def test_requests_that_continue_in_tasks_start_a_few_at_a_time():
    node = Node()

    async def in_task(context, request):
        return node.handle(context, request)

    node.routes[ApiKey.METADATA] = in_task
    node.burst(MetadataRequest(), connections=1)
    await node.drain()

    node.burst(MetadataRequest())
    for _ in range(5):
        await asyncio.sleep(0)
    assert len(node.served) <= 7
    await node.drain()
    assert len(node.served) == 51


async def test_slow_iterations_leave_clients_a_third_of_the_loop():
    node = Node()
    node.burst(MetadataRequest(), connections=200)
    for _ in range(10):
        node.now += 20 * TURN_SECONDS
        await asyncio.sleep(0)
    assert len(node.served) >= 90
    await node.drain()


async def test_long_garbage_collection_does_not_count_against_the_work_that_it_interrupts():
    node = Node()
    node.burst(MetadataRequest(), connections=100)
    node.scheduler.run(FETCH, None, partial(node.work, "interrupted", 0.09))
    node.scheduler.run(FETCH, None, partial(node.work, "next", 0))
    await node.drain()
    assert node.served.index("next") < 15


async def test_busy_broker_accepts_connections_more_slowly_than_it_completes_logins():
    node = Node()
    node.burst(MetadataRequest(), connections=1)
    for _ in range(200):
        node.scheduler.run(ACCEPT, None, partial(node.work, "accept", 0.0002))
        node.scheduler.run(LOGIN, None, partial(node.work, "login", 0.002))
    await node.drain()
    first = Counter(node.served[:100])
    assert 20 < first["accept"] < first["login"]


async def test_failing_work_does_not_stop_the_scheduler():
    node = Node()
    failures = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context["exception"]))
    node.burst(MetadataRequest(), connections=3)
    node.scheduler.run(FETCH, None, lambda: 1 / 0)
    await node.drain()
    assert len(node.served) == 3
    assert [type(failure) for failure in failures] == [ZeroDivisionError]


async def test_queue_times_are_measured_from_arrival_to_processing():
    node = Node()
    ScheduledClient(node).send("a", ProduceRequest(acks=1), count=2)
    ScheduledClient(node).send("b", ProduceRequest(acks=1))
    await node.drain()
    # The first request starts at once. Each of the others waits for one request.
    assert node.flow.pacer.take_delay().wait == pytest.approx(2 * PRODUCE_SECONDS / 3)
    assert node.flow.pacer.take_delay().requests == 0

    node.burst(FetchRequest(), 12, connections=3)
    await node.drain()
    assert node.scheduler.take_fetch_wait() == pytest.approx(1.1 * TURN_SECONDS / 3)


def test_endless_stream_of_new_subjects_does_not_starve_an_old_one():
    queue = FairQueue()
    old = QueuedWork(1, float, 0.0)
    for _ in range(3):
        queue.add("old", old)

    served = 0
    for subject in range(100):
        queue.add(subject, QueuedWork(1, float, 0.0))
        served += queue.take() is old
        queue.charge(1.0, 1.0)
    assert served == 3


def test_light_subject_overtakes_heavy_ones_that_arrive_just_before_it():
    queue = FairQueue()
    light = QueuedWork(1, float, 0.0)
    for _ in range(2):
        for subject in range(50):
            queue.add(subject, QueuedWork(1, float, 0.0))
        queue.add("light", light)
        order = []
        while queue.size:
            order.append(queue.take())
            queue.charge(1.0, 0.1 if order[-1] is light else 1.0)
    assert order[0] is light


def test_queue_divides_time_equally_among_kinds_however_many_subjects_they_have():
    queue = FairQueue()
    for subject in range(3000):
        queue.add(subject, QueuedWork(1, float, 0.0))
        queue.add(None, QueuedWork(2, float, 0.0))

    seconds = Counter()
    for _ in range(2000):
        work = queue.take()
        seconds[work.kind] += work.kind
        queue.charge(work.kind, 1.0)
    assert seconds[1] == pytest.approx(seconds[2], abs=2)


@pytest.mark.parametrize(
    ("requests_in_read", "mute_seconds", "piles_up"),
    [(4, 0, False), (64, 0, True), (64, 1, False)],
    ids=["a window", "a backlog", "a quota"],
)
async def test_requests_that_pile_up_in_the_socket_count_as_waiting(requests_in_read, mute_seconds, piles_up):
    flow = FlowControl(float)
    client = Harness({ApiKey.PRODUCE: lambda *_: produce()}, ConnectionLimits(), flow=flow)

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
    assert (flow.pacer.take_delay().in_sockets > 0) == piles_up


async def test_quota_throttle_time_does_not_count_as_queue_time():
    flow = FlowControl(float)
    client = Harness({ApiKey.PRODUCE: lambda *_: ProduceResponse()}, ConnectionLimits(), flow=flow)
    client.connection.state.mute_seconds = 5.0
    client.receive(b"".join(frame_request(1, "a", ProduceRequest(acks=1), 9)) * 2)
    assert flow.pacer.take_delay().wait == 0
    client.now = 5.0
    client.connection.end_throttling()
    assert flow.pacer.take_delay().wait == 0


async def test_consumers_of_a_popular_topic_get_a_quarter_of_the_turns_of_a_lone_consumer():
    node = Node()

    def fetch(topic):
        node.work(topic, TURN_SECONDS / 5)
        if len(node.served) < 3000:
            node.scheduler.submit(FETCH, topic, partial(fetch, topic))

    node.scheduler.run(FETCH, "first", partial(node.work, "first", 1.1 * TURN_SECONDS))
    for topic in ["popular"] * 100 + [f"own-{number}" for number in range(5)]:
        node.scheduler.submit(FETCH, topic, partial(fetch, topic))
    await node.drain()

    served = Counter(node.served[:3000])
    assert served["own-0"] / (served["popular"] / 100) == pytest.approx(4, rel=0.25)
