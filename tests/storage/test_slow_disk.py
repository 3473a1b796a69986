"""Logs on a simulated disk whose syncs take long, and what a restart knows of their high watermarks and damage."""

import asyncio
from dataclasses import replace

import pytest

from sprawl.storage.manager import LogManager
from sprawl_protocol.errors import ErrorCode
from tests import unguarded
from tests.api_errors import raises_code
from tests.storage.conftest import SETTINGS, TOPIC_ID, append, config, offsets, written
from tests.storage.log.write_ahead_machine import machine

__all__ = ["machine"]


def slow_down(machine, seconds):
    machine.node.disk.sync_seconds = (seconds, seconds)


def test_new_segment_does_not_wait_for_the_disk_but_its_records_do(machine):
    async def story():
        (log,) = await machine.start_warm()
        slow_down(machine, 0.4)
        clock = machine.node.runtime.clock
        began = clock.monotonic()
        log.roll()
        append(log)
        await asyncio.sleep(0)
        assert clock.monotonic() - began < 0.1
        assert log.durable_offset == 1
        await written(log)

    async def read():
        return await offsets((await machine.start(power_failed=True))[0])

    machine.run(story())
    machine.restart(power_failed=True)
    assert machine.run(read()) == [0, 1]


def test_busy_log_gets_checkpoints_and_does_not_hold_up_retention(machine):
    async def story():
        manager = LogManager(machine.node.runtime, "/data", replace(SETTINGS, retention_check_ms=1000))
        manager.retention.limit(unguarded.retention_limits(lambda: SETTINGS.producer_expiration_ms))
        await manager.start()
        busy = await manager.open(TOPIC_ID, "orders", 0, config(sprawl_durability="fsync", retention_ms="-1"))
        quiet = await manager.open(TOPIC_ID, "orders", 1, config(retention_ms="1000"))
        slow_down(machine, 0.1)
        for number in range(2000):
            append(busy)
            if number == 1750:
                append(quiet)
            await asyncio.sleep(0.02)
        assert busy.index.last_checkpoint()[0].offset > 1000
        assert quiet.log_start_offset == 1

    machine.run(story())


def test_clean_stop_syncs_many_logs_at_once(machine):
    async def story():
        logs = await machine.start_warm(100)
        for log in logs:
            append(log)
        await written(logs[-1])
        slow_down(machine, 1)
        began = machine.node.runtime.clock.monotonic()
        await machine.manager.close()
        return machine.node.runtime.clock.monotonic() - began

    assert machine.run(story()) < 15


def test_known_damage_is_not_taken_for_a_torn_write_after_a_power_failure(machine):
    async def find_damage():
        (log,) = await machine.start()
        await machine.append_one_by_one(log, 2)
        log.roll()
        await machine.append_one_by_one(log, 2)
        log.tail.clear()
        machine.node.disk.corrupt(log.segments[0].file.path, 100)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
            await offsets(log)
        await asyncio.sleep(0.1)

    machine.run(find_damage())
    for _ in range(2):
        machine.restart(power_failed=True)
        assert "checksum" in machine.run(machine.start(power_failed=True))[0].damaged


@pytest.mark.parametrize(("later_epoch", "restored"), [(None, 3), (1, 0)], ids=["same records", "other records"])
def test_high_watermark_of_a_deleted_topic_comes_back_only_with_its_records(machine, later_epoch, restored):
    async def story():
        (log,) = await machine.start()
        await machine.append_one_by_one(log, 4)
        log.high_watermark = 3
        if later_epoch is not None:
            await machine.manager.checkpoint()
            await log.truncation.truncate_to(2)
            append(log, 2, epoch=later_epoch)
            log.checkpoints.high_watermark_changes()  # a release that stores none has changed the log
        await machine.manager.keep(log)
        return (await machine.manager.open(TOPIC_ID, "restored", 0, config())).high_watermark

    assert machine.run(story()) == restored


def test_new_start_that_the_disk_refuses_is_stored_at_the_next_try(machine):
    async def trim():
        (log,) = await machine.start()
        await machine.append_one_by_one(log, 3)
        disk = machine.node.disk
        disk.capacity, capacity = disk.used, disk.capacity
        log.start.advance(2)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "log-start-offset", "Errno 28"):
            await log.start.until_stored()
        assert log.stored_start_offset == 0
        disk.capacity = capacity
        await log.start.until_stored()

    machine.run(trim())
    machine.restart(power_failed=True)
    assert machine.run(machine.start(power_failed=True))[0].log_start_offset == 2
