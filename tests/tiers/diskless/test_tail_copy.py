"""A new leader's copy of the newest records."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from sprawl.broker.partitions.replica import ReplicaEvents
from sprawl.broker.partitions.unified_log import ResumePoint
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.log.log import Log
from sprawl.tiers.diskless.catalog import PartitionStanding
from sprawl.tiers.diskless.objects import JournalPart, key_of
from sprawl.tiers.diskless.replica import DisklessReplica
from sprawl.tiers.diskless.tail_copy import TailCopy, write_now
from sprawl.tiers.diskless.writer import JournalWriter
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import headers
from tests.api_errors import raises_code
from tests.storage.conftest import Faulty, broken_disk, disk_full
from tests.storage.log.replicating import from_leader
from tests.tiers.diskless.gated_writer import LIMITS, Gated, run_gated_writer
from tools.simulate.objects import Bucket


@pytest.mark.parametrize("why", [disk_full, broken_disk])
def test_a_copy_that_the_disk_does_not_take_is_not_complete(why: Callable[[], None]) -> None:
    """The log takes back what it could not write. The partition must not begin without it."""

    async def story(log: Log, *_: object) -> None:
        first, second = from_leader((0, 2, 0)), from_leader((2, 1, 0), (5, 1, 0))
        write_now(log, first, headers(first))
        Faulty(log).appending = why
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "cache"):
            write_now(log, second, headers(second))

    run_gated_writer(story)


def test_a_copy_leaves_room_for_producers_while_the_store_is_slow() -> None:
    async def story(log: Log, writer: JournalWriter, gated: Gated, _: Bucket) -> None:
        async def nothing(_: int) -> None:
            return None

        gated.held[key_of(writer.journal, 0)] = gate = asyncio.Event()
        replica = DisklessReplica(
            log,
            node_id=1,
            clock=log._clock,
            writer=writer,
            record_start=nothing,
            holds_lease=lambda: True,
            events=ReplicaEvents(),
        )
        standing = PartitionStanding("1-1-aa/1", ResumePoint(0, (), ProducerStates()), 0, 0)
        copy = TailCopy(replica, standing, 5, lambda log: writer.begin(2, log))

        async def whole() -> None:
            for at in range(20):
                data = from_leader((at, 1, 0), size=100_000)
                await copy.take(JournalPart(1, log.topic, log.topic_id, 0, at, at + 1, len(data), 0), data)
            await copy.finish()

        copying = asyncio.create_task(whole())
        await asyncio.sleep(5)
        assert LIMITS.unstored_bytes / 2 <= writer.unstored_bytes < LIMITS.unstored_bytes
        gate.set()
        await copying
        assert log.durable_offset == 20

    run_gated_writer(story)
