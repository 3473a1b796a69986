"""Clusters outlive the loss and the restart of a whole machine or rack, also if they began on one machine."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from tests.simulated_cluster import run_cluster
from tools.simulate.clients import ClientLinks, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.invariants import Invariants
from tools.simulate.machines import MachineLayout, members_by, until_spread

pytestmark = pytest.mark.long

PARTITIONS = 9
THREE_MACHINES = MachineLayout((3, 3, 3), late=True)
THREE_RACKS = MachineLayout((1,) * 9, racks=True)


class Site:
    """A cluster with default timeouts, and an idempotent producer for each partition."""

    def __init__(self, cluster: SimulatedCluster, layout: MachineLayout) -> None:
        self.runtime = cluster.world.driver.runtime
        self.layout = layout
        self.cluster = cluster
        self.invariants = Invariants(self.cluster)
        self.names = [f"n{node_id}" for node_id in range(1, sum(layout.sizes) + 1)]
        self.seen = [ProducerHistory() for _ in range(PARTITIONS)]

    @asynccontextmanager
    async def under_load(self) -> AsyncIterator[None]:
        """Checks at the end that every acknowledged record is there, once."""
        self.cluster.start()
        founders = self.names[: self.layout.founders]
        await create(ClientLinks(self.runtime, founders), partitions=PARTITIONS, replicas=3, min_isr=2)
        self.layout.start_the_rest(self.cluster)
        await self.until_spread()
        async with asyncio.TaskGroup() as group:
            producers = [
                group.create_task(SimulatedProducer(self.runtime, self.names, index, seen, pause=0.5).run())
                for index, seen in enumerate(self.seen)
            ]
            await self.until_all_take_records()
            yield
            for producer in producers:
                producer.cancel()
        links = ClientLinks(self.runtime, self.names)
        for index, seen in enumerate(self.seen):
            check(index, seen, await read_whole(links, index, max(seen.acknowledged.values()) + 1))

    async def until_spread(self) -> None:
        await until_spread(self.cluster, self.invariants)

    async def until_all_take_records(self) -> None:
        """Waits for two acknowledgements, because the first may have been on its way."""
        before = [len(seen.acknowledged) for seen in self.seen]
        while any(len(seen.acknowledged) < count + 2 for seen, count in zip(self.seen, before, strict=True)):
            await asyncio.sleep(0.1)

    def longest_wait(self) -> float:
        """Returns the longest time from the first attempt to send a record until its acknowledgement."""
        waits = []
        for seen in self.seen:
            sent = {entry[3]: entry[1] for entry in seen.journal if entry[0] == "send"}
            waits += [entry[1] - sent[entry[3]] for entry in seen.journal if entry[0] == "ack"]
        return float(max(waits))


@pytest.mark.parametrize(
    ("layout", "unit"), [(THREE_MACHINES, "sprawl.host"), (THREE_RACKS, "broker.rack")], ids=["machine", "rack"]
)
def test_records_and_new_topics_are_taken_within_20_s_after_any_power_cut(layout: MachineLayout, unit: str) -> None:

    async def scenario(cluster: SimulatedCluster) -> None:
        site = Site(cluster, layout)
        async with site.under_load():
            for name, members in members_by(site.cluster, unit).items():
                for member in members:
                    member.crash()
                # The producers ask a random node for metadata each time. Real ones keep to a node that answers.
                site.names[:] = [member.name for member in site.cluster.up]
                async with asyncio.timeout(20):
                    await site.until_all_take_records()
                    await create(ClientLinks(site.runtime, site.names), partitions=3, replicas=3, min_isr=2, topic=name)
                for member in members:
                    member.restart()
                    site.names.append(member.name)
                await site.until_spread()  # the new topic, too

    run_cluster(scenario, layout.founders, settings_of=layout.settings_of, limit=600, start=False)


def test_rolling_restart_by_machines_keeps_producers_waiting_only_for_a_moment() -> None:
    """A producer raises at any error that clients do not retry. By default, clients retry others for two minutes."""

    async def scenario(cluster: SimulatedCluster) -> None:
        site = Site(cluster, THREE_MACHINES)
        async with site.under_load():
            for members in members_by(site.cluster, "sprawl.host").values():
                await asyncio.gather(*(member.stop() for member in members))
                await site.until_all_take_records()
                for member in members:
                    member.restart()
                await site.until_spread()
        assert site.longest_wait() < 2

    run_cluster(
        scenario, THREE_MACHINES.founders, settings_of=THREE_MACHINES.settings_of, seed=2, limit=600, start=False
    )
