"""Logs on a simulated volume with the latency, IOPS and throughput of AWS gp3. All times are virtual."""

import asyncio
import random
from dataclasses import replace
from statistics import median

import pytest

from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.gathering import GatheringPolicy
from sprawl.storage.manager import LogManager
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record, build_batch, headers
from tests import unguarded
from tests.storage.conftest import SETTINGS, TOPIC_ID, append, config, offsets, written
from tests.storage.log.write_ahead_machine import LAPS, machine, synced
from tools.bench.replay.volume import VolumeLimits
from tools.harness.waiting import eventually
from tools.simulate.planting import Mutant, planted

__all__ = ["machine", "synced"]

WAL_SEGMENT = 1 << 20


def limit_volume(machine, **limits):
    """Makes the machine's fsyncs share one queue."""
    volume, clock = VolumeLimits(burst_seconds=0, **limits), machine.node.runtime.clock
    machine.node.disk.sync_time = lambda size: volume.completion(max(size, 0), clock.monotonic()) - clock.monotonic()


def wal_sizes(machine):
    files = machine.node.runtime.files
    return [len(files.read_bytes(f"{LAPS}/{name}")) for name in files.list(LAPS)]


async def produce(machine, logs, *, size, width, seconds, connections=4):
    """Appends to `width` random logs at a time, and waits for them. Returns each request's latency."""
    clock, rng, latencies = machine.node.runtime.clock, random.Random(1), []
    end, batch = clock.monotonic() + seconds, bytes(build_batch([Record(0, 1000, None, bytes(size))]))

    async def connection():
        while (began := clock.monotonic()) < end:
            ends = []
            for log in rng.sample(logs, width):
                view = memoryview(bytearray(batch))
                ends.append((log, log.append(view, headers(view), 0, now_ms=5000).last_offset))
            while any(log.durable_offset <= last for log, last in ends):
                await asyncio.sleep(0.001)
            latencies.append(clock.monotonic() - began)

    await asyncio.gather(*(connection() for _ in range(connections)))
    return latencies


def overload_with_many_partitions(machine):
    """500 IOPS cannot fsync 200 logs as often as the producers fill a WAL segment."""

    async def story():
        logs = await machine.start_warm(200)
        limit_volume(machine, iops=500)
        latencies = await produce(machine, logs, size=1000, width=20, seconds=2)
        assert max(latencies) < 0.25, "a producer has waited for many slices"
        assert max(wal_sizes(machine)) < 1.7 * WAL_SEGMENT, "the write-ahead log has outgrown its limit"
        assert machine.manager.volume.pressure(loop_busy=0) > 0.15
        return [log.log_end_offset for log in logs]

    return machine.run(story())


@pytest.mark.long
def test_overload_slows_producers_evenly_and_survives_a_power_failure(machine):
    ends = overload_with_many_partitions(machine)

    async def read():
        return [len(await offsets(log)) for log in await machine.start(200, power_failed=True)]

    machine.node.disk.__dict__.pop("sync_time")
    machine.restart(power_failed=True)
    assert machine.run(read()) == ends


@pytest.mark.long
@pytest.mark.parametrize(
    "mutant",
    [
        Mutant(
            "each log fsyncs its own segment under overload",
            "sprawl.storage.log.write_ahead:WriteAheadLog._write",
            "if is_ahead and durability",
            "if False and durability",
        ),
        Mutant(
            "the write-ahead log grows without limit",
            "sprawl.storage.log.write_ahead:WriteAheadLog._write",
            "is_ahead = self._is_ahead_of_rotation",
            "is_ahead = False",
        ),
        Mutant(
            "held frames wait for the whole rotation",
            "sprawl.storage.log.write_ahead:WriteAheadLog._advance_rotation",
            "self._resume_frames()",
            "pass",
        ),
    ],
    ids=lambda mutant: mutant.name,
)
def test_planted_overload_bug_is_caught(machine, mutant):
    with planted(mutant), pytest.raises(AssertionError, match=r"has waited|has outgrown"):
        overload_with_many_partitions(machine)


def test_evicted_segment_ends_are_read_in_the_background(machine):
    """The memory budget makes producers write the segments of logs that were idle, and so have left the page cache."""

    async def story():
        settings = replace(SETTINGS, memory_bytes=4 << 20, wal_segment_bytes=8 << 20)
        machine.manager = LogManager(machine.node.runtime, "/data", settings)
        await machine.manager.start()
        logs = [
            await machine.manager.open(TOPIC_ID, "orders", n, config(sprawl_durability="fsync")) for n in range(200)
        ]
        await produce(machine, logs, size=100, width=len(logs), seconds=0.3, connections=1)
        await machine.manager.checkpoint()
        disk = machine.node.disk
        disk.evicted.update(log.segments.active.file.path for log in logs)
        disk.read_seconds = (0.01, 0.01)
        limit_volume(machine)
        latencies = await produce(machine, logs, size=1000, width=20, seconds=4, connections=1)
        assert not disk.evicted
        return latencies

    assert max(machine.run(story())) < 0.03, "appends have blocked the event loop for 10 ms each"


def test_one_busy_log_is_synced_in_slices(machine):
    async def story():
        machine.manager = LogManager(machine.node.runtime, "/data", replace(SETTINGS, wal_segment_bytes=8 << 20))
        await machine.manager.start()
        log = await machine.manager.open(TOPIC_ID, "orders", 0, config(sprawl_durability="fsync"))
        limit_volume(machine)
        return await produce(machine, [log], size=7000, width=1, seconds=1.5)

    latencies = machine.run(story())
    assert len(latencies) * 7000 > 10 << 20, "a WAL segment has ended"
    assert max(latencies) < 0.025, "one fsync of 8 MiB takes 64 ms"


@pytest.mark.long
def test_saturated_volume_gets_medium_batches_once(machine):
    async def story():
        logs = await machine.start_warm(12)
        limit_volume(machine, bytes_per_second=10e6)
        await produce(machine, logs, size=16_000, width=4, seconds=2, connections=12)
        return len(await produce(machine, logs, size=16_000, width=4, seconds=2, connections=12)) * 4 * 16_000 / 2

    assert machine.run(story()) > 7e6, "two copies would allow 5 MB/s"


def test_gathering_stops_if_the_batches_still_need_the_write_ahead_log():
    policy = GatheringPolicy()
    policy.record_congestion(0)
    policy.record_round(direct_bytes=900, logged_bytes=100, now=1)
    assert policy.is_active(1)
    policy.record_round(direct_bytes=100, logged_bytes=900, now=2)
    policy.record_congestion(3)
    assert not policy.is_active(3)
    policy.record_congestion(7)
    assert policy.is_active(7)
    assert not policy.is_active(67), "the volume may have capacity again"


def test_gathering_lasts_longer_only_while_congestion_keeps_returning():
    policy = GatheringPolicy()

    def period(start):
        policy.record_congestion(start)
        return next(seconds for seconds in range(100) if not policy.is_active(start + seconds))

    now, periods = 0, []
    for _ in range(7):
        periods.append(period(now))
        now += periods[-1] + 1
    assert periods == [3, 6, 12, 24, 48, 60, 60]
    assert period(now + 60) == 3


@pytest.mark.long
def test_latency_recovers_within_seconds_after_a_single_disk_stall(machine):
    async def story():
        machine.manager = LogManager(machine.node.runtime, "/data", replace(SETTINGS, wal_segment_bytes=8 << 20))
        await machine.manager.start()
        logs = [await machine.manager.open(TOPIC_ID, "orders", n, config(sprawl_durability="fsync")) for n in range(3)]
        disk, clock = machine.node.disk, machine.node.runtime.clock
        disk.sync_time = lambda _: 0.002

        async def latencies(seconds):
            async def one(log):
                began = clock.monotonic()
                view = memoryview(bytearray(batch))
                last = log.append(view, headers(view), 0, now_ms=5000).last_offset
                await eventually(lambda: log.durable_offset > last, pause=0.001)
                return clock.monotonic() - began

            tasks = []
            for number in range(seconds * 500):
                tasks.append(asyncio.create_task(one(logs[number % len(logs)])))
                await asyncio.sleep(0.002)
            return await asyncio.gather(*tasks)

        before = await latencies(1)
        stall_end = clock.monotonic() + 1
        disk.sync_time = lambda _: max(stall_end - clock.monotonic(), 0.002)
        during = await latencies(6)
        return median(before), median(during), median(await latencies(1))

    batch = bytes(build_batch([Record(0, 1000, None, bytes(16_000))]))
    before, during, after = machine.run(story())
    assert during > 2 * before, "the stall has started the gathering"
    assert after < 2 * before


def test_retention_starts_no_fsync_and_keeps_a_batch_that_is_queued_behind_expired_ones(machine, synced):
    async def story():
        (log,) = await machine.start_warm(retention_ms="1000", segment_ms=str(2**62))
        machine.manager.retention.limit(unguarded.retention_limits(lambda: SETTINGS.producer_expiration_ms))
        now_ms = machine.node.runtime.clock.wall_ms()
        synced.clear()
        append(log, timestamp=now_ms)
        await machine.manager.retention.apply(log, now_ms)
        await written(log)
        return await offsets(log)

    assert machine.run(story()) == [0, 1]
    assert [path.startswith(LAPS) for path in synced] == [True]


def test_slow_disk_without_a_queue_keeps_one_fsync_for_all_partitions(machine):
    async def story():
        logs = await machine.start_warm(10)
        limit_volume(machine, iops=45, latency=0)
        return await produce(machine, logs, size=30_000, width=10, seconds=0.5, connections=1)

    assert median(machine.run(story())) < 0.1, "ten fsyncs take 0.22 s"


def test_failed_rotation_is_retried_although_no_further_one_is_due(machine, monkeypatch):
    sync_logged, failures = LogFlusher.sync_logged, [ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is full")]

    async def fail_once(flusher):
        if failures:
            raise failures.pop()
        await sync_logged(flusher)

    async def story():
        logs = await machine.start_warm(1)
        monkeypatch.setattr(LogFlusher, "sync_logged", fail_once)
        return await produce(machine, logs, size=7000, width=1, seconds=3, connections=1)

    assert max(machine.run(story())) < 0.5
    assert not failures
