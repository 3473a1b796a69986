"""Long requests over HTTP on two brokers: they stay within their user's share, and end with their client."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable

import pytest

from sprawl.base.reporting.http import MAX_ANSWERS
from sprawl.broker.quotas.long_requests import LongRequestBudget, WorkKind
from tests.scenarios.deleted_topics import PLAIN
from tests.scenarios.erasure import COMPACTED, produce
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate import cluster
from tools.simulate.clients import TOPIC
from tools.simulate.http_api import HTTP_SETTINGS, SimulatedHttpExchange, send_request, serving_http
from tools.simulate.planting import Mutant, planted

SEARCH = f"/v1/topics/{TOPIC}/stored-key?keys=YQ==&seconds=3600"
RECORDS = f"/v1/topics/{TOPIC}/records"
LONG_POLL = f"/v1/topics/{TOPIC}/partitions/0/records?offset=1&wait_ms=30000"


class Scene:
    """Clients connect to `entry`, and the other broker leads the topic. Each client host is a user of its own."""

    def __init__(self, world: TieredWorld, monkeypatch: pytest.MonkeyPatch) -> None:
        self._world = world
        self._monkeypatch = monkeypatch
        self._hosts = {name: world.world.node(name) for name in ("alice", "bob")}

    async def start(self) -> None:
        await self._world.start(1, PLAIN | COMPACTED)
        await produce(self._world, b"a", b"value")
        await asyncio.sleep(5)
        leader_id = next(iter(self._world.replicas()))
        self.leader = self._world.cluster.members[leader_id]
        self.entry = self._world.cluster.members[3 - leader_id]
        assert await self.status("bob", "/v1/topics") == 200

    def budget(self, member: cluster.SimulatedMember) -> LongRequestBudget:
        return member.node.services.long_requests

    def leader_connections(self) -> int:
        return sum(self.leader.node.services.listeners.connections().values())

    def slow_down_searches(self) -> None:
        async def search_disk(*_: object) -> None:
            await asyncio.sleep(10_000)

        self._monkeypatch.setattr("sprawl.features.erasure.places.search_disk", search_disk)

    async def send(self, user: str, target: str, body: object = None) -> SimulatedHttpExchange:
        host = self._hosts[user]
        return await host.run(send_request(host.runtime, self.entry.name, target, body))

    async def response(self, user: str, exchange: SimulatedHttpExchange) -> tuple[int, str]:
        return await self._hosts[user].run(exchange.response())

    async def status(self, user: str, target: str, body: object = None) -> int:
        return (await self.response(user, await self.send(user, target, body)))[0]

    async def disconnect(self, user: str, exchanges: list[SimulatedHttpExchange]) -> None:
        async def close() -> None:
            for exchange in exchanges:
                exchange.transport.close()

        await self._hosts[user].run(close())
        await asyncio.sleep(1)


Story = Callable[[Scene], Awaitable[None]]


def play(story: Story, monkeypatch: pytest.MonkeyPatch) -> None:
    async def whole(world: TieredWorld) -> None:
        scene = Scene(world, monkeypatch)
        await scene.start()
        await story(scene)

    with serving_http():
        run_tiered_cluster(1, whole, nodes=2, settings=HTTP_SETTINGS)


async def searches_stay_within_their_share_and_end_with_their_client(scene: Scene) -> None:
    scene.slow_down_searches()
    searches = [await scene.send("alice", SEARCH) for _ in range(2 * MAX_ANSWERS)]
    await asyncio.sleep(1)
    assert await scene.status("bob", "/subjects") == 200, "the registry has no HTTP slot"
    assert await scene.status("bob", RECORDS, {"records": [{"key": "b", "value": "v"}]}) == 200
    assert await scene.status("bob", f"/v1/topics/{TOPIC}/keys/a") == 200
    assert not any(search.received for search in searches), "a search was rejected"
    _, table_search = await scene.response("bob", await scene.send("bob", f"{SEARCH[:-4]}5&only_table=true"))
    assert json.loads(table_search)["unsearched"] == [], "one user has all slots"
    await scene.disconnect("alice", searches)
    assert scene.budget(scene.entry).open_requests == 0, "the disconnect was missed"
    assert scene.budget(scene.leader).open_requests == 0, "the other broker keeps searching"


async def a_search_ends_at_its_deadline_and_shows_in_metrics(scene: Scene) -> None:
    scene.slow_down_searches()
    status, body = await scene.response("alice", await scene.send("alice", f"{SEARCH[:-4]}2"))
    assert (status, "disk not searched: the search timed out" in body) == (200, True)
    assert scene.budget(scene.leader).open_requests == 0
    await scene.send("alice", SEARCH)
    await asyncio.sleep(1)
    assert "sprawl_long_requests_open 1\n" in (await scene.response("bob", await scene.send("bob", "/metrics")))[1]
    assert scene.budget(scene.leader).slots[WorkKind.ERASURE].running == 1


async def forwarded_long_polls_delay_no_producer(scene: Scene) -> None:
    abandoned = [await scene.send("alice", LONG_POLL) for _ in range(40)]
    await asyncio.sleep(1)
    connections = scene.leader_connections()
    await scene.disconnect("alice", abandoned)
    assert scene.leader_connections() == connections - 40, "the leader keeps the long polls"
    polls = [await scene.send("alice", LONG_POLL) for _ in range(40)]
    await asyncio.sleep(1)
    async with asyncio.timeout(1):
        assert await scene.status("bob", RECORDS, {"records": [{"key": "b", "value": "news"}]}) == 200
        for poll in polls:
            assert "news" in (await scene.response("alice", poll))[1]


async def one_user_runs_a_thousand_queue_workers(scene: Scene) -> None:
    receive = "/v1/groups/workers/receive", {"topics": [TOPIC], "wait_ms": 30_000}
    assert await scene.status("alice", receive[0], {"topics": [TOPIC]}) == 200
    workers = [await scene.send("alice", *receive) for _ in range(1000)]
    await asyncio.sleep(1)
    assert scene.budget(scene.entry).open_requests == 1000
    assert await scene.status("alice", f"/v1/topics/{TOPIC}/keys/a") == 200
    assert await scene.status("bob", RECORDS, {"records": [{"key": "b", "value": "job"}]}) == 200
    await asyncio.sleep(1)
    assert [b'"job"' in worker.received for worker in workers if worker.received] == [True]
    await scene.disconnect("alice", workers)
    assert scene.budget(scene.entry).open_requests == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "story",
    [
        searches_stay_within_their_share_and_end_with_their_client,
        a_search_ends_at_its_deadline_and_shows_in_metrics,
        forwarded_long_polls_delay_no_producer,
        one_user_runs_a_thousand_queue_workers,
    ],
)
def test_long_requests(story: Story, monkeypatch: pytest.MonkeyPatch) -> None:
    play(story, monkeypatch)


@pytest.mark.long
@pytest.mark.parametrize(
    ("where", "old", "new", "symptom"),
    [
        (
            "broker.quotas.fair_slots:FairSlots.grant",
            "self._held[user] < self.per_user",
            "True",
            "one user has all slots",
        ),
        ("base.reporting.http_connections:_Connection._on_admitted", "ADMITTED", "ORDINARY", "no HTTP slot"),
        ("base.reporting.http_connections:_Connection.eof_received", "return False", "return True", "was missed"),
        ("base.wire.peers:PeerConnections.drop_channel", "self._channels.pop(key).abort()", "pass", "keeps searching"),
    ],
)
def test_planted_bugs_are_caught(where: str, old: str, new: str, symptom: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with planted(Mutant(where, f"sprawl.{where}", old, new)), pytest.raises(AssertionError, match=symptom):
        play(searches_stay_within_their_share_and_end_with_their_client, monkeypatch)


@pytest.mark.long
def test_planted_long_poll_on_a_shared_connection_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    bug = Mutant("shared lane", "sprawl.operations.http.asking:ClusterClient.ask_node", "> _LONG_POLL_MS", "< 0")
    with planted(bug), pytest.raises(AssertionError, match="keeps the long polls"):
        play(forwarded_long_polls_delay_no_producer, monkeypatch)
