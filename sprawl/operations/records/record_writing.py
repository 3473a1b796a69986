"""Produces records to a topic: selects their partitions, and sends them to the leaders.

A keyed record goes to the partition that the Java producer would select. Other records are distributed round-robin by
batch. The first partition is random, because single records would otherwise all go to partition 0.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.base.client.topic_client import Leader, TopicClient
from sprawl.base.runtime.cooperative import InThread, without_thread
from sprawl.base.runtime.tasks import shielded
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import NOT_FOUND, PARTIAL, ClusterRefusedError, must_succeed
from sprawl.operations.offsets import Partition, RetryingQueries
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.transactional_producer import OffsetCommittingProducer
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.keys import partition_of
from sprawl_protocol.records import Record, build_batch

_BATCH_BYTES: Final = 128 * 1024


@dataclass(frozen=True, slots=True)
class Written:
    partition: int
    offset: int
    places: Sequence[int]
    """Indexes of the records in the input. Their offsets are consecutive."""


class NoPartitionError(ClusterRefusedError):
    """A record is for a partition that the topic lacks. No record was written."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, NOT_FOUND, code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, reason=reason)


class Writer:
    """Writes records to one topic. `write` returns when the leaders have all its records.

    A cancelled `write` finishes first, so that Ctrl-C loses nothing that was read."""

    def __init__(
        self,
        cluster: ClusterQueries,
        topic: str,
        codec: Codec,
        leaders: Mapping[Partition, int] | None = None,
        in_thread: InThread = without_thread,
        transaction: OffsetCommittingProducer | None = None,
    ) -> None:
        """Creates a producer for one topic.

        `leaders` covers all partitions, or is None to look them up. `in_thread` builds the batches, so that a broker's
        event loop is not blocked.
        """
        self._cluster = cluster
        known = {partition: Leader(node) for (_, partition), node in (leaders or {}).items()}
        self._client = TopicClient(RetryingQueries(cluster), topic, leaders=known)
        self._codec = codec
        self._transaction = transaction
        self._in_thread = in_thread
        self._turn = int.from_bytes(cluster.random_bytes(4))

    async def write(self, lines: Sequence[RecordLine]) -> list[Written]:
        writing = asyncio.ensure_future(self._write(lines))
        try:
            return await shielded(writing)
        except asyncio.CancelledError:
            await writing
            raise

    async def _write(self, lines: Sequence[RecordLine]) -> list[Written]:
        if not self._client.leaders:
            await self._client.find()
        written: list[Written] = []
        batches = await self._in_thread(partial(self._batches, lines))
        if self._transaction is not None:
            await self._transaction.add_partitions(self._client.name, batches)
        work = (self._write_to(partition, some, written) for partition, some in batches.items())
        refusal = next(filter(None, await asyncio.gather(*work, return_exceptions=True)), None)
        if isinstance(refusal, ClusterRefusedError) and refusal.code and written and self._transaction is None:
            message = f"{refusal.reason}; other records were written"
            raise ClusterRefusedError(message, PARTIAL, code=refusal.code, reason=message)
        if refusal is not None:
            raise refusal
        return sorted(written, key=lambda record: (record.partition, record.offset))

    def _batches(self, lines: Sequence[RecordLine]) -> Mapping[int, list[tuple[list[int], bytearray]]]:
        """Returns the batches of each partition, with the input indexes of their records."""
        count = len(self._client.leaders)
        anywhere = self._turn % count
        self._turn += 1
        now = self._cluster.now_ms()
        by_partition: defaultdict[int, list[tuple[int, Record]]] = defaultdict(list)
        for place, line in enumerate(lines):
            partition = line.partition
            if partition is None:
                partition = anywhere if line.key is None else partition_of(line.key, count)
            if partition not in self._client.leaders:
                raise NoPartitionError(f"{self._client.name} has no partition {partition}; the last one is {count - 1}")
            timestamp = now if line.timestamp is None else line.timestamp
            by_partition[partition].append((place, Record(0, timestamp, line.key, line.value, list(line.headers))))
        return {
            partition: [
                ([place for place, _ in batch], self._batch(partition, [record for _, record in batch]))
                for batch in _parts(records)
            ]
            for partition, records in by_partition.items()
        }

    def _batch(self, partition: int, records: Sequence[Record]) -> bytearray:
        if self._transaction is None:
            return build_batch(records, compression=self._codec)
        return self._transaction.batch((self._client.name, partition), records, self._codec)

    async def _write_to(
        self, partition: int, batches: Sequence[tuple[list[int], bytearray]], written: list[Written]
    ) -> None:
        """Adds each batch to `written` as soon as the leader has it, because a later one may fail."""
        seconds = self._cluster.timeout_ms / 1000
        name = None if self._transaction is None else self._transaction.name
        for places, batch in batches:
            response = await self._client.produce(
                partition, batch, seconds=seconds, transactional_id=name, wait_limit=seconds
            )
            must_succeed(f"{self._client.name}-{partition}", response)
            written.append(Written(partition, response.base_offset, places))


def _parts(records: Sequence[tuple[int, Record]]) -> Iterator[list[tuple[int, Record]]]:
    """Splits records into batches of limited size. Only a record that is too large by itself is rejected."""
    batch: list[tuple[int, Record]] = []
    size = 0
    for place, record in records:
        bytes_of_it = len(record.key or b"") + len(record.value or b"")
        if batch and size + bytes_of_it > _BATCH_BYTES:
            yield batch
            batch, size = [], 0
        batch.append((place, record))
        size += bytes_of_it
    yield batch
