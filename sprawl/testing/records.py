"""Produces to and consumes from a test cluster, so that a test does not need its own client."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.client.topic_client import EARLIEST, LATEST, TopicClient, check
from sprawl.testing.control import Control
from sprawl_protocol import batches
from sprawl_protocol.keys import partition_of
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch, records_of
from sprawl_protocol.transaction_markers import ReadCommitted

_BATCH_BYTES: Final = 256 * 1024
_RECORD_OVERHEAD: Final = 32


@dataclass(frozen=True, slots=True)
class RecordView:
    """A record as a consumer gets it."""

    partition: int
    offset: int
    timestamp: int
    """Milliseconds since the epoch."""
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]


def encoded(content: object) -> bytes | None:
    """Returns bytes and None unchanged, text as UTF-8, and other values as JSON. Raises `TypeError`."""
    if content is None or isinstance(content, bytes | bytearray | memoryview):
        return _copy(content)
    return (content if isinstance(content, str) else json.dumps(content, ensure_ascii=False)).encode()


RecordHeaders = Mapping[str, object] | Sequence[tuple[str, object]]


def new_records(values: Sequence[object], key: object, headers: RecordHeaders, now_ms: int) -> list[Record]:
    named = headers.items() if isinstance(headers, Mapping) else headers
    pairs: list[tuple[str, Buffer | None]] = [(name, encoded(value)) for name, value in named]
    return [Record(0, now_ms, encoded(key), encoded(value), pairs) for value in values]


async def write_records(
    control: Control, name: str, records: Sequence[Record], partition: int | None, wait_limit: float
) -> None:
    """Writes records with the same key to one partition. Raises `ApiError`, `ClientError`, `ValueError`."""
    topic = TopicClient(control, name)
    await topic.find()
    if partition is None:
        key = records[0].key
        partition = 0 if key is None else partition_of(bytes(key), len(topic.leaders))
    if partition not in topic.leaders:
        raise ValueError(f"partition {partition} of topic {name!r} does not exist")
    for batch in _in_batches(records):
        answer = await topic.produce(partition, build_batch(batch), wait_limit=wait_limit)
        check(answer.error_code, answer.error_message or f"{name}-{partition} rejected the records")


async def read_records(control: Control, name: str) -> list[RecordView]:
    """Returns the committed records of a topic, by partition and offset. Raises `ApiError`, `ClientError`."""
    topic = TopicClient(control, name)
    await topic.find()
    starts = await topic.offsets(EARLIEST)
    ends = await topic.offsets(LATEST, committed=True)
    records: list[RecordView] = []
    for partition, offset in sorted(starts.items()):
        while offset < ends[partition]:
            fetched, following = await _fetch(topic, partition, offset)
            records += fetched
            if following == offset:  # compaction has removed the last records
                break
            offset = following
    return records


async def has_unread(control: Control, name: str, partition: int, offset: int, end: int) -> bool:
    """Returns False if only transaction markers and aborted records lie between two offsets.

    Records of an open transaction count as unread. Raises `ApiError`, `ClientError`.
    """
    topic = TopicClient(control, name)
    await topic.find()
    while offset < end:
        records, following = await _fetch(topic, partition, offset, max_bytes=16 * 1024)
        if records or following == offset:
            return True
        offset = following
    return False


async def _fetch(
    topic: TopicClient, partition: int, offset: int, max_bytes: int = 1024 * 1024
) -> tuple[list[RecordView], int]:
    """Returns committed records from `offset` on, and the offset for the next fetch."""
    (answer,) = await topic.fetch({partition: offset}, partition_bytes=max_bytes)
    check(answer.error_code, f"{topic.name}-{partition}")
    content = memoryview(answer.records or b"")
    committed = ReadCommitted(answer.aborted_transactions)
    records: list[RecordView] = []
    following = offset
    for position, header in batches.headers(content):
        following = max(following, header.next_offset)
        if committed.sees(content, position, header):
            records += (_view(partition, record) for record in records_of(content, position) if record.offset >= offset)
    return records, following


def _view(partition: int, record: Record) -> RecordView:
    headers = tuple((name, _copy(value)) for name, value in record.headers)
    return RecordView(partition, record.offset, record.timestamp, _copy(record.key), _copy(record.value), headers)


def _copy(content: Buffer | None) -> bytes | None:
    return None if content is None else bytes(content)


def _in_batches(records: Sequence[Record]) -> Iterator[list[Record]]:
    batch: list[Record] = []
    batch_bytes = 0
    for record in records:
        header_bytes = sum(len(name) + len(value or b"") for name, value in record.headers)
        size = _RECORD_OVERHEAD + len(record.key or b"") + len(record.value or b"") + header_bytes
        if batch and batch_bytes + size > _BATCH_BYTES:
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(record)
        batch_bytes += size
    yield batch
