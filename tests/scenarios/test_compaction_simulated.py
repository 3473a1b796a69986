"""A compacted topic on three nodes that die, lose power and lose their disks: readers find of each key the newest
record, whichever replica leads."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from sprawl.node.alerts.partitions import log_maintenance_failing
from sprawl.storage.cleanup.cleaner import Cleaner
from sprawl.storage.cleanup.log_retention import LogRetention
from sprawl.storage.cleanup.scrubber import Scrubber
from tests.scenarios.compacted_topic import Table
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedCluster, services_of
from tools.simulate.planting import Mutant, planted
from tools.simulate.tier import SimulatedTier
from tools.simulate.transactions import TransactionWriter
from tools.simulated_runtime.scheduler import TimeLimitError

SETTINGS = {
    "log.cleanup.policy": "compact",
    "log.cleaner.backoff.ms": "300",
    "log.cleaner.min.cleanable.ratio": "0.1",
    "log.cleaner.delete.retention.ms": "1000",
    "log.segment.bytes": str(1024 * 1024),
    "min.insync.replicas": "2",
}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_the_newest_record_of_each_key_outlives_its_nodes(seed: int) -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1, 2, 3)
        await operator.set(2, TOPIC, "internal.segment.bytes", "60000")
        await operator.until(lambda now: len(now.isr_nodes) == 3)
        table = Table(operator, cluster)
        for step in range(6):
            await table.write(60)
            await asyncio.sleep(2.0)
            await table.check()
            victim = cluster.members[(await operator.partition()).leader_id if step % 2 else 1 + step % 3]
            (victim.crash if step in (1, 2) else victim.kill)()
            if step == 3:
                victim.machine.boot()
                victim.machine.disk.wipe()
                cluster.prepare(victim)
            await table.write(5)
            victim.restart()
            await operator.until(lambda now: len(now.isr_nodes) == 3)
        await asyncio.sleep(5.0)
        assert await table.check() < table.next * 20 / 4, "most of it was compacted"

    run_cluster(story, 3, SETTINGS, seed=seed, limit=600)


@pytest.mark.long
def test_tombstone_and_marker_wait_for_a_replica_that_is_away() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1, 2, 3)
        await operator.set(2, TOPIC, "internal.segment.bytes", "10000")
        await operator.until(lambda now: len(now.isr_nodes) == 3)
        table = Table(operator, cluster)

        async def compact_often() -> None:
            for _ in range(5):
                await table.write(3)
                await asyncio.sleep(1.5)

        await table.write_to(b"deleted")
        writer = TransactionWriter(cluster.world.driver.runtime, ["n2", "n3"], "aborting", keyed=True)
        await writer.start()
        await writer.write(0, b"1")
        cluster.members[1].kill()
        await writer.end(commit=False)
        await table.delete(b"deleted")
        await compact_often()
        cluster.members[1].restart()
        await operator.until(lambda now: len(now.isr_nodes) == 3)
        await compact_often()
        if (leader := (await operator.partition()).leader_id) != 1:
            cluster.members[leader].kill()
        await operator.until(lambda now: now.leader_id == 1)
        assert not {b"deleted", b"1"} & {key for _, key, _ in await table.read()}
        await table.check()

    run_cluster(story, 3, SETTINGS, limit=600)


def test_the_cleaner_goes_by_settings_changed_while_it_runs() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1)
        await operator.set(2, TOPIC, "internal.segment.bytes", "60000")
        table = Table(operator, cluster)
        await table.write(60)
        await asyncio.sleep(5.0)
        compacted = await table.check()
        assert compacted < table.next * 20

        await operator.set(4, "", "log.cleaner.backoff.ms", "100000000")
        await asyncio.sleep(5.0)
        before = await table.check()
        await table.write(60)
        await asyncio.sleep(5.0)
        assert await table.check() == before + 60 * 20, "the cleaner pauses for longer now"

        await operator.set(4, "", "log.cleaner.backoff.ms", "300")
        await asyncio.sleep(5.0)
        assert await table.check() < before + 60 * 20, "it need not sit out that pause"

    run_cluster(story, 1, {**SETTINGS, "min.insync.replicas": "1"}, limit=60, strict=True)


@pytest.mark.parametrize(
    ("owner", "method", "error"),
    [
        (Cleaner, "_group_segments", OverflowError),
        (Cleaner, "_group_segments", ValueError),
        (Cleaner, "_due", OverflowError),
        (LogRetention, "apply", OverflowError),
        (Scrubber, "scrub", OverflowError),
    ],
)
def test_fault_in_the_maintenance_of_one_log_raises_an_alert_and_stops_nothing(
    monkeypatch, owner, method, error
) -> None:
    original = getattr(owner, method)

    def fail_for_the_topic(self, log, *rest):
        if log.topic == TOPIC:
            raise error
        return original(self, log, *rest)

    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(1)
        await operator.set(2, TOPIC, "internal.segment.bytes", "10000")
        table = Table(operator, cluster)
        await table.write(15)
        member = cluster.members[1]
        watch = SimpleNamespace(services=services_of(member))

        monkeypatch.setattr(owner, method, fail_for_the_topic)
        await table.write(15)
        await asyncio.sleep(3)
        assert member.up and not member.endings, "the broker has stopped"
        [condition] = log_maintenance_failing.new_condition()(watch)
        assert condition.subject.name == TOPIC and error.__name__ in condition.cause

        monkeypatch.undo()
        await asyncio.sleep(12)
        assert not list(log_maintenance_failing.new_condition()(watch))
        assert await table.check() < table.next * 20 / 2

    quick = {"log.retention.check.interval.ms": "1000", "sprawl.scrub.interval.ms": "1000"}
    run_cluster(story, 1, SETTINGS | quick | {"min.insync.replicas": "1"}, limit=60)


def test_compaction_fault_that_stops_the_broker_is_noticed(monkeypatch) -> None:
    bug = Mutant(
        "any exception ends the cleaner",
        "sprawl.storage.cleanup.cleaner:Cleaner._clean",
        "except Exception",
        "except KeyError",
    )
    with planted(bug), pytest.raises((AssertionError, OverflowError, TimeLimitError)):
        test_fault_in_the_maintenance_of_one_log_raises_an_alert_and_stops_nothing(
            monkeypatch, Cleaner, "_group_segments", OverflowError
        )


@pytest.mark.parametrize(
    ("missed", "storage"),
    [("tombstone", "disk"), ("marker", "disk"), ("tombstone", "tier"), ("marker", "no longer compacted")],
)
@pytest.mark.parametrize("leader", ["same", "new"])
def test_replica_that_missed_an_expired_tombstone_or_marker_starts_again(missed, leader, storage) -> None:
    """A stopped broker's replica is taken away, and given back before it starts. A new leader has removed nothing."""

    async def story(cluster: SimulatedCluster) -> None:
        operator = Operator(cluster.world, cluster)
        await operator.make_topic(2, 1)
        await operator.set(2, TOPIC, "internal.segment.bytes", "10000")
        if storage == "tier":  # where no marker expires on a disk
            await operator.set(2, TOPIC, "remote.storage.enable", "true")
        await operator.until(lambda now: len(now.isr_nodes) == 2)
        table = Table(operator, cluster)
        writer = TransactionWriter(cluster.world.driver.runtime, ["n2", "n3"], "aborting", keyed=True)
        if missed == "marker":
            await writer.start()
            await writer.write(0, b"1")
        await table.write_to(b"deleted")
        await cluster.members[1].stop()
        await (writer.end(commit=False) if missed == "marker" else table.delete(b"deleted"))
        await operator.move([2])
        await operator.moved()
        for _ in range(15 if storage == "tier" else 5):
            await table.write(2)
            await asyncio.sleep(1.5)

        await operator.set(2, TOPIC, "min.cleanable.dirty.ratio", "1")
        if storage == "no longer compacted":
            await operator.set(2, TOPIC, "retention.ms", "-1")
            await operator.set(2, TOPIC, "cleanup.policy", "delete")
        if leader == "new":
            await operator.move([3])
            await operator.moved()
        await operator.move([(await operator.partition()).leader_id, 1])
        cluster.members[1].start()
        await operator.moved()
        await operator.move([1])
        await operator.moved()
        await operator.until(lambda now: now.leader_id == 1)
        assert {key for _, key, _ in await table.read()} == set(table.state), "revived"

    tier = SimulatedTier() if storage == "tier" else None
    run_cluster(story, 3, SETTINGS | {"min.insync.replicas": "1"}, limit=300, tier=tier)


@pytest.mark.long
@pytest.mark.parametrize(
    ("where", "old", "missed", "leader"),
    [
        (
            "storage.cleanup.compaction:Compactor.compacted",
            "self.expired_until = header.next_offset",
            "tombstone",
            "same",
        ),
        (
            "storage.cleanup.compaction:Compactor._compact_marker",
            "self.expired_until = header.next_offset",
            "marker",
            "same",
        ),
        (
            "broker.partitions.leader_checks:_adopt_expiry",
            "await follower.bounds.record_expiry(expired_until)",
            "tombstone",
            "new",
        ),
    ],
    ids=["tombstone", "marker", "follower"],
)
def test_expiry_that_is_not_recorded_is_noticed(where: str, old: str, missed: str, leader: str) -> None:
    with (
        planted(Mutant("not recorded", f"sprawl.{where}", old, "pass")),
        pytest.raises(AssertionError, match="revived"),
    ):
        test_replica_that_missed_an_expired_tombstone_or_marker_starts_again(missed, leader, "disk")
