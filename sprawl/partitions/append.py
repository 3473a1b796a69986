"""Validates records between receipt and log.

Takes the records field of a Produce request and its partition. Returns a writable batch and its header, ready for
their offsets. Raises `ApiError` with Kafka's code for each error.

The header is enough for most batches. If each record must be read and that would block the event loop, the check
returns this part as a function, which the caller runs in a thread.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NoReturn

from sprawl.config.topics import TopicConfig
from sprawl.partitions.delayed_records import check_delays, check_deliverable
from sprawl.partitions.partition import Partition
from sprawl_protocol.batches import CODEC_MASK, CONTROL, TRANSACTIONAL
from sprawl_protocol.compression import Codec
from sprawl_protocol.contents import FEW_RECORDS
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.produced import (
    changes_codec,
    check_records,
    must_look_inside,
    read_produced,
)
from sprawl_protocol.records import (
    HEADER_SIZE,
    BatchHeader,
    check_crc,
    content_of,
    headers,
    newest_timestamp,
    stamp_max_timestamp,
)

Checked = tuple[memoryview, BatchHeader]
Imported = tuple[memoryview, list[tuple[int, BatchHeader]]]
TopicSettings = Callable[[str], TopicConfig | None]
"""Returns the settings of a topic; None if it does not exist."""

_ZSTD_SINCE_PRODUCE = 7
_FEW: Final = 32
_TINY: Final = 4096
"""Batches of so few records, and so few compressed bytes, are always looked into, which takes less than 20 us. Others
are only if they must be, or now and then: half a microsecond for each record is more than all else that a broker does
with small ones."""
_SMALL: Final = 32 * 1024
"""Bytes of records that are decompressed, or compressed, on the event loop: a millisecond's work for the slowest codec.
"""
_DELAYED_BYTES: Final = 32 * 1024 * 1024
"""Decompressed size of a batch for a delay topic, whose leader has several copies of it during the delivery."""
_LIKE: Final = 50
"""Looking at a record takes as long as decompressing so many bytes."""


def check_produce(
    records: Buffer | None,
    partition: Partition,
    produce_version: int,
    now_ms: int,
    checks: ProducerChecks,
    settings_of: TopicSettings = lambda _: None,
) -> Checked | Callable[[], Checked]:
    """Returns the batch, or the rest of the check for a thread. `checks` are those of the producer's connection."""
    if not records:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{partition}: the request holds no records for this partition")
    config = partition.log.config
    batch = memoryview(records)
    header = read_produced(batch)
    if header.size > config.max_batch_bytes:
        _refuse_as_large(header, partition)
    codec = header.attributes & CODEC_MASK
    if produce_version < _ZSTD_SINCE_PRODUCE and codec == Codec.ZSTD:
        raise ApiError(
            ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
            f"zstd needs Produce version {_ZSTD_SINCE_PRODUCE} or newer, this is version {produce_version} (KIP-110)",
        )
    if batch.readonly:
        batch = memoryview(bytearray(batch))
    if config.sprawl_deliver_to:
        content = _small_content(batch, header, config, checks) if header.size <= _SMALL else None
        check = partial(_check_delayed, batch, header, partition, now_ms, checks, settings_of(config.sprawl_deliver_to))
        return partial(check, None) if content is None else check(content)
    is_due = checks.due()
    is_tiny = header.record_count <= _FEW and (not codec or header.size <= _TINY)
    if not (is_tiny or is_due or must_look_inside(header, config, now_ms)):
        return batch, header
    content = _small_content(batch, header, config, checks)
    if content is not None:
        return _check_records(batch, header, partition, now_ms, checks, content)
    if checks.is_new or must_look_inside(header, config, now_ms):
        return partial(_check_records, batch, header, partition, now_ms, checks, None)
    return batch, header


def _check_records(
    batch: memoryview,
    header: BatchHeader,
    partition: Partition,
    now_ms: int,
    checks: ProducerChecks,
    content: memoryview | None,
) -> Checked:
    """Returns the batch as it is to be stored. `content`: its records, if they are decompressed. Raises `ApiError`."""
    config, sent_timestamp = partition.log.config, header.max_timestamp
    try:
        stored, header = check_records(batch, header, config, now_ms, content)
    except ApiError:
        checks.failed()
        raise
    if header.max_timestamp != sent_timestamp:
        checks.failed()
    if header.size > config.max_batch_bytes:
        _refuse_as_large(header, partition)
    return stored, header


def _check_delayed(
    batch: memoryview,
    header: BatchHeader,
    partition: Partition,
    now_ms: int,
    checks: ProducerChecks,
    target: TopicConfig | None,
    content: memoryview | None,
) -> Checked:
    """Does the same for a delay topic. `target` is None while the target is deleted. Raises `ApiError`."""
    config = partition.log.config
    stored, stored_header = _check_records(batch, header, partition, now_ms, checks, content)
    if content is None:
        try:
            content = content_of(batch, 0, header, max(_DELAYED_BYTES, header.size))
        except ProtocolError as problem:  # all that `check_records` lets through
            raise ApiError(ErrorCode.MESSAGE_TOO_LARGE, f"{problem}: send smaller batches") from None
    check_delays(content, header, config)
    if target is not None:
        check_deliverable(content, stored_header, config.sprawl_deliver_to, target)
    return stored, stored_header


def _small_content(
    view: memoryview, header: BatchHeader, config: TopicConfig, checks: ProducerChecks
) -> memoryview | None:
    """The batch's records, decompressed, if they can be looked at, and recompressed, at once."""
    if header.record_count > FEW_RECORDS or not checks.may_take(_LIKE * header.record_count):
        return None
    if not header.attributes & CODEC_MASK and not changes_codec(header, config):
        return view[HEADER_SIZE:]
    try:
        content = content_of(view, 0, header, _SMALL)
    except ProtocolError:
        return None  # they are larger, or damaged
    return content if len(content) <= _SMALL and checks.may_take(len(content)) else None


def _refuse_as_large(header: BatchHeader, partition: Partition) -> NoReturn:
    config = partition.config
    if header.size > config.max_message_bytes:
        raise ApiError(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"{partition}: a batch of {header.size} bytes; max.message.bytes is {config.max_message_bytes}: "
            "send smaller batches or raise it",
        )
    raise ApiError(
        ErrorCode.RECORD_LIST_TOO_LARGE,
        f"{partition}: a batch of {header.size} bytes; segment.bytes is {config.max_segment_bytes}: send "
        "smaller batches or raise it",
    )


def check_import(records: Buffer | None, partition: Partition) -> Imported | Callable[[], Imported]:
    """Validates batches that keep their offsets, as `sprawl-admin topic import` sends them.

    The batches must continue exactly at the log's end. Checksums must be right. The leader epoch, which they do not
    cover, is overwritten. An impossible largest timestamp is corrected.

    Producer ids and transactions are refused. A producer of this cluster with the same id would be taken for the other
    one. The importer leaves out aborted records and makes the others plain ones.
    """
    try:
        batches = headers(records or b"")
    except ProtocolError as problem:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{partition}: {problem}") from None
    if records is None or not batches:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{partition}: the request holds no records for this partition")
    due = partition.log.log_end_offset
    if batches[0][1].base_offset != due:
        raise ApiError(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"{partition} ends at offset {due}; an import cannot continue at offset {batches[0][1].base_offset}",
        )
    for position, header in batches:
        place = f"{partition}: the batch at offset {header.base_offset}"
        if header.base_offset != due:
            raise ApiError(
                ErrorCode.INVALID_RECORD, f"{place} does not follow the previous batch, which ends at offset {due}"
            )
        if header.producer_id >= 0 or header.attributes & (CONTROL | TRANSACTIONAL):
            raise ApiError(ErrorCode.INVALID_RECORD, f"{place} has a producer id or belongs to a transaction")
        if not 0 <= header.record_count <= header.last_offset_delta + 1:
            raise ApiError(ErrorCode.INVALID_RECORD, f"{place} has an invalid record count: {header.record_count}")
        if not check_crc(records, position, header):
            raise ApiError(ErrorCode.CORRUPT_MESSAGE, f"{place} has a wrong checksum")
        due = header.next_offset
    view = memoryview(records)
    view = memoryview(bytearray(view)) if view.readonly else view
    if any(header.max_timestamp < header.base_timestamp for _, header in batches):
        return partial(_correct_times, view, batches)
    return view, batches


def _correct_times(view: memoryview, batches: list[tuple[int, BatchHeader]]) -> Imported:
    for position, header in batches:
        newest = newest_timestamp(view, position, header)
        if newest != header.max_timestamp:
            stamp_max_timestamp(view, position, header, newest)
    return view, batches


_FIRST: Final = 4
_THEN_EVERY: Final = 64
_AT_ONCE: Final = 64 * 1024
"""Bytes of records in one request that may be read, decompressed or compressed on the event loop: about 2 ms."""


class ProducerChecks:
    """Decides for each connection which batches are compared with their records, and limits this work.

    Without another reason, records are compared with their header only now and then. Headers are right or wrong because
    of the client's code, rarely by chance. So the first batches of a connection are compared, and those after a wrong
    one. Later ones are if it takes no thread. A thread gets little time while a producer sends all it can: its requests
    waited up to half a second for one, 100 MB of them, and no cache held them any more when their turn came.
    """

    __slots__ = ("_batches", "_left")

    def __init__(self) -> None:
        self._batches = 0
        """Number of batches since the last wrong header."""
        self._left = _AT_ONCE

    def begin_request(self) -> None:
        self._left = _AT_ONCE

    def may_take(self, size: int) -> bool:
        """Returns True if the event loop may process this number of bytes, and counts them."""
        if size > self._left:
            return False
        self._left -= size
        return True

    def due(self) -> bool:
        """Returns True if the next batch should be compared with its header, and must be if it `is_new`."""
        self._batches += 1
        return self._batches <= _FIRST or self._batches % _THEN_EVERY == 0

    @property
    def is_new(self) -> bool:
        """True for the first batches."""
        return self._batches <= _FIRST

    def failed(self) -> None:
        """A header was wrong."""
        self._batches = 0
