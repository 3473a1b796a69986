"""Produce and Fetch through node 3, which has no replica: node 1 leads partition 0, and node 2 partition 1."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from sprawl.base.wire.client import KafkaClient
from sprawl.broker.any_node.relay import NodeRelays
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterClientQuotasRequest,
    FetchRequest,
    ForgottenTopic,
    IncrementalAlterConfigsRequest,
    ProduceResponse,
)
from tests.broker.handlers.access_world import filled
from tests.scenarios.one_address import MUCH, SessionConsumer, ThroughOneAddress, offsets_in
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedCluster, services_of
from tools.simulate.planting import Mutant, planted


def run_story(story: Callable[[ThroughOneAddress], Coroutine[None, None, None]], first: tuple[int, ...] = (1,)) -> None:
    """`first`: the replicas of partition 0."""

    async def scenario(cluster: SimulatedCluster) -> None:
        through = ThroughOneAddress(cluster.world, cluster)
        await through.start(first)
        await story(through)

    run_cluster(scenario, 3, {"sprawl.routing": "any"}, seed=5, limit=120, start=False)


@pytest.fixture
def relayed(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """The requests that nodes have passed on."""
    requests: list[Any] = []
    ask = NodeRelays.ask

    def tracking(relays: NodeRelays, node: int, context: Any, request: Any, *rest: Any) -> None:
        requests.append(request)
        ask(relays, node, context, request, *rest)

    monkeypatch.setattr(NodeRelays, "ask", tracking)
    return requests


@pytest.mark.parametrize("has_session", [True, False])
def test_a_consumer_gets_each_record_once_and_at_once(has_session: bool) -> None:
    async def story(through: ThroughOneAddress) -> None:
        consumer, positions = SessionConsumer(await through.connect(), has_session=has_session), {0: 0, 1: 0}
        for partition in (0, 1, 1, 0, 0):
            fetching = asyncio.create_task(consumer.fetch(positions))
            await asyncio.sleep(0.33)
            await through.produce(partition)
            rows = await asyncio.wait_for(fetching, 0.02)
            assert offsets_in(rows) == {partition: [positions[partition]]}
            positions[partition] += 1
            assert all(row.high_watermark == positions[at] for at, row in rows.items())
            assert has_session or len(rows) == 2

    run_story(story)


def test_a_record_costs_one_request_that_names_only_its_partition(relayed: list[Any]) -> None:
    async def story(through: ThroughOneAddress) -> None:
        consumer = SessionConsumer(await through.connect())
        await consumer.fetch({0: 0, 1: 0}, max_wait_ms=100)
        relayed.clear()
        for offset in range(5):
            await through.produce(0)
            assert offsets_in(await consumer.fetch({0: offset} if offset else {})) == {0: [offset]}
        fetches = [request for request in relayed if isinstance(request, FetchRequest)]
        named = [[(at.partition, at.fetch_offset) for at in request.topics[0].partitions] for request in fetches]
        assert named == [[(0, offset)] for offset in range(1, 5)]

    run_story(story)


@pytest.mark.parametrize(("policy", "is_relayed"), [("delete", False), ("compact", True), ("compact,delete", True)])
def test_follower_serves_its_own_copy_unless_the_topic_is_compacted(relayed, policy, is_relayed):
    """Otherwise a consumer could get a value here, and then reach a replica whose tombstone for it has expired."""

    async def story(through: ThroughOneAddress) -> None:
        client = await through.connect()
        change = {"name": "cleanup.policy", "config_operation": 0, "value": policy}
        resource = {"resource_type": 2, "resource_name": TOPIC, "configs": [change]}
        request = filled(IncrementalAlterConfigsRequest, {"resources": [resource]})
        assert not (await client.request(request)).responses[0].error_code
        await through.send(client, 0, key=b"key")
        follower = services_of(through.cluster.members[3]).records.partitions.find(TOPIC, 0)
        await eventually(lambda: follower.high_watermark == 1)

        relayed.clear()
        assert offsets_in(await SessionConsumer(client).fetch({0: 0})) == {0: [0]}
        topics = [topic for request in relayed if isinstance(request, FetchRequest) for topic in request.topics]
        assert any(at.fetch_offset == 0 for topic in topics for at in topic.partitions) == is_relayed

    run_story(story, first=(1, 3))


def test_follower_that_serves_a_compacted_topic_is_noticed(relayed):
    where = "sprawl.broker.any_node.fetch:AnyNodeFetch._follower_has"
    bug = Mutant("followers serve compacted topics", where, "partition.log.config.compacts", "False")
    with planted(bug), pytest.raises(AssertionError, match="False == True"):
        test_follower_serves_its_own_copy_unless_the_topic_is_compacted(relayed, "compact", True)


def test_a_consumer_may_seek_and_pause_while_its_leaders_wait() -> None:
    async def story(through: ThroughOneAddress) -> None:
        await through.produce(0, 1)
        consumer = SessionConsumer(await through.connect())
        assert not offsets_in(await consumer.fetch({0: 1, 1: 1}, max_wait_ms=50))
        assert offsets_in(await asyncio.wait_for(consumer.fetch({0: 0}), 0.15)) == {0: [0]}
        paused = [ForgottenTopic(topic=TOPIC, partitions=[1])]
        await through.produce(1)
        assert await consumer.fetch({0: 1}, max_wait_ms=50, forgotten_topics_data=paused) == {}
        assert offsets_in(await consumer.fetch({1: 1})) == {1: [1]}
        assert (await consumer.fetch({0: 9, 1: 2}))[0].error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    run_story(story)


def test_a_fetch_that_does_not_wait_has_all_that_was_acknowledged() -> None:
    async def story(through: ThroughOneAddress) -> None:
        consumer = SessionConsumer(await through.connect(), has_session=False)
        for offset in range(3):
            await through.produce(0, 1)
            rows = await consumer.fetch({0: offset, 1: offset}, max_wait_ms=0)
            assert offsets_in(rows) == {0: [offset], 1: [offset]}

    run_story(story)


@pytest.mark.parametrize("limit", [{"max_bytes": 1}, {"maximum": 1}])
def test_the_answers_of_all_leaders_together_keep_the_limits_and_take_turns(limit: dict[str, int]) -> None:
    """A consumer with a quota would never get an answer that is larger."""

    async def story(through: ThroughOneAddress) -> None:
        for _ in range(3):
            await through.produce(0, 1)
        consumer, positions = SessionConsumer(await through.connect()), {0: 0, 1: 0}
        for _ in range(4):
            ((partition, offsets),) = offsets_in(await consumer.fetch(positions, **limit)).items()
            assert offsets == [positions[partition]]
            positions[partition] += 1
        assert positions == {0: 2, 1: 2}

    run_story(story)


def test_records_gather_until_min_bytes_unless_a_leader_has_more() -> None:
    async def story(through: ThroughOneAddress) -> None:
        consumer = SessionConsumer(await through.connect())
        fetching = asyncio.create_task(consumer.fetch({0: 0, 1: 0}, min_bytes=2500))
        for _ in range(3):
            await asyncio.sleep(0.3)
            assert not fetching.done()
            await through.produce(0, size=1000)
        assert offsets_in(await asyncio.wait_for(fetching, 0.2)) == {0: [0, 1, 2]}
        backlog = consumer.fetch({0: 0}, maximum=1, min_bytes=MUCH)
        assert offsets_in(await asyncio.wait_for(backlog, 0.1)) == {0: [0]}

    run_story(story)


def test_sessions_at_leaders_end_while_their_consumer_is_away() -> None:
    async def story(through: ThroughOneAddress) -> None:
        consumer = SessionConsumer(await through.connect())
        await consumer.fetch({0: 0, 1: 0}, max_wait_ms=100)
        assert (through.sessions_at(1), through.sessions_at(2)) == (1, 1)
        await through.produce(1)
        await asyncio.sleep(3)
        assert (through.sessions_at(1), through.sessions_at(2)) == (0, 0)
        assert offsets_in(await consumer.fetch({})) == {1: [0]}

    run_story(story)


def test_sessions_at_leaders_end_with_the_connection_of_a_waiting_consumer() -> None:
    async def story(through: ThroughOneAddress) -> None:
        consumer = SessionConsumer(await through.connect(), has_session=False)
        fetching = asyncio.create_task(consumer.fetch({0: 0}))
        await asyncio.sleep(0.1)
        assert through.sessions_at(1) == 1
        fetching.cancel()
        consumer.client.abort()
        await asyncio.sleep(0.1)
        assert through.sessions_at(1) == 0

    run_story(story)


def test_a_partition_without_a_leader_has_an_error_that_consumers_know() -> None:
    """Java's `poll` fails for good with LEADER_NOT_AVAILABLE."""

    async def story(through: ThroughOneAddress) -> None:
        consumer = SessionConsumer(await through.connect())
        await consumer.fetch({1: 0}, max_wait_ms=100)
        through.cluster.members[2].kill()
        for _ in range(2):
            assert (await consumer.fetch({}))[1].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
            await asyncio.sleep(15)

    run_story(story)


def test_the_own_write_of_a_node_is_not_passed_on(relayed: list[Any]) -> None:
    """It would arrive without the rights of a node, and be refused for good where the topic is an internal one."""

    async def story(through: ThroughOneAddress) -> None:
        member = through.cluster.members[2]

        async def write() -> ProduceResponse:
            return await through.send(await services_of(member).peers.client_of(3, "test"), 0)

        answer = await member.machine.run(write())
        assert answer.responses[0].partition_responses[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert not relayed

    run_story(story)


def test_a_request_that_waits_for_a_follower_holds_up_no_other_client() -> None:
    async def story(through: ThroughOneAddress) -> None:
        slow, quick = await through.connect(), await through.connect()
        through.cluster.members[2].machine.pause()
        waiting = asyncio.create_task(through.send(slow, 0))
        await asyncio.sleep(0.05)
        answer = await asyncio.wait_for(through.send(quick, 0, acks=1), 0.05)
        assert answer.responses[0].partition_responses[0].base_offset == 1
        assert not waiting.done()
        through.cluster.members[2].machine.resume()
        assert (await waiting).responses[0].partition_responses[0].base_offset == 0

    run_story(story, first=(1, 2))


def test_the_requests_of_all_clients_in_one_turn_are_written_together(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(through: ThroughOneAddress) -> None:
        clients = [await through.connect() for _ in range(5)]
        await through.send(clients[0], 0)
        monkeypatch.setattr(
            "tools.simulated_runtime.connections._SHORT_READ_FRACTION", 0.0
        )  # or a request takes two turns
        writes: list[object] = []
        write = KafkaClient.write_frames
        monkeypatch.setattr(KafkaClient, "write_frames", lambda *given: writes.append(write(*given)))
        through.cluster.members[3].machine.pause()
        sending = asyncio.gather(*(through.send(client, 0) for client in clients))
        await asyncio.sleep(0.05)
        through.cluster.members[3].machine.resume()
        assert {answer.responses[0].partition_responses[0].base_offset for answer in await sending} == {1, 2, 3, 4, 5}
        assert len(writes) == 1

    run_story(story)


def test_a_quota_throttles_its_client_alone_and_loses_no_record() -> None:
    async def story(through: ThroughOneAddress) -> None:
        rates = [{"key": key, "value": 1000.0} for key in ("producer_byte_rate", "consumer_byte_rate")]
        entry = {"entity": [{"entity_type": "client-id", "entity_name": "limited"}], "ops": rates}
        await (await through.connect()).request(filled(AlterClientQuotasRequest, {"entries": [entry]}))
        await asyncio.sleep(1)
        producer = await through.connect(client_id="limited")
        assert any([(await through.send(producer, 0, size=6000)).throttle_time_ms for _ in range(4)])
        await asyncio.wait_for(through.produce(0, size=6000), 0.1)
        consumer, offsets, throttled_ms = SessionConsumer(await through.connect(client_id="limited")), [], 0
        while len(offsets) < 5:
            offsets += offsets_in(await consumer.fetch({0: len(offsets)})).get(0, [])
            throttled_ms += consumer.answer.throttle_time_ms
        assert offsets == [0, 1, 2, 3, 4]
        assert throttled_ms

    run_story(story)


@pytest.mark.parametrize("max_wait_ms", [0, 500])
def test_a_batch_beyond_all_limits_arrives_whole_with_the_first_fetch(max_wait_ms: int) -> None:
    async def story(through: ThroughOneAddress) -> None:
        await through.produce(0, size=900_000)
        consumer = SessionConsumer(await through.connect())
        assert offsets_in(await consumer.fetch({0: 0}, maximum=1, max_bytes=1, max_wait_ms=max_wait_ms)) == {0: [0]}

    run_story(story)


def test_min_bytes_may_exceed_the_initial_window() -> None:
    async def story(through: ThroughOneAddress) -> None:
        for _ in range(10):
            await through.produce(0, size=30_000)
        fetching = SessionConsumer(await through.connect()).fetch({0: 0}, min_bytes=250_000)
        assert offsets_in(await asyncio.wait_for(fetching, 0.05)) == {0: list(range(10))}

    run_story(story)
