"""Injects a process crash or power failure at every step of compaction.

The recovered log has at least the latest record of each key, no record that was never written, no missing offset, and
correct lookups by offset and timestamp. Compaction then resumes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from uuid import UUID

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Runtime
from sprawl.storage.cleanup.cleaner import CleanerSettings, due
from sprawl.storage.log.log import Log
from sprawl.storage.log.segment_replacement import SegmentReplacement
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl_protocol.records import Record, build_batch, headers, records_of
from tests import unguarded
from tests.storage.log.crashing import at_every_step, crash_and_check
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.tripwire import Tripwire

SETTINGS = StorageSettings(
    memory_bytes=0, disk_reserve_bytes=0, retention_check_ms=300_000, producer_expiration_ms=86_400_000
)
CLEANING = CleanerSettings(enabled=True, backoff=0.0, memory_bytes=1 << 20, bytes_per_second=1e12)
CONFIG = {
    "cleanup.policy": "compact",
    "sprawl.durability": "fsync",
    "internal.segment.bytes": "1500",
    "index.interval.bytes": "300",
    "min.cleanable.dirty.ratio": "0",
}
KEYS = 5


@dataclass
class Book:
    written: list[tuple[bytes, bytes]] = field(default_factory=list)
    stable: int = 0


async def start(runtime: Runtime, *, power_failed: bool) -> tuple[LogManager, Log]:
    manager = LogManager(runtime, "/data", SETTINGS, power_failed=power_failed)
    await manager.start()
    return manager, await manager.open(UUID(int=42), "table", 0, TopicConfig.of(CONFIG))


def put(log: Log, book: Book, count: int) -> None:
    pairs = [(b"key%d" % (len(book.written) * 7 % KEYS), b"value %d" % (len(book.written) + n)) for n in range(count)]
    records = [Record(0, 1_000 + len(book.written) + n, key, value * 6) for n, (key, value) in enumerate(pairs)]
    view = memoryview(build_batch(records))
    log.append(view, headers(view), len(book.written) // 40, now_ms=5_000)
    book.written += [(key, value * 6) for key, value in pairs]
    log.write_pending()


async def compact(runtime: Runtime, log: Log) -> None:
    cleaner = unguarded.cleaner(lambda: CLEANING, runtime, lambda: [log], lambda _: log.durable_offset)
    work = due(log, log.durable_offset, runtime.clock.wall_ms())
    assert work is None or await cleaner.clean(work)


async def live(runtime: Runtime, wire: Tripwire, book: Book) -> None:
    manager, log = await start(runtime, power_failed=False)
    for n in range(60):
        put(log, book, 1 + n % 3)
        if n in (10, 30):
            await manager.checkpoint()
    await log.make_stable()
    book.stable = log.log_end_offset
    await compact(runtime, log)
    for n in range(30):
        put(log, book, 1 + n % 3)
    await log.make_stable()
    book.stable = log.log_end_offset
    wire.armed = True
    await compact(runtime, log)
    if not wire.tripped:
        await manager.checkpoint()


async def check(runtime: Runtime, book: Book, power: bool) -> None:
    manager, log = await start(runtime, power_failed=power)
    assert log.damaged is None
    assert log.log_end_offset >= book.stable
    await check_contents(log, book)
    await compact(runtime, log)
    await check_contents(log, book)
    assert not log.index.swaps()
    for n in range(20):
        put(log, book, 1 + n % 3)
    await log.make_stable()
    await compact(runtime, log)
    await check_contents(log, book)
    await manager.close()
    manager, log = await start(runtime, power_failed=False)
    await check_contents(log, book)
    await manager.close()


async def check_contents(log: Log, book: Book) -> None:
    found: dict[int, tuple[int, tuple[bytes, bytes]]] = {}
    offset = 0
    while offset < log.log_end_offset:
        read = await log.reader.read(offset, 1_000, log.log_end_offset)
        for buffer in read.buffers:
            for pos, header in headers(buffer):
                assert header.base_offset == offset
                offset = header.next_offset
                for one in records_of(buffer, pos):
                    assert one.key is not None and one.value is not None
                    found[one.offset] = one.timestamp, (bytes(one.key), bytes(one.value))
    assert offset == log.log_end_offset == len(book.written)
    assert all(book.written[at] == pair for at, (_, pair) in found.items())
    newest = {key: at for at, (key, _) in enumerate(book.written)}
    assert set(newest.values()) <= set(found)
    for at, (timestamp, _) in list(found.items())[::5]:
        located = await log.reader.offset_for_timestamp(timestamp)
        assert located is not None and located[0] == at


def story(at: int, power: bool) -> bool:
    book = Book()
    return crash_and_check(
        at, lambda runtime, wire: live(runtime, wire, book), lambda runtime: check(runtime, book, power), power=power
    )


@pytest.mark.long
def test_log_recovers_from_a_crash_at_any_compaction_step() -> None:
    """Killed, or without power, in turns."""
    steps = at_every_step(lambda at: story(at, power=at % 2 == 1))
    assert steps > 15, "the wire is stretched where nothing happens"


async def compact_around_checkpoint(runtime, book, batches_before):
    """Compaction removes one early record, so that later batches move and the file stays longer than the checkpoint."""
    manager, log = await start(runtime, power_failed=False)
    for number in range(30):
        if number == batches_before:
            await manager.checkpoint()
        key, value = b"key%d" % max(number, 1), b"v" * (30 + number)
        view = memoryview(build_batch([Record(0, 1_000 + number, key, value)]))
        log.append(view, headers(view), 0, now_ms=5_000)
        book.written.append((key, value))
        await log.make_stable()
    book.stable = log.log_end_offset
    await compact(runtime, log)
    return log.index.last_checkpoint()[0], log.segments[1].base_offset


@pytest.mark.parametrize("power", [False, True], ids=["kill", "power"])
@pytest.mark.parametrize("batches_before", [1, 5, 12])
@pytest.mark.parametrize("earlier_release", [False, True])
def test_crash_after_compaction_of_the_segment_with_the_checkpoint(power, batches_before, earlier_release, monkeypatch):
    async def life(node):
        book = Book()
        with monkeypatch.context() as patch:
            if earlier_release:
                patch.setattr(SegmentReplacement, "_move_checkpoint_to", lambda *_: None)
            checkpoint, replaced_end = await node.run(compact_around_checkpoint(node.runtime, book, batches_before))
        assert (checkpoint.segment < replaced_end) == earlier_release
        (node.crash if power else node.kill)()
        node.boot()
        await node.run(check(node.runtime, book, power))

    with Simulation(1) as world:
        world.run(life(world.node("broker")))
