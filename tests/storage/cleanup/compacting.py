"""Compacts a log, and lists its contents."""

from __future__ import annotations

from sprawl.base.runtime.real import RealRuntime
from sprawl.storage.cleanup.cleaner import CleanerSettings, due
from sprawl.storage.log.log import Log
from sprawl_protocol.records import BatchHeader, Record, headers, records_of
from tests import unguarded

QUICK = CleanerSettings(enabled=True, backoff=0.0, memory_bytes=1 << 24, bytes_per_second=1e12)
Pair = tuple[bytes | None, bytes | None]
RUNTIME = RealRuntime()


async def batches(log: Log, offset: int = 0) -> list[tuple[BatchHeader, list[Record]]]:
    """Returns batches as a reader gets them."""
    found: list[tuple[BatchHeader, list[Record]]] = []
    while offset < log.log_end_offset:
        read = await log.reader.read(offset, 64 * 1024, log.log_end_offset)
        assert read.next_offset > offset
        found += [(header, list(records_of(b, pos))) for b in read.buffers for pos, header in headers(b)]
        offset = read.next_offset
    return found


async def contents(log: Log) -> dict[int, Pair]:
    found: dict[int, Pair] = {}
    for _, records in await batches(log):
        for one in records:
            key, value = one.key, one.value
            found[one.offset] = None if key is None else bytes(key), None if value is None else bytes(value)
    return found


async def compact(log: Log, settings: CleanerSettings = QUICK) -> bool:
    """Everything but the active segment."""
    await log.make_stable()
    log.transactions_replicated(log.durable_offset)
    worker = unguarded.cleaner(lambda: settings, RUNTIME, lambda: [log], lambda _: log.durable_offset)
    work = due(log, log.last_stable_offset(log.durable_offset), log._clock.wall_ms())
    return work is not None and await worker.clean(work)
