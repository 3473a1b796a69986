"""Groups without a change cause no writes to the bucket, and little work for their coordinator."""

import asyncio

import pytest

from sprawl.broker.groups.health import consumer_lag, resting
from sprawl.broker.groups.records import decode
from sprawl.node.alerts.catalog import NodeConditions
from sprawl.node.collectors.watch import Watch
from sprawl.tiers.backup.backup_reading import read_backup
from tests.broker.groups.commits import commit
from tests.scenarios.erasure import produce
from tests.tiers import world as tiered
from tests.tiers.world import run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import OpenNode

DOLLARS_PER_WRITE, DOLLARS_PER_READ = 5e-6, 4e-7
"""Prices of S3 Standard. A listing counts as a write."""
MONTH = 30 * 86_400


@pytest.fixture(autouse=True)
def default_settings(monkeypatch):
    needed = ("remote.log.storage.system.enable", "sprawl.tier.url")
    monkeypatch.setattr(tiered, "SETTINGS", {name: tiered.SETTINGS[name] for name in needed})


async def dollars_a_month(world, groups, seconds):
    """Returns the cost of each node while the groups repeat their commits, some in each round of the backup."""
    counters = [member.node.services.tier_store.requests for member in world.cluster.up]
    before, began = [(counter.writes, counter.reads) for counter in counters], world.world.now
    for turn in range(seconds // 10):
        await asyncio.gather(commit(world, groups[turn % 10 :: 10], 0), asyncio.sleep(10))
    months = (world.world.now - began) / MONTH
    return [
        ((counter.writes - writes) * DOLLARS_PER_WRITE + (counter.reads - reads) * DOLLARS_PER_READ) / months
        for counter, (writes, reads) in zip(counters, before, strict=True)
    ]


@pytest.mark.long
def test_thousand_idle_groups_cost_under_two_dollars_and_a_new_offset_reaches_the_backup():
    async def story(world):
        await world.start()
        groups = [f"service-{number}" for number in range(1000)]
        await commit(world, groups, 0)
        await asyncio.sleep(70)
        assert max(await dollars_a_month(world, groups, 200)) < 2
        await commit(world, groups[:1], 7)
        await asyncio.sleep(35)
        backed = [
            decode(*record) for body in (await read_backup(world.store)).groups.values() for record in body.records
        ]
        assert {record.group_id: record.committed.offset for record in backed} == dict.fromkeys(groups, 0) | {
            groups[0]: 7
        }

    run_tiered_cluster(1, story, settings={"offsets.topic.num.partitions": "50"}, limit=600)


def test_unused_groups_rest_until_their_lag_can_change(monkeypatch):
    for module in (resting, consumer_lag):
        monkeypatch.setattr(module, "OFFSETS_PER_POLL", 2)
    monkeypatch.setattr(resting, "_ABANDONED_SECONDS", 20)
    built, note_services = [], OpenNode.note_services
    monkeypatch.setattr(
        OpenNode, "note_services", lambda node, *parts: (built.extend(parts), note_services(node, *parts))
    )

    async def story(world):
        await world.start()
        groups = [f"job-{number}" for number in range(6)]
        await commit(world, groups, 0)
        (member,) = world.cluster.up
        watch = Watch(member.node.metrics, member.machine.runtime, NodeConditions())
        watch.installed(*built)

        async def poll():
            """Returns the number of measured groups, and the lag of all."""
            await member.machine.run(watch.measure())
            assert sorted(verdict.group for verdict in watch.health.verdicts) == groups
            lags = watch.services.monitoring.history.lags
            assert dict(watch.lag._sums()) == {(group, TOPIC): lags[group].records for group in groups}
            return len(watch.lag.lags), sum(lag.records for lag in lags.values())

        assert [await poll() for _ in range(3)] == [(6, 0), (2, 0), (2, 0)]
        await produce(world, b"k", b"first")
        assert [await poll() for _ in range(2)] == [(6, 6), (6, 6)]
        await asyncio.sleep(20)
        await produce(world, b"k", b"second")
        assert [await poll() for _ in range(3)] == [(2, 8), (2, 10), (2, 12)]
        await commit(world, groups[-1:], 2)
        assert await poll() == (3, 10)

    run_tiered_cluster(2, story)
