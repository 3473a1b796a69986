"""Record batches: produced, imported, fetched from a leader, and read from a log; and the codecs.

Checksums are made right before a batch is read, because nearly every change would end there otherwise.
"""

from __future__ import annotations

import struct
from collections.abc import Coroutine
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from typing import Any, Final

from crc32c import crc32c

from sprawl.base.config.topics import TopicConfig
from sprawl.broker.partitions.append import check_import
from sprawl.broker.partitions.fetcher import append_fetched
from sprawl.records.reading.batches import StoredBatches
from sprawl_protocol.compression import Codec, TooLargeError, compress, decompress
from sprawl_protocol.contents import read_contents
from sprawl_protocol.errors import ApiError, ProtocolError
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.primitives import INT32_MAX
from sprawl_protocol.produced import check_records, read_produced
from sprawl_protocol.records import (
    HEADER_SIZE,
    LOG_OVERHEAD,
    BatchHeader,
    Record,
    build_batch,
    content_of,
    headers,
    newest_timestamp,
    records_of,
)
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker, read_marker
from sprawl_protocol.work_limit import WorkLimit
from tools.fuzz.verdicts import FuzzTarget

NOW_MS: Final = 1_700_000_000_000
_MOST_DECOMPRESSED: Final = 1 << 20
_LENGTH_AT: Final = 8
_CRC_AT: Final = 17
_CRC_FROM: Final = 21
_UNKNOWN_OFFSET: Final = 0x80


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that waits for nothing but its next turn."""
    while True:
        try:
            coroutine.send(None)
        except StopIteration as end:
            value: T = end.value
            return value


def with_checksums(data: bytes) -> bytearray:
    """Makes the checksum of each batch right, as far as batches follow each other."""
    out, at = bytearray(data), 0
    while len(out) - at >= HEADER_SIZE:
        size = LOG_OVERHEAD + int.from_bytes(out[at + _LENGTH_AT : at + LOG_OVERHEAD], "big", signed=True)
        if not HEADER_SIZE <= size <= len(out) - at:
            break
        struct.pack_into(">I", out, at + _CRC_AT, crc32c(memoryview(out)[at + _CRC_FROM : at + size]))
        at += size
    return out


# -- produced ----------------------------------------------------------------------------------------------------


_DEFAULT_RULES: Final = TopicConfig(max_decompressed_message_bytes=_MOST_DECOMPRESSED).append_rules


_RULES: Final = (
    _DEFAULT_RULES,
    replace(_DEFAULT_RULES, compacts=True, message_timestamp_before_max_ms=86_400_000),
    replace(_DEFAULT_RULES, compression_type="gzip"),
    replace(_DEFAULT_RULES, compression_type="uncompressed", log_append_time=True),
)


def _read_produced(data: bytes) -> None:
    """The batch fills the request, unless its base offset is negative: then its length stays as it is."""
    batch = bytearray(data)
    if len(batch) >= HEADER_SIZE and batch[0] < _UNKNOWN_OFFSET:
        struct.pack_into(">i", batch, _LENGTH_AT, len(batch) - LOG_OVERHEAD)
    batch = with_checksums(batch)
    header = read_produced(batch)
    count = header.record_count
    stored, _, _ = check_records(memoryview(batch), header, _RULES[count % len(_RULES)], NOW_MS, WorkLimit())
    try:
        found = sum(1 for _ in records_of(stored, 0, _MOST_DECOMPRESSED))
    except TooLargeError:
        return  # the broker looks into such a batch only if the topic's settings require it
    assert found == count, "consumers can read what the broker takes"


# -- imported and fetched ----------------------------------------------------------------------------------------


def _read_imported(data: bytes) -> None:
    check = check_import(with_checksums(data), SimpleNamespace(log=SimpleNamespace(log_end_offset=0)))  # type: ignore[arg-type]
    if callable(check):
        check()


class _FollowedLog:
    """Looks at batches as `Log.append_replicated` does, and keeps nothing."""

    log_end_offset = 0

    def append_replicated(self, buffer: memoryview, batches: list[tuple[int, BatchHeader]], **_: object) -> None:
        for position, header in batches:
            if header.max_timestamp < header.base_timestamp:
                newest_timestamp(buffer, position, header)
            if header.is_control and header.producer_id >= 0:
                read_marker(buffer, position, header)
            self.log_end_offset = header.next_offset

    def end_turn(self) -> None:
        return


def _read_fetched(data: bytes) -> None:
    partition = SimpleNamespace(log=_FollowedLog(), leader_epoch=INT32_MAX, replicated_batches=0, replicated_bytes=0)
    run(append_fetched(partition, with_checksums(data)))  # type: ignore[arg-type]


# -- stored ------------------------------------------------------------------------------------------------------


def _read_stored(data: bytes) -> None:
    """Reads batches in each way that the broker has, and compares."""
    batches = with_checksums(data)
    for position, header in headers(batches):
        list(StoredBatches(batches[position : position + header.size], largest=_MOST_DECOMPRESSED).records())
        newest_timestamp(batches, position, header)
        if header.is_control:
            read_marker(batches, position, header)
        content = content_of(batches, position, header, _MOST_DECOMPRESSED)
        records = list(records_of(batches, position, _MOST_DECOMPRESSED))
        keyed = list(keyed_records(bytes(content), header.record_count))
        keys = [key for some in keyed for key in some.keys]
        assert keys == [None if each.key is None else bytes(each.key) for each in records], "compaction sees the keys"
        if records:
            offsets = read_contents(content, header.record_count, gaps=True).offsets
            assert [header.base_offset + int(each) for each in offsets] == [each.offset for each in records]


def _read_compressed(data: bytes) -> None:
    """The first byte is the codec."""
    if not data:
        raise ProtocolError("no codec")
    found = decompress(Codec(data[0] % len(Codec)), data[1:], _MOST_DECOMPRESSED)
    assert len(found) <= max(_MOST_DECOMPRESSED, len(data))


# -- samples -----------------------------------------------------------------------------------------------------


def sample_records(rng: Random) -> list[Record]:
    return [
        Record(
            0,
            NOW_MS + rng.randrange(1000),
            b"key %d" % rng.randrange(10),
            rng.choice((None, b"", rng.randbytes(rng.randrange(100)))),
            [("name", rng.choice((None, b"value")))] * rng.choice((0, 0, 2)),
        )
        for _ in range(rng.choice((1, 1, 2, 2, 3, 5, 5, 400)))
    ]


def _sample_produced(rng: Random) -> bytes:
    producer_id = rng.choice((-1, 7))
    return bytes(
        build_batch(
            sample_records(rng),
            compression=rng.choice(list(Codec)),
            producer_id=producer_id,
            producer_epoch=min(producer_id, 0),
            base_sequence=min(producer_id, 0),
            transactional=producer_id >= 0 and rng.random() < 0.5,
        )
    )


def _sample_imported(rng: Random) -> bytes:
    return _sample_log(rng, markers=False)


def _sample_stored(rng: Random) -> bytes:
    return _sample_log(rng, markers=True)


def _sample_log(rng: Random, *, markers: bool) -> bytes:
    out, offset = bytearray(), 0
    for _ in range(rng.randrange(1, 4)):
        if markers and rng.random() < 0.3:
            batch = build_marker(TransactionMarker(rng.random() < 0.5, 3), 7, 0, NOW_MS)
            struct.pack_into(">q", batch, 0, offset)
            offset += 1
        else:
            records = sample_records(rng)
            batch = build_batch(records, base_offset=offset, compression=rng.choice(list(Codec)), leader_epoch=2)
            offset += len(records)
        out += batch
    return bytes(out)


def _sample_compressed(rng: Random) -> bytes:
    codec = rng.choice(list(Codec))
    return bytes([codec]) + bytes(compress(codec, rng.randbytes(rng.randrange(1, 50)) * rng.choice((1, 100))))


TARGETS: Final = (
    FuzzTarget("produced-batches", _read_produced, (ApiError,), _sample_produced),
    FuzzTarget("imported-batches", _read_imported, (ApiError,), _sample_imported),
    FuzzTarget("fetched-batches", _read_fetched, (ProtocolError,), _sample_stored),
    FuzzTarget("stored-batches", _read_stored, (ProtocolError,), _sample_stored),
    FuzzTarget("compressed-data", _read_compressed, (ProtocolError,), _sample_compressed),
)
