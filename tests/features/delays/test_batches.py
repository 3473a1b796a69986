from __future__ import annotations

import pytest

from sprawl.features.delays.batches import copies_of, delayed_in, moved_batch, postponed_batch, waiting_in
from sprawl.features.delays.delay_index import DuePlace
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.compression import Codec
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch, records_of, stamp

NOW = 1_790_000_000_000
AFTER: list[tuple[str, Buffer | None]] = [("deliverAfter", b"500"), ("x", None)]


def read(batch: bytearray) -> LogRead:
    return LogRead([batch], len(batch), 0)


def test_a_copy_has_everything_but_the_time_and_its_delay() -> None:
    records = [Record(0, NOW, b"k1", b"v1", AFTER), Record(0, NOW + 9, None, None, [])]
    found = delayed_in(read(build_batch(records, base_offset=40, compression=Codec.ZSTD)), 0, 700)
    assert [each.place for each in found] == [DuePlace(NOW + 500, 40), DuePlace(NOW + 709, 41)]
    copies = list(records_of(copies_of(found, NOW + 1000, 0, 5, 2)))
    assert [(each.timestamp, each.key, each.value, each.headers) for each in copies] == [
        (NOW + 500, b"k1", b"v1", [("x", None)]),
        (NOW + 709, None, None, []),
    ]


def test_a_moved_record_keeps_its_place_and_its_headers() -> None:
    """Also after a second move."""
    batch = build_batch([Record(0, NOW, b"k", b"v", AFTER), Record(0, NOW, b"k", b"copied", [])], base_offset=40)
    (original,) = [each for each in delayed_in(read(batch), 0, 0) if each.offset == 40]
    for offset in (70, 90):
        ((before, record),) = waiting_in(read(batch), 0, 0, DuePlace(NOW + 1, 0))
        assert before.place == original.place
        batch = moved_batch([record], Codec.LZ4, 5, 2)
        stamp(memoryview(batch), 0, offset, 0)
        (moved,) = delayed_in(read(batch), 0, 0)
        assert (moved.place, moved.offset, moved.rest) == (original.place, offset, original.rest)


@pytest.mark.parametrize("value", [b"soon", b"-1", b"9" * 30, b"", None])
def test_a_producers_header_that_looks_like_that_of_a_moved_record_stays(value: bytes | None) -> None:
    headers: list[tuple[str, Buffer | None]] = [("sprawl.delayed.offset", value)]
    found = delayed_in(read(build_batch([Record(0, NOW, b"k", b"v", headers)], base_offset=40)), 0, 0)
    assert [each.place for each in found] == [DuePlace(NOW, 40)]
    assert [each.headers for each in records_of(copies_of(found, NOW + 1000, 0, 5, 2))] == [headers]


def test_a_postponed_record_is_copied_as_it_was_sent_after_growing_pauses() -> None:
    (record,) = delayed_in(read(build_batch([Record(0, NOW, None, b"v", AFTER)])), 0, 0)
    pauses = []
    for _ in range(10):
        now_ms = record.place.due_ms
        (record,) = delayed_in(read(postponed_batch([record], now_ms, 5, 2)), 0, 0)
        pauses.append((record.place.due_ms - now_ms) // 1000)
    assert pauses == [5, 5, 10, 20, 40, 80, 160, 320, 600, 600]
    (copy,) = records_of(copies_of([record], NOW, 0, 5, 2))
    assert (copy.key, copy.value, copy.headers) == (None, b"v", [("x", None)])


def test_a_value_that_ends_like_a_postponed_record_stays() -> None:
    (record,) = delayed_in(read(build_batch([Record(0, NOW, None, b"v", [])])), 0, 0)
    (postponed,) = delayed_in(read(postponed_batch([record], NOW, 5, 2)), 0, 0)
    headers: list[tuple[str, Buffer | None]] = [("quoted", postponed.rest)]
    quoting = delayed_in(read(build_batch([Record(0, NOW, None, b"v", headers)])), 0, 0)
    assert [copy.headers for copy in records_of(copies_of(quoting, NOW, 0, 5, 2))] == [headers]


def test_a_copy_that_is_sent_to_a_retry_topic_waits_there() -> None:
    headers: list[tuple[str, Buffer | None]] = [("a", b"1"), ("deliverAt", b"%d" % NOW), *AFTER, ("deliverAtX", b"")]
    copy = copies_of(delayed_in(read(build_batch([Record(0, NOW, b"k", b"v", headers)])), 0, 0), NOW + 500, 0, 5, 2)
    assert [record.headers for record in records_of(copy)] == [[("a", b"1"), ("x", None), ("deliverAtX", b"")]]
    assert [record.place.due_ms for record in delayed_in(read(copy), 0, 600_000)] == [NOW + 500 + 600_000]
