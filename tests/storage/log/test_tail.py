"""The newest batches in memory, under one budget."""

from __future__ import annotations

import gc
import random
from itertools import groupby

import pytest

from sprawl.storage.log.tail import MemoryBudget, Tail
from sprawl_protocol.framing import ReusedMemory

SMALL, LARGE = 100, 10_000


def batch(base: int, size: int) -> memoryview:
    return memoryview(bytes([base % 256]) * size)


def append(tail: Tail, base: int, records: int = 1, size: int = SMALL, *, written: bool = True) -> None:
    tail.append(base, base + records, 0, batch(base, size))
    if written:
        tail.written_offset = base + records


def tail_of(*batches: tuple[int, int], size: int = SMALL, budget: MemoryBudget | None = None) -> Tail:
    """`batches`: base offsets and numbers of records."""
    tail = Tail(budget or large())
    for base, records in batches:
        append(tail, base, records, size)
    return tail


def bases(
    tail: Tail, offset: int, until: int = 1 << 40, room: int = 1_000_000, minimum_one: bool = True
) -> list[int] | None:
    found = tail.find(offset, until, room, minimum_one)
    if found is None:
        return None
    data = b"".join(found.buffers)
    assert found.size == len(data)
    return [base for base, _ in groupby(data)]


def large() -> MemoryBudget:
    return MemoryBudget(1 << 30)


def test_log_tail_returns_none_for_offsets_it_does_not_hold() -> None:
    assert bases(Tail(large()), 0) is None
    assert Tail(large()).start_offset is None
    tail = tail_of((10, 5))
    assert tail.start_offset == 10
    assert bases(tail, 9) is None


@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_reading_begins_with_the_batch_that_holds_the_offset(size: int) -> None:
    tail = tail_of((10, 5), (15, 5), (20, 5), size=size)
    assert bases(tail, 10) == [10, 15, 20]
    assert bases(tail, 14) == [10, 15, 20]
    assert bases(tail, 15) == [15, 20]
    assert bases(tail, 25) == [], "the end of the log"


@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_read_in_an_offset_gap_returns_the_next_batch(size: int) -> None:
    tail = tail_of((10, 5), (30, 5), size=size)
    assert bases(tail, 20) == [30]
    assert bases(tail, 12) == [10, 30]


@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_read_stops_at_the_upper_offset_bound(size: int) -> None:
    tail = tail_of((10, 5), (15, 5), (20, 5), size=size)
    assert bases(tail, 10, until=20) == [10, 15]
    assert bases(tail, 10, until=16) == [10, 15], "a batch that begins below it"
    assert bases(tail, 10, until=10) == []


@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_only_the_first_batch_may_exceed_max_bytes(size: int) -> None:
    tail = tail_of((0, 1), (1, 1), (2, 1), size=size)
    assert bases(tail, 0, room=2 * size) == [0, 1]
    assert bases(tail, 0, room=3 * size - 1) == [0, 1]
    assert bases(tail, 0, room=10) == [0]
    assert bases(tail, 0, room=10, minimum_one=False) == []


def test_tail_reads_match_a_list_model() -> None:
    rng = random.Random(1)
    for _ in range(200):
        tail, batches, end = Tail(large()), [], rng.randrange(5)
        for _ in range(rng.randrange(60)):
            if rng.random() < 0.05:
                cut = rng.randrange(end + 1)
                tail.truncate(cut)
                while batches and batches[-1][1] > cut:
                    batches.pop()
                end = batches[-1][1] if batches else cut
            end += rng.random() < 0.1
            following, data = end + rng.randint(1, 5), rng.randbytes(rng.choice([50, 300, 5_000, 20_000]))
            tail.append(end, following, 0, memoryview(data))
            batches.append((end, following, data))
            end = following
        for _ in range(30):
            offset, until, room = rng.randrange(end + 1), rng.randrange(end + 2), rng.randrange(50_000)
            found, expected, size, after = tail.find(offset, until, room, True), [], 0, offset
            for base, following, data in batches:
                if following > offset:
                    if base >= until or (expected and size + len(data) > room):
                        break
                    expected.append(data)
                    size, after = size + len(data), following
            if not batches or offset < batches[0][0]:
                assert found is None
            else:
                assert found is not None
                assert (b"".join(found.buffers), found.next_offset) == (b"".join(expected), after)


def test_a_small_part_of_a_large_buffer_is_copied_and_a_large_part_is_not() -> None:
    buffer, tail = bytearray(10 * LARGE), Tail(large())
    tail.append(0, 1, 0, memoryview(buffer)[:LARGE])
    tail.append(1, 2, 0, memoryview(buffer)[: 5 * LARGE])
    assert [kept.data.obj is buffer for kept in tail.unwritten()] == [False, True]


def test_small_batches_create_few_gc_tracked_objects() -> None:
    tail = Tail(large())
    before = len(gc.get_objects())
    for base in range(10_000):
        append(tail, base)
    assert len(gc.get_objects()) < before + 1_000


def test_eviction_removes_the_oldest_batches_across_all_logs() -> None:
    budget = large()
    one, two = Tail(budget), Tail(budget)
    for base in range(4):
        append(one, base, size=LARGE)
        append(two, base, size=LARGE)
    budget.limit = budget.used // 2
    budget.shrink()
    assert (one.start_offset, two.start_offset) == (2, 2)
    assert budget.used == budget.limit
    append(one, 4, size=LARGE)
    budget.shrink()
    assert (one.start_offset, two.start_offset) == (3, 2)


@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_log_tail_never_evicts_unwritten_batches(size: int) -> None:
    budget = MemoryBudget(0)
    tail = Tail(budget)
    append(tail, 0, size=size, written=False)
    append(tail, 1, size=size, written=False)
    budget.shrink()
    assert tail.start_offset == 0
    tail.written_offset = 2
    budget.shrink()
    assert bases(tail, 0) is None
    assert budget.used == 0


@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_truncation_drops_batches_that_extend_past_the_offset(size: int) -> None:
    budget = large()
    tail = tail_of((0, 5), (5, 5), (10, 5), size=size, budget=budget)
    tail.truncate(12)
    assert bases(tail, 0) == [0, 5]
    tail.truncate(10)
    assert bases(tail, 0) == [0, 5], "it ends right there"
    tail.truncate(6)
    assert bases(tail, 0) == [0]
    append(tail, 5, 2, size)
    assert bases(tail, 0) == [0, 5]
    tail.clear()
    assert bases(tail, 0) is None
    assert budget.used == 0


def test_truncation_does_not_alter_buffers_already_read() -> None:
    tail = tail_of((0, 1), (1, 1))
    found = tail.find(0, 2, 1_000, True)
    assert found is not None
    tail.truncate(1)
    tail.append(1, 2, 0, batch(7, SMALL))
    assert b"".join(found.buffers) == bytes(batch(0, SMALL)) + batch(1, SMALL)
    assert bases(tail, 0) == [0, 7]


def test_batch_appended_after_truncation_is_not_evicted_before_it_is_written() -> None:
    budget = MemoryBudget(0)
    tail = tail_of((0, 1), (1, 1), budget=budget)
    tail.truncate(1)
    append(tail, 1, written=False)
    budget.shrink()
    assert bases(tail, 1) == [1]


def test_truncated_batches_do_not_block_eviction() -> None:
    budget = MemoryBudget(0)
    one, other = Tail(budget), Tail(budget)
    append(one, 0, written=False)
    append(other, 0)
    one.truncate(0)
    budget.shrink()
    assert (one.start_offset, other.start_offset, budget.used) == (None, None, 0)


def test_compacted_offsets_are_dropped_from_the_tail() -> None:
    tail = tail_of((0, 1), (1, 1), (2, 1))
    tail.forget_before(2)
    assert (tail.start_offset, bases(tail, 1), bases(tail, 2)) == (2, None, [2])
    tail.truncate(1)
    append(tail, 1)
    assert bases(tail, 1) == [1]


def test_pooled_request_buffers_count_toward_the_budget() -> None:
    size = 100 * 1024
    frames = ReusedMemory(3 * size)
    budget = MemoryBudget(10 * size, frames)
    tail = Tail(budget)
    for base in range(30):
        tail.append(base, base + 1, 0, memoryview(bytearray(size)))
        tail.written_offset = base + 1
        budget.shrink()
        assert budget.used + frames.size <= budget.limit
    assert frames.size == 3 * size
    assert tail.start_offset == 24


def test_compacted_batches_do_not_accumulate_in_the_eviction_queue() -> None:
    budget = large()
    tail = Tail(budget)
    for offset in range(1000):
        append(tail, offset, size=LARGE)
        tail.forget_before(offset)
    assert len(budget._eviction_queue) < 10


@pytest.mark.parametrize("seed", range(20))
def test_each_batch_is_written_once_under_random_operations(seed):
    rng, tail = random.Random(seed), Tail(large())
    waiting, logged, end = [], 0, 0
    for _ in range(300):
        step = rng.choice(["append"] * 4 + ["log", "write", "drop"])
        if step == "append":
            data = rng.randbytes(rng.choice([50, 700, 9_000]))
            waiting.append((end, end := end + rng.randint(1, 3), rng.randrange(-1, 50), data))
            tail.append(*waiting[-1][:3], memoryview(data))
        elif step == "log" and logged < len(waiting):
            assert bytes(tail.unlogged()) == b"".join(data for *_, data in waiting[logged:])
            tail.logged_offset, tail.logged_bytes, logged = end, tail.unwritten_bytes, len(waiting)
        elif step == "write" and logged:
            run, stretches = waiting[:logged], tail.logged()
            assert b"".join(stretch.data for stretch in stretches) == b"".join(data for *_, data in run)
            newest = max(stretches, key=lambda stretch: stretch.max_timestamp)
            assert newest.max_timestamp_base == max(run, key=lambda batch: batch[2])[0]
            tail.mark_written(run[-1][1], tail.logged_bytes)
            waiting, logged = waiting[logged:], 0
        elif step == "drop":
            offset = end - rng.randrange(6)
            kept = [batch for at, batch in enumerate(waiting) if at < logged or batch[1] <= offset]
            new_end = waiting[len(kept)][0] if kept != waiting else None
            assert tail.drop_unlogged(offset) == new_end
            waiting, end = kept, end if new_end is None else new_end
        unwritten = [(one.base_offset, one.next_offset, one.max_timestamp, bytes(one.data)) for one in tail.unwritten()]
        assert unwritten == waiting
        assert tail.unwritten_bytes == sum(len(data) for *_, data in waiting)
