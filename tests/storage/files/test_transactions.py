"""Last stable offset and aborted transactions of a log, with hand-made markers (KIP-98)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

import pytest

from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.transactions import (
    AbortedTransactions,
    EndedTransaction,
    TransactionIndexEntry,
    UnstableTransactions,
)
from sprawl.storage.log.log import Log
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader, Record, build_batch, headers, read_header
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker, read_marker
from tests.storage.conftest import TOPIC_ID, Disk, append, config, producer_facts, written

ORDERS = (TOPIC_ID, "orders", 0, config())


def begin(log: Log, producer: int, sequence: int = 0, *, epoch: int = 0, count: int = 1) -> int:
    """Append a transactional batch; returns its base offset."""
    return append(
        log, count, producer_id=producer, producer_epoch=epoch, base_sequence=sequence, transactional=True, size=20
    )


def end(log: Log, producer: int, *, commit: bool, epoch: int = 0, coordinator: int = 0) -> int:
    """Append a marker; returns its offset."""
    view = memoryview(build_marker(TransactionMarker(commit, coordinator), producer, epoch, 1_000))
    return log.append(view, headers(view), max(log.epochs.latest, 0), now_ms=5_000).base_offset


def aborted(log: Log, start: int = 0, until: int | None = None) -> list[tuple[int, int, int]]:
    found = log.aborted_transactions(start, log.log_end_offset if until is None else until)
    return [(each.producer_id, each.first_offset, each.last_offset) for each in found]


@pytest.mark.parametrize("commit", [True, False])
def test_transaction_marker_round_trips(commit: bool) -> None:
    marker = TransactionMarker(commit, 7)
    data = build_marker(marker, 4_000, 3, 1_000)
    header = read_header(data)
    assert header.is_control
    assert header.is_transactional
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (4_000, 3, -1)
    assert read_marker(data, 0, header) == marker


async def test_the_last_stable_offset_is_that_of_the_first_open_transaction(disk: Disk) -> None:
    async with disk.log() as log:
        append(log)
        first = begin(log, 1)
        append(log)
        assert log.last_stable_offset(log.log_end_offset) == first == 1, "exclusive: its first record is unstable"
        marker = end(log, 1, commit=True)
        log.transactions_replicated(log.log_end_offset)
        assert log.last_stable_offset(log.log_end_offset) == marker + 1


async def test_the_last_stable_offset_is_not_before_the_log_start(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1, count=3)
        append(log)
        await written(log)
        log.start.advance(2)
        assert log.last_stable_offset(4) == 2


async def test_a_transaction_is_unstable_until_its_marker_is_replicated(disk: Disk) -> None:
    async with disk.log() as log:
        first = begin(log, 1)
        marker = end(log, 1, commit=True)
        append(log)
        for high_watermark in (first, marker):
            log.transactions_replicated(high_watermark)
            assert log.last_stable_offset(high_watermark) == first
        log.transactions_replicated(marker + 1)
        assert log.last_stable_offset(marker + 1) == marker + 1


async def test_last_stable_offset_waits_for_marker_replication_after_restart(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1)
        marker = end(log, 1, commit=True)
        begin(log, 2)
    async with disk.log() as log:
        assert log.last_stable_offset(marker) == 0, "the checkpoint knows the marker that may not be replicated"
        log.transactions_replicated(marker + 1)
        assert log.last_stable_offset(log.log_end_offset) == marker + 1


async def test_aborted_transactions_are_found_by_offset_range(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1)  # 0
        begin(log, 2)  # 1
        end(log, 1, commit=False)  # 2
        append(log)  # 3
        end(log, 2, commit=False)  # 4
        begin(log, 1, 1)  # 5
        end(log, 1, commit=True)  # 6
        assert aborted(log) == [(1, 0, 2), (2, 1, 4)]
        assert aborted(log, 0, 1) == [(1, 0, 2)]
        assert aborted(log, 3, 4) == [(2, 1, 4)]
        assert aborted(log, 5) == []


async def test_an_abort_marker_several_segments_later_is_found(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1)
        for _ in range(4):
            log.roll()
            append(log)
        end(log, 1, commit=False)
        log.roll()
        assert aborted(log, 0, 1) == [(1, 0, 5)]
        part = await log.reader.closed_part(0, log.log_end_offset)
        assert part is not None
        assert part.end_offset == 1
        assert [each.last_offset for each in part.aborted] == [5], "a part that is copied names all of them"
        await log.start.drop_segments(4)
        assert aborted(log) == [(1, 0, 5)]
        await log.start.drop_segments(1)
        assert len(log.aborted) == 0


@pytest.mark.parametrize("how", ["stopped", "killed", "without index"])
async def test_transactions_survive_a_restart(disk: Disk, how: str) -> None:
    async with disk.manager() as manager:
        log = await manager.open(*ORDERS)
        begin(log, 1)
        end(log, 1, commit=False, coordinator=4)
        log.roll()
        begin(log, 2)
        await manager.checkpoint()
        begin(log, 3)
        end(log, 3, commit=False)
        end(log, 2, commit=False, epoch=1, coordinator=5)
        begin(log, 4)
        log.write_pending()
        before = producer_facts(log.producers), list(log.aborted), log.producers.unstable.first_offset
        if how == "killed":
            disk = disk.crashed()
    if how == "without index":
        disk.forget_index()
    async with disk.log() as log:
        assert list(log.aborted) == before[1]
        assert producer_facts(log.producers) == before[0]
        assert log.producers.unstable.first_offset == before[2] == 0
        log.transactions_replicated(log.log_end_offset)
        assert log.last_stable_offset(log.log_end_offset) == 6


async def test_aborted_transactions_missing_in_index_are_written_again(disk: Disk) -> None:
    """The store may lack its last changes after it was opened anew."""
    async with disk.manager() as manager:
        log = await manager.open(*ORDERS)
        begin(log, 1)
        end(log, 1, commit=False)
        await written(log)
        log.index.forget_aborted([1])
        manager._store.reopen()  # type: ignore[union-attr]
        await manager.checkpoint()
    async with disk.log() as log:
        assert aborted(log) == [(1, 0, 1)]


async def test_truncating_a_marker_reopens_its_transaction(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1)
        end(log, 1, commit=False)
        begin(log, 1, 1)
        marker = end(log, 1, commit=False, epoch=1)
        append(log)
        await written(log)
        log.transactions_replicated(log.log_end_offset)
        await log.truncation.truncate_to(marker)
        assert aborted(log) == [(1, 0, 1)]
        assert log.producers[1].transaction_start == 2
        assert log.last_stable_offset(log.log_end_offset) == 0, "until the high watermark is known"
        log.transactions_replicated(2)
        assert log.last_stable_offset(log.log_end_offset) == 2
    async with disk.log() as log:
        assert aborted(log) == [(1, 0, 1)]
        await log.truncation.reset_to(90)
        assert (len(log.aborted), log.last_stable_offset(90)) == (0, 90)


async def test_sequence_resets_only_after_a_marker_that_bumps_the_epoch(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1, count=3)
        end(log, 1, commit=True)
        assert log.producers.check(sent(1, 3, epoch=0)) is None
        assert refusal(log, sent(1, 0, epoch=0)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        end(log, 1, commit=True, epoch=1)
        assert refusal(log, sent(1, 3, epoch=0)) is ErrorCode.INVALID_PRODUCER_EPOCH
        assert refusal(log, sent(1, 3, epoch=1)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert log.producers.check(sent(1, 0, epoch=1)) is None


async def test_retry_of_an_aborted_batch_returns_unknown_producer_id(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1, 0)
        end(log, 1, commit=True)
        assert log.producers.check(sent(1, 0)).base_offset == 0
        begin(log, 1, 1)
        begin(log, 1, 2, count=3)
        end(log, 1, commit=False)
    async with disk.log() as log:
        assert refusal(log, sent(1, 1)) is ErrorCode.UNKNOWN_PRODUCER_ID
        assert refusal(log, sent(1, 2)) is ErrorCode.UNKNOWN_PRODUCER_ID, "the new batch may have another size"
        offset = begin(log, 1, 5)
        assert log.producers.check(sent(1, 5)).base_offset == offset
        assert refusal(log, sent(1, 1)) is ErrorCode.UNKNOWN_PRODUCER_ID


async def test_non_transactional_batch_in_an_open_transaction_is_rejected(disk: Disk) -> None:
    async with disk.log() as log:
        begin(log, 1)
        plain = sent(1, 1)
        plain.attributes = 0
        assert refusal(log, plain) is ErrorCode.INVALID_TXN_STATE
        end(log, 1, commit=True)
        assert log.producers.check(plain) is None


async def test_a_restored_log_has_no_open_transactions(disk: Disk) -> None:
    """Their markers were not in the tier yet. The manifests say how they ended."""
    async with disk.log() as log:
        begin(log, 1)
        append(log)
        await written(log)
        states = ProducerStates.load(log.producers.dump())
        states.end_open_transactions()
        await log.truncation.reset_to_tier_end(2, 0, [(0, 0)], states)
        assert log.last_stable_offset(2) == 2
        assert log.producers.check(sent(1, 1)) is None, "the producer goes on with its sequence"


def test_an_open_transaction_never_expires() -> None:
    some = ProducerStates()
    some.update(sent(1, 0), 1_000)
    some.commit()
    some.expire(1 << 50, 1)
    assert some[1].transaction_start == 0
    some.end_transaction(sent(1, -1), TransactionMarker(True, 0), 1_000)
    some.commit()
    some.expire(1 << 50, 1)
    assert 1 not in some


def test_producer_snapshot_without_transactions_uses_the_old_format() -> None:
    some = ProducerStates()
    plain = sent(1, 0)
    plain.attributes = 0
    some.update(plain, 1_000)
    assert some.dump().startswith(b"\x01")
    some.update(sent(2, 0), 1_000)
    assert some.dump().startswith(b"\x02")


def sent(producer: int, sequence: int, *, epoch: int = 0) -> BatchHeader:
    records = [Record(0, 1_000, None, b"")]
    data = build_batch(records, producer_id=producer, producer_epoch=epoch, base_sequence=sequence, transactional=True)
    return read_header(data)


def refusal(log: Log, header: BatchHeader) -> ErrorCode:
    with pytest.raises(ApiError) as refused:
        log.producers.check(header)
    return refused.value.code


# -- beside a naive model ------------------------------------------------------------------------------------------


@dataclass
class Naive:
    """Every transaction there was, looked through anew for each answer."""

    end: int = 0
    high_watermark: int = 0
    transactions: list[list[int]] = field(default_factory=list)
    """Producer, first offset, offset of the marker (-1: open), 1 if it was aborted."""

    def open_of(self, producer: int) -> list[int] | None:
        return next((each for each in self.transactions if each[0] == producer and each[2] < 0), None)

    @property
    def last_stable_offset(self) -> int:
        unstable = [first for _, first, marker, _ in self.transactions if marker < 0 or marker >= self.high_watermark]
        return min([self.high_watermark, *unstable])

    def aborted(self, start: int, until: int) -> list[tuple[int, int, int]]:
        found = [(p, first, last) for p, first, last, gone in self.transactions if gone and last >= start > -1]
        return sorted((each for each in found if each[1] < until), key=lambda each: each[2])

    def cut(self, offset: int) -> None:
        self.end, self.high_watermark = offset, min(self.high_watermark, offset)
        self.transactions = [each for each in self.transactions if each[1] < offset]
        for each in self.transactions:
            if each[2] >= offset:
                each[2:] = [-1, 0]


@pytest.mark.parametrize("seed", range(60))
def test_random_histories_agree_with_a_naive_model(seed: int) -> None:
    """`ProducerStates` with its dumps and roll-backs, and `AbortedTransactions`."""
    rng, model = Random(seed), Naive()
    states, index = ProducerStates(), AbortedTransactions()

    def data() -> None:
        producer = rng.randrange(5)
        header = sent(producer, 0)
        header.base_offset = model.end
        states.update(header, 1_000)
        if model.open_of(producer) is None:
            model.transactions.append([producer, model.end, -1, 0])
        model.end += 1

    def marker() -> None:
        producer, commit = rng.randrange(5), rng.random() < 0.5
        header = sent(producer, -1)
        header.base_offset = model.end
        found = states.end_transaction(header, TransactionMarker(commit, 0), 1_000)
        known = model.open_of(producer)
        assert (found is not None) == (known is not None and not commit)
        if found is not None:
            index.add(found)
        if known is not None:
            known[2:] = [model.end, int(not commit)]
        model.end += 1

    def replicate() -> None:
        model.high_watermark = rng.randint(model.high_watermark, model.end)
        states.unstable.replicated(model.high_watermark)

    def take_back() -> None:
        offset = rng.randint(max(model.high_watermark, model.end - 6), model.end)
        states.roll_back(offset)
        index.truncate(offset)
        model.cut(offset)

    def restart() -> None:
        restored = ProducerStates.load(states.dump())
        assert producer_facts(restored) == producer_facts(states)
        assert restored.unstable.first_offset == states.unstable.first_offset

    acts: list[Callable[[], None]] = [data, data, data, marker, marker, replicate, take_back, restart]
    for _ in range(120):
        rng.choice(acts)()
        unstable = states.unstable.first_offset
        assert min(model.high_watermark, model.end if unstable is None else unstable) == model.last_stable_offset
        start = rng.randint(0, model.end)
        until = rng.randint(start, model.end)
        found = [(each.producer_id, each.first_offset, each.last_offset) for each in index.overlapping(start, until)]
        assert found == model.aborted(start, until)


def test_many_transactions_above_the_high_watermark_take_little_memory() -> None:
    some = UnstableTransactions()
    for offset in range(0, 20_000, 2):
        some.begin(1, offset)
        some.end(1, offset + 1)
    assert len(some.ended) < 1000
    assert some.first_offset == 0
    some.replicated(19_999)
    assert some.first_offset is not None
    assert some.first_offset >= 10_000, "close enough, and never too high"
    some.replicated(20_000)
    assert some.first_offset is None


def test_compaction_forgets_transactions_with_their_markers() -> None:
    some = AbortedTransactions(TransactionIndexEntry(1, n, n + 1, n + 2) for n in range(0, 10, 2))
    assert some.keep_only(2, 8, {5}) == [3, 7]
    assert [each.last_offset for each in some] == [1, 5, 9]
    assert some.ended_at(5) is not None
    assert some.ended_at(3) is None


def test_nested_ended_transaction_is_merged_into_the_enclosing_one() -> None:
    some = UnstableTransactions({1: 5, 2: 7})
    some.end(2, 9)
    some.end(1, 10)
    assert some.ended == (EndedTransaction(5, 10),)
