"""Reads the same offsets on both sides, and compares the records.

Batches with the same checksum are equal, and are not opened. Both sides compact by themselves. In a compacted topic, a
record that only one side still has is no difference.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from sprawl.config.topics import TopicConfig
from sprawl.links.fetcher import whole_batches
from sprawl.links.old_formats import converted, has_old_format
from sprawl.links.rate import LinkRate
from sprawl.links.source import SourceCluster
from sprawl.links.verify.findings import FindingKind, LinkFinding, RecordRange
from sprawl.links.verify.topics import promoted_at
from sprawl.quorum.image import ConfigKind
from sprawl.quorum.topic_changes import Ground
from sprawl.routing.topic_client import EARLIEST, BrokerRequests, Leader, Place, check, fetch_of, offsets_of
from sprawl.runtime import Clock
from sprawl.wire.client import ClientError
from sprawl_protocol.batches import BatchHeader, check_crc, headers, read_header
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.records import Record, records_of

_AT_ONCE: Final = 8
"""Partitions that are read at the same time."""
_BYTES: Final = 1024 * 1024
_WAIT_MS: Final = 3000
"""Time for records from tiered storage. Others come at once."""


class ComparedRecords(NamedTuple):
    end: int
    """Offset up to which the records were compared."""
    equal: int
    difference: str = ""
    """Description of the record at `end`, if it differs."""


def compare_batches(there: bytes, here: bytes, start: int, end: int, *, compacted: bool) -> ComparedRecords:
    """Compares from `start` on, as far as both answers reach. Raises `ProtocolError`."""
    if has_old_format(there):
        there = converted(there, start, 0)
    theirs = _batches(there, start)
    ours = _batches(here, start)
    if not theirs or not ours:
        return ComparedRecords(start, 0)
    end = min(end, theirs[-1][1].next_offset, ours[-1][1].next_offset)
    alike = _fingerprints(there, theirs) & _fingerprints(here, ours)
    equal = sum(count for offset, _, count in alike if offset < end)
    skipped = {offset for offset, _, _ in alike}
    their_records = dict(_records(there, theirs, skipped, range(start, end)))
    our_records = dict(_records(here, ours, skipped, range(start, end)))
    for offset in sorted(their_records.keys() | our_records.keys()):
        if offset in their_records and offset in our_records:
            if part := _differing_part(their_records[offset], our_records[offset]):
                return ComparedRecords(offset, equal, f"has another {part} at the source")
            equal += 1
        elif not compacted:
            return ComparedRecords(offset, equal, "is only here" if offset in our_records else "is only at the source")
    return ComparedRecords(end, equal)


def _left_out(here: bytes) -> int:
    """Returns the end of the empty batch with which a diskless mirror leaves out the records before `start`."""
    first = read_header(here) if here else None
    return first.next_offset if first is not None and first.base_offset == first.record_count == 0 else 0


def _batches(records: bytes, start: int) -> list[tuple[int, BatchHeader]]:
    return [batch for batch in headers(whole_batches(memoryview(records))) if batch[1].next_offset > start]


def _fingerprints(records: bytes, batches: Iterable[tuple[int, BatchHeader]]) -> set[tuple[int, int, int]]:
    return {
        (header.base_offset, header.crc, 0 if header.is_control else header.record_count)
        for position, header in batches
        if check_crc(records, position, header)
    }


def _records(
    records: bytes, batches: Iterable[tuple[int, BatchHeader]], skipped: set[int], offsets: range
) -> Iterator[tuple[int, Record]]:
    for position, header in batches:
        if header.base_offset not in skipped and header.base_offset < offsets.stop and header.record_count:
            for record in records_of(records, position):
                if header.log_append_time:
                    record.timestamp = -1  # each cluster has its own time for a record that was written back
                if record.offset in offsets:
                    yield record.offset, record


def _differing_part(theirs: Record, ours: Record) -> str:
    times_differ = theirs.timestamp != ours.timestamp and -1 not in (theirs.timestamp, ours.timestamp)
    parts = {
        "key": theirs.key != ours.key,
        "value": theirs.value != ours.value,
        "header": theirs.headers != ours.headers,
        "timestamp": times_differ,
    }
    return next((name for name, differs in parts.items() if differs), "")


@dataclass(slots=True)
class RecordComparison:
    """Compares ranges of offsets until its time is over."""

    ground: Ground
    source: SourceCluster
    nodes: BrokerRequests
    clock: Clock
    unread: deque[RecordRange] = field(default_factory=deque)
    equal: int = 0
    findings: list[LinkFinding] = field(default_factory=list)
    differing: list[RecordRange] = field(default_factory=list)
    """The first differing record of each range."""

    async def run(self, ranges: Iterable[RecordRange], seconds: float) -> None:
        """Leaves the rest in `unread`. Raises `ClientError`."""
        self.unread.extend(ranges)
        if not self.unread:
            return
        answer = await self.source.metadata({wanted.topic for wanted in self.unread})
        leaders = {
            (topic.name or "", partition.partition_index): Leader(partition.leader_id)
            for topic in answer.topics
            for partition in topic.partitions
        }
        until = self.clock.monotonic() + seconds
        rate = LinkRate(self.source.settings.bytes_per_second)
        await asyncio.gather(*(self._read_until(until, leaders, rate) for _ in range(_AT_ONCE)))

    async def _read_until(self, until: float, leaders: dict[Place, Leader], rate: LinkRate) -> None:
        while self.unread and self.clock.monotonic() < until:
            wanted = self.unread.popleft()
            try:
                start = await self._read(wanted, leaders.get((wanted.topic, wanted.partition), Leader(-1)), rate)
            except (ApiError, ClientError, ProtocolError) as problem:
                text = f"partition {wanted.partition} is not compared from offset {wanted.start} on: {problem}"
                self._note(FindingKind.UNCHECKED, wanted, text, "try again")
                continue
            if start < wanted.end:
                self.unread.appendleft(RecordRange(wanted.topic, wanted.partition, start, wanted.end))

    async def _read(self, wanted: RecordRange, leader: Leader, rate: LinkRate) -> int:
        """Returns the offset at which the comparison goes on. Raises `ApiError`, `ClientError`, `ProtocolError`."""
        image = self.ground.image
        place = wanted.topic, wanted.partition
        topic = image.topics.get(wanted.topic)
        if topic is None or not 0 <= wanted.partition < len(topic.partitions):
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "it does not exist here")
        sides: list[tuple[BrokerRequests, dict[Place, Leader]]] = [
            (self.source, {place: leader}),
            (self.nodes, {place: Leader(topic.partitions[wanted.partition].leader)}),
        ]
        size = 1 if wanted.end == wanted.start + 1 else rate.most_bytes(_BYTES) // 2
        answers = []
        for cluster, leaders in sides:
            ids = {topic.name: topic.id} if cluster is self.nodes else None
            fetched = await fetch_of(
                cluster, leaders, {place: wanted.start}, ids, committed=False, wait_ms=_WAIT_MS, partition_bytes=size
            )
            if fetched[place].error_code == ErrorCode.OFFSET_OUT_OF_RANGE:  # retention has deleted it, or a truncation
                first = (await offsets_of(cluster, leaders, EARLIEST))[place].offset
                return first if first > wanted.start else wanted.end
            check(fetched[place].error_code, "the source refuses" if cluster is self.source else "its leader refuses")
            answers.append(bytes(fetched[place].records or b""))
        there, here = answers
        if self.source.settings.start_ms is not None and (skipped := _left_out(here)) > wanted.start:
            return skipped
        await sleep(rate.spend(len(there), self.clock.monotonic()))
        compacted = TopicConfig.accepted(image.config(ConfigKind.TOPIC, topic.name), self.ground.broker).compacts
        compared = await self.source.in_thread(
            partial(compare_batches, there, here, wanted.start, wanted.end, compacted=compacted)
        )
        self.equal += compared.equal
        if compared.difference:
            self._note_difference(wanted, compared)
            return wanted.end
        if compared.end == wanted.start and not compacted:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"{'this cluster' if there else 'the source'} sends no records")
        return compared.end if compared.end > wanted.start else wanted.end

    def _note_difference(self, wanted: RecordRange, compared: ComparedRecords) -> None:
        self.differing.append(RecordRange(wanted.topic, wanted.partition, compared.end, compared.end + 1))
        text = f"offset {compared.end} of partition {wanted.partition} {compared.difference}"
        promotion = promoted_at(self.ground.image, wanted.topic, wanted.partition)
        if promotion is not None and compared.end >= promotion:
            remedy = f"a producer has written there since the promotion at offset {promotion}: copy its records"
            self._note(FindingKind.RECORDS_ONLY_AT_SOURCE, wanted, text, f"{remedy} with `topic consume`")
        else:
            self._note(FindingKind.RECORDS_DIFFER, wanted, text, "later offsets were not compared; use `link refresh`")

    def _note(self, kind: FindingKind, wanted: RecordRange, text: str, remedy: str) -> None:
        self.findings.append(LinkFinding(kind, f"topic {wanted.topic}", text, remedy, (wanted.topic,)))
