"""Finds the records of one key, the newest first.

The search begins in the partitions that the usual producers choose for the key, at their ends. It reads only the
batches whose bytes contain the key. Other partitions follow if these have no such record, or for the key's history.
"""

from __future__ import annotations

import asyncio
import math
import zlib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from heapq import merge
from itertools import islice
from typing import Final

from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError, NoAnswerError, must_succeed
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, known_offsets, leaders_of
from sprawl.operations.record_lines import RecordLine
from sprawl.operations.record_schemas import RecordSchemas
from sprawl.routing.topic_client import LED_ELSEWHERE, Leader, fetch_of
from sprawl.runtime.turns import InThread, without_thread
from sprawl.schemas.errors import SchemaError
from sprawl.schemas.framing import RecordPart, SchemaName, headers_of
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.key_scan import may_have_key
from sprawl_protocol.keys import partition_of
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.primitives import INT32_MAX
from sprawl_protocol.records import Record, records_of
from sprawl_protocol.transaction_markers import ReadCommitted

_FIRST_OFFSETS: Final = 1000
_MOST_OFFSETS: Final = 64_000
"""Offsets that one step goes back. Each step reads forwards."""
_FETCH_BYTES: Final = 1024 * 1024
_WAIT_MS: Final = 500
_EMPTY_ANSWERS: Final = 60
"""Fetches in a row that may bring nothing while a leader gets the records from the cloud tier."""
_PARTITIONS_AT_ONCE: Final = 4
_KEY_VERSIONS: Final = 100
_FNV_OFFSET: Final = 0x811C9DC5
_FNV_PRIME: Final = 0x01000193


def usual_partitions(key: bytes, count: int) -> list[int]:
    """Returns the partitions that the producers of Java, librdkafka and Sarama choose for a key."""
    fnv = _FNV_OFFSET
    for byte in key:
        fnv = (fnv ^ byte) * _FNV_PRIME & 0xFFFFFFFF
    signed = fnv - (fnv >> 31 << 32)
    return list(dict.fromkeys((partition_of(key, count), zlib.crc32(key) % count, abs(signed) % count)))


async def key_forms(schemas: RecordSchemas | None, topic: str, key: bytes) -> list[bytes]:
    """Returns the key itself, and its encoding by each version of the topic's key schema that it fits.

    An encoded key contains its schema's id, so each version gives other bytes.
    """
    forms = [key]
    if schemas is not None:
        for schema_id in await schemas.version_ids(f"{topic}-key", _KEY_VERSIONS):
            with suppress(SchemaError):
                line = await schemas.encode(topic, RecordLine(key, None), {RecordPart.KEY: SchemaName(schema_id)})
                forms.append(line.key or key)
    return forms


@dataclass(slots=True)
class KeyRecords:
    records: list[tuple[int, Record]] = field(default_factory=list)
    """With their partitions, the newest first."""
    has_more: bool = False
    """The key has older records than the limit allows."""
    searched: list[int] = field(default_factory=list)
    unavailable: list[int] = field(default_factory=list)
    """Partitions whose leaders do not answer."""
    unfinished: list[int] = field(default_factory=list)
    """Partitions that were not searched to their start within the time."""


class KeySearch:
    def __init__(
        self,
        cluster: ClusterQueries,
        topic: str,
        keys: Sequence[bytes],
        in_thread: InThread = without_thread,
        seconds: float = math.inf,
    ) -> None:
        """`keys` are the forms of one key. `seconds` is the time after which the search goes no further back."""
        self._cluster = cluster
        self._topic = topic
        self._keys = keys
        self._in_thread = in_thread
        self._deadline_ms = cluster.now_ms() + seconds * 1000
        self._result = KeyRecords()
        self._matches: dict[int, list[Record]] = {}
        """By partition, the newest first."""
        self._turns = asyncio.Semaphore(_PARTITIONS_AT_ONCE)

    async def newest(self) -> KeyRecords:
        """Returns the key's newest record, which may be a tombstone. Raises `ClusterRefusedError`."""
        usual, others = await self._leaders()
        await self._search(usual, 1)
        if not any(self._matches.values()):
            await self._search(others, 1)
        self._result.records = self._merged(1)
        return self._result

    async def history(self, limit: int) -> KeyRecords:
        """Returns the key's newest records in all partitions. Raises `ClusterRefusedError`."""
        for leaders in await self._leaders():
            await self._search(leaders, limit + 1)
        self._result.records = self._merged(limit)
        self._result.has_more = sum(map(len, self._matches.values())) > limit
        return self._result

    def _merged(self, limit: int) -> list[tuple[int, Record]]:
        """Keeps the order of each partition, and orders partitions by time."""
        runs = [[(partition, record) for record in records] for partition, records in self._matches.items()]
        return list(islice(merge(*runs, key=lambda match: -match[1].timestamp), limit))

    async def _leaders(self) -> tuple[dict[Partition, int], dict[Partition, int]]:
        """Returns the leaders of the key's usual partitions, and those of the others."""
        others = await leaders_of(self._cluster, [self._topic])
        numbers = [number for key in self._keys for number in usual_partitions(key, len(others))]
        parts = [(self._topic, number) for number in dict.fromkeys(numbers)]
        return {part: others.pop(part) for part in parts}, others

    async def _search(self, leaders: dict[Partition, int], limit: int) -> None:
        silent = await self._cluster.silent(sorted(set(leaders.values()) - {-1}))
        answering = {part: leader for part, leader in leaders.items() if leader >= 0 and leader not in silent}
        starts = await known_offsets(self._cluster, answering, EARLIEST)
        ends = await known_offsets(self._cluster, answering, LATEST, committed=True)
        known = [part for part in leaders if part in starts and part in ends]
        self._result.unavailable += [part[1] for part in leaders if part not in known]
        searches = [self._search_partition(part, leaders[part], starts[part], ends[part], limit) for part in known]
        for outcome in await asyncio.gather(*searches, return_exceptions=True):
            if outcome is not None:
                raise outcome
        for partitions in (self._result.searched, self._result.unavailable, self._result.unfinished):
            partitions.sort()

    async def _search_partition(self, part: Partition, leader: int, start: int, end: int, limit: int) -> None:
        matches = self._matches[part[1]] = []
        step = _FIRST_OFFSETS
        async with self._turns:
            while end > start and len(matches) < limit:
                if self._cluster.now_ms() > self._deadline_ms:
                    self._result.unfinished.append(part[1])
                    return
                begin = max(start, end - step)
                try:
                    records, newest_ms = await self._read(part, leader, begin, end, limit)
                except NoAnswerError:
                    self._result.unavailable.append(part[1])
                    return
                matches += reversed(records)
                if limit == 1 and any(other and other[0].timestamp > newest_ms for other in self._matches.values()):
                    break  # another partition has a newer record of the key than any that is left here
                end = begin
                step = min(2 * step, _MOST_OFFSETS)
        self._result.searched.append(part[1])

    async def _read(self, part: Partition, leader: int, begin: int, end: int, limit: int) -> tuple[list[Record], float]:
        """Returns the key's last records between two offsets, and the newest time of all records there.

        Raises `NoAnswerError` if the leader has changed or gives no records, and `ClusterRefusedError`."""
        name = f"{part[0]}-{part[1]}"
        matches: list[Record] = []
        times = []
        empty_answers = 0
        while begin < end:
            fetched = await fetch_of(
                self._cluster, {part: Leader(leader)}, {part: begin}, wait_ms=_WAIT_MS, partition_bytes=_FETCH_BYTES
            )
            data = fetched[part]
            if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:  # retention was quicker
                starts = await known_offsets(self._cluster, {part: leader}, EARLIEST)
                if starts.get(part, begin) > begin:
                    begin = starts[part]
                    continue
            if data.error_code in LED_ELSEWHERE or empty_answers == _EMPTY_ANSWERS:
                raise NoAnswerError(f"{name}: the leader gives no records")
            must_succeed(f"{name} at offset {begin}", data)
            try:
                records, following, newest_ms = await self._in_thread(partial(_scan, data, self._keys, begin, end))
            except ProtocolError as problem:
                raise ClusterRefusedError(f"{name}: a batch behind offset {begin} cannot be read: {problem}") from None
            matches = [*matches, *records][-limit:]
            times.append(newest_ms)
            empty_answers = empty_answers + 1 if following == begin else 0
            begin = following
        return matches, max(times) if times and max(times) >= 0 else math.inf


def _scan(data: PartitionData, keys: Sequence[bytes], begin: int, end: int) -> tuple[Sequence[Record], int, int]:
    """Returns the committed records of the key, the next offset, and the newest time. Raises `ProtocolError`."""
    committed = ReadCommitted(data.aborted_transactions)
    batches = memoryview(data.records or b"")
    matches: list[Record] = []
    following = begin
    newest_ms = -1
    for position, header in headers(batches):
        if header.base_offset >= end:
            return matches, end, newest_ms
        following = max(following, header.next_offset)
        newest_ms = max(newest_ms, header.max_timestamp)
        if committed.sees(batches, position, header) and may_have_key(batches, position, header, keys):
            records = records_of(batches, position, INT32_MAX)
            matches += [_copy(record) for record in records if record.key in keys and begin <= record.offset < end]
    return matches, following, newest_ms


def _copy(record: Record) -> Record:
    """A record that points into its batch would keep the whole answer in memory."""
    value = None if record.value is None else bytes(record.value)
    return Record(record.offset, record.timestamp, bytes(record.key or b""), value, list(headers_of(record)))
