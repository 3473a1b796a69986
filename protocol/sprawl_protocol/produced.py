"""Checks the records field of a Produce request.

`read_produced` reads the header and verifies the checksum. It takes 1.2 us for any batch, plus the checksum. Errors
have Kafka's codes (`ProduceRequest.validateRecords`, `LogValidator`).

`check_records` reads the records in one pass. It checks that they are well-formed, match the header's count and obey
the topic's settings, and finds their largest timestamp. Then it corrects the header, and recompresses the batch if
the topic's `compression.type` requires that. Its time grows with the number of records and the decompressed size.
Kafka always does all of it; `must_look_inside` tells when a broker needs it.

Sprawl accepts a base offset other than 0, which Kafka refuses, because it is overwritten. Sprawl refuses bytes
behind the batch, which Kafka cuts off silently, unknown attributes, and offsets inside the batch other than 0, 1, 2,
...
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Final, NoReturn, Protocol

from crc32c import crc32c

from sprawl_protocol.batches import (
    CODEC_MASK,
    CONTROL,
    CRC_FROM,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    LOG_OVERHEAD,
    MAGIC,
    NO_TIMESTAMP,
    TRANSACTIONAL,
    BatchHeader,
    pack_batch,
    read_header,
    stamp_max_timestamp,
)
from sprawl_protocol.compression import MAX_DECOMPRESSED, Codec, TooLargeError, compress
from sprawl_protocol.contents import LEAST_RECORD, Contents, read_contents, read_varint
from sprawl_protocol.errors import MOST_NAMED_RECORDS, ApiError, ErrorCode, ProtocolError, RecordsRefused
from sprawl_protocol.primitives import INT64_MAX, INT64_MIN, STEPS_AT_ONCE, Buffer, let_other_threads_run
from sprawl_protocol.records import content_of

IMPORT: Final = "sprawl.import"
"""The transactional id of a request whose batches say themselves at which offsets they are to be: what
`sprawl-admin topic import` sends. No producer has it, for batches of transactions are refused then."""

_LENGTH_AT: Final = 8
_LENGTH: Final = struct.Struct(">i")
_MAGIC_AT: Final = 16
_PLAIN_ATTRIBUTES: Final = frozenset(int(codec) | flag for codec in Codec for flag in (0, TRANSACTIONAL))
_KNOWN_CODECS: Final = frozenset(int(codec) for codec in Codec)


_CODECS: Final[Mapping[str, Codec | None]] = {
    "producer": None,
    "uncompressed": Codec.NONE,
    "gzip": Codec.GZIP,
    "snappy": Codec.SNAPPY,
    "lz4": Codec.LZ4,
    "zstd": Codec.ZSTD,
}
"""Codecs by `compression.type`. None keeps the producer's choice."""

_NO_LIMIT: Final = INT64_MAX
_ANY_RECORD: Final = 2_147_483_639
"""The default of `max.decompressed.message.bytes`, which limits nothing."""
_SIZE_BYTES: Final = 5
"""Most bytes of the size in front of a record."""
_UNASKED: Final = 4 * 1024 * 1024
"""Decompressed size up to which a batch is compared with its header although no setting needs that."""
_NO_KEY: Final = "the record has no key, and compaction (cleanup.policy) would drop it: give every record a key"


class TopicRules(Protocol):
    """Settings of a topic that concern its records."""

    @property
    def compacts(self) -> bool: ...
    @property
    def compression_type(self) -> str: ...
    @property
    def compression_level(self) -> int | None: ...
    @property
    def log_append_time(self) -> bool: ...
    @property
    def message_timestamp_before_max_ms(self) -> int: ...
    @property
    def message_timestamp_after_max_ms(self) -> int: ...
    @property
    def max_decompressed_message_bytes(self) -> int: ...


def read_produced(buf: Buffer) -> BatchHeader:
    """Exactly one batch, whole and undamaged, of records that a client may send."""
    try:
        header = read_header(buf)
    except ProtocolError:
        _refuse_header(buf)
    if header.size != len(buf):
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"{len(buf) - header.size} bytes follow the batch; a produce request holds exactly one batch for each "
            "partition",
        )
    if crc32c(memoryview(buf)[CRC_FROM:]) != header.crc:
        raise ApiError(
            ErrorCode.CORRUPT_MESSAGE,
            f"the batch's checksum is not the {header.crc:#010x} it says: it was damaged on its way; send it again",
        )
    if header.record_count <= 0 or header.last_offset_delta != header.record_count - 1:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"a batch of {header.record_count} records whose last offset delta is {header.last_offset_delta}",
        )
    if header.attributes not in _PLAIN_ATTRIBUTES:
        _refuse_attributes(header)
    if header.record_count * LEAST_RECORD > header.size - HEADER_SIZE and not header.codec_number:
        raise ApiError(
            ErrorCode.INVALID_RECORD, f"{header.record_count} records in {len(buf) - HEADER_SIZE} bytes cannot be"
        )
    if header.producer_id >= 0:
        if header.base_sequence < 0 or header.producer_epoch < 0:
            raise ApiError(
                ErrorCode.INVALID_RECORD,
                f"producer id {header.producer_id} with epoch {header.producer_epoch} and sequence "
                f"{header.base_sequence}; both begin at 0",
            )
    elif header.producer_id != -1 or header.attributes & TRANSACTIONAL:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"producer id {header.producer_id}; a transactional batch has one of 0 or more, any other that or -1",
        )
    return header


def _refuse_header(buf: Buffer) -> NoReturn:
    """Raises the error for a header that is none. Checks in Kafka's order, because the order decides on the code."""
    size = len(buf)
    if size <= _MAGIC_AT:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{size} bytes hold no record batch; a produce request has one")
    magic = buf[_MAGIC_AT]
    announced = _LENGTH.unpack_from(buf, _LENGTH_AT)[0] + LOG_OVERHEAD
    if magic > MAGIC:
        raise ApiError(ErrorCode.CORRUPT_MESSAGE, f"record format {magic} is not known, only {MAGIC}")
    if magic < MAGIC:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"record format {magic}; since Kafka 4.0 only format {MAGIC} is taken: use a newer client",
        )
    if announced < HEADER_SIZE:
        raise ApiError(
            ErrorCode.CORRUPT_MESSAGE, f"a batch that says it has {announced} bytes; its header alone has {HEADER_SIZE}"
        )
    if announced > size:
        raise ApiError(ErrorCode.INVALID_RECORD, f"a batch that says it has {announced} bytes, and only {size} came")
    raise ApiError(ErrorCode.INVALID_RECORD, "a batch with a negative last offset delta")


def _refuse_attributes(header: BatchHeader) -> NoReturn:
    attributes = header.attributes
    if attributes & CONTROL:
        raise ApiError(ErrorCode.INVALID_RECORD, "a client may not write control records")
    if header.codec_number not in _KNOWN_CODECS:
        raise ApiError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"compression codec {header.codec_number} is not known")
    if attributes & LOG_APPEND_TIME:
        raise ApiError(
            ErrorCode.INVALID_TIMESTAMP, "a client may not mark a batch with log append time, only the broker"
        )
    raise ApiError(ErrorCode.INVALID_RECORD, f"batch attributes {attributes:#06x} have bits with no meaning here")


def changes_codec(header: BatchHeader, rules: TopicRules) -> bool:
    codec = _CODECS[rules.compression_type]
    return codec is not None and codec != header.codec_number


def must_look_inside(header: BatchHeader, rules: TopicRules, now_ms: int) -> bool:
    """Returns True if the topic's settings concern each record, or if the header's timestamps may be wrong."""
    return (
        rules.compacts
        or changes_codec(header, rules)
        or (header.codec_number != Codec.NONE and rules.max_decompressed_message_bytes < _ANY_RECORD)
        or (
            not rules.log_append_time
            and (
                rules.message_timestamp_before_max_ms < _NO_LIMIT
                or not header.base_timestamp <= header.max_timestamp <= now_ms + rules.message_timestamp_after_max_ms
            )
        )
    )


def check_records(
    buf: memoryview, header: BatchHeader, rules: TopicRules, now_ms: int, content: memoryview | None = None
) -> tuple[memoryview, BatchHeader]:
    """The batch as it is to be stored: `buf` itself, in which the header is corrected, or another one.

    `content`: its records, if they are decompressed already. Raises `ApiError`.
    """
    must = True
    most_of_all_records = header.record_count * (_SIZE_BYTES + rules.max_decompressed_message_bytes)
    try:
        if content is None:
            must = must_look_inside(header, rules, now_ms)
            content = content_of(buf, 0, header, min(MAX_DECOMPRESSED, most_of_all_records) if must else _UNASKED)
        found = read_contents(content, header.record_count)
    except TooLargeError as error:
        if not must:
            return buf, header
        if most_of_all_records <= MAX_DECOMPRESSED:
            raise _too_large_record("a record", rules) from None
        raise ApiError(ErrorCode.MESSAGE_TOO_LARGE, f"{error}: send smaller batches") from None
    except ProtocolError as error:
        raise ApiError(ErrorCode.INVALID_RECORD, f"the batch's content is not valid: {error}") from None
    if header.codec_number and len(content) > rules.max_decompressed_message_bytes:
        _check_record_sizes(content, header.record_count, rules)
    newest = _check_contents(found, header, rules, now_ms)
    if rules.compression_type != "producer" and changes_codec(header, rules):
        return _with_codec(_CODECS[rules.compression_type] or Codec.NONE, content, header, rules, newest)
    if newest != header.max_timestamp:
        stamp_max_timestamp(buf, 0, header, newest)
    return buf, header


def _check_record_sizes(content: memoryview, count: int, rules: TopicRules) -> None:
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


def _check_contents(found: Contents, header: BatchHeader, rules: TopicRules, now_ms: int) -> int:
    """The largest timestamp; -1 if no record has one. Raises `ApiError`."""
    base = header.base_timestamp
    oldest, newest = base + found.oldest, base + found.newest
    if oldest < INT64_MIN or newest > INT64_MAX:
        raise ApiError(ErrorCode.INVALID_TIMESTAMP, f"timestamps from {oldest} to {newest}")
    keyless = found.keyless[: MOST_NAMED_RECORDS + 1] if rules.compacts else ()
    ahead, behind = rules.message_timestamp_after_max_ms, rules.message_timestamp_before_max_ms
    if (newest - now_ms > ahead or now_ms - oldest > behind) and not rules.log_append_time:
        _refuse_times(found, base, rules, now_ms, set(map(int, keyless)))
    if len(keyless):
        raise RecordsRefused(
            ErrorCode.INVALID_RECORD,
            f"record {keyless[0]} of the batch has no key, and compaction (cleanup.policy) would drop it: "
            "give every record a key",
            tuple(map(int, keyless)),
            dict.fromkeys(map(int, keyless), _NO_KEY),
        )
    return newest if newest > NO_TIMESTAMP else NO_TIMESTAMP


def _refuse_times(found: Contents, base: int, rules: TopicRules, now_ms: int, keyless: set[int]) -> None:
    """KIP-937. Records without a time are not held to the topic's limits; then nothing may be wrong."""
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
    codec: Codec, content: memoryview, header: BatchHeader, rules: TopicRules, newest: int
) -> tuple[memoryview, BatchHeader]:
    """The same records with the same producer id, epoch and sequence, compressed as the topic wants them."""
    packed = pack_batch(
        compress(codec, content, rules.compression_level),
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
