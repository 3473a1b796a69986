"""Reads dead letters, and finds the records that a redrive writes back.

A dead letter is a record that a consumer could not process and moved to a separate topic. Its headers contain its
origin and the reason. The header names of four sources are supported: share groups (KIP-1191), Kafka Connect, Kafka
Streams (KIP-1034) and Spring for Apache Kafka.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from msgspec import UNSET

from sprawl.base.contract.deliveries import ReturnedLetter
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import DENIED, NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl.operations.offsets import Partition, leaders_of
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_reading import Reader, StartPosition, begins, refusal_for
from sprawl.records.reading.budget import ANY_SIZE, ReadBudget, size_of
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.reader import RecordReader
from sprawl_protocol.errors import ErrorCode, ProtocolError
from sprawl_protocol.messages import PartitionData
from sprawl_protocol.records import Record
from sprawl_protocol.text import whole_number

MAXIMUM: Final = 1000
"""Maximum number of dead letters per read."""
_PAGE: Final = 500
_PAGE_BYTES: Final = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Letter:
    part: Partition
    """Partition of the dead-letter topic."""
    record: Record
    origin: Partition | None
    """The record's original partition; None if no header specifies it."""
    offset: int
    """The record's original offset; -1 without an origin."""
    who: str
    """Group or connector that could not process the record."""
    why: str
    tries: int | None
    sparse: bool
    """True for letters of share groups. They may lack the key, the value and the headers of the original."""

    @property
    def id(self) -> str:
        return f"{self.part[0]}-{self.part[1]}@{self.record.offset}"

    @property
    def came_from(self) -> str:
        return "-" if self.origin is None else f"{self.origin[0]}-{self.origin[1]}@{self.offset}"


@dataclass(frozen=True, slots=True)
class _Family:
    """The headers that one kind of writer adds. Their names are without the common `prefix`."""

    prefix: str
    who: Sequence[str]
    why: Sequence[str]
    origin: str = ""
    """Prefix of the header names `topic`, `partition` and `offset`."""
    number: Callable[[bytes], int] = int
    tries: str = ""
    sparse: bool = False


_FAMILIES: Final = (
    _Family("__dlq.errors.", ("group",), ("message",), tries="delivery.count", sparse=True),
    _Family("__connect.errors.", ("connector.name",), ("exception.message", "exception.class.name", "stage")),
    _Family("__streams.errors.", (), ("message", "exception")),
    _Family(
        "kafka_dlt-",
        ("original-consumer-group",),
        ("exception-message", "exception-fqcn"),
        origin="original-",
        number=partial(int.from_bytes, signed=True),
    ),
)
_PREFIXES: Final = tuple(family.prefix for family in _FAMILIES)


def letter_of(part: Partition, record: Record) -> Letter:
    """Reads any record as a dead letter. Fields without a header stay unknown."""
    headers = {name: bytes(value or b"") for name, value in record.headers}
    for family in _FAMILIES:
        own = {name.removeprefix(family.prefix): raw for name, raw in headers.items() if name.startswith(family.prefix)}
        if own:
            return _letter_of(part, record, family, own)
    return Letter(part, record, None, -1, "", "", None, False)


def _letter_of(part: Partition, record: Record, family: _Family, headers: Mapping[str, bytes]) -> Letter:
    try:
        origin = headers[f"{family.origin}topic"].decode(), family.number(headers[f"{family.origin}partition"])
        offset = family.number(headers[f"{family.origin}offset"])
    except KeyError, ValueError:  # anybody may write to the topic
        origin, offset = None, -1
    tries = headers.get(family.tries, b"")
    return Letter(
        part,
        record,
        origin,
        offset,
        _first(headers, family.who),
        _first(headers, family.why),
        whole_number(tries.decode(errors="replace")),
        family.sparse,
    )


def _first(headers: Mapping[str, bytes], names: Sequence[str]) -> str:
    """Returns the first header that has a value."""
    return next((headers[name].decode(errors="replace") for name in names if headers.get(name)), "")


@dataclass(frozen=True, slots=True)
class Return:
    letter: Letter
    into: str
    line: RecordLine | None
    """The record to send back; None if it cannot be sent back."""
    problem: str = ""

    def row(self, *, with_reason: bool) -> ReturnedLetter:
        return ReturnedLetter(
            id=self.letter.id,
            origin=self.letter.came_from,
            into=self.into or None,
            why=self.letter.why if with_reason else UNSET,
            problem=self.problem or None,
        )


async def read_letters(
    cluster: ClusterQueries, topic: str, begin: StartPosition, partition: int | None = None
) -> list[Letter]:
    """Returns at most `MAXIMUM` letters, ordered by partition."""
    reader = Reader(cluster, await begins(cluster, topic, partition, begin), committed=True)
    letters = [letter_of(*pair) for pair in await reader.take(MAXIMUM)]
    return sorted(letters, key=lambda letter: (letter.part, letter.record.offset))


def _tool_reader(topic: str) -> RecordReader:
    """Returns the reader of a command, whose fetches the broker has already checked and charged."""
    return RecordReader(topic, mask=None, quota=None, largest=ANY_SIZE)


class LetterSource:
    """Reads letters and their originals, which all stay in memory until they are written."""

    def __init__(
        self,
        cluster: ClusterQueries,
        reader_of: Callable[[str], RecordReader] = _tool_reader,
        max_bytes: float = math.inf,
    ) -> None:
        """Sets the read budget. `reader_of` must return an unmasked reader, because records are redriven unchanged."""
        self._cluster = cluster
        self._reader_of = reader_of
        self._max_bytes = max_bytes
        self._budget = ReadBudget(max_bytes)

    async def letters_at(self, topic: str, places: Sequence[tuple[int, int]]) -> list[Letter]:
        """Returns the letters at these partitions and offsets."""
        letters = []
        for partition, offset in places:
            record = await self.record_at((topic, partition), offset)
            if record is None:
                raise ClusterRefusedError(f"{topic} has no record at {partition}@{offset}", NOT_FOUND)
            letters.append(letter_of((topic, partition), record))
        return letters

    async def record_at(self, part: Partition, offset: int) -> Record | None:
        """Returns the committed record at an offset, or None. Raises `ClusterRefusedError`, `QuotaUsedUp`."""
        records, _ = await self.page(part, offset, offset + 1)
        return records[0] if records else None

    async def page(self, part: Partition, start: int, end: int) -> tuple[list[Record], int]:
        """Returns the first committed records of a range, and the offset after them. Raises as `record_at` does."""
        reader = self._reader_of(part[0])
        name = f"{part[0]}-{part[1]}@{start}"
        max_bytes = _PAGE_BYTES if end > start + 1 else 1
        fetch = partial(self._fetch, reader, part, start, max_bytes)
        data = await self._cluster.with_retries(fetch, only_reads=True)
        if data is None:
            return [], start
        try:
            batches = reader.batches(data, start, end)
            page = await reader.page(batches, max_bytes, _PAGE)
        except ProtocolError as problem:
            raise ClusterRefusedError(f"{name} cannot be read: {problem}") from None
        records = []
        for record in page:
            if isinstance(record, LeftOut):
                raise refusal_for(f"{part[0]}-{part[1]}@{record.offset}", record)
            if not self._budget.take(size_of(record)):
                reason = f"the dead letters exceed {self._max_bytes:,} bytes when decompressed: redrive fewer at a time"
                raise ClusterRefusedError.of(name, ErrorCode.RECORD_LIST_TOO_LARGE, reason)
            records.append(record)
        return records, records[-1].offset + 1 if records else batches.next_offset

    async def _fetch(self, reader: RecordReader, part: Partition, offset: int, max_bytes: int) -> PartitionData | None:
        leader = (await leaders_of(self._cluster, [part[0]])).get(part)
        if leader is None:
            return None
        data = await reader.fetch(self._cluster, part[1], leader, offset, max_bytes=max_bytes)
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return None
        must_succeed(f"{part[0]}-{part[1]}", data)
        return data


async def plan_return(source: LetterSource, letter: Letter, into: str) -> Return:
    target = into or ("" if letter.origin is None else letter.origin[0])
    if not target:
        return Return(letter, "", None, "it has no header with its original topic: specify a target topic")
    record = letter.record
    if letter.sparse and letter.origin is not None:
        missing = "no longer exists"
        try:
            original = await source.record_at(letter.origin, letter.offset)
        except ClusterRefusedError as refusal:
            if refusal.exit_code not in (NOT_FOUND, DENIED):
                raise
            original = None
            missing = f"cannot be read: {refusal}"
        is_copy = record.key is not None or record.value is not None
        if original is None and not is_copy:
            return Return(letter, target, None, f"{letter.came_from} {missing}")
        # A topic that was created again has another record at this offset.
        if original is not None and (not is_copy or (original.key, original.value) == (record.key, record.value)):
            record = original
    line = RecordLine.of(record)
    own = tuple(header for header in line.headers if not header[0].startswith(_PREFIXES))
    partition = letter.origin[1] if letter.origin is not None and target == letter.origin[0] else None
    return Return(letter, target, replace(line, headers=own, partition=partition))
