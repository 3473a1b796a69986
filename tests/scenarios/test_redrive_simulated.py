"""Repeated redrives send each dead letter once, although brokers crash meanwhile and offsets expire afterwards."""

from __future__ import annotations

import asyncio
from collections import Counter
from unittest.mock import patch

import pytest

from sprawl.operations.records import dead_letters
from tests.simulated_cluster import run_cluster
from tools.history.ledger import HistoryError
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.http_api import HTTP_SETTINGS, serving_http
from tools.simulate.job_queue import LETTERS, QUEUE, SimulatedJobQueue
from tools.simulate.planting import Mutant, planted

pytestmark = pytest.mark.long
COUNT = 60
SETTINGS = {**HTTP_SETTINGS, "offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "5000"}


async def scenario(cluster: SimulatedCluster) -> None:
    queue = SimulatedJobQueue(cluster)
    members = list(cluster.members.values())
    await queue.until("the brokers start", lambda: all(member.ready for member in members))
    while (await queue.call("/v1/queues", {"name": QUEUE, "replicas": 3}))[0] != 200:
        await asyncio.sleep(1)
    await asyncio.sleep(5)
    origin = {"topic": QUEUE, "partition": "0", "offset": "0"}
    headers = [{"name": f"__connect.errors.{name}", "value": value} for name, value in origin.items()]
    records = [{"value": str(number), "headers": headers} for number in range(COUNT)]
    assert (await queue.call(f"/v1/topics/{LETTERS}/records", {"records": records}))[0] == 200

    async def redrive() -> None:
        for _ in range(30):
            if (await queue.call(f"/v1/topics/{LETTERS}/redrive", {}))[0] == 200:
                return
            await asyncio.sleep(1)
        raise HistoryError("the redrive does not finish")

    async def next_offset() -> int:
        status, partitions = await queue.call(f"/v1/topics/{QUEUE}/partitions")
        return (partitions[0]["next_offset"] or 0) if status == 200 else 0

    redriving = asyncio.create_task(redrive())
    for member in members:
        before = await next_offset()
        while not redriving.done() and await next_offset() <= before:
            await asyncio.sleep(0.005)
        member.crash()
        await asyncio.sleep(1)
        member.start()
        await queue.until("the broker starts", lambda member=member: member.ready)
    await redriving
    await asyncio.sleep(90)
    await redrive()

    _, page = await queue.call(f"/v1/topics/{QUEUE}/partitions/0/records?limit=1000")
    sent = Counter(int(record["value"]) for record in page["records"])
    if sent != Counter(range(COUNT)):
        raise HistoryError(f"not each letter was sent once: {sent}")


def play() -> None:
    with serving_http(), patch.object(dead_letters, "_PAGE", 2):
        run_cluster(scenario, settings=SETTINGS)


def test_each_dead_letter_is_sent_once() -> None:
    play()


BUGS = [
    Mutant(
        "redrive-position-expires",
        "sprawl.broker.groups.coordinator.shard:Shard.expiries",
        "(PROGRESS_GROUP, REDRIVE_GROUP)",
        "PROGRESS_GROUP",
    ),
    Mutant("redrive-position-ignored", "sprawl.operations.records.redrives:Redrive.begin", "commits.get", "{}.get"),
]


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_planted_bugs_are_caught(bug: Mutant) -> None:
    with planted(bug), pytest.raises(HistoryError):
        play()
