"""Checks of produced batches before they are in the log."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from sprawl.broker.partitions.append import ValidationBudget, check_import
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.waiting import Appended
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record, build_batch, check_crc, read_header
from tests import unguarded
from tests.api_errors import raises_code
from tests.broker.partitions.building import partition
from tests.protocol.crafting import changed

NOW = 1_700_000_000_000
TIMES = (NOW - 3_000, NOW - 1_000, NOW - 2_000)


def checked(check):
    """Does the work for a thread at once."""
    return check() if callable(check) else check


def produce(led: Partition, data: bytes | bytearray) -> Appended:
    batch, header = checked(unguarded.check_produce(data, led, 12, NOW, ValidationBudget()))
    return led.append(batch, header, all_replicas=False)


def sent(times: tuple[int, ...] = TIMES, **settings: Any) -> bytearray:
    return build_batch([Record(0, time, b"key", b"value") for time in times], **settings)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP])
@pytest.mark.parametrize(
    "told", [-1, 0, TIMES[0], TIMES[2], NOW + 3_600_001, 2**63 - 1], ids=["-1", "0", "first", "last", "ahead", "never"]
)
async def test_max_timestamp_is_recomputed_from_the_records(tmp_path: Path, told: int, codec: Codec) -> None:
    """Sarama before 1.45.1 writes -1 into the header, librdkafka 0 where a time is negative."""
    async with partition(tmp_path) as led:
        produce(led, changed(sent(compression=codec), max_timestamp=told))
        read = await led.log.reader.read(0, 1 << 20, 3)
        header = read_header(read.buffers[0])
        assert header.max_timestamp == TIMES[1]
        assert check_crc(read.buffers[0], 0, header)
        assert await led.log.reader.offset_for_timestamp(TIMES[2]) == (1, TIMES[1], 3)
        assert await led.log.reader.offset_for_timestamp(TIMES[1] + 1) is None
        assert await led.log.reader.max_timestamp_offset() == (1, TIMES[1], 3)


async def test_max_timestamp_is_minus_one_if_no_record_has_a_timestamp(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        produce(led, changed(sent((-5, -7)), max_timestamp=0))
        assert read_header((await led.log.reader.read(0, 1 << 20, 2)).buffers[0]).max_timestamp == -1


async def test_producer_expiry_uses_broker_time_instead_of_record_timestamps(tmp_path: Path) -> None:
    """Its silence is measured by the broker's clock, not by its records' timestamps."""
    async with partition(tmp_path) as led:
        data = sent((1_000,), producer_id=7, producer_epoch=0, base_sequence=0)
        first = produce(led, bytes(data))
        heard = led.log.producers[7].last_seen_ms
        led.log.producers.commit()
        led.log.producers.expire(heard + 86_400_000, 86_400_000)
        assert produce(led, data).base_offset == first.base_offset
        assert led.log.log_end_offset == 1
        led.log.producers.expire(heard + 86_400_001, 86_400_000)
        assert 7 not in led.log.producers


LONG_CHECKS = {
    "many records": lambda: sent((NOW,) * 50_000),
    "many headers": lambda: build_batch([Record(0, NOW, None, None, [("", None)] * 50_000)]),
    "highly expanding": lambda: build_batch([Record(0, NOW, None, bytes(3 << 20))], compression=Codec.ZSTD),
}


@pytest.mark.parametrize("kind", LONG_CHECKS)
async def test_expensive_validation_is_deferred_to_a_thread(tmp_path: Path, kind: str) -> None:
    async with partition(tmp_path) as led:
        data = LONG_CHECKS[kind]()
        check = unguarded.check_produce(data, led, 12, NOW, ValidationBudget())
        assert callable(check)
        assert check()[0] == data


async def test_only_small_batches_are_recompressed_on_the_event_loop(tmp_path: Path) -> None:
    async with partition(tmp_path, compression_type="zstd") as led:
        assert not callable(unguarded.check_produce(sent(), led, 12, NOW, ValidationBudget()))
        large = build_batch([Record(0, NOW, None, bytes(50_000))], compression=Codec.GZIP)
        assert callable(unguarded.check_produce(large, led, 12, NOW, ValidationBudget()))


@pytest.mark.parametrize("count", [3, 400])
async def test_batches_are_still_validated_after_many_valid_ones(tmp_path: Path, count: int) -> None:
    async with partition(tmp_path) as led:
        checks, good = ValidationBudget(), sent((NOW,) * count)
        for _ in range(70):
            checked(unguarded.check_produce(good, led, 12, NOW, checks))
            with raises_code(ErrorCode.INVALID_RECORD, "lz4", "frame"):
                checked(unguarded.check_produce(changed(good, attributes=Codec.LZ4), led, 12, NOW, checks))


async def test_many_batches_exhaust_the_validation_budget(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        checks = ValidationBudget()
        data = build_batch([Record(0, NOW, b"k", b"v" * 100)] * 200, compression=Codec.GZIP)
        turn_over = []
        for _ in range(10):
            assert not callable(unguarded.check_produce(data, led, 12, NOW, checks))
            turn_over.append(checks.is_exhausted)
        assert (turn_over[0], turn_over[-1]) == (False, True)


@pytest.mark.parametrize("count", [1, 1000])
async def test_batch_above_max_message_bytes_after_recompression_is_rejected(tmp_path: Path, count: int) -> None:
    async with partition(tmp_path, compression_type="uncompressed", max_message_bytes="20000") as led:
        records = [Record(0, NOW, None, bytes(20_000 // count)) for _ in range(count)]
        with pytest.raises(ApiError) as refusal:
            produce(led, build_batch(records, compression=Codec.ZSTD))
        assert refusal.value.code is ErrorCode.MESSAGE_TOO_LARGE
        assert led.log.log_end_offset == 0


async def test_wrong_record_count_returns_invalid_record(tmp_path: Path) -> None:
    """Offsets are given by it."""
    async with partition(tmp_path) as led:
        with raises_code(ErrorCode.INVALID_RECORD, "last record"):
            produce(led, changed(sent((NOW,) * 100), record_count=50, last_offset_delta=49))


async def test_imported_batch_gets_corrected_max_timestamp(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        buffer, batches = checked(check_import(bytes(changed(sent(), max_timestamp=-1)), led))
        led.append_imported(buffer, batches)
        header = read_header((await led.log.reader.read(0, 1 << 20, 3)).buffers[0])
        assert (header.max_timestamp, check_crc(buffer, 0, header)) == (TIMES[1], True)


async def test_import_accepts_the_empty_batch_of_a_compacted_log(tmp_path):
    async with partition(tmp_path) as led:
        led.append_imported(*checked(check_import(bytes(empty_batch(0, 5, 0)), led)))
        assert led.log.log_end_offset == 5


def imported(offset=0, **settings):
    return bytes(sent(base_offset=offset, **settings))


@pytest.mark.parametrize(
    ("records", "code", "cause"),
    [
        (None, ErrorCode.INVALID_RECORD, "no records"),
        (imported()[:-1], ErrorCode.INVALID_RECORD, "bytes"),
        (imported(1), ErrorCode.OFFSET_OUT_OF_RANGE, "cannot continue at offset 1"),
        (imported() + imported(2), ErrorCode.INVALID_RECORD, "does not follow"),
        (imported() + imported(4), ErrorCode.INVALID_RECORD, "does not follow"),
        (imported(producer_id=0, producer_epoch=0, base_sequence=0), ErrorCode.INVALID_RECORD, "producer ID"),
        (bytes(changed(sent(), record_count=4)), ErrorCode.INVALID_RECORD, "record count"),
        (imported()[:-1] + b"x", ErrorCode.CORRUPT_MESSAGE, "checksum"),
    ],
    ids=["empty", "truncated", "after the end", "overlap", "gap", "producer ID", "record count", "checksum"],
)
async def test_invalid_import_is_rejected(tmp_path, records, code, cause):
    async with partition(tmp_path) as led:
        with pytest.raises(ApiError, match=cause) as error:
            check_import(records, led)
        assert error.value.code is code


@pytest.mark.parametrize(
    ("records", "version", "code"),
    [
        (None, 12, ErrorCode.INVALID_RECORD),
        (sent(compression=Codec.ZSTD), 6, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE),
        (sent(TIMES * 200), 12, ErrorCode.RECORD_LIST_TOO_LARGE),
    ],
    ids=["empty", "zstd before version 7", "larger than a segment"],
)
async def test_invalid_produce_request_is_rejected(tmp_path, records, version, code):
    async with partition(tmp_path, internal_segment_bytes="3000") as led:
        with raises_code(code):
            unguarded.check_produce(records, led, version, NOW, ValidationBudget())


async def test_delay_topic_rejects_a_batch_that_decompresses_beyond_its_limit(tmp_path):
    batch = build_batch([Record(0, NOW, None, bytes(1 << 19))] * 65, compression=Codec.ZSTD)
    async with partition(tmp_path, sprawl_deliver_to="target") as led:
        with pytest.raises(ApiError, match="a delay topic accepts at most"):
            produce(led, batch)
