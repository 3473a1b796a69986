"""Any node answers for the whole cluster, and names what is missing."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from sprawl.base.security.access import ANONYMOUS
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.features.sql.feature import SqlFeature
from sprawl.features.sql.routes import CallersTopics
from sprawl.node.services import Services
from sprawl.operations.http.declarations import Caller
from tests.features.tables.producing import produce
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster, services_of


def topics_of(services: Services) -> CallersTopics:
    return CallersTopics(services, Caller(ANONYMOUS, "127.0.0.1"))


async def answered(services: Services) -> tuple[list[Any], list[int]]:
    """Returns the numbers in all records, and the missing partitions."""
    service = await services.feature(SqlFeature).service()
    found = await service.answer(
        CallUser(ANONYMOUS), f'SELECT n FROM "{TOPIC}" ORDER BY n', topics_of(services), 100, 1000
    )
    return [n for (n,) in json.loads(bytes(found.rows.rows))], list(found.topics[0].missing_partitions)


async def scenario(cluster: SimulatedCluster) -> None:
    world = cluster.world
    links = ClientLinks(world.driver.runtime, list(map("n{}".format, cluster.members)))
    await asyncio.sleep(10)  # a topic gets its leaders among the nodes that are there
    await create(links, partitions=3, replicas=1, min_isr=1)
    for partition in range(3):
        await produce(links, partition, b'{"n": %d}' % partition)
    leaders = await links.leaders(TOPIC)
    assert len(set(leaders.values())) == 3
    asked, lost = (next(each for at, each in cluster.members.items() if f"n{at}" == leaders[part]) for part in (0, 2))
    assert await asked.machine.run(answered(services_of(asked))) == ([0, 1, 2], [])
    service, access = (
        await asked.machine.run(asked.node.services.feature(SqlFeature).service()),
        topics_of(asked.node.services),
    )
    twice = await asked.machine.run(
        service.answer(CallUser(ANONYMOUS), f"FROM {TOPIC} a JOIN {TOPIC.upper()} b USING (n)", access, 9, 9)
    )
    assert twice.rows.count == 3
    lost.kill()
    assert await asked.machine.run(answered(asked.node.services)) == ([0, 1], [2])
    await asyncio.sleep(30)
    assert await asked.machine.run(answered(asked.node.services)) == ([0, 1], [2])


@pytest.mark.long
def test_records_of_all_leaders_are_in_the_answer_of_any_node() -> None:
    run_cluster(scenario, limit=200, strict=True)
