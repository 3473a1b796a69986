"""The backup has a known age: it is bounded, never told too low, and a restore has all that it promises."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.contract.loads import NodeBackup
from sprawl.base.contract.tiers import Trouble
from sprawl.tiers.audit.audit import BucketReport, verify
from sprawl.tiers.backup.backup_age import ArrivalTimes
from tests.tiers.backups import lose_disk_and_restore
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC, read_whole

QUIET = {"internal.segment.bytes": "100000000", "local.retention.bytes": "-1"}
"""Segments of this topic are never closed."""
CALM = {"remote.log.manager.task.interval.ms": "1000", "broker.heartbeat.interval.ms": "2000"}
TEN_SECONDS = {"sprawl.tier.backup.age.ms": "10000"}


def backup_of(world: TieredWorld) -> NodeBackup:
    [leader] = [node for node, partition in world.replicas().items() if partition is world.leader]
    return world.tiering(leader).backup


async def verified(world: TieredWorld) -> BucketReport:
    runtime = world.world.driver.runtime
    store = await world.open_store("s3://shared/prefix", runtime)
    return await verify(store, runtime, deep=True, orphan_seconds=7200, progress=lambda *_: None)


def seconds_of_lost_records(world: TieredWorld, restored_end: int) -> float:
    """Returns the time from the first acknowledgement of a record that the restore lacks until the last of all."""
    times = [entry[1] for entry in world.seen.journal if entry[0] == "ack"]
    return float(times[-1] - times[restored_end])


def test_arrival_times_are_never_too_recent_and_need_few_marks() -> None:
    arrivals = ArrivalTimes(10, 0.0)
    for second in range(1, 100_000):
        arrivals.observe(10, 10 + second, second)  # the record at offset 10 + n arrives in second n
    assert arrivals.age(9, 100_009, 100_000) is None, "a former leader got this record"
    assert arrivals.age(100_009, 100_009, 100_000) == 0
    for second in (0, 5, 777, 60_000, 99_990):
        assert 100_000 - second <= arrivals.age(10 + second, 100_009, 100_000) <= 100_000 - second * 7 / 8 + 1
    assert len(arrivals._samples) < 100


@pytest.mark.long
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_quiet_topic_is_in_the_bucket_within_15_minutes_by_default(policy: str) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs={**QUIET, "cleanup.policy": policy})
        world.produce(pause=20, keys=1000)
        await asyncio.sleep(60)
        ages = []
        for _ in range(100):
            await asyncio.sleep(10)
            ages.append(backup_of(world).age_seconds)
        assert 800 < max(ages) < 900
        assert (len(world.catalog().chain), len(world.leader.log.segments)) == (1, 1)
        await world.stop_producing()
        promised, report = backup_of(world).age_seconds, await verified(world)
        assert promised - 1 <= report.age_seconds <= promised + 120
        [row] = (await lose_disk_and_restore(world)).partitions
        end = row.last_offset + 1
        assert 0 < seconds_of_lost_records(world, end) <= promised
        assert await read_whole(world.operator.links, 0, end) == [(offset, offset) for offset in range(end)]

    run_tiered_cluster(1, story, settings=CALM, limit=1200)


@pytest.mark.long
def test_small_segments_are_joined_and_cost_few_requests() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs=QUIET)
        world.produce(pause=1)
        await asyncio.sleep(600)
        counters = world.tiering(1).counters
        assert counters.copied_segments > 100
        assert len(world.catalog().chain) < 20
        await world.stop_producing()
        await world.until(lambda: world.tier_end() == world.leader.log.log_end_offset)
        assert (await verified(world)).findings == ()
        [row] = (await lose_disk_and_restore(world)).partitions
        assert row.last_offset + 1 >= len(world.seen.acknowledged)
        await world.read_back()

    run_tiered_cluster(2, story, settings={**CALM, "sprawl.tier.backup.age.ms": "5000"}, limit=800)


@pytest.mark.long
def test_age_grows_while_the_store_is_away_and_is_unknown_to_a_new_leader() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(replicas=3, configs=QUIET)
        await world.make_topic(3, {"remote.storage.enable": "false", "local.retention.bytes": "-2"}, "payments")
        world.produce(pause=0.5)
        await asyncio.sleep(25)
        report = await verified(world)
        assert (report.findings, report.backup.left_out) == ((), ["payments"])
        assert not backup_of(world).is_overdue
        world.faults.down = True
        await asyncio.sleep(40)
        assert 40 <= backup_of(world).age_seconds <= 51
        assert backup_of(world).is_overdue
        [former] = [node for node, partition in world.replicas().items() if partition is world.leader]
        began = world.world.now
        await world.cluster.members[former].stop()
        assert world.world.now - began < 12, "the stop does not wait for the store"
        await asyncio.sleep(3)
        assert f"{TOPIC}-0" in backup_of(world).unknown
        world.faults.down = False
        report = await verified(world)
        assert report.age_seconds is None or [finding.kind for finding in report.findings] == [Trouble.TOO_OLD]
        await world.until(lambda: not backup_of(world).unknown and not backup_of(world).is_overdue)
        await world.stop_producing()

    run_tiered_cluster(3, story, nodes=3, settings=TEN_SECONDS)


def test_bucket_of_a_dead_cluster_becomes_too_old() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs=QUIET)
        await asyncio.sleep(60)
        assert (await verified(world)).age_seconds < 10, "an idle cluster says that it lacks nothing"
        world.cluster.members[1].crash()
        await asyncio.sleep(30)
        assert [finding.kind for finding in (await verified(world)).findings] == [Trouble.TOO_OLD]

    run_tiered_cluster(4, story, settings=TEN_SECONDS)


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
def test_clean_stop_of_all_nodes_uploads_all_records(nodes: int) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(replicas=nodes, configs=QUIET)
        world.produce()
        await asyncio.sleep(10)
        await world.stop_producing()
        assert world.tier_end() == -1
        world.faults.slow = 1.0  # so that the other nodes are gone before the upload ends
        world.faults.slow_seconds = 3.0
        world.faults.calm = frozenset({"put", "get", "head", "list", "put_part", "complete_upload"})
        await asyncio.gather(*(member.stop() for member in world.cluster.members.values()))
        world.faults.heal()
        world.cluster.members[1].config["sprawl.seeds"] = ""
        [row] = (await lose_disk_and_restore(world)).partitions
        assert row.last_offset + 1 >= len(world.seen.acknowledged) > 100
        await world.read_back()

    run_tiered_cluster(5, story, nodes=nodes)


@pytest.mark.long
def test_retention_by_size_counts_records_once_that_are_in_the_tier_and_in_the_active_segment() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs={**QUIET, "retention.bytes": "20000", "local.retention.bytes": "-2"})
        world.produce(pause=0.1)
        await world.until(lambda: world.leader is not None and world.leader.log.log_start_offset > 0)
        assert world.leader.log.size_bytes >= 20_000
        await world.stop_producing()

    run_tiered_cluster(6, story, settings={"sprawl.tier.backup.age.ms": "2000"})
