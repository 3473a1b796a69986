"""Metrics of the partitions on a broker, and of the maintenance of their logs.

They use the names of Apache Kafka and kafka_exporter where those exist. Only the leader reports a partition's values,
so that sums over all brokers are correct.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from operator import attrgetter

from sprawl.base.reporting.metrics import Registry, Rows
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION, finish
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.repair import has_no_source
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage
from sprawl.storage.cleanup.cleaner import Cleaner
from sprawl.storage.cleanup.scrubber import Scrubber

_LABELS = ("topic", "partition")


@dataclass(slots=True)
class ReplicaAilments:
    under_replicated: int = 0
    under_min_isr: int = 0
    offline: int = 0
    """Replicas that are damaged or cannot be opened."""
    incomplete: list[Partition] = field(default_factory=list)
    """Replicas that are damaged without a source for their repair, or whose leader lacks committed records."""


class PartitionMetrics:
    def __init__(
        self,
        registry: Registry,
        partitions: Callable[[], Iterable[Partition]],
        unopenable: Callable[[], Collection[object]],
        image: Callable[[], MetadataImage],
    ) -> None:
        """Registers the partition metrics. `unopenable` returns the local replicas that could not be opened."""
        self._partitions = partitions
        self._unopenable = unopenable
        self._image = image
        broker = "kafka_server_replicamanager_"
        registry.gauge(f"{broker}partitioncount", "Replicas on this broker.", lambda: self._count(lambda _: True))
        registry.gauge(
            f"{broker}leadercount", "Partitions led by this broker.", lambda: self._count(attrgetter("leading"))
        )
        registry.gauge(
            f"{broker}underreplicatedpartitions",
            "Under-replicated partitions led by this broker.",
            lambda: finish(self.counting_ailments()).under_replicated,
        )
        registry.gauge(
            f"{broker}underminisrpartitioncount",
            "Partitions led by this broker with fewer in-sync replicas than min.insync.replicas.",
            lambda: finish(self.counting_ailments()).under_min_isr,
        )
        registry.gauge(
            f"{broker}atminisrpartitioncount",
            "Partitions led by this broker with exactly min.insync.replicas in-sync replicas.",
            lambda: self._count(lambda each: each.leading and _spare(each) == 0),
        )
        registry.gauge(
            f"{broker}offlinereplicacount",
            "Replicas of this broker that cannot be opened or are damaged.",
            lambda: finish(self.counting_ailments()).offline,
        )
        for name, text, of in (
            ("kafka_cluster_partition_replicascount", "Replicas.", lambda each, kept: len(kept.replicas)),
            (
                "kafka_cluster_partition_insyncreplicascount",
                "Number of in-sync replicas.",
                lambda each, kept: len(_isr(each)),
            ),
            (
                "kafka_cluster_partition_underminisr",
                "1 if the ISR is smaller than min.insync.replicas.",
                lambda each, _: _spare(each) < 0,
            ),
            (
                "kafka_cluster_partition_atminisr",
                "1 if the ISR size equals min.insync.replicas.",
                lambda each, _: _spare(each) == 0,
            ),
            ("kafka_topic_partition_current_offset", "High watermark of the partition.", _high_watermark),
            (
                "kafka_topic_partition_oldest_offset",
                "Offset of the oldest record.",
                lambda each, _: each.log.log_start_offset,
            ),
            ("kafka_topic_partition_in_sync_replica", "Number of in-sync replicas.", lambda each, _: len(_isr(each))),
            ("kafka_topic_partition_leader", "The leader's node ID.", lambda each, _: each.replica.leader),
            (
                "kafka_topic_partition_leader_is_preferred",
                "1 if the preferred replica is the leader.",
                lambda each, kept: kept.replicas[:1] == (each.replica.leader,),
            ),
            ("kafka_topic_partition_replicas", "Replicas.", lambda each, kept: len(kept.replicas)),
            (
                "kafka_topic_partition_under_replicated_partition",
                "1 if the partition is under-replicated.",
                _under_replicated,
            ),
        ):
            registry.table(name, text, _LABELS, self._led(of))
        for name, text, of_log in (
            ("kafka_log_log_size", "Bytes on this broker's disk.", lambda each: each.log.size_bytes),
            ("kafka_log_log_logendoffset", "Offset of the next record.", lambda each: each.log.log_end_offset),
            ("kafka_log_log_logstartoffset", "Offset of the oldest record.", lambda each: each.log.log_start_offset),
            ("kafka_log_log_numlogsegments", "Segments of the log.", lambda each: len(each.log.segments)),
        ):
            registry.table(name, text, _LABELS, self._held(of_log))

    def counting_ailments(self) -> Generator[None, None, ReplicaAilments]:
        """Counts unhealthy partitions, and yields after every few hundred so that the caller can pause.

        One pass computes all counts, because visiting an idle partition mostly costs cache misses.
        """
        found, image = ReplicaAilments(offline=len(self._unopenable())), self._image()
        for count, each in enumerate(self._partitions(), 1):
            if count % ITEMS_PER_ITERATION == 0:
                yield
            if each.log.damaged is not None and not each.config.diskless_enable:
                found.offline += 1
                if has_no_source(each):
                    found.incomplete.append(each)
            elif each.replica.disputed is not None:
                found.incomplete.append(each)
            if (insync := each.replica.insync) is not None and not insync.is_complete:
                kept = image.partition(each.topic_id, each.index)
                found.under_replicated += kept is not None and _under_replicated(each, kept)
                found.under_min_isr += _spare(each) < 0
        return found

    def _count(self, holds: Callable[[Partition], bool]) -> int:
        return sum(1 for partition in self._partitions() if holds(partition))

    def _led_here(self) -> Iterator[tuple[Partition, PartitionImage]]:
        image = self._image()
        for partition in self._partitions():
            kept = image.partition(partition.topic_id, partition.index) if partition.leading else None
            if kept is not None:
                yield partition, kept

    def _led(self, of: Callable[[Partition, PartitionImage], float]) -> Callable[[], Rows]:
        return lambda: (((each.topic, str(each.index)), of(each, kept)) for each, kept in self._led_here())

    def _held(self, of: Callable[[Partition], float]) -> Callable[[], Rows]:
        return lambda: (((partition.topic, str(partition.index)), of(partition)) for partition in self._partitions())


def _isr(partition: Partition) -> tuple[int, ...]:
    insync = partition.replica.insync
    return () if insync is None else insync.isr


def _under_replicated(partition: Partition, kept: PartitionImage) -> bool:
    """Returns whether a partition is under-replicated.

    As in Kafka, adding replicas do not count during a reassignment, which may take hours. Diskless partitions never
    count, because their replicas hold no data.
    """
    if partition.config.diskless_enable:
        return False
    return len(_isr(partition)) < len(kept.replicas) - len(kept.adding_replicas)


def _spare(partition: Partition) -> int:
    """Returns the number of replicas that may leave the ISR before producers are rejected."""
    return len(_isr(partition)) - partition.replica.min_isr


def _high_watermark(partition: Partition, _: PartitionImage) -> int:
    return partition.high_watermark


def measure_upkeep(registry: Registry, cleaner: Cleaner, scrubber: Scrubber) -> None:
    done = cleaner.counters
    for name, text, read in (
        ("sprawl_compaction_runs_total", "Completed log compaction runs.", lambda: done.runs),
        ("sprawl_compaction_freed_bytes_total", "Bytes freed by compaction.", lambda: done.bytes_freed),
        ("sprawl_compaction_failures_total", "Failed log compaction runs.", lambda: done.failures),
        ("sprawl_scrub_bytes_total", "Bytes checked by the scrubber.", lambda: scrubber.bytes_read),
        ("sprawl_scrub_damaged_total", "Damaged logs found by the scrubber.", lambda: scrubber.found_damaged),
    ):
        registry.counter(name, text, read)
    registry.gauge(
        "kafka_log_logcleanermanager_uncleanable_partitions_count",
        "Logs whose compaction is temporarily suspended after a failure.",
        lambda: cleaner.set_aside,
    )
    registry.gauge(
        "kafka_log_logcleanermanager_max_dirty_percent",
        "Highest dirty ratio of any compacted log.",
        cleaner.max_dirty_percent,
    )
