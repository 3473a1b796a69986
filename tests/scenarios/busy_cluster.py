"""A simulated cluster under load, whose disks the tests slow down."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from statistics import median

import pytest

from sprawl.cluster.controller.demotion import demoted_brokers
from sprawl.cluster.controller.elections import Election, ElectionType
from sprawl.cluster.metadata.image import PartitionImage
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate import clients
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of

SETTINGS = {"leader.imbalance.check.interval.seconds": "5", "sprawl.forecast.enable": "false"}


class PatientProducer(SimulatedProducer):
    """Waits for an answer as long as Java's producer, so that only the old leader can send it elsewhere in time."""

    patiences_ms = (30_000,)


@pytest.fixture(autouse=True)
def patient_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clients, "CLIENT_TIMEOUT", 60.0)


class BusyCluster:
    """A cluster with a producer on each of three partitions."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.members = list(cluster.members.values())
        self.runtime = cluster.world.driver.runtime
        self.links = ClientLinks(self.runtime, [member.name for member in self.members])
        self.seen = [ProducerHistory() for _ in range(3)]

    @property
    def controller(self) -> SimulatedMember:
        leading = [member for member in self.cluster.up if services_of(member).quorum.leading]
        return max(leading, key=lambda member: services_of(member).quorum.epoch)

    @property
    def partitions(self) -> tuple[PartitionImage, ...]:
        return services_of(self.controller).image().topics[TOPIC].partitions

    @property
    def aside(self) -> frozenset[int]:
        return demoted_brokers(services_of(self.controller).image())

    def leader_beside_controller(self) -> SimulatedMember:
        leaders = {partition.leader for partition in self.partitions}
        return self.cluster.members[max(leaders - {self.controller.node_id})]

    def is_whole(self) -> bool:
        return all(len(part.isr) == len(part.replicas) and part.leader == part.replicas[0] for part in self.partitions)

    async def elect_preferred_leaders(self) -> None:
        await eventually(lambda: all(len(part.isr) == len(part.replicas) for part in self.partitions), 20)
        elections = [Election(TOPIC, index, ElectionType.PREFERRED) for index in range(len(self.partitions))]
        await self.controller.machine.run(services_of(self.controller).metadata.controller.elect_leaders(elections))

    async def latency(self, seconds: float = 5.0) -> float:
        """Returns the median latency of the slowest partition, for the records of the next seconds."""
        starts = [len(seen.journal) for seen in self.seen]
        await asyncio.sleep(seconds)
        medians = []
        for seen, start in zip(self.seen, starts, strict=True):
            sent = {entry[3]: entry[1] for entry in seen.journal[start:] if entry[0] == "send"}
            waits = [
                entry[1] - sent[entry[3]] for entry in seen.journal[start:] if entry[0] == "ack" and entry[3] in sent
            ]
            medians.append(median(waits) if waits else float("inf"))
        return max(medians)

    async def events(self, kind: str) -> list[dict]:
        past = await self.controller.machine.run(services_of(self.controller).metadata.events.past(100))
        return [event for event in past if event["kind"] == kind]


def play(
    trouble: Callable[[BusyCluster], Awaitable[None]],
    *,
    seed: int = 1,
    nodes: int = 3,
    min_isr: int = 2,
    producing: bool = True,
    settings: Mapping[str, str] = {},
    machine_of: Callable[[int], str] | None = None,
) -> None:
    """Runs `trouble` in a cluster that is well. Afterwards, all acknowledged records must be there."""

    async def scenario(cluster: SimulatedCluster) -> None:
        busy = BusyCluster(cluster)
        await create(busy.links, partitions=3, replicas=3, min_isr=min_isr)
        names = [member.name for member in busy.members]
        producers = [PatientProducer(busy.runtime, names, index, busy.seen[index], pause=0.2) for index in range(3)]
        running = [asyncio.create_task(producer.run()) for producer in producers if producing]
        await asyncio.sleep(5)
        if settings.get("auto.leader.rebalance.enable") == "false":
            await busy.elect_preferred_leaders()  # some brokers may have been fenced when the topic was created
        await eventually(busy.is_whole, 20)
        await trouble(busy)
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        for index, seen in enumerate(busy.seen if producing else ()):
            check(index, seen, await read_whole(busy.links, index, max(seen.acknowledged.values()) + 1))
        assert not [member.endings for member in busy.members if member.endings]

    run_cluster(
        scenario,
        nodes,
        {**SETTINGS, **settings},
        settings_of=lambda node: {"sprawl.host": machine_of(node)} if machine_of else {},
        seed=seed,
        limit=600,
    )
