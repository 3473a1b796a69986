"""Rules for produced records, with Kafka's error code for each violation."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sprawl_protocol.batches import HEADER_SIZE
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode, RecordsRefused
from sprawl_protocol.produced import check_records, read_produced
from sprawl_protocol.produced_compression import decompress_produced
from sprawl_protocol.records import BatchHeader, Record, build_batch, check_crc, read_header, records_of
from sprawl_protocol.work_limit import WorkLimit
from tests.api_errors import raises_code
from tests.protocol import crafting
from tests.protocol.crafting import NOW, around, batch, changed
from tests.protocol.damaged_batches import trial_batches

CORRUPT, INVALID = ErrorCode.CORRUPT_MESSAGE, ErrorCode.INVALID_RECORD


FOREVER = 2**63 - 1


def fields(header):
    return {name: getattr(header, name) for name in header.__slots__}


@dataclass(frozen=True)
class Rules:
    """A topic's, by default those of a topic without settings of its own."""

    compacts: bool = False
    compression_type: str = "producer"
    compression_level: int | None = None
    log_append_time: bool = False
    message_timestamp_before_max_ms: int = FOREVER
    message_timestamp_after_max_ms: int = 3_600_000
    max_decompressed_message_bytes: int = 2**31 - 1


def check(data: bytearray, rules: Rules | None = None) -> tuple[memoryview, BatchHeader]:
    return check_records(memoryview(data), read_header(data), rules or Rules(), NOW, WorkLimit())[:2]


def put(data: bytearray, at: int, value: bytes) -> bytearray:
    data[at : at + len(value)] = value
    return data


@pytest.mark.parametrize("codec", list(Codec))
@given(records=crafting.batches_of_records)
@settings(max_examples=20)
def test_valid_batch_is_accepted(codec: Codec, records: list[Record]) -> None:
    data = build_batch(records, compression=codec)
    assert fields(read_produced(memoryview(data))) == fields(read_header(data))


@pytest.mark.parametrize(
    "data",
    [
        batch(b"x", producer_id=0, producer_epoch=0, base_sequence=0),
        batch(b"x", producer_id=9, producer_epoch=3, base_sequence=2**31 - 1, transactional=True),
        changed(batch(b"x"), base_offset=1234),
        changed(batch(b"x"), partition_leader_epoch=7),
    ],
    ids=["idempotent", "transactional", "with a base offset", "with a leader epoch"],
)
def test_batches_of_ordinary_producers_are_accepted(data: bytearray) -> None:
    assert read_produced(data).size == len(data)


@pytest.mark.parametrize(
    ("data", "code", "fact"),
    [
        (bytearray(), INVALID, "0 bytes are too few"),
        (batch(b"x")[:16], INVALID, "16 bytes are too few"),
        (batch(b"x")[:17], INVALID, "only 17"),
        (batch(b"x")[:-1], INVALID, "only 68"),
        (changed(batch(b"x"), magic=0), INVALID, "record format 0"),
        (changed(batch(b"x"), magic=1), INVALID, "record format 1"),
        (changed(batch(b"x"), magic=3), CORRUPT, "record format 3"),
        (changed(batch(b"x"), magic=-1), CORRUPT, "record format 255"),
        (changed(batch(b"x"), batch_length=-5), CORRUPT, "declares 7 bytes"),
        (changed(batch(b"x"), batch_length=48), CORRUPT, "declares 60 bytes"),
        (changed(batch(b"x"), batch_length=2**31 - 1), INVALID, "2147483659 bytes"),
        (batch(b"x") + batch(b"y"), INVALID, "exactly one batch"),
        (batch(b"x") + b"\0", INVALID, "1 bytes follow"),
        (put(batch(b"x"), 66, b"!"), CORRUPT, "checksum"),
        (put(batch(b"x"), 17, b"abcd"), CORRUPT, "0x61626364"),
        (changed(batch(b"x"), record_count=0), INVALID, "record count 0"),
        (changed(batch(b"x"), record_count=-1), INVALID, "record count -1"),
        (changed(batch(b"x"), record_count=2), INVALID, "last offset delta 0"),
        (changed(batch(b"x"), last_offset_delta=1), INVALID, "last offset delta 1"),
        (changed(batch(b"x"), last_offset_delta=-1), INVALID, "negative last offset delta"),
        (
            changed(batch(b"x"), last_offset_delta=10**6 - 1, record_count=10**6),
            INVALID,
            "1000000 records",
        ),
        (changed(batch(b"x"), attributes=0x20), INVALID, "control records"),
        (changed(batch(b"x"), attributes=0x08), ErrorCode.INVALID_TIMESTAMP, "log append time"),
        (changed(batch(b"x"), attributes=5), ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, "codec 5"),
        (changed(batch(b"x"), attributes=7), ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, "codec 7"),
        (changed(batch(b"x"), attributes=0x40), INVALID, "0x0040"),
        (changed(batch(b"x"), attributes=-0x8000), INVALID, "0x8000"),
        (changed(batch(b"x"), attributes=0x10), INVALID, "transactional"),
        (changed(batch(b"x"), producer_id=-2), INVALID, "producer ID -2"),
        (changed(batch(b"x"), producer_id=5), INVALID, "sequence -1"),
        (changed(batch(b"x"), producer_id=5, base_sequence=0), INVALID, "epoch -1"),
        (changed(batch(b"x"), producer_id=5, producer_epoch=0), INVALID, "sequence -1"),
    ],
)
def test_invalid_batch_returns_kafkas_error_code(data: bytearray, code: ErrorCode, fact: str) -> None:
    with raises_code(code, fact):
        read_produced(data)


@given(st.binary(max_size=200))
def test_random_bytes_raise_an_api_error(noise: bytes) -> None:
    with pytest.raises(ApiError):
        read_produced(noise)


# -- the records ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("codec", list(Codec))
def test_batch_with_a_correct_header_is_stored_unchanged(codec: Codec) -> None:
    data = batch(b"a", b"b", compression=codec)
    before = bytes(data)
    stored, header = check(data)
    assert (bytes(stored), fields(header)) == (before, fields(read_header(before)))


@pytest.mark.parametrize("codec", list(Codec))
def test_the_header_gets_the_largest_timestamp_of_the_records(codec: Codec) -> None:
    stored, header = check(changed(batch(b"a", b"b", b"c", compression=codec), max_timestamp=0))
    assert (header.max_timestamp, fields(read_header(stored))) == (NOW + 2, fields(header))
    assert check_crc(stored, 0, header)


@pytest.mark.parametrize("there", [None, b"key"])
@pytest.mark.parametrize("wanted", ["uncompressed", "gzip", "snappy", "lz4", "zstd"])
def test_records_are_stored_with_the_topics_codec(wanted: str, there: bytes | None) -> None:
    records = [Record(at, NOW - at, there, b"x" * at, [("h", b"1")]) for at in range(1000)]
    of: dict[str, Any] = {"producer_id": 7, "producer_epoch": 3, "base_sequence": 40}
    for codec in (Codec.NONE, Codec.ZSTD):
        stored, header = check(build_batch(records, compression=codec, **of), Rules(compression_type=wanted))
        assert header.compression == (Codec.NONE if wanted == "uncompressed" else Codec[wanted.upper()])
        assert (header.producer_id, header.producer_epoch, header.base_sequence) == (7, 3, 40)
        assert check_crc(stored, 0, header)
        assert list(records_of(stored)) == records


@pytest.mark.parametrize("count", [5, 1000])
def test_error_lists_the_records_that_violate_topic_rules(count: int) -> None:
    """KIP-467: `count` decides how they are read."""
    rules = Rules(compacts=True, message_timestamp_before_max_ms=1000, message_timestamp_after_max_ms=1000)
    records = [Record(at, NOW, b"k", b"v") for at in range(count)]
    records[3].key = None
    assert refused(records, rules) == (INVALID, (3,))
    records[1].timestamp = NOW - 1000
    assert refused(records, rules) == (INVALID, (3,)), "just in time"
    records[1].timestamp = NOW - 1001
    records[2].timestamp = -1
    records[4].timestamp = NOW + 1001
    assert refused(records, rules) == (ErrorCode.INVALID_TIMESTAMP, (1, 3, 4)), "and 2 has no time"


def refused(records: list[Record], rules: Rules) -> tuple[ErrorCode, tuple[int, ...]]:
    with pytest.raises(RecordsRefused) as refusal:
        check(build_batch(records), rules)
    return refusal.value.code, refusal.value.wrong


def test_error_omits_record_indexes_if_too_many_are_invalid() -> None:
    assert refused([Record(0, NOW, None, b"")] * 10_001, Rules(compacts=True)) == (INVALID, ())


def test_log_append_time_skips_timestamp_validation() -> None:
    rules = Rules(log_append_time=True, message_timestamp_before_max_ms=1, message_timestamp_after_max_ms=1)
    check(build_batch([Record(0, 5, None, b""), Record(0, 2 * NOW, None, b"")]), rules)


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 400])
def test_corrupt_batches_are_rejected_and_unusual_ones_are_normalized(count: int) -> None:
    """compat_tests/admin/test_damaged_batches.py compares the same verdicts with those of Apache Kafka."""
    for trial in trial_batches(seed=1, count=count):
        try:
            read_produced(trial.data)
            stored, header = check(bytearray(trial.data), Rules(message_timestamp_after_max_ms=3_600_000))
        except ApiError:
            assert trial.is_valid is not True, trial.name
            continue
        assert trial.is_valid is not False, trial.name
        assert len(list(records_of(stored))) == count, trial.name
        assert decompress_produced(header.compression, stored[HEADER_SIZE:], 1 << 20, WorkLimit())[1], trial.name


def test_stored_gzip_with_padding_is_read() -> None:
    data = batch(b"value", compression=Codec.GZIP) + b"padding"
    assert [record.value for record in records_of(changed(data, batch_length=len(data) - 12))] == [b"value"]


def test_malformed_records_return_invalid_record() -> None:
    for codec in (Codec.NONE, Codec.GZIP):
        with raises_code(ErrorCode.INVALID_RECORD, "record 0", "longer"):
            check(around(b"\x0d\x00\x00\x00\x01\x01\x00", 1, codec))


def test_corrupt_compressed_data_returns_invalid_record() -> None:
    data = batch(b"value" * 100, compression=Codec.ZSTD)
    with raises_code(ErrorCode.INVALID_RECORD, "zstd", "damaged"):
        check(changed(data[:-3], batch_length=len(data) - 15))


def test_exceeding_the_decompression_limit_returns_message_too_large(monkeypatch) -> None:
    monkeypatch.setattr("sprawl_protocol.produced.MAX_DECOMPRESSED", 1000)
    data = batch(bytes(1001), compression=Codec.ZSTD)
    with raises_code(ErrorCode.MESSAGE_TOO_LARGE, "1000") as refusal:
        check(data)
    assert refusal.value.code == ErrorCode.MESSAGE_TOO_LARGE


@pytest.mark.parametrize("compacts", [False, True])
def test_the_limit_of_decompressed_bytes_holds_for_each_compressed_record(compacts: bool) -> None:
    def records(*sizes: int, codec: Codec = Codec.GZIP) -> bytes:
        return bytes(build_batch([Record(0, NOW, b"k", bytes(size)) for size in sizes], compression=codec))

    rules = Rules(compacts=compacts, max_decompressed_message_bytes=1000)
    fitting = 992  # the other fields of the record have 8 bytes
    for data in (records(*[900] * 400), records(fitting), records(5000, codec=Codec.NONE)):
        assert check(data, rules)[0] == data
    for data in (records(fitting + 1), records(1, 1, 1500, 1), records(5 << 20)):
        with raises_code(ErrorCode.INVALID_RECORD, "max.decompressed.message.bytes=1000") as refusal:
            check(data, rules)
        assert refusal.value.code == INVALID


def test_cve_2023_34455_decompression_bomb_is_rejected() -> None:
    with raises_code(ErrorCode.INVALID_RECORD, "record 0", "length"):
        check(around(bytes(5 << 20), 1, Codec.ZSTD))


def test_each_invalid_record_has_its_own_error_message() -> None:
    records = [Record(0, NOW, b"k", b""), Record(0, 2 * NOW, b"k", b""), Record(0, NOW, None, b"")]
    for some, words in ((records, {1: "timestamp", 2: "no key"}), (records[::2], {1: "no key"})):
        with pytest.raises(RecordsRefused) as refusal:
            check(build_batch(some), Rules(compacts=True, message_timestamp_after_max_ms=1000))
        assert refusal.value.wrong == tuple(words)
        assert all(word in refusal.value.reasons[index] for index, word in words.items())


def test_timestamp_overflow_returns_invalid_timestamp() -> None:
    data = changed(build_batch([Record(0, 5, None, None), Record(1, 10, None, None)]), base_timestamp=2**63 - 1)
    with pytest.raises(ApiError) as refusal:
        check(data)
    assert refusal.value.code == ErrorCode.INVALID_TIMESTAMP
