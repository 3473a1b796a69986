"""Metrics of the cloud tier and its second region, under Kafka's names (KIP-405, KIP-963) where they exist."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from sprawl.base.reporting.metrics import Registry, Rows
from sprawl.broker.partitions.partition import Partition
from sprawl.tiers.catalog.catalog import SegmentState
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.diskless.partitions import DisklessPartitions
from sprawl.tiers.region.second_region import SecondRegion
from sprawl.tiers.service import TierService

_KAFKA: Final = "kafka_server_brokertopicmetrics_remote"
_COUNTED: Final[tuple[tuple[str, str, Callable[[TierCounters], int]], ...]] = (
    (f"{_KAFKA}copybytes_total", "Bytes uploaded to the cloud tier.", lambda c: c.copied_bytes),
    (f"{_KAFKA}copyrequests_total", "Segments uploaded to the cloud tier.", lambda c: c.copied_segments),
    (f"{_KAFKA}copyerrors_total", "Failed upload rounds, which are retried.", lambda c: c.copy_errors),
    (f"{_KAFKA}fetchbytes_total", "Bytes read from the cloud tier.", lambda c: c.fetched_bytes),
    (f"{_KAFKA}fetchrequests_total", "Requests to read from the cloud tier.", lambda c: c.fetch_requests),
    (f"{_KAFKA}fetcherrors_total", "Reads from the cloud tier that failed.", lambda c: c.fetch_errors),
    (f"{_KAFKA}deleterequests_total", "Segments deleted from the cloud tier.", lambda c: c.deleted_segments),
    (
        "sprawl_tier_copies_refused_total",
        "Uploads rejected because another broker became the leader.",
        lambda c: c.copies_refused,
    ),
    ("sprawl_tier_swept_objects_total", "Orphaned objects deleted.", lambda c: c.orphans_deleted),
    (
        "sprawl_tier_damaged_reads_total",
        "Cloud tier reads that failed checksum verification.",
        lambda c: c.damaged_chunks,
    ),
    ("sprawl_tier_verified_bytes_total", "Bytes read from the tier by its scrubber.", lambda c: c.scrubbed_bytes),
    ("sprawl_tier_mended_segments_total", "Damaged segments uploaded again.", lambda c: c.repaired_segments),
    ("sprawl_tier_backups_total", "Sections of the cluster's backup written.", lambda c: c.backups),
    ("sprawl_tier_backup_errors_total", "Failed backup rounds.", lambda c: c.backup_errors),
    ("sprawl_tier_cache_hits_total", "Chunks read from the cache.", lambda c: c.cache_hits),
    ("sprawl_tier_cache_misses_total", "Chunks fetched from the tier.", lambda c: c.cache_misses),
    ("sprawl_tier_placed_segments_total", "Hot segments fetched and cached as a whole.", lambda c: c.placed_segments),
    (
        "sprawl_tier_released_segments_total",
        "Cached segments released after cooling down.",
        lambda c: c.released_segments,
    ),
)


class TierMetrics:
    def __init__(self, registry: Registry, tiering: TierService, partitions: Callable[[], Iterable[Partition]]) -> None:
        self._tiering = tiering
        self._partitions = partitions
        for name, text, read in _COUNTED:
            registry.counter(name, text, partial(read, tiering.counters))
        registry.gauge("sprawl_tier_usable", "1 if the object store is available.", lambda: float(tiering.usable))
        registry.gauge(
            "sprawl_tier_backup_age_seconds",
            "Age of this broker's metadata and offsets in the bucket, or -1 if they were never written.",
            lambda: tiering.backup_age,
        )
        registry.gauge(
            "sprawl_backup_age_seconds",
            "Age of the oldest record in this broker's partitions that is not in the bucket yet, or -1 if unknown.",
            lambda: -1.0 if (backup := tiering.backup).unknown else backup.age_seconds,
        )
        registry.gauge(
            "sprawl_tier_damaged_segments",
            "Damaged segments in the cloud tier that are not repaired yet, for partitions led by this broker.",
            lambda: float(len(tiering.damages)),
        )
        registry.gauge("sprawl_tier_cache_bytes", "Bytes of the cache on disk.", lambda: tiering.cached_bytes)
        registry.counter(
            "sprawl_tier_records_refused_total",
            "Records in the tier's catalog topic that were ignored because a former leader wrote them.",
            lambda: tiering.catalogs.refused,
        )
        for name, text, of in (
            (f"{_KAFKA}logsizebytes", "Bytes of a partition in the cloud tier, reported by its leader.", self._size),
            (f"{_KAFKA}copylagbytes", "Bytes of closed segments that are not uploaded yet.", self._lag_bytes),
            (f"{_KAFKA}copylagsegments", "Closed segments that are not uploaded yet.", self._lag_segments),
            ("sprawl_tier_segments_deleting", "Segments whose objects are pending deletion.", self._deleting),
        ):
            registry.table(name, text, ("topic", "partition"), partial(self._rows, of))
        _measure_journal(registry, tiering)

    def lag_bytes(self) -> int:
        """Returns the bytes of closed segments that are not uploaded yet, over all led partitions."""
        return sum(map(self._lag_bytes, self._tiered()))

    def _tiered(self) -> list[Partition]:
        return [
            partition
            for partition in self._partitions()
            if partition.leading and partition.config.remote_storage_enable
        ]

    def _rows(self, of: Callable[[Partition], int]) -> Rows:
        return [((each.topic, str(each.index)), of(each)) for each in self._tiered()]

    def _size(self, partition: Partition) -> int:
        return self._tiering.catalogs[partition.topic_id, partition.index].size_bytes

    def _lag_bytes(self, partition: Partition) -> int:
        return sum(self._waiting(partition))

    def _lag_segments(self, partition: Partition) -> int:
        return len(self._waiting(partition))

    def _waiting(self, partition: Partition) -> list[int]:
        if partition.config.remote_log_copy_disable:
            return []
        end = self._tiering.catalogs[(partition.topic_id, partition.index)].end_offset
        return [each.size for each in partition.log.segments.all[:-1] if each.next_offset > end]

    def _deleting(self, partition: Partition) -> int:
        unfinished = self._tiering.catalogs[partition.topic_id, partition.index].unfinished
        return sum(entry.segment.count for entry in unfinished if entry.state is SegmentState.DELETE_STARTED)


def _measure_journal(registry: Registry, tiering: TierService) -> None:
    def read(value: Callable[[DisklessPartitions], float]) -> Callable[[], float]:
        """Reads the value lazily, because the broker starts leading diskless partitions after metrics are
        registered."""
        return lambda: 0.0 if tiering.diskless is None else value(tiering.diskless)

    puts = "Journal objects uploaded for diskless topics."
    registry.counter("sprawl_journal_puts_total", puts, read(lambda now: now.puts))
    for name, text, value in (
        (
            "unstored_bytes",
            "Bytes of diskless topic records that are waiting to be written to the object store.",
            read(lambda now: now.writer.unstored_bytes),
        ),
        (
            "waiting_seconds",
            "Time that the oldest diskless record has been waiting for the object store.",
            read(lambda now: now.writer.waiting_seconds),
        ),
        (
            "put_seconds",
            "Write latency of the most recent diskless journal object.",
            read(lambda now: now.writer.latency),
        ),
        (
            "objects",
            "Diskless journal objects whose records are not in segments yet.",
            read(lambda now: now.writer.kept),
        ),
    ):
        registry.gauge(f"sprawl_journal_{name}", text, value)


_NAME: Final = "sprawl_tier_replica"
_COUNTED_IN_REGION: Final[tuple[tuple[str, str, Callable[[TierCounters], int]], ...]] = (
    ("copied_bytes_total", "Bytes copied to the second region.", lambda c: c.copied_bytes),
    ("copied_segments_total", "Segments copied to the second region.", lambda c: c.copied_segments),
    ("errors_total", "Failed copies, which are retried.", lambda c: c.copy_errors),
    ("swept_objects_total", "Orphaned objects deleted in the second region.", lambda c: c.orphans_deleted),
    ("backup_errors_total", "Failed backup rounds in the second region.", lambda c: c.backup_errors),
)


def measure_second_region(registry: Registry, region: SecondRegion) -> None:
    for name, text, read in _COUNTED_IN_REGION:
        registry.counter(f"{_NAME}_{name}", text, partial(read, region.counters))
    registry.gauge(f"{_NAME}_usable", "1 if the second region is available.", lambda: float(region.usable))
    registry.gauge(
        f"{_NAME}_lag_segments", "Segments in the tier that the second region lacks.", lambda: region.lag.segments
    )
    registry.gauge(
        f"{_NAME}_lag_bytes", "Bytes of the segments that the second region lacks.", lambda: region.lag.bytes
    )
    registry.gauge(
        f"{_NAME}_lag_seconds",
        "Age of the oldest segment that is not in the second region yet.",
        lambda: region.lag.seconds,
    )
