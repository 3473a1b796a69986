"""Merges small tiered segments, because each segment costs requests to read, audit or delete.

A diskless partition with little traffic closes 35,000 segments a year, of which about 80 remain after merging. The
merged segment has the same batches, and replaces its sources with one record (`catalog/catalog.py`), so an earlier
failure changes nothing.

Retention deletes whole segments, so a merged segment spans at most 2% of the topic's retention.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Container, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Final, Self

from sprawl.base.config.topics import TopicConfig
from sprawl.broker.partitions.partition import Partition
from sprawl.storage.files.transactions import AbortedBatches
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalog import Catalog, Entry
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, epochs_of, object_name
from sprawl.tiers.objects.contract import Content
from sprawl.tiers.objects.errors import Corrupt, NotFound
from sprawl.tiers.objects.streaming import stream
from sprawl.tiers.objects.uploading import take
from sprawl.tiers.upload.uploads import Uploads

log = logging.getLogger(__name__)

_MIN_SOURCES: Final = 8
_MAX_SOURCES: Final = 128
"""Minimum and maximum number of segments per merge. Uploads of the partition wait while they are read, and later while
they are deleted."""
_MIN_GROWTH: Final = 4
"""Minimum size ratio of a merged segment to its largest source, so that each record is copied only a few times."""
_MAX_BYTES: Final = 256 * 1024 * 1024
_MAX_SPAN_MS: Final = 7 * 86_400_000
_MIN_SEGMENTS_PER_RETENTION: Final = 50
_RETRY_SECONDS: Final = 600.0
"""Retry delay in seconds after a failed merge."""


@dataclass(frozen=True, slots=True)
class JoinLimits:
    """The maximum size and time span of a merged segment."""

    size: int
    span_ms: int

    @classmethod
    def of(cls, config: TopicConfig) -> Self:
        size = min(config.internal_segment_bytes or config.segment_bytes, _MAX_BYTES)
        span_ms = _MAX_SPAN_MS
        if config.deletes and config.retention_bytes >= 0:
            size = min(size, config.retention_bytes // _MIN_SEGMENTS_PER_RETENTION)
        if config.deletes and config.retention_ms >= 0:
            span_ms = min(span_ms, config.retention_ms // _MIN_SEGMENTS_PER_RETENTION)
        return cls(size, span_ms)


def segments_to_join(
    chain: Sequence[Entry], limits: JoinLimits, compacted_until: int = 0, excluded_ids: Container[str] = ()
) -> Sequence[Entry]:
    """Returns the oldest adjacent segments that should become one segment, or nothing. Pure.

    A segment's time span starts at its predecessor's max timestamp. So the chain's first segment stays as it is.
    Compacted segments are not joined with others, because compaction counts their bytes. Segments in `excluded_ids` are
    skipped.
    """
    for first in range(1, len(chain) - _MIN_SOURCES + 1):
        oldest_ms = newest_ms = chain[first - 1].segment.max_timestamp
        size = largest = count = 0
        for index in range(first, min(first + _MAX_SOURCES, len(chain))):
            segment = chain[index].segment
            size += segment.size
            largest = max(largest, segment.size)
            oldest_ms = min(oldest_ms, segment.max_timestamp)
            newest_ms = max(newest_ms, segment.max_timestamp)
            follows = index == first or chain[index - 1].end_offset == segment.base_offset != compacted_until
            fits = size <= limits.size and newest_ms - oldest_ms <= limits.span_ms
            if not follows or not fits or not _is_joinable(chain[index], limits) or segment.id in excluded_ids:
                break
            if index - first + 1 >= _MIN_SOURCES and largest * _MIN_GROWTH <= size:
                count = index - first + 1
        if count:
            return chain[first : first + count]
    return ()


def _is_joinable(entry: Entry, limits: JoinLimits) -> bool:
    """Returns False for a page, a large segment, or a truncated one.

    Also for one without timestamps, because its retention counts from its upload.
    """
    segment = entry.segment
    is_small = not segment.paged and segment.size * _MIN_SOURCES < limits.size
    return is_small and entry.end_offset == segment.end_offset and segment.max_timestamp > 0


class SegmentJoining:
    """Joins the segments of one partition, for its leader."""

    def __init__(self, partition: Partition, bucket: TierBucket, uploads: Uploads) -> None:
        self._partition = partition
        self._bucket = bucket
        self._uploads = uploads
        self._runtime = bucket.runtime
        self._key = (partition.topic_id, partition.index)
        self._checked_end = -1
        """The tier's end offset at the last check that found nothing to merge."""
        self._not_before = 0.0
        self._excluded_ids: set[str] = set()
        """IDs of segments that are damaged, or whose first batch begins in their predecessor."""

    def due(self, catalog: Catalog) -> bool:
        """Returns True if `join` may have work. Called often."""
        config = self._partition.config
        return (
            catalog.end_offset != self._checked_end
            and len(catalog) > _MIN_SOURCES
            and config.remote_storage_enable
            and not config.remote_log_copy_disable
            and self._runtime.clock.monotonic() >= self._not_before
            and len(catalog.unfinished) < _MAX_SOURCES  # first delete the sources of earlier merges
        )

    async def join(self, catalog: Catalog, leader_epoch: int) -> None:
        """Merges one run of small segments, if there is one. Raises the same errors as `Uploads.publish`."""
        end, limits = catalog.end_offset, JoinLimits.of(self._partition.config)
        sources = await self._runtime.in_thread(
            partial(segments_to_join, catalog.chain, limits, catalog.compacted_until, self._excluded_ids)
        )
        if not sources:
            self._checked_end = end
            return
        try:
            await self._publish([entry.segment for entry in sources], leader_epoch)
        except _Unjoinable as problem:
            self._excluded_ids.add(problem.segment_id)
            log.warning("%s: cannot merge segment %s in the tier: %s", self._partition, problem.segment_id, problem)
        except BaseException:
            self._not_before = self._runtime.clock.monotonic() + _RETRY_SECONDS
            raise

    async def _publish(self, sources: Sequence[TierSegment], leader_epoch: int) -> None:
        manifests = [await self._manifest(segment) for segment in sources]
        joined = TierSegment(
            self._uploads.new_id(),
            sources[0].base_offset,
            sources[-1].end_offset,
            sum(segment.size for segment in sources),
            max(segment.max_timestamp for segment in sources),
            epochs_of(sources),
        )
        aborted = AbortedBatches(transaction for manifest in manifests for transaction in manifest.aborted)
        async with aclosing(take(self._bytes_of(manifests), self._uploads.chunk_bytes)) as pieces:
            await self._uploads.publish(
                self._partition, joined, pieces, manifests[-1].producers, leader_epoch, aborted, replaces=sources[0].id
            )

    async def _manifest(self, segment: TierSegment) -> Manifest:
        """Downloads the manifest of a segment to merge. Raises `_Unjoinable`, `StoreError`."""
        name = object_name(*self._key, segment) + MANIFEST
        try:
            packed = await self._bucket.store.get(name, crc32c=segment.manifest_crc32c)
            manifest = await self._runtime.in_thread(partial(Manifest.parse, packed))
        except (BadSegment, Corrupt, NotFound) as problem:
            raise _Unjoinable(segment.id, str(problem)) from problem
        if not manifest.chunks or manifest.chunks[0].offset < segment.base_offset:
            raise _Unjoinable(segment.id, "its first batch begins in the segment before it")
        return manifest

    async def _bytes_of(self, manifests: Sequence[Manifest]) -> AsyncIterator[Content]:
        """Streams the segments, and raises the same errors as `_manifest`.

        Corruption is detected by the end of its segment, so an upload of corrupt data never completes.
        """
        for manifest in manifests:
            name = object_name(*self._key, manifest.segment) + LOG
            try:
                async for piece in stream(self._bucket.store, name, crc32c=manifest.crc32c):
                    yield piece
            except (Corrupt, NotFound) as problem:
                raise _Unjoinable(manifest.segment.id, str(problem)) from problem


class _Unjoinable(Exception):
    def __init__(self, segment_id: str, reason: str) -> None:
        super().__init__(reason)
        self.segment_id = segment_id
