"""Pacing starts only under a persistent queue, and delays only producers that benefit from larger batches."""

import asyncio
import itertools
from types import SimpleNamespace

import pytest

from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.flow_control import FlowControl
from sprawl.base.wire.pacing import INTERVAL_SECONDS, LONGEST_ROUND, RELEASE_SECONDS, Pacer, ProducerPace
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from tests.base.wire.connection_harness import Harness

JAVA = "apache-kafka-java"
QUEUE = 0.02
STEP = INTERVAL_SECONDS / 8


def producer(software=JAVA, *, is_relay=False, is_transactional=False, **traffic):
    """The defaults flood a node with small batches."""
    usual = {"batches": 50, "size": 20_000, "cost": STEP / 4, "overlaps": True, "has_backlog": False}
    return SimpleNamespace(pace=ProducerPace(software == JAVA, is_relay, is_transactional), traffic=usual | traffic)


class Node:
    def __init__(self, *producers):
        self.pacer = Pacer()
        self.producers = producers
        self.now = 0.0

    def run(self, seconds, wait):
        """Each producer sends a request in each step."""
        for _ in range(round(seconds / STEP)):
            self.now += STEP
            for sender in self.producers:
                self.pacer.starting(sender.pace, self.now, wait)
                sender.pace.count(**sender.traffic)
        return self

    def pause(self, sender, answer_seconds=0.0, leader_pacing_round=0.0):
        """Returns the pause of a producer whose turn comes after those of all others."""
        for other in self.producers:
            if other is not sender:
                self.pacer.pause(other.pace, self.now, self.now, leader_pacing_round)
        return self.pacer.pause(sender.pace, self.now, self.now + answer_seconds, leader_pacing_round)


def test_persistent_queue_staggers_producers_over_the_pacing_round():
    node = Node(*(producer() for _ in range(4))).run(1, QUEUE)
    pauses = [node.pacer.pause(sender.pace, node.now, node.now, 0.0) for sender in node.producers]
    assert node.pacer.round > 4 * QUEUE
    assert pauses == pytest.approx([node.pacer.round * turn / 4 for turn in range(4)])
    assert node.pacer.pause(node.producers[3].pace, node.now, node.now, 0.0) == pauses[3], "one turn in a round"


def test_transactional_load_does_not_start_pacing():
    node = Node(producer(is_transactional=True, cost=STEP * 0.8), producer(cost=STEP / 10)).run(1, QUEUE)
    assert node.pacer.round == 0


def test_short_bursts_do_not_start_pacing():
    node = Node(producer(), producer())
    for _ in range(20):
        assert node.run(INTERVAL_SECONDS, 10 * QUEUE).run(3 * INTERVAL_SECONDS, 0).pacer.round == 0


def test_pacing_round_converges_to_the_length_that_drains_the_queue():
    node = Node(producer(), producer())
    rounds = [node.run(INTERVAL_SECONDS, 0.03 if node.pacer.round < 0.15 else 0.001).pacer.round for _ in range(300)]
    assert 0.1 < min(rounds[30:]) < max(rounds[30:]) < 0.25


def test_pacing_round_is_capped_and_ends_after_the_queue_drains():
    node = Node(producer(), producer()).run(30, 5.0)
    assert node.pacer.round == LONGEST_ROUND
    assert node.run(5, 0).pacer.round == 0


def test_pacing_resets_after_an_idle_period():
    node = Node(producer(), producer()).run(1, QUEUE)
    node.now += RELEASE_SECONDS
    assert node.run(STEP, 0).pacer.round == 0


@pytest.mark.parametrize(
    "sender",
    [producer(cost=STEP / 100), producer(overlaps=False), producer(size=50 * 16_000), producer("kafka-python")],
    ids=["quiet", "waits for each answer", "full batches", "logs each pause"],
)
def test_producer_that_would_not_benefit_is_not_paced(sender):
    flood = producer()
    node = Node(producer(), flood, sender).run(1, QUEUE)
    assert node.pause(sender) == 0
    assert node.pause(flood) > 0


def test_response_already_delayed_by_storage_is_not_paced():
    node = Node(producer(), producer()).run(1, QUEUE)
    assert node.pause(node.producers[0], answer_seconds=node.pacer.round) == 0


def test_queue_caused_by_other_clients_does_not_start_pacing():
    assert Node(producer(cost=STEP / 10), producer("librdkafka", cost=STEP / 2)).run(5, QUEUE).pacer.round == 0


def test_forwarding_broker_applies_the_leaders_pacing_round():
    node = Node(*(producer(cost=STEP / 100) for _ in range(2)), producer(is_relay=True)).run(1, 0)
    assert node.pause(node.producers[0]) == 0
    node.now += 1
    assert node.pause(node.producers[0], leader_pacing_round=0.2) > 0


def test_disabled_pacer_delays_no_producer():
    flood = producer("librdkafka", has_backlog=True)
    node = Node(producer(), producer(), flood).run(1, QUEUE)
    node.pacer.is_enabled = lambda: False
    node.run(0.5, QUEUE)
    assert node.pause(node.producers[0], leader_pacing_round=0.2) == 0


def test_persistent_backlog_counts_as_socket_delay():
    delay = Node(producer("librdkafka", has_backlog=True, size=50_000)).run(1.2, 0).pacer.take_delay()
    assert delay.paced_producers == 0
    assert 0.07 < delay.in_sockets < 0.14


def test_idle_time_after_a_backlog_does_not_count_as_socket_delay():
    node = Node(producer("librdkafka", has_backlog=True)).run(1, 0)
    node.pacer.take_delay()
    node.now += 3600
    assert node.run(STEP, 0).pacer.take_delay().in_sockets == 0


def test_backlog_of_a_minority_of_producers_does_not_count_as_socket_delay():
    node = Node(producer("librdkafka", has_backlog=True), *(producer("librdkafka") for _ in range(3))).run(2, QUEUE)
    assert node.pacer.take_delay().in_sockets == 0


def test_single_batch_request_time_excludes_batching_producers():
    lone, paused = producer("librdkafka", batches=1, cost=STEP / 4), producer(batches=1)
    node = Node(lone, paused, producer("franz-go")).run(2, 0)
    assert node.pacer.take_delay().lone_batch_seconds == pytest.approx(0.5, abs=0.03)


class FloodedNode:
    """Each request takes 8 ms, and two connections send five at a time."""

    def __init__(self, transactional_id=None, version="4.3.2"):
        flow = FlowControl(float)
        self.responses = []
        self.clients = [Harness({ApiKey.PRODUCE: self._produce}, ConnectionLimits(), flow=flow) for _ in range(2)]
        for client in self.clients:
            client.connection.state.software_name = JAVA
            client.connection.state.software_version = version
        topics = [TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=b"")])]
        request = ProduceRequest(transactional_id=transactional_id, acks=1, topic_data=topics)
        self._request = b"".join(frame_request(1, "shop", request, 9))

    def _produce(self, context, request):
        for client in self.clients:
            client.now += 0.008
        self.responses.append(ProduceResponse())
        return self.responses[-1]

    async def throttle_times(self):
        for _, client in itertools.product(range(20), self.clients):
            expected = len(self.responses) + 5
            client.receive(self._request * 5)
            while len(self.responses) < expected:
                await asyncio.sleep(0)
        return [response.throttle_time_ms for response in self.responses]


async def test_pacing_sets_throttle_time_without_muting_the_connection():
    node = FloodedNode()
    times = await node.throttle_times()
    assert not any(times[:30])
    assert 0 < max(times) <= LONGEST_ROUND * 1000
    assert all(client.transport.reading for client in node.clients)


@pytest.mark.parametrize("version", ["4.4.0", "4.10.1", "5.0.0-SNAPSHOT", "unknown"])
async def test_java_client_that_may_log_each_throttle_is_not_paced(version):
    assert not any(await FloodedNode(version=version).throttle_times())


async def test_transactional_producer_is_not_paced():
    assert not any(await FloodedNode("booker").throttle_times())


async def test_forwarding_broker_gets_the_pacing_round_as_negative_throttle_time():
    node = FloodedNode()
    for client in node.clients:
        client.connection.state.relay_resolver = client.connection.state.of_request
    times = await node.throttle_times()
    assert min(times) < 0 == max(times)
