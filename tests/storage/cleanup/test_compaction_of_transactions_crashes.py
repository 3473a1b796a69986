"""A log with transactions is compacted on a simulated disk, and its process or machine dies at every step.

After each step the segments and the list of aborted transactions fit each other: a consumer of committed records sees
what it saw before, but for records that a newer one has replaced.
"""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass, field
from uuid import UUID

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Runtime
from sprawl.storage.cleanup.cleaner import CleanerSettings, due
from sprawl.storage.log.log import Log
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl_protocol.records import headers
from tests import unguarded
from tests.storage.log.crashing import at_every_step, crash_and_check
from tests.storage.transaction_model import ConsumedRecord, History, check_compacted, read_committed, visible
from tools.simulated_runtime.tripwire import Tripwire

SETTINGS = StorageSettings(
    memory_bytes=0, disk_reserve_bytes=0, retention_check_ms=300_000, producer_expiration_ms=86_400_000
)
CLEANING = CleanerSettings(enabled=True, backoff=0.0, memory_bytes=1 << 20, bytes_per_second=1e12)
CONFIG = {
    "cleanup.policy": "compact",
    "sprawl.durability": "fsync",
    "internal.segment.bytes": "1000",
    "index.interval.bytes": "300",
    "min.cleanable.dirty.ratio": "0",
    "delete.retention.ms": "1000",
}


@dataclass
class Book:
    """All that was ever written."""

    batches: list[bytes] = field(default_factory=list)
    history: History | None = None
    producers: dict[int, tuple[int, int]] = field(default_factory=dict)

    def seen(self) -> list[ConsumedRecord]:
        assert self.history is not None
        return visible(self.batches, self.history.aborted)


async def start(runtime: Runtime) -> tuple[LogManager, Log]:
    manager = LogManager(runtime, "/data", SETTINGS)
    await manager.start()
    return manager, await manager.open(UUID(int=42), "table", 0, TopicConfig.of(CONFIG))


def writes_to(log: Log, book: Book) -> History:
    def append(batch: bytearray) -> int:
        view = memoryview(batch)
        offset = log.append(view, headers(view), 0, now_ms=5_000).base_offset
        book.batches.append(bytes(view))
        log.write_pending()
        return offset

    former = book.history
    book.history = History(append, random.Random(len(book.batches)), keys=5)
    if former is not None:
        book.history.aborted, book.history.writers = former.aborted, former.writers
    return book.history


async def compact(runtime: Runtime, log: Log) -> int:
    """Returns the last stable offset."""
    await log.make_stable()
    log.transactions_replicated(log.durable_offset)
    cleaner = unguarded.cleaner(lambda: CLEANING, runtime, lambda: [log], lambda _: log.durable_offset)
    stable = log.last_stable_offset(log.durable_offset)
    work = due(log, stable, runtime.clock.wall_ms())
    assert work is None or await cleaner.clean(work)
    return stable


def newest(log: Log) -> dict[int, tuple[int, int]]:
    """Epoch and newest sequence number of each producer."""
    return {
        key: (each.epoch, each.batches[-1].last_sequence if each.batches else -1) for key, each in log.producers.items()
    }


async def live(runtime: Runtime, wire: Tripwire, book: Book) -> None:
    manager, log = await start(runtime)
    history = writes_to(log, book)
    for _ in range(3):  # the markers of the first rounds have horizons, and the index forgets their transactions
        history.write(14)
        await compact(runtime, log)
        await asyncio.sleep(2)
    history.write(14)
    history.end_all()
    await log.make_stable()
    book.producers = newest(log)
    wire.armed = True
    await compact(runtime, log)
    if not wire.tripped:
        await manager.checkpoint()


async def check(runtime: Runtime, book: Book) -> None:
    manager, log = await start(runtime)
    assert log.damaged is None
    assert newest(log) == book.producers
    for _ in range(2):
        stable = await compact(runtime, log)
        assert stable == log.log_end_offset, "every transaction has ended"
        check_compacted(book.seen(), await read_committed(log, stable), log.index.compacted_until())
        await asyncio.sleep(2)
        history = writes_to(log, book)
        history.write(8)
        history.end_all()
    await manager.close()


def story(at: int, power: bool) -> bool:
    book = Book()
    return crash_and_check(
        at, lambda runtime, wire: live(runtime, wire, book), lambda runtime: check(runtime, book), power=power
    )


@pytest.mark.long
def test_transactions_recover_from_a_crash_at_any_compaction_step() -> None:
    """Killed, or without power, in turns."""
    steps = at_every_step(lambda at: story(at, power=at % 2 == 1))
    assert steps > 15, "the wire is stretched where nothing happens"
