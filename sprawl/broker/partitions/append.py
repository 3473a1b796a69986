"""Validates produced records before they are appended.

It takes one partition's records from a Produce request, and returns a batch and its header, ready for offset
assignment. Each error is an `ApiError` with Kafka's code.

Every record is parsed. If that would block the event loop, the remaining validation is returned as a function for the
caller to run in a thread.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NoReturn

from sprawl.base.config.topics import TopicConfig
from sprawl.broker.partitions.delayed_records import check_delays, check_deliverable, check_key_partitions
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.batches import CODEC_MASK, CONTROL, TRANSACTIONAL
from sprawl_protocol.buffers import writable
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError, TooMuchWorkError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.produced import check_records, read_produced
from sprawl_protocol.records import BatchHeader, check_crc, headers, newest_timestamp, stamp_max_timestamp
from sprawl_protocol.work_limit import WorkLimit

ValidatedBatch = tuple[Buffer, BatchHeader]
ImportedBatches = tuple[memoryview, list[tuple[int, BatchHeader]]]
TopicSettings = Callable[[str], TopicConfig | None]
"""Returns the settings of a topic; None if it does not exist."""

_ZSTD_SINCE_PRODUCE: Final = 7
_MAX_DELAYED_BATCH_BYTES: Final = 32 * 1024 * 1024
"""Limit on a decompressed batch for a delay topic, whose leader holds several copies during delivery."""
_DELAYED_BYTE_NS: Final = 60
_DELAYED_RECORD_NS: Final = 5000
"""Estimated time, per byte and per record, to check that a delay topic's target accepts the records."""
_BATCH_NS: Final = 2_500_000
"""Event loop time allowed for validating one batch.

It is enough for 1 MiB of small records in the compiled build, except with gzip. Such batches must not need a thread,
because threads get little time while a producer saturates the broker.
"""
_YIELD_AFTER_NS: Final = 1_000_000
"""Validation time after which a connection yields to other tasks."""


class ValidationBudget:
    """Tracks the validation work that one connection has caused in this event loop iteration."""

    __slots__ = ("spent_ns",)

    def __init__(self) -> None:
        self.spent_ns = 0

    def reset(self) -> None:
        self.spent_ns = 0

    @property
    def is_exhausted(self) -> bool:
        return self.spent_ns >= _YIELD_AFTER_NS


def check_produce(
    records: Buffer | None,
    partition: Partition,
    produce_version: int,
    now_ms: int,
    budget: ValidationBudget,
    settings_of: TopicSettings,
    partition_count_of: Callable[[str], int],
) -> ValidatedBatch | Callable[[], ValidatedBatch]:
    """Returns the validated batch, or the remaining work for a thread.

    `budget` belongs to the producer's connection.
    """
    if not records:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{partition}: the request holds no records for this partition")

    rules = partition.log.rules
    header = read_produced(records)
    if header.size > rules.max_batch_bytes:
        _reject_as_large(header, partition)
    codec = header.attributes & CODEC_MASK
    if produce_version < _ZSTD_SINCE_PRODUCE and codec == Codec.ZSTD:
        raise ApiError(
            ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
            f"zstd needs Produce version {_ZSTD_SINCE_PRODUCE} or newer, this is version {produce_version} (KIP-110)",
        )

    target = settings_of(rules.sprawl_deliver_to) if rules.sprawl_deliver_to else None
    partitions = partition_count_of(partition.topic) if rules.sprawl_deliver_to else 0
    limit = WorkLimit(_BATCH_NS)
    try:
        checked = _check_records(records, header, partition, now_ms, target, partitions, limit)
    except TooMuchWorkError:
        return partial(_check_records, records, header, partition, now_ms, target, partitions, WorkLimit())
    except ApiError:
        budget.spent_ns += _BATCH_NS  # the work spent on a corrupt batch is unknown
        raise
    budget.spent_ns += _BATCH_NS - limit.left
    return checked


def _check_records(
    batch: Buffer,
    header: BatchHeader,
    partition: Partition,
    now_ms: int,
    target: TopicConfig | None,
    partitions: int,
    limit: WorkLimit,
) -> ValidatedBatch:
    """Returns the batch to store. `target` is a delay topic's target, or None while that is deleted.

    Raises `ApiError`, `TooMuchWorkError`.
    """
    rules = partition.log.rules
    stored, stored_header, content = check_records(batch, header, rules, now_ms, limit)
    if stored_header.size > rules.max_batch_bytes:
        _reject_as_large(stored_header, partition)

    if rules.sprawl_deliver_to:
        if len(content) > max(_MAX_DELAYED_BATCH_BYTES, header.size):
            raise ApiError(
                ErrorCode.MESSAGE_TOO_LARGE,
                f"{partition}: the batch decompresses to {len(content)} bytes, but a delay topic accepts at most "
                f"{_MAX_DELAYED_BATCH_BYTES}: send smaller batches",
            )
        limit.spend(len(content) * _DELAYED_BYTE_NS + header.record_count * _DELAYED_RECORD_NS)
        check_delays(memoryview(content), header, partition.config)
        if partitions > 1 and partition.config.sprawl_deliver_key_check:
            check_key_partitions(memoryview(content), stored_header, partition.index, partitions, limit)
        if target is not None:
            check_deliverable(memoryview(content), stored_header, rules.sprawl_deliver_to, target)
    return stored, stored_header


def _reject_as_large(header: BatchHeader, partition: Partition) -> NoReturn:
    config = partition.config
    if header.size > config.max_message_bytes:
        raise ApiError(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"{partition}: the batch has {header.size} bytes, but max.message.bytes is {config.max_message_bytes}: "
            "send smaller batches, or raise the limit",
        )
    raise ApiError(
        ErrorCode.RECORD_LIST_TOO_LARGE,
        f"{partition}: the batch has {header.size} bytes, but segment.bytes is {config.max_segment_bytes}: send "
        "smaller batches, or raise the limit",
    )


def check_import(records: Buffer | None, partition: Partition) -> ImportedBatches | Callable[[], ImportedBatches]:
    """Validates batches that keep their offsets, as `sprawl-admin topic import` sends them.

    The batches must start exactly at the log end offset, and have valid checksums. The leader epoch, which the checksum
    does not cover, is overwritten, and an impossible maximum timestamp is corrected.

    Producer IDs and transactions are rejected, because they could collide with this cluster's producers. The importer
    drops aborted records, and converts the rest to non-transactional ones.
    """
    try:
        batches = headers(records or b"")
    except ProtocolError as problem:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{partition}: {problem}") from None
    if records is None or not batches:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{partition}: the request holds no records for this partition")

    expected = partition.log.log_end_offset
    if batches[0][1].base_offset != expected:
        raise ApiError(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"{partition} ends at offset {expected}; an import cannot continue at offset {batches[0][1].base_offset}",
        )

    for position, header in batches:
        location = f"{partition}: the batch at offset {header.base_offset}"
        if header.base_offset != expected:
            raise ApiError(
                ErrorCode.INVALID_RECORD,
                f"{location} does not follow the previous batch, which ends at offset {expected}",
            )
        if header.producer_id >= 0 or header.attributes & (CONTROL | TRANSACTIONAL):
            raise ApiError(ErrorCode.INVALID_RECORD, f"{location} has a producer ID or belongs to a transaction")
        if not 0 <= header.record_count <= header.last_offset_delta + 1:
            raise ApiError(ErrorCode.INVALID_RECORD, f"{location} has an invalid record count: {header.record_count}")
        if not check_crc(records, position, header):
            raise ApiError(ErrorCode.CORRUPT_MESSAGE, f"{location} has a wrong checksum")
        expected = header.next_offset

    view = writable(records)
    if any(header.max_timestamp < header.base_timestamp for _, header in batches):
        return partial(_correct_times, view, batches)
    return view, batches


def _correct_times(view: memoryview, batches: list[tuple[int, BatchHeader]]) -> ImportedBatches:
    for position, header in batches:
        newest = newest_timestamp(view, position, header)
        if newest != header.max_timestamp:
            stamp_max_timestamp(view, position, header, newest)
    return view, batches
