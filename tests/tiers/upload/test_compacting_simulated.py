"""A compacted topic most of which is in the tier: what was superseded since leaves it, and readers find the newest."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.broker.partitions.fetcher import fill_gap
from sprawl.tiers.catalog.catalog import SegmentState
from sprawl.tiers.objects.errors import StoreUnavailable
from sprawl.tiers.upload.compacting import TierCompaction
from sprawl_protocol.records import Record, build_batch, headers
from tests.scenarios.compacted_topic import Table
from tests.scenarios.erasure import holders, produce
from tests.tiers.store_faults import bad_day
from tests.tiers.world import TieredWorld, run_tiered_cluster
from tools.simulate.clients import TOPIC
from tools.simulate.planting import Mutant, planted
from tools.simulate.reading import read_log

pytestmark = pytest.mark.long

SETTINGS = {"log.cleaner.backoff.ms": "1000", "sprawl.tier.backup.interval.ms": "500"}
CONFIGS = {
    "cleanup.policy": "compact",
    "min.cleanable.dirty.ratio": "0.3",
    "internal.segment.bytes": "60000",
    "local.retention.bytes": "2000",
}


async def compacted(world: TieredWorld) -> None:
    """All that is in the tier, as far as it is worth it."""
    await world.until(lambda: world.catalog().compacted_until > 0.6 * world.tier_end() > 0)
    await world.until(lambda: world.states() == {SegmentState.COPY_FINISHED})


def test_tier_of_compacted_topic_does_not_grow_with_overwritten_records() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs=CONFIGS)
        table = Table(world.operator, world.cluster)
        await table.write(200)
        await compacted(world)
        before = world.catalog().compacted_until
        await table.write(200)
        await world.until(lambda: world.catalog().compacted_until > before)
        await compacted(world)
        written = 400 * 20 * 400
        assert world.catalog().size_bytes < written / 3
        left = [each for each in world.catalog().chain if each.end_offset <= before]
        assert len(left) <= 2, "what the first run left of segments, the second put together"
        assert world.leader is not None
        assert world.left_disk()
        assert await table.check() < table.next * 20 / 3
        await world.until(lambda: world.states() == {SegmentState.COPY_FINISHED})  # another run may have begun
        world.check_bucket()

    run_tiered_cluster(81, story, settings=SETTINGS)


def test_tombstones_leave_the_tier_after_their_time_and_nothing_comes_to_life_again() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3, {**CONFIGS, "delete.retention.ms": "2000"})
        table = Table(world.operator, world.cluster)
        await table.write(60)
        doomed = sorted(table.state)[:6]
        for key in doomed:
            await table.delete(key)
        assert len(doomed) == 6

        async def tombstones() -> int:
            await table.check()
            return len({key for _, key, number in await table.read() if number < 0 and key in doomed})

        left = await tombstones()
        assert left == 6
        while left:
            for number in range(25):
                await table.write_to(b"another%d" % (number % 5))
            await asyncio.sleep(1)
            left = await tombstones()
        await asyncio.sleep(25)
        await table.check()
        await world.until(lambda: world.states() == {SegmentState.COPY_FINISHED})
        world.check_bucket()

    run_tiered_cluster(93, story, nodes=3, settings=SETTINGS, limit=1000)


def test_nothing_is_lost_when_leaders_die_while_the_store_fails() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(3, CONFIGS)
        table = Table(world.operator, world.cluster)
        await table.write(60)
        bad_day(world.faults)
        for node in (1, 2, 3):
            await table.write(50)
            await asyncio.sleep(6 * world.world.driver.runtime.rng.random())
            world.cluster.members[node].kill()
            await table.write(10)
            world.cluster.members[node].restart()
            await asyncio.sleep(2)
        world.faults.heal()
        await table.check()
        await compacted(world)
        await table.check()
        await asyncio.sleep(25)
        world.check_bucket()

    run_tiered_cluster(82, story, nodes=3, settings=SETTINGS, limit=1000)


def test_one_failure_delays_an_erasure_in_the_tier_by_seconds(monkeypatch) -> None:
    async def fail_once(*_: object) -> None:
        monkeypatch.undo()
        raise StoreUnavailable("a bad moment")

    async def story(world: TieredWorld) -> None:
        await world.start(configs=CONFIGS | {"max.compaction.lag.ms": "2000"})
        await produce(world, b"key", b"private")
        await world.until(lambda: world.catalog().compacted_until > 0)
        monkeypatch.setattr(TierCompaction, "_map_keys", fail_once)
        await produce(world, b"key", None)
        await asyncio.sleep(60)
        assert TierCompaction._map_keys is not fail_once
        assert not [name for name in holders(world, b"private") if "topics/" in name]

    run_tiered_cluster(1, story, settings=SETTINGS)


def test_tombstones_of_a_backed_up_topic_wait_for_an_absent_replica_and_then_expire_without_new_records() -> None:
    async def story(world: TieredWorld) -> None:
        quick = {"delete.retention.ms": "1000", "max.compaction.lag.ms": "2000", "local.retention.bytes": "-2"}
        await world.start(3, CONFIGS | quick)
        await world.until(lambda: len(world.replicas()) == 3 and world.leader is not None)
        await produce(world, b"ended-session", b"value")
        await asyncio.sleep(5)
        absent = world.cluster.members[next(node for node, replica in world.replicas().items() if not replica.leading)]
        absent.kill()
        await produce(world, b"ended-session", None)
        await asyncio.sleep(30)
        assert list((await read_log(world.operator.links, TOPIC)).values())[-1:] == [b""], "too early"
        assert world.catalog().dated_until < world.leader.log.log_end_offset, "too early"
        absent.start()
        await asyncio.sleep(30)
        assert await read_log(world.operator.links, TOPIC) == {}
        assert [name for name in holders(world, b"ended-session") if "write-ahead" not in name] == []

    run_tiered_cluster(1, story, nodes=3, settings=SETTINGS | {"broker.heartbeat.interval.ms": "1000"})


@pytest.mark.parametrize(
    "bug",
    [
        Mutant(
            "disk goes first",
            "sprawl.storage.cleanup.cleaner:Cleaner._rules",
            "self._expirable_until(log)",
            "until",
            also=Mutant(
                "",
                "sprawl.storage.cleanup.cleaner:Cleaner._record_expiry",
                "until <= self._expirable_until(log)",
                "True",
            ),
        ),
        Mutant(
            "silence counts",
            "sprawl.tiers.upload.compacted_replicas:CompactedReplicas._scan",
            "else 0",
            "else leader_offsets[leadership]",
        ),
    ],
    ids=lambda bug: bug.name,
)
def test_tombstone_that_expires_too_early_is_noticed(bug: Mutant) -> None:
    with planted(bug), pytest.raises(AssertionError, match="too early"):
        test_tombstones_of_a_backed_up_topic_wait_for_an_absent_replica_and_then_expire_without_new_records()


def test_tier_is_compacted_across_more_removed_offsets_than_one_batch_can_span() -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs=CONFIGS | {"max.compaction.lag.ms": "2000"})
        await produce(world, b"key", b"private")

        async def skip_offsets() -> None:
            assert world.leader is not None
            fill_gap(world.leader, 5_000_000_000)

        await world.cluster.members[1].machine.run(skip_offsets())
        await produce(world, b"key", b"public")
        await asyncio.sleep(30)
        assert world.catalog().compacted_until > 5_000_000_000
        assert list(await read_log(world.operator.links, TOPIC)) == [5_000_000_000]

    run_tiered_cluster(1, story, settings=SETTINGS)


def test_tier_finishes_a_batch_with_more_keys_than_the_key_map() -> None:
    keys = [b"%d" % number for number in range(9000)]

    async def story(world: TieredWorld) -> None:
        quick = {"max.compaction.lag.ms": "2000", "delete.retention.ms": "1000", "internal.segment.bytes": "500000"}
        await world.start(configs=CONFIGS | quick)
        await produce(world, b"kept", b"value")

        async def append(records: list[Record]) -> None:
            assert world.leader is not None
            batch = memoryview(build_batch(records))
            world.leader.log.append(batch, headers(batch), world.leader.leader_epoch, now_ms=0)

        now_ms = world.world.driver.runtime.clock.wall_ms()
        machine = world.cluster.members[1].machine
        await machine.run(append([Record(0, now_ms, key, b"deleted") for key in keys[::9]]))
        await machine.run(append([Record(0, now_ms, key, None) for key in keys]))
        await asyncio.sleep(60)
        assert world.catalog().compacted_until == 10_001
        assert list(await read_log(world.operator.links, TOPIC)) == [0]

    run_tiered_cluster(1, story, settings=SETTINGS | {"log.cleaner.dedupe.buffer.size": "20000"})


@pytest.mark.parametrize(
    "configs",
    [
        {"min.compaction.lag.ms": "1000", "max.compaction.lag.ms": "3000"},
        {"cleanup.policy": "delete", "retention.ms": "5000", "segment.ms": "1000"},
    ],
    ids=["compaction", "retention"],
)
def test_future_timestamp_keeps_no_later_record_in_the_tier(configs: dict[str, str]) -> None:
    async def story(world: TieredWorld) -> None:
        await world.start(configs=CONFIGS | configs)
        await produce(world, b"first", b"value")

        async def append_future_record() -> None:
            assert world.leader is not None
            batch = memoryview(build_batch([Record(0, 2**50, b"future", b"value")]))
            world.leader.log.append(batch, headers(batch), world.leader.leader_epoch, now_ms=0)

        await world.cluster.members[1].machine.run(append_future_record())
        await produce(world, b"key", b"private")
        await produce(world, b"key", None)
        await asyncio.sleep(90)
        assert not [name for name in holders(world, b"private") if "topics/" in name and "trash" not in name]
        assert max(world.catalog().compacted_until, world.leader.log.log_start_offset) == 4

    run_tiered_cluster(1, story, settings=SETTINGS)


def test_merges_do_not_renew_a_tiered_segment_with_a_future_timestamp() -> None:
    async def story(world: TieredWorld) -> None:
        configs = {"cleanup.policy": "compact,delete", "retention.ms": "20000", "max.compaction.lag.ms": "1000"}
        await world.start(configs=CONFIGS | configs)
        await produce(world, b"busy", b"value")

        async def append_future_record() -> None:
            assert world.leader is not None
            batch = memoryview(build_batch([Record(0, 2**50, b"future", b"value")]))
            world.leader.log.append(batch, headers(batch), world.leader.leader_epoch, now_ms=0)

        await world.cluster.members[1].machine.run(append_future_record())
        for _ in range(20):
            await produce(world, b"busy", b"value")
            await asyncio.sleep(3)
        assert world.leader.log.log_start_offset > 1, "never expires"

    run_tiered_cluster(1, story, settings=SETTINGS)


def test_merges_do_not_renew_a_tiered_segment_without_timestamps() -> None:
    async def story(world: TieredWorld) -> None:
        configs = {"cleanup.policy": "compact,delete", "retention.ms": "20000", "max.compaction.lag.ms": "1000"}
        await world.start(configs=CONFIGS | configs)

        async def append(key: bytes) -> None:
            assert world.leader is not None
            batch = memoryview(build_batch([Record(0, -1, key, b"value")]))
            await world.leader.append(batch, headers(batch)[0][1], all_replicas=True).wait()

        for key in (b"old", *[b"busy"] * 20):
            await world.cluster.members[1].machine.run(append(key))
            await asyncio.sleep(3)
        assert world.catalog().compacted_until > 10
        assert world.leader.log.log_start_offset > 0, "never expires"

    run_tiered_cluster(1, story, settings=SETTINGS)
