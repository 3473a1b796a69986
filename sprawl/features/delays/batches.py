"""Reads the batches of a delay topic, and builds the batches that a copier writes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.broker.partitions.delayed_records import (
    MOVED,
    POSTPONEMENT_BYTES,
    delayed_records,
    headers_start,
    postponement,
    without_delay_headers,
)
from sprawl.features.delays.delay_index import DelayedRecord, DuePlace
from sprawl.records.reading.batches import StoredBatches
from sprawl.storage.files.transactions import AbortedBatches
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.batches import TRANSACTIONAL, BatchHeader, pack_batch
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.primitives import INT64_MAX, Buffer
from sprawl_protocol.records import Record, build_batch, content_of, headers, read_varint, records_of, varint

_MOVED: Final = varint(len(MOVED)) + MOVED.encode()
_DECOMPRESSED_BYTES: Final = 4 * 1024 * 1024
_ORDER_DIGITS: Final = 18
_SHORTEST_RETRY_MS: Final = 5_000
_LONGEST_RETRY_MS: Final = 600_000


def is_compressed(read: LogRead) -> bool:
    return any(header.codec_number for buffer in read.buffers for _, header in headers(buffer))


def first_batches(read: LogRead, offset: int) -> LogRead:
    """Returns as many leading batches of a read as fit in memory together, and at least one."""
    batches = b"".join(read.buffers)
    end, _ = StoredBatches(batches, offset).fitting(_DECOMPRESSED_BYTES, INT64_MAX)
    for position, header in headers(batches):
        if position and header.base_offset >= end:
            return LogRead([batches[:position]], position, header.base_offset, read.aborted)
    return read


def delayed_in(read: LogRead, offset: int, after_ms: int) -> list[DelayedRecord]:
    """Returns the committed records from `offset` on. Raises `ProtocolError`."""
    records = []
    for buffer, position, header in _committed(read):
        content = bytes(content_of(buffer, position, header))
        was_moved = _MOVED in content
        for at, due_ms, rest in delayed_records(content, header, after_ms):
            if at >= offset:
                order, rest = _original(rest) if was_moved else (None, rest)
                place = DuePlace(due_ms, at if order is None else order)
                records.append(DelayedRecord(place, at, header.codec_number, rest))
    return records


def _committed(read: LogRead) -> Iterator[tuple[Buffer, int, BatchHeader]]:
    aborted = AbortedBatches(read.aborted)
    for buffer in read.buffers:
        for position, header in headers(buffer):
            if not header.is_control and aborted.transaction_of(header) is None:
                yield buffer, position, header


def copies_of(records: Sequence[DelayedRecord], now_ms: int, oldest_ms: int, producer_id: int, epoch: int) -> bytearray:
    """Returns a batch of copies. Their timestamps are their due times, if these lie between `oldest_ms` and now.

    Other copies get the current time, because the target would reject them, or its retention would delete them unread.
    """
    due_times = (record.place.due_ms for record in records)
    timestamps = (due_ms if oldest_ms <= due_ms <= now_ms else now_ms for due_ms in due_times)
    copies = list(zip(timestamps, map(without_delay_headers, map(_as_sent, records)), strict=True))
    return _batch_of(copies, max(record.codec for record in records), producer_id, epoch)


def postponed_batch(
    records: Sequence[DelayedRecord], now_ms: int, producer_id: int, epoch: int, sequence: int = 0
) -> bytearray:
    """Returns a batch of records that the target rejected, to be appended again. The backoff doubles each time."""
    postponed = []
    for record in records:
        refused_ms = record.first_refusal_ms or now_ms
        pause_ms = min(max(now_ms - refused_ms, _SHORTEST_RETRY_MS), _LONGEST_RETRY_MS)
        rest = _with_header_count(_as_sent(record), +2) + postponement(refused_ms, now_ms + pause_ms)
        postponed.append((now_ms, rest))
    return _batch_of(postponed, max(record.codec for record in records), producer_id, epoch, sequence)


def _as_sent(record: DelayedRecord) -> bytes:
    """Returns key, value and headers as the producer has sent them."""
    if record.first_refusal_ms is None:
        return record.rest
    return _with_header_count(record.rest[:-POSTPONEMENT_BYTES], -2)


def _with_header_count(rest: bytes, change: int) -> bytes:
    at = headers_start(rest)
    count, first_header = read_varint(rest, at)
    return rest[:at] + varint(count + change) + rest[first_header:]


def _batch_of(
    records: Sequence[tuple[int, bytes]], codec: int, producer_id: int, epoch: int, sequence: int = 0
) -> bytearray:
    """Builds a transactional batch. Each of `records` is a timestamp with the encoded key, value and headers."""
    base = records[0][0]
    content = bytearray()
    for number, (timestamp, rest) in enumerate(records):
        times = varint(timestamp - base) + varint(number)
        content += varint(1 + len(times) + len(rest))
        content += b"\0"
        content += times
        content += rest
    return pack_batch(
        compress(Codec(codec), content) if codec else content,
        base_offset=0,
        leader_epoch=-1,
        attributes=codec | TRANSACTIONAL,
        last_offset_delta=len(records) - 1,
        base_timestamp=base,
        max_timestamp=max(timestamp for timestamp, _ in records),
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        record_count=len(records),
    )


def _original(rest: bytes) -> tuple[int | None, bytes]:
    """Returns the original offset and content of a re-appended record, or None for any other record."""
    at = headers_start(rest)
    count, name_at = read_varint(rest, at)
    if not count or not rest.startswith(_MOVED, name_at):
        return None, rest
    size, value_at = read_varint(rest, name_at + len(_MOVED))
    behind = value_at + size
    if size > _ORDER_DIGITS or not rest[value_at:behind].isdigit():  # a producer's header with this name
        return None, rest
    return int(rest[value_at:behind]), rest[:at] + varint(count - 1) + rest[behind:]


def waiting_in(read: LogRead, offset: int, after_ms: int, copied_until: DuePlace) -> list[tuple[DelayedRecord, Record]]:
    """Returns the undelivered records from `offset` onward, each with the form in which it would be re-appended."""
    waiting = {
        delayed.offset: delayed for delayed in delayed_in(read, offset, after_ms) if delayed.place > copied_until
    }
    pairs = []
    for buffer, position, _ in _committed(read) if waiting else ():
        for record in records_of(buffer, position):
            if record.offset in waiting:
                delayed = waiting[record.offset]
                header = MOVED, str(delayed.place.order).encode()
                if header not in record.headers[:1]:
                    record.headers.insert(0, header)
                pairs.append((delayed, record))
    return pairs


def moved_batch(records: Sequence[Record], codec: int, producer_id: int, epoch: int) -> bytearray:
    return build_batch(
        records,
        compression=Codec(codec),
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=0,
        transactional=True,
    )
