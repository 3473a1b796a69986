"""Validates records between receipt and log.

Takes the records field of a Produce request and its partition. Returns a writable buffer and the headers of its
batches, ready for their offsets. Raises `ApiError` with Kafka's code for each error.

The header is enough for most batches. If each record must be read and that would block the event loop, the check
yields this part as a function. The caller runs it in a thread and sends the result back.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import partial
from typing import Any, Final

from sprawl.config.topics import TopicConfig
from sprawl.partitions.delayed_records import check_delays
from sprawl.partitions.partition import Partition
from sprawl_protocol.batches import CONTROL, TRANSACTIONAL
from sprawl_protocol.compression import Codec
from sprawl_protocol.contents import FEW_RECORDS
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.produced import (
    changes_codec,
    check_records,
    limit_of,
    must_look_inside,
    read_plain_record,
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

Checked = tuple[memoryview, list[tuple[int, BatchHeader]]]
Check = Generator[Callable[[], Any], Any, Checked]
"""Yields what is to be done in a thread."""

_ZSTD_SINCE_PRODUCE = 7
_FEW: Final = 32
_TINY: Final = 4096
"""Batches of so few records, and so few compressed bytes, are always looked into, which takes less than 20 us. Others
are only if they must be, or now and then: half a microsecond for each record is more than all else that a broker does
with small ones."""
_SMALL: Final = 32 * 1024
"""Bytes of records that are decompressed, or compressed, on the event loop: a millisecond's work for the slowest codec.
"""
_LIKE: Final = 50
"""Looking at a record takes as long as decompressing so many bytes."""


def plain_header(records: Buffer | None, config: TopicConfig, now_ms: int) -> BatchHeader | None:
    """Returns the header of a batch of one plain record that the topic takes as it is. None says nothing against it."""
    if config.takes_any_record and type(records) is memoryview and not records.readonly:
        plain = read_plain_record(records, now_ms + config.message_timestamp_after_max_ms)
        if plain is not None and plain.size <= config.max_batch_bytes:
            return plain
    return None


def check_produce(
    records: Buffer | None, partition: Partition, produce_version: int, now_ms: int, checks: ProducerChecks
) -> Check:
    """`checks`: of the connection that the records came by."""
    config = partition.config
    plain = plain_header(records, config, now_ms)
    if plain is not None and type(records) is memoryview:
        return records, [(0, plain)]
    if records is None or not len(records):
        raise ApiError(ErrorCode.INVALID_RECORD, f"{partition}: the request holds no records for this partition")
    header = read_produced(records)
    _refuse_if_large(header, partition)
    if header.codec_number == Codec.ZSTD and produce_version < _ZSTD_SINCE_PRODUCE:
        raise ApiError(
            ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
            f"zstd needs Produce version {_ZSTD_SINCE_PRODUCE} or newer, this is version {produce_version} (KIP-110)",
        )
    view = memoryview(records)
    if view.readonly:
        view = memoryview(bytearray(view))
    due = checks.due()
    delays = bool(config.sprawl_deliver_to)
    must = must_look_inside(header, config, now_ms) or delays or (due and checks.is_new)
    if not (must or due) and (header.record_count > _FEW or (header.codec_number and header.size > _TINY)):
        return view, [(0, header)]
    told = header.max_timestamp
    content = _small_content(view, header, config, checks)
    if content is None and not must:
        return view, [(0, header)]
    check = _check_delayed if delays else check_records
    try:
        if content is not None:
            stored, header = check(view, header, config, now_ms, content)
        else:
            stored, header = yield partial(check, view, header, config, now_ms)
    except ApiError:
        checks.failed()
        raise
    if header.max_timestamp != told:
        checks.failed()
    if stored is not view:
        _refuse_if_large(header, partition)
    return stored, [(0, header)]


def _check_delayed(
    view: memoryview, header: BatchHeader, config: TopicConfig, now_ms: int, content: memoryview | None = None
) -> tuple[memoryview, BatchHeader]:
    """Does the same as `check_records` for a delay topic. Raises `ApiError`."""
    stored = check_records(view, header, config, now_ms, content)
    if content is None:
        try:
            content = content_of(view, 0, header, limit_of(config))
        except ProtocolError as problem:  # all that `check_records` lets through
            raise ApiError(ErrorCode.MESSAGE_TOO_LARGE, f"{problem}: send smaller batches") from None
    check_delays(content, header, config.sprawl_deliver_after_ms)
    return stored


def _small_content(
    view: memoryview, header: BatchHeader, config: TopicConfig, checks: ProducerChecks
) -> memoryview | None:
    """The batch's records, decompressed, if they can be looked at, and recompressed, at once."""
    if header.record_count > FEW_RECORDS or not checks.may_take(_LIKE * header.record_count):
        return None
    if not header.codec_number and not changes_codec(header, config):
        return view[HEADER_SIZE:]
    try:
        content = content_of(view, 0, header, min(_SMALL, limit_of(config)))
    except ProtocolError:
        return None  # they are larger, or damaged
    return content if len(content) <= _SMALL and checks.may_take(len(content)) else None


def _refuse_if_large(header: BatchHeader, partition: Partition) -> None:
    """Checks the size of a batch, as received and again as stored."""
    config = partition.config
    if header.size > config.max_message_bytes:
        raise ApiError(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"{partition}: a batch of {header.size} bytes; max.message.bytes is {config.max_message_bytes}: "
            "send smaller batches or raise it",
        )
    if header.size > config.max_segment_bytes:
        raise ApiError(
            ErrorCode.RECORD_LIST_TOO_LARGE,
            f"{partition}: a batch of {header.size} bytes; segment.bytes is {config.max_segment_bytes}: send "
            "smaller batches or raise it",
        )


def check_import(records: Buffer | None, partition: Partition) -> Check:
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
        yield partial(_correct_times, view, batches)
    return view, batches


def _correct_times(view: memoryview, batches: list[tuple[int, BatchHeader]]) -> None:
    for position, header in batches:
        newest = newest_timestamp(view, position, header)
        if newest != header.max_timestamp:
            stamp_max_timestamp(view, position, header, newest)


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
        return self.is_new or self._batches % _THEN_EVERY == 0

    @property
    def is_new(self) -> bool:
        """True for the first batches."""
        return self._batches <= _FIRST

    def failed(self) -> None:
        """A header was wrong."""
        self._batches = 0
