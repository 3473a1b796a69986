"""Parses the due times of a delay topic's records, and rejects records that could not be delivered as requested.

A record's last `deliverAt` or `deliverAfter` header applies, in milliseconds since the epoch or since the record's
timestamp. Records with neither are due after `sprawl.deliver.after.ms`. A topic without that setting rejects them,
because the producer may have misspelled the header. Both headers are removed from delivered copies, where they would
otherwise apply again in a retry topic.

When the copier re-appends a record, it adds either `MOVED` at the front, or `REFUSED` and `deliverAt` at the end. It
removes them from the delivered copies.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.base.config.delays import DELIVER_AFTER, LONGEST_DELAY_MS
from sprawl.base.config.topics import TopicConfig
from sprawl_protocol.batches import pack_batch
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.contents import read_varint
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError, RecordsRefused
from sprawl_protocol.keys import partition_of
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.produced import check_records
from sprawl_protocol.records import BatchHeader, read_header, read_record_headers, varint
from sprawl_protocol.work_limit import WorkLimit

AT: Final = "deliverAt"
AFTER: Final = "deliverAfter"
MOVED: Final = "sprawl.delayed.offset"
"""Header with the original offset of a record that was moved to the end of the log."""
REFUSED: Final = "sprawl.delayed.refused"
"""Header with the time at which the target first rejected a postponed record."""
_EARLIEST_MS: Final = 100_000_000_000
_LATEST_MS: Final = 100_000_000_000_000
"""Range of valid due times, from 1973 to the year 5138. Other values are seconds or microseconds by mistake."""
_MAX_DIGITS: Final = 15
_TIMESTAMP_DIGITS: Final = 13
_ZERO: Final = ord("0")
_DELIVER_AT_PREFIX: Final = b"\x02\x12deliverAt" + bytes((2 * _TIMESTAMP_DIGITS,))
"""The encoded headers of a record that has only `deliverAt`, up to its value."""
_FIRST_RECORD_PREFIX: Final = bytes(3)
"""Attributes, time and offset of the first record of a batch."""
_REFUSED_HEADER_PREFIX: Final = varint(len(REFUSED)) + REFUSED.encode() + varint(_TIMESTAMP_DIGITS)
_RETRY_HEADER_PREFIX: Final = varint(len(AT)) + AT.encode() + varint(_TIMESTAMP_DIGITS)
POSTPONEMENT_BYTES: Final = len(_REFUSED_HEADER_PREFIX) + len(_RETRY_HEADER_PREFIX) + 2 * _TIMESTAMP_DIGITS
"""Size of the two headers at the end of a postponed record."""
_KEY_NS: Final = 3_000
_KEY_BYTE_NS: Final = 100
"""Time to hash a key."""
_DELAY_NAMES: Final = (AT.encode(), AFTER.encode())


class InvalidDelayError(ValueError):
    """A delay header is invalid."""


def due_time(headers: Sequence[tuple[str, Buffer | None]], timestamp: int, after_ms: int) -> int:
    """Returns the due time in milliseconds since the epoch. Raises `InvalidDelayError`."""
    for name, value in reversed(headers):
        if name == AT:
            due_ms = _number(name, value)
            if due_ms and not _EARLIEST_MS <= due_ms <= _LATEST_MS:
                raise InvalidDelayError(f"{name}={due_ms} is not in milliseconds since 1970")
            return due_ms or max(timestamp, 0)  # a copy with the time 0 would be too old for the target's retention
        if name == AFTER:
            after_ms = _number(name, value)
            if after_ms > LONGEST_DELAY_MS:
                raise InvalidDelayError(f"{name}={after_ms} exceeds the maximum delay of {LONGEST_DELAY_MS} ms")
            break

    if timestamp < 0 and after_ms:
        raise InvalidDelayError("the record has no timestamp to measure its delay from")
    return max(timestamp, 0) + after_ms


def without_delay_headers(record: bytes) -> bytes:
    """Removes the `deliverAt` and `deliverAfter` headers from a record's encoded key, value and headers."""
    start = headers_start(record)
    count, at = read_varint(record, start)
    kept = []
    for _ in range(count):
        name_size, name_at = read_varint(record, at)
        value_size, value_at = read_varint(record, name_at + name_size)
        end = value_at + max(value_size, 0)
        if record[name_at : name_at + name_size] not in _DELAY_NAMES:
            kept.append(record[at:end])
        at = end
    return record if len(kept) == count else b"".join((record[:start], varint(len(kept)), *kept))


def _require_delay_header(content: bytes, headers_at: int, end: int) -> None:
    """Checks that a record has a delay header. Raises `InvalidDelayError`.

    Records that the copier moves are exempt, because an older release may have accepted them.
    """
    if content.startswith(_DELIVER_AT_PREFIX, headers_at):
        return
    names = [name for name, _ in read_record_headers(memoryview(content), headers_at, end)[0]]
    if not {AT, AFTER, MOVED}.intersection(names):
        others = f" (headers found: {', '.join(names)[:200]!r})" if names else ""
        raise InvalidDelayError(
            f"it has no header with its due time{others}: add {AT} with milliseconds since 1970, or {AFTER} with "
            f"milliseconds from now. The header is optional only if the topic's {DELIVER_AFTER} is above 0"
        )


def _has_value(content: bytes, key_at: int) -> bool:
    key_size, at = read_varint(content, key_at)
    return read_varint(content, at + max(key_size, 0))[0] >= 0


def postponement(refused_ms: int, retry_ms: int) -> bytes:
    """Returns the two trailing headers of a postponed record."""
    return b"%b%013d%b%013d" % (_REFUSED_HEADER_PREFIX, refused_ms, _RETRY_HEADER_PREFIX, retry_ms)


def first_refusal_ms(record: bytes) -> int | None:
    """Returns the time in a postponed record's `REFUSED` header, or None for any other record."""
    at = len(record) - POSTPONEMENT_BYTES
    if at < 0 or not record.startswith(_REFUSED_HEADER_PREFIX, at):
        return None
    digits = record[at + len(_REFUSED_HEADER_PREFIX) :][:_TIMESTAMP_DIGITS]
    if not digits.isdigit():
        return None
    headers, _ = read_record_headers(memoryview(record), headers_start(record), len(record))
    return int(digits) if [name for name, _ in headers[-2:]] == [REFUSED, AT] else None


def headers_start(record: bytes) -> int:
    """Returns the position of the headers within a record's encoded key, value and headers."""
    key_size, at = read_varint(record, 0)
    value_size, at = read_varint(record, at + max(key_size, 0))
    return at + max(value_size, 0)


def _number(name: str, value: Buffer | None) -> int:
    text = bytes(value or b"")
    if not text.isdigit() or len(text) > _MAX_DIGITS:
        shown = text[:40].decode(errors="replace")
        raise InvalidDelayError(f"{name} must be a number of milliseconds in decimal digits, not {shown!r}")
    return int(text)


def delayed_records(content: bytes, header: BatchHeader, after_ms: int) -> Iterator[tuple[int, int, bytes]]:
    """Yields each record's offset, due time, and raw key, value and headers. Raises `ProtocolError`.

    A record with an invalid header is due immediately, because an import may have written it.
    """
    for offset, timestamp, at, headers_at, end in _record_positions(content, header):
        try:
            due_ms = _due_time(content, headers_at, end, timestamp, after_ms)
        except InvalidDelayError:
            due_ms = max(timestamp, 0)
        yield offset, due_ms, content[at:end]


def check_delays(content: Buffer, header: BatchHeader, config: TopicConfig) -> None:
    """Raises `RecordsRefused` if a produced record's delay header is invalid or missing. A cancellation needs none."""
    content = bytes(content)
    wrong: list[int] = []
    reason = ""
    for index, (_, timestamp, key_at, headers_at, end) in enumerate(_record_positions(content, header)):
        try:
            _due_time(content, headers_at, end, timestamp, config.sprawl_deliver_after_ms)
            if not config.sprawl_deliver_after_ms and (not config.compacts or _has_value(content, key_at)):
                _require_delay_header(content, headers_at, end)
        except InvalidDelayError as problem:
            reason = reason or f"record {index} of the batch: {problem}"
            wrong.append(index)

    if wrong:
        raise RecordsRefused(ErrorCode.INVALID_RECORD, reason, tuple(wrong))


def check_key_partitions(content: Buffer, header: BatchHeader, partition: int, count: int, limit: WorkLimit) -> None:
    """Raises `RecordsRefused` if a key belongs in another of the `count` partitions, or `TooMuchWorkError`.

    A record replaces or cancels only those of its own partition, so all clients must agree on the partition of a key.
    """
    content = bytes(content)
    expected: dict[int, int] = {}
    for index, (_, _, key_at, headers_at, end) in enumerate(_record_positions(content, header)):
        size, at = read_varint(content, key_at)
        limit.spend(_KEY_NS + size * _KEY_BYTE_NS)
        if size >= 0 and (proper := partition_of(content[at : at + size], count)) != partition:
            headers, _ = read_record_headers(memoryview(content), headers_at, end)
            if not _is_reappended(header, headers):
                expected[index] = proper

    if expected:
        first = min(expected)
        message = (
            f"record {first} of the batch: its key belongs in partition {expected[first]}, not {partition}, where "
            "other clients could not cancel it. Use Java's partitioner; in librdkafka, set partitioner=murmur2_random"
        )
        raise RecordsRefused(ErrorCode.INVALID_RECORD, message, tuple(expected))


def _is_reappended(batch: BatchHeader, headers: Sequence[tuple[str, Buffer | None]]) -> bool:
    """Returns whether the copier is re-appending a record that was already accepted."""
    return batch.is_transactional and any(name in (MOVED, REFUSED) for name, _ in headers)


def check_deliverable(content: Buffer, header: BatchHeader, name: str, target: TopicConfig) -> None:
    """Raises `RecordsRefused` if the topic `name` would reject the copy of a produced record."""
    safe_bytes = min(target.max_batch_bytes, target.max_decompressed_message_bytes) // 2
    if not target.compacts and len(content) <= safe_bytes:
        return

    content = bytes(content)
    errors: dict[int, ApiError] = {}
    for index, (_, _, key_at, headers_at, end) in enumerate(_record_positions(content, header)):
        lacks_key = target.compacts and read_varint(content, key_at)[0] < 0
        if not lacks_key and end - key_at <= safe_bytes:
            continue
        headers, _ = read_record_headers(memoryview(content), headers_at, end)
        if _is_reappended(header, headers):
            continue

        if lacks_key:
            reason = "the target topic is compacted, so give every record a key"
            errors[index] = ApiError(ErrorCode.INVALID_RECORD, reason)
        elif header.codec_number and end - key_at + len(_FIRST_RECORD_PREFIX) > target.max_decompressed_message_bytes:
            reason = f"the record has {end - key_at} bytes: raise the target topic's max.decompressed.message.bytes"
            errors[index] = ApiError(ErrorCode.INVALID_RECORD, reason)
        elif not _fits(content[key_at:end], Codec(header.codec_number), target):
            reason = (
                f"the record has {end - key_at} bytes, but the target topic limits batches to "
                f"{target.max_batch_bytes} bytes"
            )
            errors[index] = ApiError(ErrorCode.MESSAGE_TOO_LARGE, f"{reason}: raise its max.message.bytes")

    if errors:
        first = min(errors)
        message = f"record {first} of the batch could not be delivered to {name}: {errors[first].message}"
        raise RecordsRefused(errors[first].code, message, tuple(errors))


def _fits(record: bytes, codec: Codec, target: TopicConfig) -> bool:
    """Returns whether a batch with only this record is within the target's size limit, both as sent and as stored."""
    content = varint(len(record) + len(_FIRST_RECORD_PREFIX)) + _FIRST_RECORD_PREFIX + record
    batch = pack_batch(
        compress(codec, content) if codec else content,
        base_offset=0,
        leader_epoch=-1,
        attributes=codec,
        last_offset_delta=0,
        base_timestamp=0,
        max_timestamp=0,
        producer_id=-1,
        producer_epoch=-1,
        base_sequence=-1,
        record_count=1,
    )
    if len(batch) > target.max_batch_bytes:
        return False

    stored, _, _ = check_records(memoryview(batch), read_header(batch), target.append_rules, 0, WorkLimit())
    return len(stored) <= target.max_batch_bytes


def _due_time(content: bytes, headers_at: int, end: int, timestamp: int, after_ms: int) -> int:
    """Returns a record's due time from its encoded headers. Raises `InvalidDelayError`."""
    if not content[headers_at]:
        return due_time((), timestamp, after_ms)
    value_at = headers_at + len(_DELIVER_AT_PREFIX)
    if value_at + _TIMESTAMP_DIGITS == end and content.startswith(
        _DELIVER_AT_PREFIX, headers_at
    ):  # saves half of the time
        text = content[value_at:end]
        if text.isdigit() and text[0] != _ZERO:
            return int(text)
    return due_time(read_record_headers(memoryview(content), headers_at, end)[0], timestamp, after_ms)


def _record_positions(content: bytes, header: BatchHeader) -> Iterator[tuple[int, int, int, int, int]]:
    """Yields each record's offset and timestamp, and the positions of its key, its headers and its end."""
    at = 0
    try:
        for _ in range(header.record_count):
            size, at = read_varint(content, at)
            end = at + size
            time, at = read_varint(content, at + 1)
            offset, key_at = read_varint(content, at)
            size, at = read_varint(content, key_at)
            size, at = read_varint(content, at + max(size, 0))
            yield header.base_offset + offset, header.base_timestamp + time, key_at, at + max(size, 0), end
            at = end
    except IndexError:
        raise ProtocolError("the batch ends in the middle of a record") from None
