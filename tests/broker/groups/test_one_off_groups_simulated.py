"""One-off groups cost a coordinator little, and never displace a service from lag monitoring."""

import asyncio

import pytest

from sprawl.broker.groups.health import monitored, symptom
from sprawl.broker.groups.health.monitored import GroupStanding, select
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.node.alerts.catalog import NodeConditions
from sprawl.node.collectors.watch import Watch
from tests.broker.groups.commits import commit
from tests.scenarios.erasure import produce
from tests.tiers.world import run_tiered_cluster
from tools.simulate.cluster import OpenNode

ONE_OFF_GROUPS = [f"job-{number}" for number in range(30)]
SETTINGS = {"sprawl.group.max.delay.ms": "60000", "offsets.topic.num.partitions": "3"}


@pytest.fixture(autouse=True)
def low_limits(monkeypatch):
    monkeypatch.setattr(monitored, "MAX_RANKED", 2)
    monkeypatch.setattr(monitored, "MAX_RECENT", 1)
    monkeypatch.setattr(monitored, "ACTIVE_MS", 30_000)
    monkeypatch.setattr(monitored, "_REVIEWED_PER_POLL", 5)
    monkeypatch.setattr(symptom, "_MIN_SERVICE_RUN_MS", 40_000)


@pytest.fixture
def start_watch(monkeypatch):
    """Returns a function that starts the monitoring of the only broker."""
    parts = []
    note_services = OpenNode.note_services

    def record(node, *built):
        parts[:] = built
        note_services(node, *built)

    monkeypatch.setattr(OpenNode, "note_services", record)

    async def start(world):
        (member,) = world.cluster.members.values()
        while not member.ready:
            await asyncio.sleep(0.1)
        watch = Watch(member.node.metrics, member.machine.runtime, NodeConditions())

        async def install():
            watch.installed(*parts)
            watch.start()

        await member.machine.run(install())
        return member, watch

    return start


def monitored_groups(watch):
    return {group for group, _ in watch.lag.members}


def test_stopped_service_keeps_its_warning_among_one_off_groups_and_after_a_restart(start_watch):
    async def story(world):
        await world.start()
        member, watch = await start_watch(world)
        services = ["billing", "fraud", "mail", "search"]  # more than the limits allow for other groups
        for offset in range(1, 13):
            await produce(world, b"k", b"read")
            await commit(world, services, offset)
            await asyncio.sleep(10)
        for _ in range(2):
            await produce(world, b"k", b"unread")
        await commit(world, ONE_OFF_GROUPS, 0)

        for _ in range(2):
            await asyncio.sleep(120)
            assert [verdict.group for verdict in watch.health.warnings()] == services
            assert len(monitored_groups(watch)) == len(services) + 3
            metrics = member.node.metrics.render()
            assert 'kafka_consumergroup_lag_sum{consumergroup="billing"' in metrics
            assert "sprawl_consumergroups_unmonitored 27" in metrics

            member.kill()
            member.start()
            member, watch = await start_watch(world)

    run_tiered_cluster(1, story, settings=SETTINGS, limit=600)


def test_unmonitored_group_is_diagnosed_on_request_or_once_it_is_configured(start_watch):
    async def story(world):
        await world.start()
        member, watch = await start_watch(world)
        await commit(world, ONE_OFF_GROUPS, 0)
        await asyncio.sleep(45)
        requested, configured, *_ = sorted(set(ONE_OFF_GROUPS) - monitored_groups(watch))

        await member.machine.run(watch.services.diagnosis.diagnose_on_demand(requested))
        assert requested in {verdict.group for verdict in watch.services.diagnosis.verdicts}

        await world.alter(configured, {"sprawl.max.delay.ms": "5000"}, ConfigKind.GROUP)
        await asyncio.sleep(45)
        assert monitored_groups(watch) & {requested, configured} == {configured}

    run_tiered_cluster(2, story, settings=SETTINGS)


def test_selection_prefers_failed_named_and_long_lived_groups():
    def standing(name, *, has_failed=False, lifetime_ms=0, last_used_ms=0):
        return GroupStanding(name, False, has_failed, lifetime_ms, last_used_ms)

    console = [standing(f"console-consumer-{at}", lifetime_ms=900, last_used_ms=at) for at in range(1, 9)]
    brief = standing("brief", lifetime_ms=1)
    long_lived = standing("long-lived", lifetime_ms=500)
    failed = standing("app-5f3a9c0e", has_failed=True)
    assert select([*console, brief, long_lived, failed]) == ["app-5f3a9c0e", "long-lived", "console-consumer-8"]
