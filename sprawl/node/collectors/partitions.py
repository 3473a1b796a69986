"""Metrics of the partitions on this node, of the upkeep of their logs, and of their tables.

They have the names of Kafka's brokers and kafka_exporter where these exist.

Values of a partition come only from its leader, so that sums over all nodes are correct.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from sprawl.base.reporting.metrics import Registry, Rows
from sprawl.base.runtime.turns import TURN, finish
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage
from sprawl.storage.cleanup.cleaner import Cleaner
from sprawl.storage.cleanup.scrubber import Scrubber

if TYPE_CHECKING:
    from sprawl.features.delays.copier import DelayCopier
    from sprawl.features.delays.service import DelayService
    from sprawl.features.links.service import LinkService
    from sprawl.features.tables.node_tables import NodeTables
    from sprawl.features.tables.writer.table_writer import WriterProgress


_LABELS = ("topic", "partition")


@dataclass(slots=True)
class ReplicaAilments:
    under_replicated: int = 0
    under_min_isr: int = 0
    offline: int = 0
    """Replicas that are damaged or cannot be opened."""


class PartitionMetrics:
    def __init__(
        self,
        registry: Registry,
        partitions: Callable[[], Iterable[Partition]],
        unopenable: Callable[[], Collection[object]],
        image: Callable[[], MetadataImage],
    ) -> None:
        """`unopenable` returns the replicas of this node that could not be opened."""
        self._partitions = partitions
        self._unopenable = unopenable
        self._image = image
        broker = "kafka_server_replicamanager_"
        registry.gauge(f"{broker}partitioncount", "Replicas on this node.", lambda: self._count(lambda _: True))
        registry.gauge(
            f"{broker}leadercount", "Partitions led by this node.", lambda: self._count(attrgetter("leading"))
        )
        registry.gauge(
            f"{broker}underreplicatedpartitions",
            "Led partitions with replicas out of sync.",
            lambda: finish(self.counting_ailments()).under_replicated,
        )
        registry.gauge(
            f"{broker}underminisrpartitioncount",
            "Led partitions with fewer in-sync replicas than min.insync.replicas.",
            lambda: finish(self.counting_ailments()).under_min_isr,
        )
        registry.gauge(
            f"{broker}atminisrpartitioncount",
            "Led partitions with exactly min.insync.replicas in-sync replicas.",
            lambda: self._count(lambda each: each.leading and _spare(each) == 0),
        )
        registry.gauge(
            f"{broker}offlinereplicacount",
            "Replicas of this node that cannot be opened or are damaged.",
            lambda: finish(self.counting_ailments()).offline,
        )
        for name, text, of in (
            ("kafka_cluster_partition_replicascount", "Replicas.", lambda each, kept: len(kept.replicas)),
            ("kafka_cluster_partition_insyncreplicascount", "Replicas in sync.", lambda each, kept: len(_isr(each))),
            ("kafka_cluster_partition_underminisr", "1: too few in sync.", lambda each, _: _spare(each) < 0),
            ("kafka_cluster_partition_atminisr", "1: just enough in sync.", lambda each, _: _spare(each) == 0),
            ("kafka_topic_partition_current_offset", "Offset of the next committed record.", _high_watermark),
            (
                "kafka_topic_partition_oldest_offset",
                "Offset of the oldest record.",
                lambda each, _: each.log.log_start_offset,
            ),
            ("kafka_topic_partition_in_sync_replica", "Replicas in sync.", lambda each, _: len(_isr(each))),
            ("kafka_topic_partition_leader", "The leader's node id.", lambda each, _: each.replica.leader),
            (
                "kafka_topic_partition_leader_is_preferred",
                "1: the preferred replica leads.",
                lambda each, kept: kept.replicas[:1] == (each.replica.leader,),
            ),
            ("kafka_topic_partition_replicas", "Replicas.", lambda each, kept: len(kept.replicas)),
            (
                "kafka_topic_partition_under_replicated_partition",
                "1: a replica is out of sync.",
                _under_replicated,
            ),
        ):
            registry.table(name, text, _LABELS, self._led(of))
        for name, text, of_log in (
            ("kafka_log_log_size", "Bytes on this node's disk.", lambda each: each.log.size_bytes),
            ("kafka_log_log_logendoffset", "Offset of the next record.", lambda each: each.log.log_end_offset),
            ("kafka_log_log_logstartoffset", "Offset of the oldest record.", lambda each: each.log.log_start_offset),
            ("kafka_log_log_numlogsegments", "Segments of the log.", lambda each: len(each.log.segments)),
        ):
            registry.table(name, text, _LABELS, self._held(of_log))

    def counting_ailments(self) -> Generator[None, None, ReplicaAilments]:
        """Yields after every few hundred partitions, so that the caller can pause.

        One pass counts all, because a look at an idle partition mostly waits for its memory."""
        found, image = ReplicaAilments(offline=len(self._unopenable())), self._image()
        for count, each in enumerate(self._partitions(), 1):
            if count % TURN == 0:
                yield
            if each.log.damaged is not None and not each.config.diskless_enable:
                found.offline += 1
            if (insync := each.replica.insync) is not None and not insync.is_complete:
                kept = image.partition(each.topic_id, each.index)
                found.under_replicated += kept is not None and _under_replicated(each, kept)
                found.under_min_isr += _spare(each) < 0
        return found

    def _count(self, holds: Callable[[Partition], bool]) -> int:
        return sum(1 for each in self._partitions() if holds(each))

    def _led_here(self) -> Iterator[tuple[Partition, PartitionImage]]:
        image = self._image()
        for each in self._partitions():
            kept = image.partition(each.topic_id, each.index) if each.leading else None
            if kept is not None:
                yield each, kept

    def _led(self, of: Callable[[Partition, PartitionImage], float]) -> Callable[[], Rows]:
        return lambda: (((each.topic, str(each.index)), of(each, kept)) for each, kept in self._led_here())

    def _held(self, of: Callable[[Partition], float]) -> Callable[[], Rows]:
        return lambda: (((each.topic, str(each.index)), of(each)) for each in self._partitions())


def _isr(partition: Partition) -> tuple[int, ...]:
    insync = partition.replica.insync
    return () if insync is None else insync.isr


def _under_replicated(partition: Partition, kept: PartitionImage) -> bool:
    """Replicas that a move adds do not count until it ends, as in Kafka: they may be copied for hours.

    The replicas of a diskless topic have no data, so none can lack some."""
    if partition.config.diskless_enable:
        return False
    return len(_isr(partition)) < len(kept.replicas) - len(kept.adding_replicas)


def _spare(partition: Partition) -> int:
    """Returns the number of replicas that may leave the ISR before producers are refused."""
    return len(_isr(partition)) - partition.replica.min_isr


def _high_watermark(partition: Partition, _: PartitionImage) -> int:
    return partition.high_watermark


def measure_upkeep(registry: Registry, cleaner: Cleaner, scrubber: Scrubber) -> None:
    done = cleaner.counters
    for name, text, read in (
        ("sprawl_compaction_runs_total", "Runs of compaction over a log.", lambda: done.runs),
        ("sprawl_compaction_freed_bytes_total", "Bytes freed by compaction.", lambda: done.bytes_freed),
        ("sprawl_compaction_failures_total", "Failed runs of compaction.", lambda: done.failures),
        ("sprawl_scrub_bytes_total", "Bytes checked by the scrubber.", lambda: scrubber.bytes_read),
        ("sprawl_scrub_damaged_total", "Damaged logs found by the scrubber.", lambda: scrubber.found_damaged),
    ):
        registry.counter(name, text, read)
    registry.gauge(
        "kafka_log_logcleanermanager_uncleanable_partitions_count",
        "Logs that compaction skips for a while after a failure.",
        lambda: cleaner.set_aside,
    )
    registry.gauge(
        "kafka_log_logcleanermanager_max_dirty_percent",
        "Largest part of a log that could be compacted but is not yet.",
        cleaner.max_dirty_percent,
    )


def measure_delays(registry: Registry, delays: Callable[[], DelayService | None]) -> None:
    """Leaves out partitions that their leader is still reading."""

    def rows(read: Callable[[DelayCopier], float | None]) -> Rows:
        service = delays()
        found = {} if service is None else {led: read(copier) for led, copier in service.copiers.items()}
        return [((led.topic, str(led.partition)), value) for led, value in found.items() if value is not None]

    for name, text, read in (
        ("sprawl_delayed_records", "Waiting records of a delay topic.", attrgetter("records")),
        ("sprawl_delayed_late_seconds", "Time for which a delayed record has been due.", attrgetter("late_seconds")),
    ):
        registry.table(name, text, ("topic", "partition"), partial(rows, read))


def measure_links(registry: Registry, mirrors: Callable[[], LinkService | None]) -> None:
    def rows(read: Callable[[LinkService], Mapping[str, float]]) -> Callable[[], Rows]:
        return lambda: [] if (found := mirrors()) is None else [((key,), value) for key, value in read(found).items()]

    for name, text, label, read in (
        (
            "sprawl_link_lag_seconds",
            "Seconds for which records of a link have been missing here, or at the former source of a promoted topic.",
            "link",
            rows(lambda found: found.lags()),
        ),
        (
            "sprawl_link_lag_records",
            "Records missing here or at a former source, in partitions led by this node; absent while unknown.",
            "link",
            rows(lambda found: found.missing_records()),
        ),
        (
            "sprawl_link_copied_bytes",
            "Bytes that this node has copied from another cluster since its start.",
            "link",
            rows(lambda found: found.copied_bytes()),
        ),
        (
            "sprawl_link_stopped",
            "1: the topic no longer follows another cluster, or is stale. The controller reports it.",
            "topic",
            rows(lambda found: dict.fromkeys(found.stopped(), 1.0)),
        ),
    ):
        registry.table(name, text, (label,), read)
    registry.table(
        "sprawl_link_left_behind",
        "1: new records of a promoted partition no longer reach its former source.",
        ("topic", "partition"),
        lambda: [] if (found := mirrors()) is None else [((topic, str(at)), 1) for topic, at in found.left_behind()],
    )


def measure_tables(registry: Registry, tables: Callable[[], NodeTables | None]) -> None:
    def counted(read: Callable[[WriterProgress], int]) -> Callable[[], float]:
        return lambda: 0 if (found := tables()) is None else read(found.progress)

    def lags(part: int) -> Rows:
        found = tables()
        return [] if found is None else [((topic,), each[part]) for topic, each in found.lags().items()]

    for name, text, read in (
        ("sprawl_table_rows_total", "Records written into tables.", counted(lambda done: done.rows)),
        ("sprawl_table_invalid_total", "Records in tables of invalid records.", counted(lambda done: done.invalid)),
        ("sprawl_table_files_total", "Data files written into tables.", counted(lambda done: done.files)),
        ("sprawl_table_commits_total", "Commits to tables.", counted(lambda done: done.commits)),
    ):
        registry.counter(name, text, read)
    lag, target = "Seconds for which records wait for the topic's table.", "Seconds in which records should be there."
    registry.table("sprawl_table_lag_seconds", lag, ("topic",), lambda: lags(0))
    registry.table("sprawl_table_target_seconds", target, ("topic",), lambda: lags(1))

    def rests() -> Rows:
        found = tables()
        writers = {} if found is None else found.writers
        return [((topic, name), count) for topic, each in writers.items() for name, count in each.rest.items()]

    rest = "Values in the column `rest`, because their field has another type; by field, the 100 with most values."
    registry.table("sprawl_table_rest_values", rest, ("topic", "field"), rests)
