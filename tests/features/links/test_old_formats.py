"""Records that Kafka wrote before 0.11."""

from __future__ import annotations

import lz4.frame
import pytest

from sprawl.features.links.old_formats import converted
from sprawl_protocol.batches import check_crc, headers
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import Record, build_batch, records_of
from tests.features.links.legacy_messages import message


def read(old: bytes, first: int = 0) -> list[tuple[int, int, bytes | None]]:
    batches = converted(old, first, 0)
    assert all(check_crc(batches, position, header) for position, header in headers(batches))
    records = [record for position, _ in headers(batches) for record in records_of(batches, position)]
    assert all(record.key == b"k" for record in records)
    return [
        (record.offset, record.timestamp, None if record.value is None else bytes(record.value)) for record in records
    ]


def test_offsets_times_and_tombstones_stay() -> None:
    old = message(3, b"a", version=0) + message(4, None) + message(9, b"")
    assert read(old) == [(3, -1, b"a"), (4, 1004, None), (9, 1009, b"")]


def test_what_follows_the_whole_messages_is_left_for_the_next_fetch() -> None:
    first = message(0, b"a")
    for rest in (message(1, b"b")[:-1], message(1, b"b")[:5], bytes(build_batch([Record(0, 1, None, b"new")]))):
        assert read(first + rest) == [(0, 1000, b"a")]


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.SNAPPY, Codec.LZ4])
def test_a_compressed_message_has_relative_offsets_with_the_gaps_of_compaction(codec: Codec) -> None:
    inner = bytes(compress(codec, message(0, b"a") + message(1, b"b") + message(3, b"d")))
    assert read(message(53, inner, attributes=codec), first=51) == [(51, 1001, b"b"), (53, 1003, b"d")]
    assert read(message(53, inner, attributes=codec | 8, time=7000), first=53) == [(53, 7053, b"d")], "LogAppendTime"


def test_format_0_has_absolute_offsets_and_a_wrong_checksum_of_lz4() -> None:
    frame = bytearray(lz4.frame.compress(message(7, b"a", version=0) + message(8, b"b", version=0), store_size=False))
    frame[6] ^= 0x55
    assert read(message(8, bytes(frame), version=0, attributes=Codec.LZ4)) == [(7, -1, b"a"), (8, -1, b"b")]


def test_a_damaged_message_is_named() -> None:
    with pytest.raises(ProtocolError, match="at offset 5 is damaged"):
        read(message(5, b"abc")[:-1] + b"x")
