"""Snapshots are divided into chunks."""

from __future__ import annotations

from sprawl.broker.coordinators.shard import CHUNK_BYTES, in_chunks


def test_records_that_belong_together_stay_in_one_chunk() -> None:
    half = (b"k", bytes(CHUNK_BYTES // 2))
    parts = [[half], [half, half, half], [half], [(b"deleted", None)]]
    assert [len(chunk) for chunk in in_chunks(parts)] == [4, 2]


def test_snapshot_chunks_are_built_lazily() -> None:
    taken = []

    def parts():
        for number in range(4):
            taken.append(number)
            yield [(b"k", bytes(CHUNK_BYTES))]

    next(in_chunks(parts()))
    assert taken == [0]
