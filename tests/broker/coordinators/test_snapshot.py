"""Snapshots are divided into chunks."""

from __future__ import annotations

from sprawl.broker.coordinators.snapshot import CHUNK_BYTES, CHUNK_RECORDS, SnapshotChunks

SMALL = (b"k", b"v")


def test_records_that_belong_together_stay_in_one_chunk() -> None:
    half = (b"k", bytes(CHUNK_BYTES // 2))
    chunks = SnapshotChunks(iter([[half], [half, half, half], [half], [(b"deleted", None)]]))
    assert (len(chunks.take()), chunks.is_complete) == (4, False)
    assert (len(chunks.take()), chunks.is_complete) == (2, True)


def test_chunk_has_a_limited_number_of_small_records() -> None:
    assert len(SnapshotChunks([SMALL] for _ in range(2 * CHUNK_RECORDS)).take()) == CHUNK_RECORDS


def test_snapshot_chunks_are_built_lazily() -> None:
    taken = []

    def parts():
        for number in range(4):
            taken.append(number)
            yield [(b"k", bytes(CHUNK_BYTES))]

    SnapshotChunks(parts()).take()
    assert taken == [0]


def test_chunk_ends_where_the_snapshot_waits_for_a_transaction() -> None:
    chunks = SnapshotChunks(iter([[SMALL], None, [SMALL]]))
    assert (chunks.take(), chunks.is_waiting, chunks.is_complete) == ([SMALL], True, False)
    assert (chunks.take(), chunks.is_waiting, chunks.is_complete) == ([SMALL], False, True)
