from __future__ import annotations

from sprawl.broker.share.open_delivery import FetchedRecords, describe_fetched
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl_protocol.batches import BatchHeader
from sprawl_protocol.records import Record, build_batch, headers
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker


def at(offset: int, count: int, producer_id: int = -1) -> BatchHeader:
    records = [Record(0, 0, b"k", b"v", []) for _ in range(count)]
    if producer_id < 0:
        batch = build_batch(records)
    else:
        batch = build_batch(records, producer_id=producer_id, producer_epoch=0, transactional=True)
    return _placed(batch, offset)


def abort_marker(offset: int, producer_id: int) -> BatchHeader:
    return _placed(build_marker(TransactionMarker(False, 0), producer_id, 0, 0), offset)


def _placed(batch: bytes | bytearray, offset: int) -> BatchHeader:
    ((_, header),) = headers(memoryview(batch))
    header.base_offset = offset
    return header


def test_neighbouring_batches_are_one_span() -> None:
    found = describe_fetched(2, 11, [at(0, 4), at(4, 3), at(9, 2)])

    assert found == FetchedRecords(2, [(2, 7), (9, 11)], [4, 7, 11])
    assert found.end == 11
    assert (found.end_of_batch(4), found.end_of_batch(5), found.end_of_batch(12)) == (4, 7, 12)


def test_members_get_markers_but_no_aborted_records() -> None:
    """The producer aborts its first transaction and commits the second one."""
    aborted = [TransactionIndexEntry(7, 0, 4, 5)]

    found = describe_fetched(0, 7, [at(0, 2, 7), at(2, 2), abort_marker(4, 7), at(5, 2, 7)], aborted)

    assert found == FetchedRecords(0, [(2, 7)], [2, 4, 5, 7])


def test_a_read_that_finds_nothing_shows_that_its_offsets_are_gone() -> None:
    assert describe_fetched(3, 9, []) == FetchedRecords(3, [], [9])
