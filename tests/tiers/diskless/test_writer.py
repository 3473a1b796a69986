"""The order in which records become durable, and what a lost answer means."""

from __future__ import annotations

import asyncio

from sprawl.storage.log.log import Log
from sprawl.tiers.diskless.objects import JournalHeader, key_of, start_key
from sprawl.tiers.diskless.writer import JournalWriter
from sprawl.tiers.objects.contract import ObjectInfo
from sprawl.tiers.objects.deletion import without_history
from sprawl_protocol.records import Record, build_batch, headers
from tests.tiers.diskless.gated_writer import Gated, run_gated_writer
from tools.simulate.objects import Bucket


def append(log: Log) -> None:
    batch = build_batch([Record(0, 1, None, b"value")])
    log.append(memoryview(batch), headers(batch), 0, 1)


def test_records_are_durable_in_the_order_of_their_objects() -> None:
    async def story(log: Log, writer: JournalWriter, gated: Gated, bucket: Bucket) -> None:
        gated.held[key_of(writer.journal, 0)] = gate = asyncio.Event()
        for count in range(1, 4):
            append(log)
            await asyncio.sleep(0.2)
            assert len(bucket.objects) == count - 1, "later objects do not wait"
        assert log.durable_offset == 0, "a successor would find nothing before the gap"
        gate.set()
        await asyncio.sleep(0.2)
        assert log.durable_offset == 3

    run_gated_writer(story)


def test_an_object_whose_answer_was_lost_is_not_taken_for_a_seal() -> None:
    async def story(log: Log, writer: JournalWriter, gated: Gated, _: Bucket) -> None:
        gated.lose_answers = 1
        append(log)
        await asyncio.sleep(2)
        assert log.durable_offset == 1
        assert not writer.sealed.is_set()

    run_gated_writer(story)


def test_nothing_is_durable_behind_a_seal() -> None:
    async def story(log: Log, writer: JournalWriter, _: Gated, bucket: Bucket) -> None:
        append(log)
        await asyncio.sleep(0.2)
        key, content = key_of(writer.journal, 1), JournalHeader(writer.journal, -1, seal=True).pack()
        bucket.objects[key] = (content, ObjectInfo(key, len(content), "e", 0))
        append(log)
        await asyncio.sleep(1)
        assert log.durable_offset == 1
        assert writer.sealed.is_set()

    run_gated_writer(story)


def test_many_records_in_a_moment_take_few_objects() -> None:
    async def story(log: Log, writer: JournalWriter, _: Gated, __: Bucket) -> None:
        for _ in range(100):
            append(log)
            await asyncio.sleep(0.005)
        await asyncio.sleep(0.5)
        assert log.durable_offset == 100
        assert writer.puts <= 7

    run_gated_writer(story)


def test_a_put_that_hangs_is_sent_again_soon() -> None:
    async def story(log: Log, writer: JournalWriter, gated: Gated, bucket: Bucket) -> None:
        for number in range(8):
            gate = asyncio.Event()
            hangs = number == 7
            if hangs:
                gated.held[key_of(writer.journal, number)] = gate
            append(log)
            await asyncio.sleep(0.11)
            if hangs:
                assert log.durable_offset == number
                del gated.held[key_of(writer.journal, number)]  # the second put is let through
                await asyncio.sleep(0.2)
                gate.set()
            assert log.durable_offset == number + 1
        assert writer.puts == 9
        await asyncio.sleep(1)
        assert len(bucket.objects) == 8
        assert not writer.sealed.is_set()

    run_gated_writer(story)


def test_a_refused_repetition_is_not_repeated_while_the_first_put_hangs() -> None:
    async def story(log: Log, writer: JournalWriter, gated: Gated, _: Bucket) -> None:
        gated.held[key_of(writer.journal, 0)] = gate = asyncio.Event()
        append(log)
        await asyncio.sleep(0.1)
        gated.refuses = True
        await asyncio.sleep(2)
        assert writer.puts == 2
        gate.set()
        await asyncio.sleep(0.1)
        assert log.durable_offset == 1

    run_gated_writer(story)


def test_records_are_stored_after_half_an_hour_without_access() -> None:
    async def story(log: Log, writer: JournalWriter, gated: Gated, _: Bucket) -> None:
        gated.refuses = True
        append(log)
        await asyncio.sleep(1800)
        gated.refuses = False
        await asyncio.sleep(2)
        assert log.durable_offset == 1

    run_gated_writer(story)


def test_records_that_arrive_while_older_objects_are_dropped_stay() -> None:
    async def story(log: Log, writer: JournalWriter, gated: Gated, bucket: Bucket) -> None:
        append(log)
        await asyncio.sleep(0.2)
        gated.held[start_key(writer.journal)] = gate = asyncio.Event()
        dropping = asyncio.create_task(writer.trim(lambda stored: stored.end > 1, without_history))
        await asyncio.sleep(0)
        append(log)
        await asyncio.sleep(0.2)
        assert log.durable_offset == 2
        gate.set()
        await dropping
        assert key_of(writer.journal, 0) not in bucket.objects
        assert key_of(writer.journal, 1) in bucket.objects
        assert writer.kept == 1

    run_gated_writer(story)
