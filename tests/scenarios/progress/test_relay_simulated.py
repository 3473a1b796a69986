"""Clients of a broker without replicas are answered while its links fail, and leave nothing behind on any broker."""

import asyncio
import gc

import pytest

from sprawl.base.wire.client import KafkaClient
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl.broker.any_node.relay import NodeRelays
from sprawl.broker.pending.read_scheduler import ReadScheduler
from sprawl_protocol.errors import ErrorCode
from tests.scenarios.one_address import SessionConsumer, ThroughOneAddress, offsets_in
from tests.scenarios.progress.traffic import check_progress
from tools.simulate.cluster import SimulatedCluster
from tools.simulated_runtime.fabric import Bottleneck

SETTINGS = {"sprawl.routing": "any", "sprawl.memory.bytes": "1048576", "fetch.max.bytes": "2097152"}
CLIENTS = 12
PRODUCERS = 6


@pytest.fixture
def controls(monkeypatch):
    """Collects the flow controls that brokers create. The garbage collector is off, because it would hide leaks."""
    created = []
    for kind in (NodeRelays, ResponseMemory, RequestMemory, ReadScheduler):

        def create(control, *arguments, initialize=kind.__init__):
            initialize(control, *arguments)
            created.append(control)

        monkeypatch.setattr(kind, "__init__", create)

    gc.disable()
    yield created
    gc.enable()


class RelayedClients:
    def __init__(self, traffic, through):
        self.served = set()
        self._traffic = traffic
        self._through = through
        self._sessions = {}
        self._positions = [{0: 0, 1: 0} for _ in range(CLIENTS)]

    async def request(self, client):
        session = self._sessions.pop(client, None)
        if session is None:
            session = SessionConsumer(await self._through.connect(), has_session=client % 4 < 2)

        try:
            rows = await (self._produce(session.client) if client < PRODUCERS else self._fetch(client, session))
        except asyncio.CancelledError:
            session.client.abort()
            raise

        self._sessions[client] = session
        self._traffic.reached.update(ErrorCode(row.error_code).name for row in rows)
        if client < PRODUCERS and not any(row.error_code for row in rows):
            self.served.add(client)

    def disconnect(self):
        for session in self._sessions.values():
            session.client.abort()

    async def _produce(self, connection):
        rng = self._traffic.rng
        pipeline = [
            self._through.send(connection, *rng.choice([[0], [1], [0, 1]]), size=rng.choice([100, 20_000, 300_000]))
            for _ in range(rng.randint(1, 3))
        ]
        return [
            row for response in await asyncio.gather(*pipeline) for row in response.responses[0].partition_responses
        ]

    async def _fetch(self, client, session):
        rng = self._traffic.rng
        positions = self._positions[client]
        if rng.random() < 0.1:
            positions[rng.randrange(2)] = 0

        rows = await session.fetch(positions, max_wait_ms=rng.choice([0, 500]), min_bytes=rng.choice([1, 500_000]))
        for partition, offsets in offsets_in(rows).items():
            positions[partition] = offsets[-1] + 1
            self.served.add(client)
        return rows.values()


async def disturb_links(traffic):
    """Saturates and resets the links to the leaders, and then cuts one until it is healed."""
    world = traffic.world
    leaders = ["n1", "n2"]
    for leader in leaders:
        world.links.between("n3", leader).bottleneck = Bottleneck(5e6)

    for _ in range(3):
        await asyncio.sleep(traffic.rng.random())
        world.network.reset_connections("n3", traffic.rng.choice(leaders))

    await asyncio.sleep(0.5)
    world.links.block("n3", traffic.rng.choice(leaders), udp=False)


@pytest.mark.long
def test_relayed_requests_are_answered_during_faults_and_succeed_afterwards(controls, monkeypatch):
    monkeypatch.setattr("sprawl.base.wire.client.WRITE_HIGH_WATER", 16 * 1024)
    until_writable = KafkaClient.until_writable

    async def story(traffic):
        def count_saturation(client):
            traffic.reached["saturated relay"] += 1
            return until_writable(client)

        monkeypatch.setattr(KafkaClient, "until_writable", count_saturation)
        controls.clear()
        gc.collect()

        through = ThroughOneAddress(traffic.world, SimulatedCluster(traffic.world, 3, SETTINGS))
        await through.start()
        clients = RelayedClients(traffic, through)

        await asyncio.gather(
            traffic.run(clients.request, clients=CLIENTS, seconds=5, gap=2, bound=8), disturb_links(traffic)
        )

        traffic.world.links.heal()
        await asyncio.sleep(10)
        clients.served.clear()
        await traffic.run(clients.request, clients=CLIENTS, seconds=3, gap=1, bound=3)
        assert clients.served >= set(range(0, CLIENTS, 2))

        clients.disconnect()
        await asyncio.sleep(3)
        for control in controls:
            if isinstance(control, RequestMemory):
                assert control.taken < 1000, "only the long polls of other brokers remain"
            else:
                assert control.is_idle, vars(control)

    reaches = ["saturated relay", "REQUEST_TIMED_OUT", "LEADER_NOT_AVAILABLE", "NOT_LEADER_OR_FOLLOWER", "cancellation"]
    check_progress(story, seeds=2, reaches=reaches)
