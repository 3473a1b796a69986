"""Finds the records of one key, newest first, in the order that `records/reading/key_order.py` defines.

Any partition may contain the key, because partitions are added and partitioners differ. The search starts at the ends
of the partitions that common partitioners select. Once it has a record, it reads other partitions only as far back as
they could hold a newer one.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from heapq import merge
from itertools import takewhile
from typing import Final

from sprawl.base.client.topic_client import LED_ELSEWHERE
from sprawl.base.config.formats import KeySettings
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError, NoAnswerError, must_succeed
from sprawl.operations.offsets import EARLIEST, LATEST, Partition, known_offsets, leaders_of
from sprawl.operations.records.record_reading import search_cursor
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import ReadBudget, detached, size_of
from sprawl.records.reading.gaps import skip_gap_before
from sprawl.records.reading.key_order import KeyRank
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.reading.quota import QuotaUsedUp
from sprawl.records.reading.reader import RecordReader, resting
from sprawl.records.reading.wanted_key import WantedKey
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.keys import usual_partitions
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record

_FIRST_OFFSETS: Final = 1000
_MAX_OFFSETS: Final = 64_000
"""Offsets that one step goes back. Each step reads forwards."""
_WAIT_MS: Final = 500
_EMPTY_ANSWERS: Final = 60
"""Consecutive empty fetches that are tolerated while a leader loads records from the cloud tier."""
_PARTITIONS_AT_ONCE: Final = 4
_MAX_UNREADABLE: Final = 100


@dataclass(slots=True)
class KeyRecords:
    records: list[tuple[int, Record | LeftOut]] = field(default_factory=list)
    """With their partitions, the newest first. A `LeftOut` has the key, and is too large."""
    has_more: bool = False
    """The key has older records than the limits allow."""
    searched: list[int] = field(default_factory=list)
    ends: dict[int, int] = field(default_factory=dict)
    """The offset before which each of the `searched` partitions was read."""
    unavailable: list[int] = field(default_factory=list)
    """Partitions whose leaders do not respond."""
    unfinished: list[int] = field(default_factory=list)
    """Partitions that were not searched to their start within the time and the quota."""
    held_back: list[int] = field(default_factory=list)
    """Partitions whose newest records were not searched, because they follow the start of an open transaction."""
    unreadable: list[tuple[int, LeftOut]] = field(default_factory=list)
    """The first records whose keys are not known, with their partitions."""
    schema_problem: str = ""
    """Reason why keys with a schema could not be compared."""

    def gaps(self, topic: str) -> Iterator[str]:
        """Yields the reasons why the search may have missed records of the key."""
        if self.unavailable:
            partitions = ", ".join(map(str, self.unavailable))
            yield f"partitions {partitions} do not respond, and may have newer records of the key: try again later"
        for partition, record in self.unreadable:
            yield f"{topic}-{partition}@{record.offset} may have the key: {record.problem}"
        if self.schema_problem:
            yield f"keys with a schema were not compared: {self.schema_problem}"
        if self.unfinished:
            yield (
                f"the search of partitions {', '.join(map(str, self.unfinished))} timed out before it reached the "
                "log start"
            )


class KeySearch:
    def __init__(
        self,
        cluster: ClusterQueries,
        reader: RecordReader,
        key: bytes,
        seconds: float = math.inf,
        max_bytes: float = math.inf,
        *,
        settings: KeySettings,
    ) -> None:
        """Prepares a search, which stops scanning older records after `seconds`. `max_bytes` limits the records."""
        self._cluster = cluster
        self._reader = reader
        self.key = WantedKey(key, reader.codecs, settings=settings)
        self._deadline_ms = cluster.now_ms() + seconds * 1000
        self._max_bytes = max_bytes
        self._limit = 1
        self._wants_history = False
        self._result = KeyRecords()
        self._matches: dict[int, list[Record | LeftOut]] = {}
        """By partition, the newest first. All together fit into the result."""
        self._full: set[int] = set()
        """Partitions whose older records do not fit into the result."""
        self._throttled: QuotaUsedUp | None = None
        self._turns = asyncio.Semaphore(_PARTITIONS_AT_ONCE)

    async def newest(self) -> KeyRecords:
        """Returns the key's newest record, which may be a tombstone. Raises `ClusterRefusedError`, `QuotaUsedUp`."""
        return await self._search_all()

    async def history(self, limit: int) -> KeyRecords:
        """Returns the key's newest records. Raises `ClusterRefusedError`, `QuotaUsedUp`."""
        self._limit = limit
        self._wants_history = True
        return await self._search_all()

    async def _search_all(self) -> KeyRecords:
        await self._search_partitions()
        while await self._reader.run(lambda: self.key.is_outdated):
            self._restart()
            await self._search_partitions()
        result = self._result
        if self._throttled is not None and not result.records:
            raise self._throttled
        result.has_more = self._wants_history and bool(self._full)
        result.schema_problem = self.key.problem or next(self.key.unconfirmed_matches(), "")
        for partitions in (result.searched, result.unavailable, result.unfinished, result.held_back):
            partitions.sort()
        return result

    def _restart(self) -> None:
        self.key.restart()
        self._result = KeyRecords()
        self._matches.clear()
        self._full.clear()

    async def _search_partitions(self) -> None:
        others = await leaders_of(self._cluster, [self._reader.topic])
        usual = [(self._reader.topic, number) for number in usual_partitions(self.key.typed, len(others))]
        await self._search({part: others.pop(part) for part in usual})
        await self._search(others)

    async def _search(self, leaders: dict[Partition, int]) -> None:
        silent = await self._cluster.silent(sorted(set(leaders.values()) - {-1}))
        answering = {part: leader for part, leader in leaders.items() if leader >= 0 and leader not in silent}
        starts = await known_offsets(self._cluster, answering, EARLIEST)
        written = await known_offsets(self._cluster, answering, LATEST)
        ends = await known_offsets(self._cluster, answering, LATEST, committed=True)
        known = [part for part in leaders if part in starts and part in ends]
        self._result.unavailable += [part[1] for part in leaders if part not in known]
        self._result.held_back += [part[1] for part in known if written.get(part, 0) > ends[part]]
        searches = [self._search_partition(part, leaders[part], starts[part], ends[part]) for part in known]
        for outcome in await asyncio.gather(*searches, return_exceptions=True):
            if outcome is not None:
                raise outcome

    async def _search_partition(self, part: Partition, leader: int, start: int, end: int) -> None:
        partition = part[1]
        first_end = end
        quota = self._reader.quota
        step = 1 if quota is not None and quota.is_limited else _FIRST_OFFSETS  # an unfinished step gives nothing
        async with self._turns:
            while partition not in self._full and end > (start := await self._first_needed(part, leader, start, end)):
                if self._cluster.now_ms() > self._deadline_ms:
                    self._result.unfinished.append(partition)
                    return
                try:
                    if step == _MAX_OFFSETS:
                        end = await skip_gap_before(end, start, partial(self._first_batch, part, leader))
                    begin = max(start, end - step)
                    self._add(partition, await self._read(part, leader, begin, end))
                except NoAnswerError:
                    self._result.unavailable.append(partition)
                    return
                except QuotaUsedUp as refusal:
                    self._throttled = refusal
                    self._result.unfinished.append(partition)
                    return
                end = begin
                step = min(2 * step, _MAX_OFFSETS)
        self._result.searched.append(partition)
        self._result.ends[partition] = first_end

    async def _first_batch(self, part: Partition, leader: int, offset: int) -> Buffer:
        """Raises `NoAnswerError`, `ClusterRefusedError`, `QuotaUsedUp`."""
        cursor = search_cursor(self._cluster, {part: leader}, self._reader.quota)
        _, data = await cursor.read_partition(part, offset, wait_ms=_WAIT_MS, partition_bytes=1)
        return data.records or b""

    async def _first_needed(self, part: Partition, leader: int, start: int, end: int) -> int:
        """Returns the offset before which no record can be newer than the newest one so far."""
        if self._wants_history or not self._result.records or end <= start:
            return start
        partition, newest = self._result.records[0]
        if partition == part[1]:
            return end
        if newest.timestamp < 0:
            return start
        offset = (await known_offsets(self._cluster, {part: leader}, newest.timestamp)).get(part, start)
        return end if offset < 0 else max(start, offset)

    def _add(self, partition: int, older: _LastRecords) -> None:
        """Keeps the newest records of all partitions that fit into the result."""
        self._matches.setdefault(partition, []).extend(reversed(older.records))
        runs = [[(number, record) for record in records] for number, records in self._matches.items()]
        budget = ReadBudget(self._max_bytes, self._limit)
        merged = merge(*runs, key=lambda match: KeyRank(match[1].timestamp, match[0]), reverse=True)
        self._result.records = list(takewhile(lambda match: budget.take(size_of(match[1])), merged))
        kept = Counter(number for number, _ in self._result.records)
        for number, records in self._matches.items():
            if len(records) > kept[number]:
                del records[kept[number] :]
                self._full.add(number)

    async def _read(self, part: Partition, leader: int, begin: int, end: int) -> _LastRecords:
        """Returns the key's last records between two offsets.

        Raises `NoAnswerError` if no leader gives records, `ClusterRefusedError`, `QuotaUsedUp`."""
        name = f"{part[0]}-{part[1]}"
        last = _LastRecords(self._limit, self._max_bytes)
        empty_answers = 0
        cursor = search_cursor(self._cluster, {part: leader}, self._reader.quota)
        while begin < end:
            begin, data = await cursor.read_partition(part, begin, wait_ms=_WAIT_MS)
            if data.error_code in LED_ELSEWHERE or empty_answers == _EMPTY_ANSWERS:
                raise NoAnswerError(f"{name}: the leader returned no records")
            must_succeed(f"{name} at offset {begin}", data)
            batches = self._reader.batches(data, begin, end)
            try:
                matches, unreadable = await self._reader.run(partial(self._scan, batches))
            except ProtocolError as problem:
                raise ClusterRefusedError(f"{name}: a batch after offset {begin} cannot be read: {problem}") from None
            for record in matches:
                last.add(record)
            room = _MAX_UNREADABLE - len(self._result.unreadable)
            self._result.unreadable += [(part[1], record) for record in unreadable[:room]]
            empty_answers = empty_answers + 1 if batches.next_offset == begin else 0
            begin = batches.next_offset
        return last

    def _scan(self, batches: StoredBatches) -> tuple[Iterable[Record | LeftOut], list[LeftOut]]:
        """Returns the last records of the key, and those without a known key. Runs in `RecordReader.run`."""
        last = _LastRecords(self._limit, self._max_bytes)
        unreadable = []
        pieces = (piece for piece in batches.pieces() if isinstance(piece, LeftOut) or self.key.may_be_in(piece))
        for record in resting(batches.records_of(pieces)):
            known = record.beginning if isinstance(record, LeftOut) else record
            if known is None:
                assert isinstance(record, LeftOut), "all others have a key"
                unreadable.append(record)
            elif not self._reader.hides_key_of(known) and self.key.is_key_of(known):
                last.add(self._kept(record, self._reader.masked(known)))
        return last.records, unreadable

    def _kept(self, record: Record | LeftOut, visible: Record) -> Record | LeftOut:
        return record if isinstance(record, LeftOut) else detached(visible)


@dataclass(slots=True)
class KeyInPartition:
    """One partition's records with identical key bytes. Compaction treats each such set separately."""

    partition: int
    last: Record
    """Has no content, and only the header that names the key's schema."""
    values: int = 0
    """Records that are not tombstones."""

    @property
    def is_live(self) -> bool:
        return self.last.value is not None


class KeySurvey(KeySearch):
    """Counts all records of a key, and keeps none."""

    async def stored(self) -> tuple[list[KeyInPartition], KeyRecords]:
        """Returns the key's stored forms, and the gaps of the search. Raises `ClusterRefusedError`, `QuotaUsedUp`."""
        self._stored: dict[tuple[int, bytes], KeyInPartition] = {}
        result = await self.history(_MAX_OFFSETS)
        return [self._stored[place] for place in sorted(self._stored)], result

    def _restart(self) -> None:
        super()._restart()
        self._stored.clear()

    def _kept(self, record: Record | LeftOut, visible: Record) -> Record:
        value = None if visible.value is None and not isinstance(record, LeftOut) else b""
        naming = [header for header in visible.headers if header[0] == RecordPart.KEY.header]
        return detached(Record(record.offset, record.timestamp, visible.key, value, naming))

    def _add(self, partition: int, older: _LastRecords) -> None:
        for record in reversed(older.records):
            assert isinstance(record, Record), "`_kept` makes them"
            stored = self._stored.setdefault((partition, bytes(record.key or b"")), KeyInPartition(partition, record))
            stored.values += record.value is not None


class _LastRecords:
    """The last records that fit into a result, plus one that shows that the result is full."""

    def __init__(self, max_records: int, max_bytes: float) -> None:
        self.records: deque[Record | LeftOut] = deque()
        self._max_records = max_records
        self._max_bytes = max_bytes
        self._bytes = 0

    def add(self, record: Record | LeftOut) -> None:
        records = self.records
        records.append(record)
        self._bytes += size_of(record)
        while len(records) > 2 and (
            len(records) > self._max_records + 1 or self._bytes - size_of(records[0]) > self._max_bytes
        ):
            self._bytes -= size_of(records.popleft())
