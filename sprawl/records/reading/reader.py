"""Reads the records of one topic for one request: fetches within the user's quota, masks fields, and decodes.

    reader = RecordReader("orders", schemas, mask=mask, quota=quota, in_thread=runtime.in_thread)
    data = await reader.fetch(cluster, partition, leader, offset)
    page = await reader.page(reader.batches(data, offset), max_bytes, max_records)
    contents = await reader.contents(records)

The work on records does no I/O and runs in a thread. `run` retries it until the schemas and permissions that it needs
are loaded.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from sprawl.base.client.topic_client import FETCHED_BYTES, BrokerRequests, Leader, fetch_of
from sprawl.base.runtime.cooperative import InThread, rest, without_thread
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import LARGEST_RECORD, ReadBudget, detached, size_of
from sprawl.records.reading.connect_payloads import RecordPayloads, connect_payloads
from sprawl.records.reading.cursor import within_quota
from sprawl.records.reading.field_mask import MaskedRecord
from sprawl.records.reading.left_out import LeftOut, LeftOutCause
from sprawl.records.reading.loaded_codecs import MAX_FAILURES, LoadedCodecs, SchemaNeeded
from sprawl.records.reading.quota import ReadQuota
from sprawl.records.reading.topic_mask import OriginNeeded, TopicMask
from sprawl.records.schemas.compiled import CompiledSchemas, Decoded
from sprawl.records.schemas.errors import RegistryError, SchemaError
from sprawl.records.schemas.framing import PARTS, RecordPart, SchemaId
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.primitives import INT64_MAX
from sprawl_protocol.records import Record

RecordContents = dict[RecordPart, Decoded | SchemaError]

_REST_RECORDS: Final = 50
_REST_BYTES: Final = 64 * 1024
"""Records and bytes that a thread processes before it yields, which takes about a millisecond."""
_SHORT_BYTES: Final = 16 * 1024


class RecordReader:
    def __init__(
        self,
        topic: str,
        schemas: CompiledSchemas | None = None,
        *,
        mask: TopicMask | None,
        quota: ReadQuota | None,
        in_thread: InThread = without_thread,
        largest: int = LARGEST_RECORD,
        schema_seconds: float = math.inf,
        max_failures: float = MAX_FAILURES,
    ) -> None:
        """Creates a reader for one topic.

        `schemas` is None without a registry. The reader stops requesting schemas once it has waited for the registry
        for `schema_seconds` in total, or after `max_failures` failed lookups.
        """
        self.topic: Final = topic
        self.codecs: Final = None if schemas is None else LoadedCodecs(topic, max_failures)
        self.mask: Final = mask
        self.quota: Final = quota
        self._schemas = schemas
        self._in_thread = in_thread
        self._largest = largest
        self._schema_seconds = schema_seconds
        self._waited = 0.0
        self._working = asyncio.Lock()
        """Held during work on records, so that the memory of several partitions does not add up."""

    async def fetch(
        self,
        cluster: BrokerRequests,
        partition: int,
        leader: int,
        offset: int,
        *,
        wait_ms: int = 0,
        max_bytes: int = FETCHED_BYTES,
    ) -> PartitionData:
        """Returns the committed batches at exactly this offset, or an error; `TopicCursor` reads onwards.

        Raises `QuotaUsedUp`, and what `cluster` raises."""
        part = self.topic, partition
        fetch = partial(fetch_of, cluster, {part: Leader(leader)}, {part: offset}, wait_ms=wait_ms)
        fetched = await within_quota(self.quota, max_bytes, lambda room: fetch(partition_bytes=room))
        return fetched[part]

    def max_bytes(self, wanted: int) -> int:
        """Returns the size of a fetch or a response that the user's quota allows."""
        return wanted if self.quota is None else self.quota.max_bytes(wanted)

    def batches(self, data: PartitionData, start: int, end: int = INT64_MAX) -> StoredBatches:
        return StoredBatches.fetched(data, start, end, self._largest)

    def masked(self, record: Record) -> Record:
        """Returns the record as the user may see it. Only for work in `run`."""
        return record if self.mask is None else self.mask.masked(record, self.codecs)

    def hides_key_of(self, record: Record) -> bool:
        """Returns True if the user may neither see the record's key nor search for it. Only for work in `run`."""
        return self.mask is not None and self.mask.hides_key_of(record)

    def visible(self, records: Iterable[Record | LeftOut]) -> Iterator[Record | LeftOut]:
        """Like `masked` for many records, with pauses for the event loop."""
        if self.mask is None:
            return resting(records)
        return (record if isinstance(record, LeftOut) else self.masked(record) for record in resting(records))

    async def page(self, batches: StoredBatches, max_bytes: int, max_records: int) -> list[Record | LeftOut]:
        """Returns the first visible records that fit into a response. Raises `ProtocolError`."""

        def read() -> list[Record | LeftOut]:
            budget = ReadBudget(self.max_bytes(max_bytes), max_records)
            return list(map(detached, budget.fitting(self.visible(batches.records()))))

        return await self.run(read, is_short=batches.is_short)

    async def within(self, records: Sequence[Record | LeftOut], budget: ReadBudget) -> list[Record | LeftOut]:
        """Returns each of these records as the user may see it, or a `LeftOut` if it does not fit into the budget."""
        shown: list[Record | LeftOut] = []

        def read() -> None:
            for record in self.visible(records[len(shown) :]):
                size = size_of(record)
                if not budget.take(size):
                    problem = f"the record ({size:,} bytes) does not fit into this response: request fewer records"
                    record = LeftOut(
                        record.offset, record.offset + 1, record.timestamp, LeftOutCause.TOO_LARGE, problem
                    )
                shown.append(record)

        await self.run(read, is_short=self.mask is None and len(records) <= _REST_RECORDS)
        return shown

    async def contents[T](self, records: Sequence[Record], keep: Callable[[RecordContents], T]) -> list[T]:
        """Decodes keys and values. A part that cannot be decoded has the reason. `keep` takes the contents of one
        record at a time, because decoded values are much larger than their bytes."""
        return await self._map(records, lambda record: keep(self.contents_of(record)))

    async def payloads[T](self, records: Sequence[Record], keep: Callable[[RecordPayloads], T]) -> list[T]:
        """Like `contents`, for the readable form of Kafka Connect's data."""
        return await self._map(records, lambda record: keep(connect_payloads(record, self.codecs)))

    async def _map[T](self, records: Sequence[Record], work: Callable[[Record], T]) -> list[T]:
        kept: list[T] = []

        def decode() -> None:
            for record in resting(records[len(kept) :]):
                kept.append(work(record))  # noqa: PERF401 - a repetition goes on from here

        await self.run(decode, is_short=len(records) <= _REST_RECORDS and sum(map(size_of, records)) <= _SHORT_BYTES)
        return kept

    def contents_of(self, record: Record) -> RecordContents:
        """Returns the decoded key and value, or the error for each. Only for work in `run`."""
        contents: RecordContents = {}
        problems = record.problems if isinstance(record, MaskedRecord) else {}
        for part in PARTS:
            if part in problems:
                contents[part] = SchemaError(f"hidden entirely, because its fields cannot be decoded: {problems[part]}")
            elif self.codecs is not None and getattr(record, part) is not None:
                try:
                    contents[part] = self.codecs.decode(record, part)
                except SchemaError as problem:
                    contents[part] = problem.with_traceback(None)  # the frames have the decoded values
        return contents

    async def run[T](self, work: Callable[[], T], *, is_short: bool = False) -> T:
        """Repeats pure work on records until it has the codecs and the permissions that it needs.

        A thread does the work unless it is short.
        """
        async with self._working:
            while True:
                try:
                    result: T = work() if is_short else await self._in_thread(work)
                except SchemaNeeded as needed:
                    await self._load(needed)
                except OriginNeeded as needed:
                    needed.mask.judge(needed.origins)
                else:
                    return result

    async def _load(self, needed: SchemaNeeded) -> None:
        assert self._schemas is not None and self.codecs is not None, "only a reader with a registry has codecs"
        if needed.needs_relation:
            relation = await self._looked_up(self._schemas.subjects.relation, needed)
            self.codecs.add_relation(needed.subject, needed.schema, relation)
        else:
            self.codecs.add(needed.subject, needed.schema, await self._looked_up(self._schemas.codec, needed))

    async def _looked_up[T](
        self, look_up: Callable[[SchemaId, TopicPart], Awaitable[T]], needed: SchemaNeeded
    ) -> T | SchemaError:
        if self._waited > self._schema_seconds:
            return RegistryError(
                f"schema {needed.schema} is not loaded yet, because the registry has taken more than "
                f"{self._schema_seconds:g} s for other schemas: try again"
            )
        now = asyncio.get_running_loop().time
        began = now()
        try:
            return await look_up(needed.schema, needed.subject)
        except SchemaError as problem:
            return problem
        finally:
            self._waited += now() - began


def resting[T](records: Iterable[T]) -> Iterator[T]:
    """Yields records in a thread, and pauses for the event loop about every millisecond."""
    size = 0
    for count, record in enumerate(records, 1):
        yield record
        size += len(record.value or b"") if isinstance(record, Record) else 0
        if count % _REST_RECORDS == 0 or size > _REST_BYTES:
            size = 0
            rest()
