"""The key map agrees with a dict for any keys, although it moves them into sorted arrays."""

from __future__ import annotations

import random
import threading
from dataclasses import replace

import pytest

from sprawl.storage.cleanup import key_map, key_table
from sprawl.storage.cleanup.key_map import KeyMap
from sprawl_protocol.records import Record, build_batch, content_of, read_header
from tests.storage.cleanup.compacting import QUICK, compact, contents, put, small
from tests.storage.conftest import Disk
from tools.simulate.planting import Mutant, planted


def observe(keys: KeyMap, offset: int, batch_keys: list[bytes | None]) -> bool:
    """Returns False if the batch does not fit."""
    batch = build_batch([Record(0, 0, key, b"") for key in batch_keys], base_offset=offset)
    header = read_header(batch)
    if not keys.has_room_for(header):
        return False
    keys.observe(content_of(batch, 0, header), header)
    return keys.full_at is None


@pytest.mark.parametrize("batch_size", [3, 100])
def test_only_the_last_record_of_each_key_is_the_newest(batch_size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_table, "_MERGED_AT_ONCE", 16)
    monkeypatch.setattr(key_table, "_MANY_KEYS", 5)
    monkeypatch.setattr(key_table, "_BLOCK", 8)
    pick = random.Random(1)
    lengths = [0, 1, 2, 3, 5, 6, 7, 39, 40, 41, 90]
    lookalikes = [bytes(pick.choices(b"\0 a\xff", k=min(size, 5))).rjust(size, b"\0") for size in lengths * 100]
    log = pick.choices([*lookalikes, None], k=3000)
    keys = KeyMap(100_000)
    batches = {offset: log[offset : offset + batch_size] for offset in range(0, len(log), batch_size)}
    for offset, batch in batches.items():
        assert offset < 600 or observe(keys, offset, batch)  # the first records stand for the clean part of the log
    kept = [at + index for at, batch in batches.items() for index in keys.newest_of(batch, range(len(batch)), at)]

    latest = {key: offset for offset, key in enumerate(log) if offset >= 600}
    assert kept == [at for at, key in enumerate(log) if key is not None and latest.get(key, at) == at], "wrong records"


@pytest.mark.parametrize(
    "bug",
    [
        Mutant(
            "a known key keeps its older offset",
            "sprawl.storage.cleanup.key_table:_SortedKeys.update",
            "self.offsets[places[is_known]] = offsets[is_known]",
            "pass",
        ),
        Mutant(
            "a key has the offset of its neighbor",
            "sprawl.storage.cleanup.key_table:_SortedKeys.offset_of",
            "if is_known else",
            "if place < len(self.keys) else",
        ),
    ],
    ids=lambda bug: bug.name,
)
def test_a_wrong_offset_is_noticed(bug: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    with planted(bug), pytest.raises(AssertionError, match="wrong records"):
        test_only_the_last_record_of_each_key_is_the_newest(3, monkeypatch)


@pytest.mark.parametrize(("has_numpy", "key_size", "count"), [(True, 10, 21_500), (True, 99, 8000), (False, 10, 2500)])
def test_the_memory_limits_the_keys(
    has_numpy: bool, key_size: int, count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_map, "_HAS_NUMPY", has_numpy)
    keys = KeyMap(500_000)
    offset = 0
    while observe(keys, offset, [number.to_bytes(key_size) for number in range(offset, offset + 100)]):
        offset += 100
    assert count <= offset < 1.1 * count


async def test_small_batches_are_packed_in_a_thread(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    threads = set()
    pack = KeyMap.pack
    monkeypatch.setattr(KeyMap, "pack", lambda keys: (threads.add(threading.current_thread()), pack(keys)))
    async with small(disk) as log:
        for value in (b"old", b"new"):
            for first in range(0, 500, 50):
                put(log, [(b"%d" % number, value) for number in range(first, first + 50)])
        log.roll()
        assert await compact(log, replace(QUICK, memory_bytes=30_000))
        assert [value for _, value in (await contents(log)).values()] == [b"new"] * 500
    assert threads and threading.current_thread() not in threads
