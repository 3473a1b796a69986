"""Transactions are compacted as in Kafka: committed values are preserved, and markers are removed last."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from sprawl.storage.cleanup.compaction import Compactor, Rules
from sprawl.storage.cleanup.key_map import KeyMap
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl_protocol.records import BatchHeader, Record, build_batch, content_of, read_header, stamp
from tests.storage.transaction_model import History, check_compacted, marker, visible

RETENTION = 1_000


@dataclass
class MemoryLog:
    """Batches with an index of aborted transactions, compacted without files."""

    batches: list[bytes] = field(default_factory=list)
    aborted: list[TransactionIndexEntry] = field(default_factory=list)
    end: int = 0
    now_ms: int = 10_000

    def append(self, batch: bytearray) -> int:
        stamp(batch, 0, self.end, 0)
        self.batches.append(bytes(batch))
        first, self.end = self.end, read_header(batch).next_offset
        return first

    def put(self, key: bytes, value: bytes | None = b"value", **batch: int) -> int:
        return self.append(build_batch([Record(0, 1_000, key, value)], **batch))  # type: ignore[arg-type]

    def compact(self, until: int | None = None, run: int = 5) -> None:
        """`run`: so many batches are replaced at a time."""
        until = self.end if until is None else until
        keys = KeyMap(10**6)
        aborted = AbortedBatches(self.aborted)
        for batch, header in self.found():
            if header.last_offset < until and not header.is_control and aborted.transaction_of(header) is None:
                keys.observe(content_of(batch, 0, header), header)
        rules = Rules(keys, until, self.now_ms, RETENTION, until, until, self._newest_sequences(), {}, self.end)
        unfinished: set[int] = set()
        for at in range(0, len(self.batches), run):
            some = self.batches[at : at + run]
            compactor = Compactor(rules, read_header(some[0]).base_offset, lambda *_: (), aborted, unfinished)
            left: list[bytes] = []
            for batch in some:
                view, header = memoryview(batch), read_header(batch)
                evaluated = compactor.must_read(header)
                content = content_of(batch, 0, header)
                compacted = compactor.compacted(view, header, content) if evaluated else view
                left += [bytes(each) for each in compactor.take(view, header, compacted)]
            left += [bytes(each) for each in compactor.finish()]
            self.batches[at : at + run] = [*left, *[b""] * (len(some) - len(left))]
            assert len(left) <= len(some)
            self.aborted = [each for each in self.aborted if each not in compactor.expired_aborts]
        self.batches = [each for each in self.batches if each]
        ends = [0, *(header.next_offset for _, header in self.found())]
        assert [header.base_offset for _, header in self.found()] == ends[:-1], "offsets have no gaps"
        assert ends[-1] == self.end

    def found(self) -> Iterator[tuple[bytes, BatchHeader]]:
        return ((batch, read_header(batch)) for batch in self.batches)

    def _newest_sequences(self) -> set[int]:
        newest = {h.producer_id: h.last_offset for _, h in self.found() if not h.is_control and h.producer_id >= 0}
        return set(newest.values())

    @property
    def markers(self) -> list[int]:
        return [header.base_offset for _, header in self.found() if header.is_control]

    def transactional(self) -> set[int]:
        return {h.producer_id for _, h in self.found() if h.is_transactional and not h.is_control}


@pytest.mark.parametrize("seed", range(10))
def test_consumers_see_the_same_after_compaction(seed: int) -> None:
    rng = random.Random(seed)
    log = MemoryLog()
    history = History(log.append, rng)
    for _ in range(6):
        known = len(history.aborted)
        history.write(rng.randrange(5, 60))
        log.aborted += history.aborted[known:]
        stable = history.first_unstable
        until = log.end if stable is None else stable
        before = visible(log.batches, log.aborted)
        log.compact(until, rng.randrange(1, 20))
        check_compacted(before, visible(log.batches, log.aborted), until)
        log.now_ms += rng.choice([0, RETENTION + 1])


def test_aborted_records_are_removed_and_do_not_supersede_committed_ones() -> None:
    log = MemoryLog()
    log.put(b"a", b"committed")
    first = log.put(b"a", b"aborted", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    end = log.append(marker(7, 0, commit=False))
    log.aborted = [TransactionIndexEntry(7, first, end, end + 1)]
    log.put(b"b")
    log.compact()
    assert visible(log.batches, ()) == [(0, b"a", b"committed"), (3, b"b", b"value")]


def test_a_marker_stays_until_its_transaction_has_no_batch_and_then_until_the_delete_horizon() -> None:
    log = MemoryLog()
    log.put(b"a", b"1", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    log.append(marker(7, 0, commit=True))
    log.put(b"b")
    for _ in range(3):
        log.compact()
        log.now_ms += RETENTION + 1
        assert log.markers == [1], "its transaction has a record"
    log.put(b"a", b"2")
    log.put(b"c")
    log.compact()
    assert log.transactional() == set()
    assert log.markers == [1]
    log.now_ms += RETENTION
    log.compact()
    assert log.markers == [1], "the horizon is not past"
    log.now_ms += 1
    log.compact()
    assert log.markers == []


def test_aborted_transaction_leaves_the_index_before_its_marker_is_removed() -> None:
    log = MemoryLog()
    log.put(b"a", b"1", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    log.append(marker(7, 0, commit=False))
    log.aborted = [TransactionIndexEntry(7, 0, 1, 2)]
    log.put(b"b")
    log.compact()
    assert (log.markers, len(log.aborted)) == ([1], 1)
    log.now_ms += RETENTION + 1
    log.compact()
    assert (log.markers, len(log.aborted)) == ([1], 0)
    log.compact()
    assert log.markers == []


def test_the_marker_at_the_end_of_the_log_stays() -> None:
    log = MemoryLog()
    log.put(b"a", b"1", producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    log.put(b"a", b"2")
    log.append(marker(7, 0, commit=True))
    for _ in range(4):
        log.compact()
        log.now_ms += RETENTION + 1
    assert log.markers == [2]
    log.put(b"b")
    log.compact()
    assert log.markers == []
