"""Discovery, failure detection and authentication in gossip, with real packets and listeners on a simulated network."""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections import Counter
from collections.abc import Coroutine
from dataclasses import replace
from typing import Any

import pytest

from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import LoginDelays
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.dispatch import Dispatcher, Handler
from sprawl.base.wire.listener import KafkaListener
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl.broker.handlers.api_versions import ApiVersionsHandlers
from sprawl.broker.handlers.login import LoginHandlers
from sprawl.broker.handlers.node_logins import NodeLogins
from sprawl.cluster.gossip.digest import Digest
from sprawl.cluster.gossip.gossip import Gossip
from sprawl.cluster.gossip.lifeguard import SwimSettings
from sprawl.cluster.gossip.members import GossipMember, MemberChange, MemberEvent, State
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import ApiKey
from tools.harness.waiting import eventually
from tools.simulated_runtime import SimulatedNode, Simulation

PORT = 9092
SECRET = bytes(range(32))
OTHER_SECRET = bytes(32)
CLUSTER = "MkU3OEVBNTcwNTJENDM2Qk"
SETTINGS = SwimSettings(probe_interval=0.5, probe_timeout=0.2)


class Party:
    """A node that does nothing but gossip."""

    def __init__(self, world: Simulation, node_id: int, name: str = "") -> None:
        self.node_id = node_id
        self.name = name or f"n{node_id}"
        self.machine: SimulatedNode = world.node(self.name)
        self.events: list[MemberEvent] = []
        self.gossip: Gossip

    async def start(self, *seeds: str, secret: bytes = SECRET, directory: str = "", cluster: str = CLUSTER) -> None:
        await self.machine.run(self._start([(seed, PORT) for seed in seeds], secret, directory, cluster))

    async def _start(self, seeds: list[tuple[str, int]], secret: bytes, directory: str, cluster: str) -> None:
        runtime = self.machine.runtime
        me = GossipMember(self.node_id, directory or f"directory-{self.node_id}", self.name, PORT, self.name, PORT)
        self.gossip = Gossip(
            runtime, me, cluster, ClusterSecrets(secret), "0.0.0.0", PORT, SETTINGS, on_event=self.events.append
        )
        self.gossip.set_seeds(seeds)
        identity = PeerIdentity(me.node_id, me.directory_id, cluster)
        nodes = NodeLogins(identity, ClusterSecrets(secret), runtime, "PLAINTEXT", push_pull=self.gossip.accept)
        routes: dict[ApiKey, Handler] = {
            **LoginHandlers([nodes], runtime.clock, LoginDelays(0.1)).routes(),
            **ApiVersionsHandlers(lambda _: routes, lambda: MetadataImage(cluster), me.node_id).routes(),
        }
        listener = KafkaListener(
            "PLAINTEXT",
            "0.0.0.0",
            PORT,
            network=runtime.network,
            clock=runtime.clock,
            dispatcher=Dispatcher(routes),
            limits=ConnectionLimits(),
            memory=RequestMemory(1 << 24),
            response_memory=ResponseMemory(1 << 24),
            ids=itertools.count(1),
        )
        await listener.open()
        listener.serve()
        await self.gossip.start()

    async def again(self, *seeds: str, **others: Any) -> None:
        """Kills the process and starts it again."""
        self.machine.kill()
        self.machine.boot()
        await self.start(*seeds, **others)

    def state(self, node_id: int) -> State | None:
        known = self.gossip.known(node_id)
        return None if known is None else known[1]

    def saw(self, what: MemberChange) -> list[int]:
        return [event.member.node_id for event in self.events if event.what is what]


def play(world: Simulation, story: Coroutine[Any, Any, None], limit: float = 300) -> None:
    world.run(story, limit=limit)


@pytest.fixture
def world() -> Any:
    with Simulation(11, strict=False) as simulation:
        yield simulation


def test_nodes_that_know_one_seed_find_each_other_and_their_load(world: Simulation) -> None:
    parties = [Party(world, node_id) for node_id in range(1, 6)]

    async def story() -> None:
        for party in parties:
            await party.start("n1")
            load = Digest(cpu=party.node_id / 10)
            party.machine.loop.call_soon(party.gossip.set_digest, load)
        await eventually(lambda: all(len(each.gossip.members()) == 5 for each in parties), 5)
        for party in parties:
            assert [party.state(other.node_id) for other in parties if other is not party] == [State.ALIVE] * 4
        await eventually(lambda: all(len(each.gossip.digests()) == 5 for each in parties), 40)
        assert parties[4].gossip.digests()[2] == Digest(cpu=0.2)

    play(world, story())


def test_a_node_that_starts_before_its_seed_finds_it_later(world: Simulation) -> None:
    early, late = Party(world, 1), Party(world, 2)

    async def story() -> None:
        await early.start("n2")
        await asyncio.sleep(20)
        await late.start()
        await eventually(lambda: early.state(2) is late.state(1) is State.ALIVE, 5)

    play(world, story())


def test_killed_node_is_marked_dead_and_rejoins_after_a_restart(world: Simulation) -> None:
    parties = [Party(world, node_id) for node_id in (1, 2, 3)]
    one, two, three = parties

    async def story() -> None:
        for party in parties:
            await party.start("n1")
        await eventually(lambda: all(len(each.gossip.members()) == 3 for each in parties), 5)
        three.machine.kill()
        await eventually(lambda: one.state(3) is not State.ALIVE, 2)
        await eventually(lambda: one.state(3) is two.state(3) is State.DEAD, 10)
        assert one.saw(MemberChange.SUSPECTED) == two.saw(MemberChange.SUSPECTED) == [3]
        three.machine.boot()
        await three.start("n1")
        await eventually(lambda: one.state(3) is two.state(3) is State.ALIVE, 5)

    play(world, story())


def test_node_that_leaves_gracefully_is_never_suspected(world: Simulation) -> None:
    parties = [Party(world, node_id) for node_id in (1, 2, 3)]
    one, two, three = parties

    async def story() -> None:
        for party in parties:
            await party.start("n1")
        await eventually(lambda: all(len(each.gossip.members()) == 3 for each in parties), 5)
        began = world.now
        await three.machine.run(three.gossip.stop())
        assert world.now - began < 1
        await eventually(lambda: one.state(3) is two.state(3) is State.LEFT, 1)
        assert one.saw(MemberChange.SUSPECTED) == []

    play(world, story())


def test_blocked_udp_port_is_logged_and_suspects_no_node(world: Simulation, caplog: pytest.LogCaptureFixture) -> None:
    parties = [Party(world, node_id) for node_id in (1, 2, 3)]

    async def story() -> None:
        for party in parties:
            await party.start("n1")
        await eventually(lambda: all(len(each.gossip.members()) == 3 for each in parties), 5)
        world.links.isolate("n3", tcp=False)
        await asyncio.sleep(60)
        assert [one.saw(MemberChange.SUSPECTED) for one in parties] == [[], [], []]
        assert any(
            "broker 3 responds over TCP but not over UDP: open UDP port 9092" in record.message
            for record in caplog.records
        )

    play(world, story())


def test_brief_udp_outage_is_not_reported_as_a_blocked_port(
    world: Simulation, caplog: pytest.LogCaptureFixture
) -> None:
    parties = [Party(world, node_id) for node_id in (1, 2, 3)]

    async def story() -> None:
        for party in parties:
            await party.start("n1")
        await eventually(lambda: all(len(each.gossip.members()) == 3 for each in parties), 5)
        for _ in range(5):
            world.links.isolate("n3", tcp=False)
            await asyncio.sleep(1)
            world.links.heal()
            await asyncio.sleep(10)
        assert not [record.message for record in caplog.records if "over UDP" in record.message]

    play(world, story())


def test_secret_mismatch_is_logged_once_on_both_sides(world: Simulation, caplog: pytest.LogCaptureFixture) -> None:
    one, two = Party(world, 1), Party(world, 2)

    async def story() -> None:
        await one.start()
        await two.start("n1")
        await eventually(lambda: one.state(2) is two.state(1) is State.ALIVE, 5)
        caplog.clear()
        one.events.clear()
        await two.again("n1", secret=OTHER_SECRET)
        await asyncio.sleep(20)
        assert one.saw(MemberChange.JOINED) == one.saw(MemberChange.CHANGED) == []
        assert one.state(2) is State.DEAD
        assert two.gossip.members()[1:] == [], "it has learned nothing"
        assert two.gossip.refused.total() > 3, "one has sent packets to the node that it knew"

    play(world, story())
    said = Counter(record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING)
    same = "have different cluster secrets: copy cluster.secret from one to the other"
    assert said == {
        f"gossip: push-pull from 10.0.0.3 rejected: broker 2 and broker 1 {same} (1 times)": 1,
        f"gossip: seed n1:9092: cannot join the cluster: broker 1 and broker 2 {same} (1 times)": 1,
        f"gossip: broker 2 (n2:9092): push-pull rejected: broker 2 and broker 1 {same} (1 times)": 1,
        f"gossip: push-pull from 10.0.0.2 rejected: broker 1 and broker 2 {same} (1 times)": 1,
    }


def test_node_of_another_cluster_cannot_join_with_the_same_secret(
    world: Simulation, caplog: pytest.LogCaptureFixture
) -> None:
    one, two = Party(world, 1), Party(world, 2)

    async def story() -> None:
        await one.start()
        await two.start("n1", cluster="another")
        await asyncio.sleep(5)
        assert len(one.gossip.members()) == len(two.gossip.members()) == 1

    play(world, story())
    assert "belongs to cluster" in caplog.text


def test_duplicate_node_id_is_logged(world: Simulation, caplog: pytest.LogCaptureFixture) -> None:
    one, two, double = Party(world, 1), Party(world, 2), Party(world, 2, "double")

    async def story() -> None:
        await one.start()
        await two.start("n1")
        await eventually(lambda: one.state(2) is State.ALIVE, 5)
        await double.start("n1", directory="another disk")
        await asyncio.sleep(5)
        known = one.gossip.known(2)
        assert known is not None
        assert known[0].directory_id == "directory-2"

    play(world, story())
    assert "two brokers have node.id 2" in caplog.text


def test_random_datagrams_are_dropped_without_affecting_membership(
    world: Simulation, caplog: pytest.LogCaptureFixture
) -> None:
    one, two = Party(world, 1), Party(world, 2)

    async def story() -> None:
        await one.start()
        await two.start("n1")
        await eventually(lambda: one.state(2) is State.ALIVE, 5)
        endpoint = await world.driver.runtime.network.datagram("0.0.0.0", 0)
        rng = world.driver.runtime.rng
        for size in range(1, 300):
            await endpoint.send(rng.randbytes(size), "n1", PORT)
        await asyncio.sleep(5)
        assert one.gossip.refused.total() == 299
        assert one.state(2) is State.ALIVE

    play(world, story())
    assert sum("packet(s)" in record.getMessage() for record in caplog.records) <= 3


def test_oversized_member_metadata_is_rejected_at_startup(world: Simulation) -> None:
    async def story() -> None:
        me = replace(GossipMember(1, "d", "h", PORT, "h", PORT), rack="r" * 200)
        with pytest.raises(ValueError, match="rack"):
            Gossip(world.driver.runtime, me, CLUSTER, ClusterSecrets(SECRET), "0.0.0.0", PORT)

    play(world, story())
