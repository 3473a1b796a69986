"""Finds the committed transactions of which a restore may lack a part, so that it can abort them in all partitions.

No partition shows which others took part in a transaction. But all markers of a transaction have the time of its
coordinator's decision, so a rule on that time gives the same result in every partition:

    decided before the cut         all its records were acknowledged while the bucket was complete: it stays committed
    decided at the cut, or later   it may have had records in a lost tail: it is aborted
    a marker is lost               it was decided after its first record, so the cut is moved before that record

A diskless partition loses no tail. If it lacks a marker, only the last transaction of that producer is in doubt.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass, replace

from sprawl.base.runtime import Buffer
from sprawl.base.runtime.cooperative import without_thread
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.storage.files.producers import ProducerStates
from sprawl.tiers.backup.backup import BackedSegment
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.catalog.pages import CatalogReader
from sprawl.tiers.catalog.segments import LOG, object_name
from sprawl.tiers.diskless.tails import LeftRecords, load
from sprawl.tiers.objects.errors import Corrupt
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import stream
from sprawl.tiers.restore.restorable import read_manifest
from sprawl.tiers.restore.restore import Damage, RestoredPartition, RestorePlan
from sprawl.tiers.restore.restore_moment import (
    CLOCK_SKEW_MS,
    RestoreMoment,
    find_moment,
    loses_no_tail,
    user_partitions,
)
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import headers
from sprawl_protocol.transaction_markers import read_marker


@dataclass(frozen=True, slots=True)
class TransactionPart:
    """The records of one transaction in one partition."""

    key: TopicIdPartition
    producer_id: int
    epoch: int
    first_offset: int
    last_offset: int
    marker_offset: int | None = None
    """None if the restore lacks the marker."""
    decided_ms: int = 0
    is_aborted: bool = False


@dataclass(frozen=True, slots=True)
class LateTransactions:
    moment: RestoreMoment | None
    """The time to which groups must return, so that they repeat the work of these transactions."""
    parts: Sequence[TransactionPart] = ()
    damages: Sequence[Damage] = ()
    """The damage that the search has detected."""


async def find_late_transactions(store: ObjectStore, plan: RestorePlan, *, has_journals: bool) -> LateTransactions:
    """Reads the records since the moment, in partitions with transactional producers. Raises `StoreError`."""
    moment = find_moment(plan, has_journals=has_journals)
    if moment is None:
        return LateTransactions(None)
    parts, damages = await _read_parts(store, plan, moment.time_ms)

    complete = {
        (topic.id, partition.index)
        for topic, partition in user_partitions(plan)
        if has_journals and loses_no_tail(topic, partition)
    }
    open_from: dict[TopicIdPartition, int] = {}
    for part in parts:
        if part.marker_offset is None and not part.is_aborted and part.key not in complete:
            open_from[part.key] = min(part.first_offset, open_from.get(part.key, part.first_offset))
    earlier = find_moment(plan, has_journals=has_journals, open_from=open_from)
    if earlier is not None and earlier < moment:
        moment = earlier
        parts, damages = await _read_parts(store, plan, moment.time_ms)

    cut = find_moment(plan, has_journals=has_journals, open_from=open_from, ignored=complete)
    late = doubtful_parts(parts, None if cut is None else cut.time_ms, moment.time_ms)
    return LateTransactions(moment, list(late), damages)


def doubtful_parts(parts: Sequence[TransactionPart], cut_ms: int | None, moment_ms: int) -> Iterator[TransactionPart]:
    """Yields all parts of each transaction that may be incomplete. `cut_ms` is None if no partition loses a tail."""
    by_producer = defaultdict[int, list[TransactionPart]](list)
    for part in parts:
        by_producer[part.producer_id].append(part)
    for own in by_producer.values():
        last_ms = _half_marked_decision(own)
        for part in own:
            is_late = cut_ms is not None and part.decided_ms >= cut_ms
            is_half_marked = part.decided_ms == last_ms and part.decided_ms >= moment_ms
            if not part.is_aborted and (part.marker_offset is None or is_late or is_half_marked):
                yield part


def _half_marked_decision(parts: Sequence[TransactionPart]) -> int | None:
    """Returns the time of a producer's last decision, if its parts without a marker may belong to that transaction."""
    unmarked = [part for part in parts if part.marker_offset is None and not part.is_aborted]
    last_ms = max((part.decided_ms for part in parts if part.marker_offset is not None), default=None)
    last = [part for part in parts if part.marker_offset is not None and part.decided_ms == last_ms]
    for part in unmarked:
        if all(part.key != other.key and part.epoch == other.epoch for other in last):
            return last_ms
    return None


async def _read_parts(
    store: ObjectStore, plan: RestorePlan, since_ms: int
) -> tuple[list[TransactionPart], list[Damage]]:
    """Returns at least the parts that were decided since that time, and those without a marker."""
    parts: list[TransactionPart] = []
    damages: list[Damage] = []
    since_ms -= CLOCK_SKEW_MS  # a topic with LogAppendTime has the leader's time
    for topic, partition in user_partitions(plan):
        if topic.is_mirror:
            continue  # its link resumes with the rest of each transaction
        scan = _PartitionScan((topic.id, partition.index))
        async for backed, is_recent in _recent_segments(store, scan.key, partition, since_ms):
            try:
                await _read_segment(store, backed, scan, is_recent=is_recent)
            except (BadSegment, Corrupt, ProtocolError) as problem:
                damages.append(_damage(scan.key, backed, problem))
        if partition.left is not None and partition.left.has_transactions:
            async for batches in journal_batches(store, partition.left):
                scan.add_batches(batches, partition.end)
        for part in scan.parts():
            is_aborted = part.marker_offset is None and await _is_listed_as_aborted(store, partition, part, damages)
            parts.append(replace(part, is_aborted=True) if is_aborted else part)
    return parts, damages


async def _is_listed_as_aborted(
    store: ObjectStore, partition: RestoredPartition, part: TransactionPart, damages: list[Damage]
) -> bool:
    """Asks the manifests, which list an abort even if its marker is lost, but only beside its records."""
    chain = [backed for backed in partition.segments if backed.end_offset > part.first_offset]
    async for backed in CatalogReader(store).walk(part.key, chain):
        try:
            manifest = await read_manifest(store, part.key, backed.segment)
        except (BadSegment, Corrupt) as problem:
            if all(damage.segment_id != backed.segment.id for damage in damages):
                damages.append(_damage(part.key, backed, problem))
            continue
        for entry in manifest.aborted:
            if entry.producer_id == part.producer_id and entry.first_offset <= part.first_offset <= entry.last_offset:
                return True
    return False


def _damage(key: TopicIdPartition, backed: BackedSegment, problem: Exception) -> Damage:
    reason = f"{object_name(*key, backed.segment)}: {problem}"
    return Damage(key, backed.segment.id, reason, backed.segment.base_offset)


async def journal_batches(store: ObjectStore, left: LeftRecords) -> AsyncIterator[memoryview]:
    """Yields the batches of a journal section. Raises `StoreError`."""
    journal, _, section = left.section.rpartition("/")
    for number in range(left.first, left.until):
        for _, batches in await load(store, journal, number, [int(section)]):
            yield batches


async def _recent_segments(
    store: ObjectStore, key: TopicIdPartition, partition: RestoredPartition, since_ms: int
) -> AsyncIterator[tuple[BackedSegment, bool]]:
    """Yields the segments from the first one with a batch since that time, after the one that precedes it."""
    chain = partition.segments
    first = next((at for at, backed in enumerate(chain) if backed.segment.max_timestamp >= since_ms), len(chain))
    previous: BackedSegment | None = None
    is_recent = False
    async for backed in CatalogReader(store).walk(key, chain[max(first - 1, 0) :]):
        if not is_recent and backed.segment.max_timestamp < since_ms:
            previous = backed
            continue
        if not is_recent and previous is not None:
            yield previous, False
        is_recent = True
        yield backed, True
    if not is_recent and previous is not None:
        yield previous, False


class _PartitionScan:
    """Collects the transactions in consecutive batches of one partition."""

    def __init__(self, key: TopicIdPartition) -> None:
        self.key = key
        self._next_offset = 0
        self._open: dict[int, TransactionPart] = {}
        self._ended: list[TransactionPart] = []

    def parts(self) -> list[TransactionPart]:
        return [*self._ended, *self._open.values()]

    def skip_to(self, offset: int, producers: ProducerStates) -> None:
        self._next_offset = offset
        self._open = {
            producer_id: TransactionPart(self.key, producer_id, producers[producer_id].epoch, first, offset - 1)
            for producer_id, first in producers.unstable.open.items()
            if first < offset
        }

    def add_batches(self, batches: Buffer, end: int) -> None:
        for position, header in headers(batches):
            if not header.is_transactional or not self._next_offset <= header.base_offset < end:
                continue
            self._next_offset = header.next_offset
            part = self._open.pop(header.producer_id, None)
            if not header.is_control:
                first = header.base_offset if part is None else part.first_offset
                self._open[header.producer_id] = TransactionPart(
                    self.key, header.producer_id, header.producer_epoch, first, header.last_offset
                )
            elif part is not None and (marker := read_marker(batches, position, header)) is not None:
                decided_ms = header.base_timestamp if header.log_append_time else header.max_timestamp
                self._ended.append(
                    replace(part, marker_offset=header.base_offset, decided_ms=decided_ms, is_aborted=not marker.commit)
                )


async def _read_segment(store: ObjectStore, backed: BackedSegment, scan: _PartitionScan, *, is_recent: bool) -> None:
    manifest = await read_manifest(store, scan.key, backed.segment)
    is_whole = backed.end_offset == backed.segment.end_offset
    producers = ProducerStates.load(manifest.producers) if manifest.producers is not None and is_whole else None
    if producers is None or (is_recent and any(producer.coordinator_epoch >= 0 for _, producer in producers.items())):
        pieces = stream(store, object_name(*scan.key, backed.segment) + LOG, crc32c=manifest.crc32c)
        async for batches in whole_batches(pieces, without_thread):
            scan.add_batches(batches, backed.end_offset)
    else:
        scan.skip_to(backed.end_offset, producers)
