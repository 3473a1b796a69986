"""Inspects the brokers of a simulated cluster, and waits for their state."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from sprawl.base.contract.nodes import StopAnswer, StopVerdict
from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.gossip.link_stalls import WINDOW_SECONDS
from sprawl.cluster.gossip.probation import FIRST_PROBATION
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.node.wiring.stops_feature import StopsFeature
from sprawl_protocol import messages
from tests.broker.handlers.access_world import codes, filled
from tools.simulate.clients import TOPIC, ProducerHistory, SimulatedProducer
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of
from tools.simulate.group_link import GroupLink
from tools.simulate.invariants import Invariants
from tools.simulated_runtime import Simulation

Question = Callable[[StopsFeature], Awaitable[StopAnswer]]


async def until_whole(world: Simulation, cluster: SimulatedCluster, seen: list[ProducerHistory]) -> None:
    """Every node and replica is back, and every producer has been answered since all trouble ended, which is now."""
    clock, invariants = world.driver.runtime.clock, Invariants(cluster)
    now = clock.monotonic()
    while any(known.last_ack <= now for known in seen):
        assert clock.monotonic() < now + 60, "nothing acknowledged once all was well"
        await asyncio.sleep(0.1)
    deadline = now + 60
    while reason := invariants.unhealthy_reason():
        if demoted_brokers(invariants.newest_image()):  # repeated splits make a host unstable
            deadline = min(clock.monotonic(), now + WINDOW_SECONDS + 2 * FIRST_PROBATION) + 60
        assert clock.monotonic() < deadline, reason
        await asyncio.sleep(0.1)


async def controller(cluster: SimulatedCluster) -> SimulatedMember:
    while True:
        for member in cluster.members.values():
            if leads(member):
                return member
        await asyncio.sleep(0.1)


def leads(member: SimulatedMember) -> bool:
    return member.node is not None and member.node.services is not None and member.node.services.quorum.leading


def preferred_leaders_lead(cluster: SimulatedCluster) -> bool:
    topics = [services_of(member).quorum.image.topics.get(TOPIC) for member in cluster.members.values()]
    return all(topic and all(each.leader == each.replicas[0] for each in topic.partitions) for topic in topics)


async def all_go_on(producers: list[SimulatedProducer]) -> None:
    """Returns once each producer has ten more records acknowledged."""
    goals = [producer.next_value + 10 for producer in producers]
    while any(producer.next_value < goal for producer, goal in zip(producers, goals, strict=True)):
        await asyncio.sleep(0.05)


def quorum_of(member: SimulatedMember) -> MetadataQuorum:
    return services_of(member).quorum


def is_ready(member: SimulatedMember) -> bool:
    return member.up and member.node is not None and member.node.ready


async def commit(links, group, offset):
    topic = {"name": TOPIC, "partitions": [{"committed_offset": offset}]}
    request = filled(messages.OffsetCommitRequest, {"group_id": group, "topics": [topic]})
    link = GroupLink(links, group)
    while (response := await link.ask(request, messages.OffsetCommitResponse, 8)) is None or codes(response) != {0}:
        link.forget()
        await asyncio.sleep(0.1)


async def query_stops(member: SimulatedMember, question: Question) -> StopAnswer:
    async def inside() -> StopAnswer:
        while member.node is None or not member.node.ready:
            await asyncio.sleep(0.01)
        assert member.node.services is not None
        return await question(member.node.services.stops)

    return await member.machine.run(inside())


async def until(member: SimulatedMember, question: Question, verdict: StopVerdict = StopVerdict.YES) -> None:
    while (await query_stops(member, question)).verdict is not verdict:
        await asyncio.sleep(0.1)
