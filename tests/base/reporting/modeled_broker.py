"""A broker model that turns a workload into counters and a load figure, and applies recommended fixes to it.

Its costs deliberately differ from the attribution's prices, so a fix must work despite an inexact estimate.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from dataclasses import dataclass, field

from msgspec import structs

from sprawl.base.contract.loads import LoadCause, LoadCauseKind, NodeLoad
from sprawl.base.reporting.consumer_traffic import ConsumerCounts
from sprawl.base.reporting.load_attribution import PartitionCounts, TrafficPeriod, attributing
from sprawl.base.reporting.load_causes import load_causes
from sprawl.base.reporting.node_load import LoopUse, disk_load, limiting_resource
from sprawl.base.reporting.producer_traffic import ProducerCounts
from sprawl.base.runtime.cooperative import finish

SECONDS = 10
MB = 1_000_000


@dataclass
class Writer:
    client_id: str
    topic: str
    rate: float
    """Bytes per second."""
    batch_bytes: float
    weights: list[float]
    """Relative traffic of each partition."""


@dataclass
class ModeledBroker:
    writers: list[Writer]
    groups: int = 1
    """Groups that keep up with every topic. They share the default client ID."""
    backfills: dict[str, tuple[str, float]] = field(default_factory=dict)
    """Topic and bytes per second, by client ID. Each partition has its own consumer."""
    replicated: float = 0.0
    other_work: float = 0.02
    cores: float = 1.0
    disk_bytes: float = 1e12
    compiled: bool = True
    brokers: int = 3

    def period(self) -> TrafficPeriod:
        totals = defaultdict(lambda: [0.0] * 6)
        producers, consumers = [], []
        for writer in self.writers:
            size = writer.rate * SECONDS
            batches = round(size / writer.batch_bytes)
            producers.append(
                ProducerCounts(writer.client_id, "User:app", "/10.0.0.5", batches, batches, batches, round(size), {1})
            )
            for index, weight in enumerate(writer.weights):
                part = weight / sum(writer.weights)
                totals[writer.topic, index][0] += size * part
                totals[writer.topic, index][1] += batches * part
        for _ in range(self.groups):
            consumers.append(ConsumerCounts("rdkafka", "User:app", "/10.0.0.6"))
            for name, counts in totals.items():
                _read(consumers[-1], name, counts, counts[0], counts[1] / 2)
        for client_id, (topic, rate) in self.backfills.items():
            names = [name for name in totals if name[0] == topic]
            for name in names:
                consumers.append(ConsumerCounts(client_id, "User:etl", "/10.0.0.7"))
                size = rate * SECONDS / len(names)
                _read(consumers[-1], name, totals[name], size, size / MB)
        if self.replicated:
            totals["copied", 0][4:] = self.replicated * SECONDS, self.replicated * SECONDS / MB
        partitions = {name: PartitionCounts(*map(round, counts)) for name, counts in totals.items()}
        return TrafficPeriod(SECONDS, partitions, producers, consumers)

    def load(self) -> NodeLoad:
        period = self.period()
        total = PartitionCounts(*map(sum, zip(*period.partitions.values(), strict=True)))
        stored = total.bytes_in + total.replicated_bytes
        cpu = 2.5e-9 * stored + 80e-6 * total.batches + 0.7e-9 * total.bytes_out + 25e-6 * total.reads
        work = (cpu / SECONDS * (1 if self.compiled else 2) + self.other_work) / self.cores
        disk_use = stored / SECONDS / self.disk_bytes
        pressure = min(max(disk_use - 0.8, 0) * 4, 1.0)
        use = LoopUse(min(work, 1), min(work, 1) * self.cores, allowed_cores=self.cores)
        full = max(min(max(work, 1 + 5 * (work - 1)), 2), disk_load(pressure, period.stored_rate, is_late=False))
        load = NodeLoad(busy=use.busy, cores=use.cores, full=full, compiled=self.compiled, disk_pressure=pressure)
        attribution, clients = finish(attributing(period, limiting_resource(use, pressure, is_late=False), use.cores))
        attribution.causes = load_causes(load, attribution, clients, period, self.brokers)
        return structs.replace(load, attribution=attribution)

    def follow(self, cause: LoadCause) -> None:
        """Applies a fix. Quotas are taken from the command, as an operator would."""
        writers = [writer for writer in self.writers if writer.client_id in cause.client_ids]
        match cause.kind:
            case LoadCauseKind.HEAVY_PRODUCER:
                writers[0].rate = min(writers[0].rate, _quota(cause, "producer_byte_rate"))
            case LoadCauseKind.CATCH_UP_READER:
                topic, rate = self.backfills[cause.client_ids[0]]
                self.backfills[cause.client_ids[0]] = topic, min(rate, _quota(cause, "consumer_byte_rate"))
            case LoadCauseKind.SMALL_BATCHES:
                for writer in writers:
                    gathered = writer.rate / len(writer.weights) * cause.value / 1000
                    writer.batch_bytes = max(writer.batch_bytes, min(gathered, 16_384))
            case LoadCauseKind.DISK:
                self.disk_bytes *= 2
            case LoadCauseKind.CPU_LIMIT:
                self.cores = 1.0
            case LoadCauseKind.NOT_COMPILED:
                self.compiled = True


def _read(consumer: ConsumerCounts, name: tuple[str, int], counts: list[float], size: float, reads: float) -> None:
    consumer.sizes[name] = round(size)
    consumer.reads += round(reads)
    counts[2] += size
    counts[3] += reads


def _quota(cause: LoadCause, key: str) -> int:
    *words, setting = shlex.split(cause.command)
    assert f"--client={cause.client_ids[0]}" in words
    assert setting == f"{key}={cause.value}"
    return cause.value


def skewed(partitions: int, skew: str) -> list[float]:
    """`key` puts 90% into the first partition, and `partitioner` uses only every second partition."""
    if skew == "key":
        return [0.9 + 0.1 / partitions, *[0.1 / partitions] * (partitions - 1)]
    return [float(skew == "even" or index % 2 == 0) for index in range(partitions)]


def scaled_to(work: float, broker: ModeledBroker) -> ModeledBroker:
    """Scales all traffic so that the broker's CPU has this much work."""

    def scale(factor: float) -> None:
        for writer in broker.writers:
            writer.rate *= factor
        broker.backfills = {client: (topic, rate * factor) for client, (topic, rate) in broker.backfills.items()}

    scale(0.05)
    scale((work - broker.other_work) / (broker.load().full - broker.other_work))
    return broker
