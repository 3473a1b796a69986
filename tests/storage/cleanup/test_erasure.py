"""The cleaner removes the listed records from any log, and preserves transactions and the states of producers."""

import random

import pytest

from sprawl.storage.cleanup import cleaner
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import headers, records_of
from tests import unguarded
from tests.storage.cleanup.compacting import QUICK, RUNTIME, batches, contents
from tests.storage.transaction_model import History, read_committed

ERASED = b"key1"


def history_in(log, seed):
    def append(batch):
        view = memoryview(batch)
        return log.append(view, headers(view), 0, now_ms=5_000).base_offset

    history = History(append, random.Random(seed), keys=3)
    history.write(150)
    return history


async def erase(log):
    async def find(stored):
        records = (record for position, _ in headers(stored) for record in records_of(stored, position))
        return {record.offset for record in records if record.key == ERASED}

    await log.make_stable()
    log.transactions_replicated(log.durable_offset)
    await unguarded.cleaner(lambda: QUICK, RUNTIME, lambda: [log], lambda _: log.durable_offset).erase(log, find)


@pytest.mark.parametrize("seed", range(3))
async def test_erasure_keeps_all_other_records_and_their_transactions(disk, seed):
    async with disk.log(internal_segment_bytes="4000") as log:
        history_in(log, seed).end_all()
        await log.make_stable()
        stored = await contents(log)
        committed = await read_committed(log, log.log_end_offset)
        last_offsets = set(log.producers.last_offsets())

        await erase(log)

        assert await contents(log) == {offset: pair for offset, pair in stored.items() if pair[0] != ERASED}
        assert await read_committed(log, log.log_end_offset) == [row for row in committed if row[1] != ERASED]
        assert last_offsets <= {header.last_offset for header, _ in await batches(log) if header.producer_id >= 0}
        assert log.bounds.current.was_compacted


async def test_erasure_fails_at_an_open_transaction(disk, monkeypatch):
    monkeypatch.setattr(cleaner, "_ERASURE_WAIT_SECONDS", 0.0)
    async with disk.log() as log:
        history = history_in(log, 1)
        history.produce(history.writers[0])
        with pytest.raises(ApiError, match="open transaction"):
            await erase(log)
