"""Validates the records of a Produce request.

`read_produced` reads the header and verifies the checksum. Errors have Kafka's codes (`ProduceRequest.validateRecords`,
`LogValidator`).

`check_records` decompresses the records and reads them in one pass. It checks that they are well-formed, match the
header's count and satisfy the topic's settings, and finds their largest timestamp. It then corrects the header, and
recompresses the records if the topic's `compression.type` requires it or if some clients could not read them.

docs/differences.md lists the batches that Kafka treats differently.
"""

from __future__ import annotations

import struct
from typing import Final, NoReturn

from sprawl_protocol.batches import (
    CODEC_MASK,
    CONTROL,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    LOG_OVERHEAD,
    MAGIC,
    MAGIC_AT,
    NO_TIMESTAMP,
    TRANSACTIONAL,
    BatchHeader,
    check_crc,
    pack_batch,
    read_header,
    stamp_max_timestamp,
)
from sprawl_protocol.buffers import cut, writable
from sprawl_protocol.compression import MAX_DECOMPRESSED, Codec, TooLargeError, compress
from sprawl_protocol.contents import Contents, read_contents, read_varint
from sprawl_protocol.errors import (
    MAX_NAMED_RECORDS,
    ApiError,
    ErrorCode,
    ProtocolError,
    RecordsRefused,
    TooMuchWorkError,
)
from sprawl_protocol.primitives import (
    INT64_MAX,
    INT64_MIN,
    MIN_RECORD_BYTES,
    STEPS_AT_ONCE,
    Buffer,
    let_other_threads_run,
)
from sprawl_protocol.produced_compression import decompress_produced
from sprawl_protocol.topic_rules import TopicRules
from sprawl_protocol.work_limit import WorkLimit

IMPORT: Final = "sprawl.import"
"""The transactional ID with which `sprawl-admin topic import` marks batches that specify their own offsets. A real
producer cannot use it, because transactional batches are rejected under this ID."""

_LENGTH_AT: Final = 8
_LENGTH: Final = struct.Struct(">i")
_CODEC_BY_NUMBER: Final = tuple(Codec)


_CODECS: Final[dict[str, Codec | None]] = {
    "producer": None,
    "uncompressed": Codec.NONE,
    "gzip": Codec.GZIP,
    "snappy": Codec.SNAPPY,
    "lz4": Codec.LZ4,
    "zstd": Codec.ZSTD,
}
"""Codecs by `compression.type`. None keeps the producer's choice."""

_SIZE_BYTES: Final = 5
"""Maximum size of a record's length prefix."""
_DECOMPRESS_NS: Final = (0, 5, 1, 1, 1)
"""Time for each byte that goes into or comes out of a decompressor, by the codec's number."""
_COMPRESS_NS: Final = 60
"""Time for compressing a byte with the slowest codec."""
_NAMING_NS: Final = 2000
"""Time per record for the second pass, which identifies the invalid records."""
_NO_KEY: Final = "the record has no key, and compaction (cleanup.policy) would drop it: give every record a key"


def read_produced(buf: Buffer) -> BatchHeader:
    """Reads the header, and checks that this is exactly one intact batch of a type that clients may produce."""
    try:
        header = read_header(buf)
    except ProtocolError:
        _reject_header(buf)
    if header.size != len(buf):
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"{len(buf) - header.size} bytes follow the batch; a produce request holds exactly one batch for each "
            "partition",
        )
    if not check_crc(buf, 0, header):
        raise ApiError(
            ErrorCode.CORRUPT_MESSAGE,
            f"the batch does not match its checksum {header.crc:#010x}, so it was damaged in transit; send it again",
        )
    if header.record_count <= 0 or header.last_offset_delta != header.record_count - 1:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"the batch's record count {header.record_count} is invalid for its last offset delta "
            f"{header.last_offset_delta}",
        )
    if header.attributes & ~(CODEC_MASK | TRANSACTIONAL) or header.codec_number >= len(_CODEC_BY_NUMBER):
        _reject_attributes(header)
    if header.record_count * MIN_RECORD_BYTES > header.size - HEADER_SIZE and not header.codec_number:
        raise ApiError(
            ErrorCode.INVALID_RECORD, f"{header.record_count} records cannot fit into {len(buf) - HEADER_SIZE} bytes"
        )
    if header.producer_id >= 0:
        if header.base_sequence < 0 or header.producer_epoch < 0:
            raise ApiError(
                ErrorCode.INVALID_RECORD,
                f"producer ID {header.producer_id} with epoch {header.producer_epoch} and sequence "
                f"{header.base_sequence}; neither may be negative",
            )
    elif header.producer_id != -1 or header.attributes & TRANSACTIONAL:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"invalid producer ID {header.producer_id}: it must be at least 0, or -1 for a non-transactional batch",
        )
    return header


def _reject_header(buf: Buffer) -> NoReturn:
    """Rejects an invalid batch header. The checks run in Kafka's order, which determines the error code."""
    size = len(buf)
    if size <= MAGIC_AT:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"{size} bytes are too few for the record batch that a Produce request must contain",
        )
    magic = buf[MAGIC_AT]
    announced = _LENGTH.unpack_from(buf, _LENGTH_AT)[0] + LOG_OVERHEAD
    if magic > MAGIC:
        raise ApiError(ErrorCode.CORRUPT_MESSAGE, f"unknown record format {magic}; only format {MAGIC} is supported")
    if magic < MAGIC:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"record format {magic} is not supported; as in Kafka 4.0, only format {MAGIC} is accepted: upgrade the "
            "client",
        )
    if announced < HEADER_SIZE:
        raise ApiError(
            ErrorCode.CORRUPT_MESSAGE, f"the batch declares {announced} bytes, but its header alone has {HEADER_SIZE}"
        )
    if announced > size:
        raise ApiError(ErrorCode.INVALID_RECORD, f"the batch declares {announced} bytes, but only {size} were received")
    raise ApiError(ErrorCode.INVALID_RECORD, "the batch has a negative last offset delta")


def _reject_attributes(header: BatchHeader) -> NoReturn:
    attributes = header.attributes
    if attributes & CONTROL:
        raise ApiError(ErrorCode.INVALID_RECORD, "a client may not write control records")
    if header.codec_number >= len(_CODEC_BY_NUMBER):
        raise ApiError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"unknown compression codec {header.codec_number}")
    if attributes & LOG_APPEND_TIME:
        raise ApiError(ErrorCode.INVALID_TIMESTAMP, "only the broker may mark a batch with log append time")
    raise ApiError(ErrorCode.INVALID_RECORD, f"batch attributes {attributes:#06x} have unknown bits set")


def check_records(
    buf: Buffer, header: BatchHeader, rules: TopicRules, now_ms: int, limit: WorkLimit
) -> tuple[Buffer, BatchHeader, Buffer]:
    """Returns the batch as it is to be stored, its header, and its decompressed records.

    The batch is `buf` itself, with a corrected header, or another one. Raises `ApiError`, `TooMuchWorkError`.
    """
    content, is_portable = cut(buf, HEADER_SIZE, header.size), True
    try:
        if header.codec_number:
            content, is_portable = _decompress(memoryview(content), header, rules, limit)
        found = read_contents(content, header.record_count, with_times=False, limit=limit)
    except ProtocolError as error:
        raise ApiError(ErrorCode.INVALID_RECORD, f"the batch's content is not valid: {error}") from None
    if header.codec_number and len(content) > rules.max_decompressed_message_bytes:
        limit.spend(header.record_count * _NAMING_NS)
        _check_record_sizes(content, header.record_count, rules)
    newest = _check_contents(found, content, header, rules, now_ms, limit)
    codec = _CODECS[rules.compression_type]
    if not is_portable or (codec is not None and codec != header.codec_number):
        limit.spend(len(content) * _COMPRESS_NS)
        buf, header = _with_codec(header.compression if codec is None else codec, content, header, rules, newest)
    elif newest != header.max_timestamp:
        buf = writable(buf)
        stamp_max_timestamp(buf, 0, header, newest)
    return buf, header, content


def _decompress(data: memoryview, header: BatchHeader, rules: TopicRules, limit: WorkLimit) -> tuple[Buffer, bool]:
    """Returns the result of `decompress_produced`. Raises `ApiError`, `ProtocolError`, `TooMuchWorkError`."""
    codec, byte_ns = _CODEC_BY_NUMBER[header.codec_number], _DECOMPRESS_NS[header.codec_number]
    limit.spend(len(data) * byte_ns)
    max_total_records = header.record_count * (_SIZE_BYTES + rules.max_decompressed_message_bytes)
    allowed = min(MAX_DECOMPRESSED, max_total_records)
    affordable = limit.left // byte_ns
    try:
        content, is_portable = decompress_produced(codec, data, min(allowed, affordable), limit)
    except TooLargeError as error:
        if affordable < allowed:
            raise TooMuchWorkError from None
        if max_total_records <= MAX_DECOMPRESSED:
            raise _too_large_record("a record", rules) from None
        raise ApiError(ErrorCode.MESSAGE_TOO_LARGE, f"{error}: send smaller batches") from None
    limit.spend(min(len(content) * byte_ns, limit.left))
    return content, is_portable


def _check_record_sizes(content: Buffer, count: int, rules: TopicRules) -> None:
    """Limits each record of a compressed batch, as Kafka does. `content` is well-formed. Raises `ApiError`."""
    at = 0
    for index in range(count):
        size, at = read_varint(content, at)
        if size > rules.max_decompressed_message_bytes:
            raise _too_large_record(f"record {index}", rules)
        at += size
        if not index % STEPS_AT_ONCE:
            let_other_threads_run()


def _too_large_record(record: str, rules: TopicRules) -> ApiError:
    return ApiError(
        ErrorCode.INVALID_RECORD,
        f"{record} of the batch is larger than max.decompressed.message.bytes={rules.max_decompressed_message_bytes} "
        "when it is decompressed: send smaller records, or raise the setting",
    )


def _check_contents(
    found: Contents, content: Buffer, header: BatchHeader, rules: TopicRules, now_ms: int, limit: WorkLimit
) -> int:
    """Returns the largest timestamp; -1 if no record has one. Raises `ApiError`, `TooMuchWorkError`."""
    base = header.base_timestamp
    oldest, newest = base + found.oldest, base + found.newest
    if oldest < INT64_MIN or newest > INT64_MAX:
        raise ApiError(
            ErrorCode.INVALID_TIMESTAMP, f"record timestamps from {oldest} to {newest} exceed the 64-bit range"
        )
    ahead, behind = rules.message_timestamp_after_max_ms, rules.message_timestamp_before_max_ms
    is_untimely = (newest - now_ms > ahead or now_ms - oldest > behind) and not rules.log_append_time
    if is_untimely or (len(found.keyless) and rules.compacts):
        limit.spend(header.record_count * _NAMING_NS)
        _reject_records(read_contents(content, header.record_count), base, rules, now_ms, is_untimely)
    return newest if newest > NO_TIMESTAMP else NO_TIMESTAMP


def _reject_records(found: Contents, base: int, rules: TopicRules, now_ms: int, is_untimely: bool) -> None:
    """Rejects records that have an out-of-range timestamp or lack a required key, by raising `RecordsRefused`.

    A missing timestamp alone is not an error.
    """
    keyless = found.keyless[: MAX_NAMED_RECORDS + 1] if rules.compacts else ()
    if is_untimely:
        _reject_times(found, base, rules, now_ms, set(map(int, keyless)))
    if len(keyless):
        raise RecordsRefused(
            ErrorCode.INVALID_RECORD,
            f"record {keyless[0]} of the batch has no key, and compaction (cleanup.policy) would drop it: "
            "give every record a key",
            tuple(map(int, keyless)),
            dict.fromkeys(map(int, keyless), _NO_KEY),
        )


def _reject_times(found: Contents, base: int, rules: TopicRules, now_ms: int, keyless: set[int]) -> None:
    """Rejects timestamps outside the topic's limits (KIP-937).

    Records without a timestamp are exempt, so this function may return normally.
    """
    ahead, behind = rules.message_timestamp_after_max_ms, rules.message_timestamp_before_max_ms
    wrong: dict[int, int] = {}
    for delta, index in found.times_and_offsets():
        time = base + delta
        if not -ahead <= now_ms - time <= behind and time != NO_TIMESTAMP:
            wrong[index] = time
        if not index % STEPS_AT_ONCE:
            let_other_threads_run()
    at = next((each for each in wrong if each not in keyless), None)
    if at is None:
        return
    excess = (
        f"message.timestamp.after.max.ms={ahead} ahead of"
        if wrong[at] > now_ms
        else f"message.timestamp.before.max.ms={behind} behind"
    )
    reason = (
        f"the timestamp is more than message.timestamp.before.max.ms={behind} behind the broker's {now_ms}, or more "
        f"than message.timestamp.after.max.ms={ahead} ahead"
    )
    raise RecordsRefused(
        ErrorCode.INVALID_TIMESTAMP,
        f"record {at} of the batch has the timestamp {wrong[at]}, more than {excess} the broker's {now_ms}",
        tuple(sorted({*wrong, *keyless})),
        dict.fromkeys(wrong, reason) | dict.fromkeys(keyless, _NO_KEY),
    )


def _with_codec(
    codec: Codec, content: Buffer, header: BatchHeader, rules: TopicRules, newest: int
) -> tuple[memoryview, BatchHeader]:
    """Recompresses a batch with the topic's codec, keeping its producer ID, epoch and sequence."""
    packed = pack_batch(
        compress(codec, content, None if rules.compression_type == "producer" else rules.compression_level),
        base_offset=0,
        leader_epoch=-1,
        attributes=header.attributes & ~CODEC_MASK | codec,
        last_offset_delta=header.last_offset_delta,
        base_timestamp=header.base_timestamp,
        max_timestamp=newest,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
        record_count=header.record_count,
    )
    return memoryview(packed), read_header(packed)
