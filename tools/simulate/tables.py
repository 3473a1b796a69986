"""Simulates table writers for one topic, which crash at random while the object store loses responses.

`python -m tools.simulate.tables --worlds 300` compares the table of each world with what a `read_committed` consumer
gets. An in-memory topic replaces the cluster, so that a world takes a fraction of a second.
"""

from __future__ import annotations

import argparse
import asyncio
import io
import json
import logging
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final, cast
from uuid import UUID

from pyarrow import parquet

from sprawl.base.client.topic_client import Leader
from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ConnectionLostError
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.iceberg.lake_table import LakeTable
from sprawl.features.tables.iceberg.manifests import read_manifest, read_manifest_list
from sprawl.features.tables.iceberg.topic_table import Lake
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.tiers.objects.deletion import without_history
from sprawl.tiers.objects.store import ObjectStore, Policy
from sprawl_protocol.batches import stamp
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AbortedTransaction,
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
    OffsetCommitRequest,
    OffsetCommitResponse,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderEpochResponseEpochEndOffset,
    OffsetForLeaderTopicResult,
    PartitionData,
)
from sprawl_protocol.messages.offsets import OffsetCommitResponseTopic
from sprawl_protocol.messages.parts import PartitionErrorCode
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tools.arguments import bounded, program_parser, run_program
from tools.simulate.objects import Bucket, Faulty, InMemory, StoreFaults
from tools.simulated_runtime import Simulation

Place = tuple[int, int]
"""Partition and offset."""

_TOPIC: Final = "orders"
_LOCATION: Final = "memory"
_POLICY: Final = Policy(deadline=20.0, attempt=5.0, damaged_tries=20)
_FAULT_SECONDS: Final = 60.0
"""The duration of the faults."""


@dataclass
class SimulatedPartition:
    batches: list[tuple[int, bytes]] = field(default_factory=list)
    """The base offset and bytes of each batch."""
    start: int = 0
    """The log start offset."""
    end: int = 0
    epoch: int = 0
    leader: int = 1
    epochs: dict[int, int] = field(default_factory=dict)
    """First offset of each leader epoch."""
    cuts: list[int] = field(default_factory=lambda: [0])
    """Ends of the log at which no transaction was open."""
    open: dict[int, int] = field(default_factory=dict)
    """First offset of each open transaction, by producer."""
    aborted: list[tuple[AbortedTransaction, int]] = field(default_factory=list)
    """The aborted transactions, with the offsets of their markers."""
    committed: dict[int, bytes | None] = field(default_factory=dict)
    """Values that a `read_committed` consumer gets, by offset."""
    pending: dict[int, dict[int, bytes | None]] = field(default_factory=dict)
    """The values of open transactions, by producer and offset."""

    @property
    def stable(self) -> int:
        return min(self.open.values(), default=self.end)

    def visible_end(self, isolation_level: int) -> int:
        return self.stable if isolation_level else self.end

    def append(
        self,
        values: Sequence[bytes | None],
        producer: int | None = None,
        timestamp: int = 1000,
        key: bytes = b"k",
    ) -> None:
        records = [Record(at, timestamp + at, key, value, []) for at, value in enumerate(values)]
        number = -1 if producer is None else producer
        found = {self.end + at: value for at, value in enumerate(values)}
        if producer is None:
            self.committed.update(found)
        else:
            self.open.setdefault(producer, self.end)
            self.pending.setdefault(producer, {}).update(found)
        self._add(build_batch(records, producer_id=number, transactional=producer is not None), len(values))

    def finish(self, producer: int, *, commit: bool) -> None:
        first, found = self.open.pop(producer), self.pending.pop(producer)
        if commit:
            self.committed.update(found)
        else:
            self.aborted.append((AbortedTransaction(producer_id=producer, first_offset=first), self.end))
        self._add(build_marker(TransactionMarker(commit, 0), producer, 0, 1000), 1)

    def _add(self, batch: bytearray, records: int) -> None:
        stamp(batch, 0, self.end, self.epoch)
        self.batches.append((self.end, bytes(batch)))
        self.epochs.setdefault(self.epoch, self.end)
        self.end += records
        if not self.open:
            self.cuts.append(self.end)

    def lose(self, end: int) -> None:
        """Truncates the log to `end` in a new leader epoch, as an unclean election does."""
        self.batches = [each for each in self.batches if each[0] < end]
        self.epochs = {epoch: first for epoch, first in self.epochs.items() if first < end}
        self.committed = {offset: value for offset, value in self.committed.items() if offset < end}
        self.aborted = [each for each in self.aborted if each[1] < end]
        self.cuts = [each for each in self.cuts if each <= end]
        self.open, self.pending = {}, {}
        self.end, self.epoch = end, self.epoch + 1

    def end_of(self, epoch: int) -> tuple[int, int]:
        """Returns the newest leader epoch up to `epoch`, and its end offset, like OffsetsForLeaderEpoch."""
        if epoch > self.epoch or not self.epochs:
            return -1, -1
        later = [first for each, first in self.epochs.items() if each > epoch]
        return max((each for each in self.epochs if each <= epoch), default=epoch), min(later, default=self.end)

    def read(self, offset: int, limit: int) -> bytes:
        """Returns up to `limit` batches, starting with the one that contains `offset`."""
        if not self.batches:
            return b""
        ends = [*(first for first, _ in self.batches[1:]), self.end]
        found = [
            data for (first, data), end in zip(self.batches, ends, strict=True) if end > offset and first < self.stable
        ]
        return b"".join(found[:limit])


class SimulatedTopic:
    """Answers a table writer as the leaders of the topic would."""

    def __init__(self, partitions: int, runtime: Runtime) -> None:
        self.partitions = [SimulatedPartition() for _ in range(partitions)]
        self.healthy = False
        self.groups: dict[str, dict[int, int]] = {}
        self.id = UUID(int=7)
        self._rng = runtime.rng

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int | None = None, *, version: int | None = None
    ) -> R:
        await asyncio.sleep(0.001 + self._rng.random() * 0.01)
        if not self.healthy and self._rng.random() < 0.02:
            raise ConnectionLostError("the connection broke")
        return cast(R, await self._answer(message))

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        await asyncio.sleep(0.001)
        return self.id, {at: Leader(each.leader, each.epoch) for at, each in enumerate(self.partitions)}

    async def coordinator(self, group: str) -> int:
        return 1

    async def _answer(self, message: Request) -> Response:
        match message:
            case ListOffsetsRequest():
                return ListOffsetsResponse(
                    topics=[
                        ListOffsetsTopicResponse(
                            name=_TOPIC,
                            partitions=[
                                ListOffsetsPartitionResponse(
                                    partition_index=each.partition_index,
                                    offset=self.partitions[each.partition_index].start
                                    if each.timestamp == -2
                                    else self.partitions[each.partition_index].visible_end(message.isolation_level),
                                )
                                for each in message.topics[0].partitions
                            ],
                        )
                    ]
                )
            case FetchRequest():
                return await self._fetch(message)
            case OffsetForLeaderEpochRequest():
                ends = []
                for each in message.topics[0].partitions:
                    epoch, end = self.partitions[each.partition].end_of(each.leader_epoch)
                    ends.append(
                        OffsetForLeaderEpochResponseEpochEndOffset(
                            partition=each.partition, leader_epoch=epoch, end_offset=end
                        )
                    )
                return OffsetForLeaderEpochResponse(topics=[OffsetForLeaderTopicResult(topic=_TOPIC, partitions=ends)])
            case OffsetCommitRequest():
                commits = message.topics[0].partitions
                self.groups[message.group_id] = {each.partition_index: each.committed_offset for each in commits}
                done = [PartitionErrorCode(partition_index=each.partition_index) for each in commits]
                return OffsetCommitResponse(topics=[OffsetCommitResponseTopic(name=_TOPIC, partitions=done)])
        raise TypeError(f"a table writer sends no {type(message).__name__}")

    async def _fetch(self, message: FetchRequest) -> FetchResponse:
        wanted = message.topics[0].partitions
        if all(self.partitions[each.partition].stable <= each.fetch_offset for each in wanted):
            await asyncio.sleep(message.max_wait_ms / 1000)
        found = []
        for each in wanted:
            partition = self.partitions[each.partition]
            data = PartitionData(partition_index=each.partition)
            if message.topics[0].topic_id != self.id:
                data.error_code = ErrorCode.UNKNOWN_TOPIC_ID
            elif each.current_leader_epoch != partition.epoch:
                data.error_code = ErrorCode.FENCED_LEADER_EPOCH
            elif not partition.start <= each.fetch_offset <= partition.end:
                data.error_code = ErrorCode.OFFSET_OUT_OF_RANGE
            else:
                data.records = partition.read(each.fetch_offset, self._rng.randint(1, 5))
                data.aborted_transactions = [one for one, end in partition.aborted if end >= each.fetch_offset]
            found.append(data)
        return FetchResponse(responses=[FetchableTopicResponse(topic=_TOPIC, partitions=found)])


async def _produce(topic: SimulatedTopic, runtime: Runtime, until: float) -> None:
    """Appends values of many kinds, in and out of transactions, and moves leaders."""
    rng, number = runtime.rng, 0
    while runtime.clock.monotonic() < until:
        await asyncio.sleep(rng.random() * 2)
        partition = rng.choice(topic.partitions)
        values: list[bytes | None] = []
        for _ in range(rng.randint(1, 8)):
            number += 1
            kinds = (
                b'{"n":%d}',
                b'{"n":%d,"text":"x"}',
                b'{"n":"%d"}',
                b'{"f%d":1}',
                b"no JSON %d",
                b"[%d]",
                b'{"n":%d.5}',
            )
            values.append(rng.choices([each % number for each in kinds] + [None], [200, 100, 20, 10, 20, 10, 1, 10])[0])
        producer = rng.choice([None, None, 5, 6])
        partition.append(values, producer)
        if partition.open and rng.random() < 0.5:
            partition.finish(rng.choice(sorted(partition.open)), commit=rng.random() < 0.5)
        if rng.random() < 0.05:
            partition.epoch += 1
        if rng.random() < 0.03:
            partition.lose(rng.choice(partition.cuts[-4:]))
    for partition in topic.partitions:
        for producer in sorted(partition.open):
            partition.finish(producer, commit=rng.random() < 0.5)


def _store(bucket: Bucket, faults: StoreFaults, runtime: Runtime) -> ObjectStore:
    return ObjectStore(Faulty(InMemory(bucket, runtime), faults, runtime), runtime, _POLICY)


async def _write(topic: SimulatedTopic, store: ObjectStore, runtime: Runtime, *, once: bool = False) -> None:
    converter = ConverterProcess(runtime)
    lag = 1 + runtime.rng.random() * 5
    settings = WriterSettings(TableMode.JSON, lag, group="tables", deletes_lost=True, merged_files=3)
    await TableWriter(
        TopicReader(topic, _TOPIC),
        Lake(store, _LOCATION, runtime, confirm=without_history),
        converter,
        runtime,
        settings,
    ).run(once=once)


async def _crashing_writer(topic: SimulatedTopic, store: ObjectStore, runtime: Runtime, until: float) -> None:
    while runtime.clock.monotonic() < until:
        writing = asyncio.ensure_future(_write(topic, store, runtime))
        await asyncio.sleep(runtime.rng.random() * 20)
        writing.cancel()
        await asyncio.wait([writing])


async def _world(runtime: Runtime) -> list[str]:
    rng = runtime.rng
    topic, bucket = SimulatedTopic(rng.randint(1, 3), runtime), Bucket()
    faults = StoreFaults(
        unavailable=rng.random() * 0.2,
        lost_answers=rng.random() * 0.2,
        late=rng.random() * 0.1,
        truncated=rng.random() * 0.1,
        slow=rng.random() * 0.1,
    )
    until = runtime.clock.monotonic() + _FAULT_SECONDS
    writers = [
        _crashing_writer(topic, _store(bucket, faults, runtime), runtime, until) for _ in range(rng.randint(1, 3))
    ]
    await asyncio.gather(_produce(topic, runtime, until), *writers)
    faults.heal()
    topic.healthy = True
    store = _store(bucket, faults, runtime)
    await _write(topic, store, runtime, once=True)
    return await _differences(topic, store, runtime)


async def _differences(topic: SimulatedTopic, store: ObjectStore, runtime: Runtime) -> list[str]:
    """Compares the topic's table and the table of invalid records with the committed records.

    Each record must appear exactly once, in one of them.
    """
    found: dict[Place, dict[str, Any]] = {}
    problems = []
    for name in ("topics", "invalid"):
        for row in await rows_of(
            LakeTable(store, f"{name}/{_TOPIC}", f"{_LOCATION}/{name}/{_TOPIC}", runtime, confirm=without_history),
            store,
        ):
            place = row["kafka"]["partition"], row["kafka"]["offset"]
            if place in found:
                problems.append(f"{place} is there twice")
            found[place] = row
    expected = {
        (at, offset): value for at, each in enumerate(topic.partitions) for offset, value in each.committed.items()
    }
    problems += [f"{place} is missing" for place in sorted(expected.keys() - found.keys())]
    problems += [f"{place} was not committed" for place in sorted(found.keys() - expected.keys())]
    for place in expected.keys() & found.keys():
        if not _matches(found[place], expected[place]):
            problems.append(f"{place}: {expected[place]!r} became {found[place]}")
    return problems or ([] if expected else ["nothing happened"])


def _matches(row: dict[str, Any], value: bytes | None) -> bool:
    """Returns True if a row has the value's fields in its columns or in `rest`, or a reason if the value is
    not JSON.
    """
    if value is None or value.startswith(b"no"):
        return bool(row["kafka"]["tombstone"] == (value is None) and (row.get("reason") is None) == (value is None))
    document, rest = json.loads(value), json.loads(row.get("rest") or "{}")
    if isinstance(document, dict) and isinstance(rest, dict):
        rest = {**{name: row[name] for name in document if row.get(name) is not None}, **rest}
        return rest.keys() == document.keys() and all(_is_same(rest[name], each) for name, each in document.items())
    return bool(rest == document)


def _is_same(cell: Any, value: Any) -> bool:
    """Compares a cell with a JSON value. Mixed-type columns hold text, and numeric columns accept quoted numbers."""
    is_quoted_number = isinstance(value, str) and value.isdecimal()
    return bool(cell == value or cell == json.dumps(value) or (is_quoted_number and cell == int(value)))


async def rows_of(table: LakeTable, store: ObjectStore) -> list[dict[str, Any]]:
    newest = await table.newest()
    if newest is None or newest.snapshot is None:
        return []
    rows = []
    for manifest in read_manifest_list(bytes(await store.get(_key(newest.snapshot["manifest-list"])))):
        if manifest["deleted_files_count"]:
            continue
        for entry in await read_manifest(bytes(await store.get(_key(manifest["manifest_path"])))):
            data = bytes(await store.get(_key(entry.file.path)))
            rows += parquet.read_table(io.BytesIO(data)).to_pylist()
    return rows


def _key(path: str) -> str:
    """Returns the object key for a path in the table's metadata."""
    return "/".join(path.rsplit("/", 4)[1:])


def run_world(seed: int) -> list[str]:
    """Returns the differences between the table and the topic."""
    with Simulation(seed) as world:
        node = world.node("writer")
        return world.run(_world(node.runtime), on=node)


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.simulate.tables", __doc__)
    parser.add_argument("--worlds", type=bounded(int, 1), default=300, help="Number of worlds.")
    parser.add_argument("--first", type=bounded(int, 0), default=0, help="The first seed.")
    return parser


def main(*, worlds: int, first: int) -> None:
    logging.disable(logging.CRITICAL)
    failed = 0
    for seed in range(first, first + worlds):
        if problems := run_world(seed):
            failed += 1
            print(f"seed {seed}: {len(problems)} differences: {'; '.join(problems[:5])}")
    print(f"{worlds} worlds, {failed} with differences")
    raise SystemExit(1 if failed else 0)


if __name__ == "__main__":
    run_program(main, command_line())
