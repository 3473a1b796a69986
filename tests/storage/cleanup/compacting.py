"""Compacts a log, and lists its contents."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace

from sprawl.base.runtime.real import RealRuntime
from sprawl.storage.cleanup.cleaner import CleanerSettings, due
from sprawl.storage.log.log import Log
from sprawl.storage.manager import StorageSettings
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import BatchHeader, Record, build_batch, headers, records_of
from tests import unguarded
from tests.storage.conftest import SETTINGS, Disk

QUICK = CleanerSettings(enabled=True, backoff=0.0, memory_bytes=1 << 24, bytes_per_second=1e12)
Pair = tuple[bytes | None, bytes | None]
RUNTIME = RealRuntime()
NO_MEMORY = replace(SETTINGS, memory_bytes=0)


def small(disk: Disk, settings: StorageSettings = SETTINGS, **configs: str) -> AbstractAsyncContextManager[Log]:
    """A compacted log with many segments."""
    asked = {"cleanup_policy": "compact", "internal_segment_bytes": "4000", "min_cleanable_dirty_ratio": "0"}
    return disk.log(settings, **{**asked, **configs})


def put(log: Log, pairs: Sequence[Pair], *, codec: Codec = Codec.NONE, epoch: int = 0, **batch: int) -> None:
    """One batch."""
    records = [Record(0, 1_000 + log.log_end_offset + n, key, value) for n, (key, value) in enumerate(pairs)]
    view = memoryview(build_batch(records, compression=codec, **batch))  # type: ignore[arg-type]
    log.append(view, headers(view), epoch, now_ms=5_000)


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
