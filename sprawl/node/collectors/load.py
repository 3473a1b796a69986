"""Measures a broker's utilization, its latencies, and the partitions and clients that cause its load."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from functools import partial
from operator import attrgetter, sub
from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.loads import ClientLoad, NodeLoad
from sprawl.base.reporting.fullness import fullness, highest_rate, record_latency
from sprawl.base.reporting.load_attribution import PartitionCounts, TrafficPeriod, attributing
from sprawl.base.reporting.load_causes import load_causes
from sprawl.base.reporting.metrics import Registry, Rows
from sprawl.base.reporting.node_load import LoopUse, costliest, disk_load, limiting_resource, percentile_ms
from sprawl.base.reporting.producer_traffic import ProducerTraffic
from sprawl.base.reporting.request_waits import RequestWaits
from sprawl.base.runtime.build import IS_COMPILED
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.wire.flow_control import FlowControl
from sprawl.broker.partitions.partition import Partition
from sprawl.node.collectors.traffic import Traffic
from sprawl_protocol.api import ApiKey

_TOTALS: Final = attrgetter("bytes_in", "appends", "bytes_out", "reads", "replicated_bytes", "replicated_batches")
_NO_TRAFFIC: Final = PartitionCounts()


class NodeLoadMetrics:
    def __init__(
        self,
        registry: Registry,
        producers: ProducerTraffic,
        traffic: Traffic,
        loop_use: Callable[[], LoopUse],
        now: Callable[[], float],
        *,
        flow: FlowControl,
        waits: RequestWaits,
        latency_ms: Callable[[], int],
        is_diskless: bool,
        partitions: Iterable[Partition],
        disk_pressure: Callable[[float], float],
    ) -> None:
        """Registers the load metrics.

        `latency_ms` returns the latency at which the broker is overloaded. If it `is_diskless`, response times include
        the object store, so they do not count toward the load.
        """
        self._partitions = partitions
        self._disk_pressure = disk_pressure
        self._totals: dict[Partition, tuple[int, ...]] = {}
        self._previous: dict[tuple[str, int], PartitionCounts] = {}
        self._is_diskless = is_diskless
        self._flow = flow
        self._waits = waits
        self._latency_ms = latency_ms
        self._producers = producers
        self._traffic = traffic
        traffic.by_topic.consumers.is_collected = True
        self._loop_use = loop_use
        self._now = now
        self._measured_at = now()
        self.latest = NodeLoad(batches_per_second=0, records_per_second=0, bytes_per_second=0, compiled=IS_COMPILED)
        self.cpu_load: float | None = None
        """The load without the disk. The balancer's cost model is fitted to it."""
        registry.gauge(
            "sprawl_loop_busy_ratio",
            "Fraction of time in which the event loop was busy, including time spent waiting for a CPU core.",
            lambda: loop_use().busy,
        )
        registry.gauge(
            "sprawl_node_full_ratio",
            "Broker traffic as a fraction of the maximum throughput at which latency stays within "
            "sprawl.capacity.latency.ms.",
            lambda: self.latest.full,
        )
        registry.gauge(
            "sprawl_disk_pressure_ratio",
            "Fraction of time in which acknowledgments waited for a saturated disk.",
            lambda: self.latest.disk_pressure,
        )
        registry.gauge(
            "sprawl_produce_wait_seconds",
            "Mean time that a Produce request is queued before processing starts, or a Fetch if that is longer.",
            lambda: None if self.latest.wait_ms is None else self.latest.wait_ms / 1000,
        )
        registry.gauge(
            "sprawl_paced_producers",
            "Connections that the broker paces under high load, so that they send larger batches. This is not a quota.",
            lambda: self.latest.paced_producers,
        )
        registry.gauge(
            "sprawl_produce_pause_seconds",
            "Mean throttle time per Produce response due to pacing.",
            lambda: None if self.latest.pause_ms is None else self.latest.pause_ms / 1000,
        )
        registry.counter(
            "sprawl_produce_window_delayed_total",
            "Produce requests of bulk producers that waited for the produce window.",
            lambda: flow.window.delayed_requests,
        )
        registry.gauges_by(
            "waits_for",
            "sprawl_oldest_request_seconds",
            "Age of the oldest waiting Kafka request, or 0 if none waits. Long polls and quotas do not count.",
            waits.seconds_by_reason,
        )
        for name in (
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        ):
            registry.gauge(name, "Fraction of time in which the event loop was idle, from 0 to 1.", self._idle)
        registry.counter(
            "sprawl_produced_batches_total", "Batches that producers have sent.", lambda: producers.batches
        )
        for name, field, text in (
            ("cost_ratio", "cost", "Estimated share of the broker's total produce load"),
            ("batches_per_second", "batches_per_second", "Batches per second"),
            ("batch_bytes", "batch_bytes", "Mean size of a batch"),
            ("batch_records", "batch_records", "Mean number of records in a batch"),
        ):
            rows = partial(self._client_rows, attrgetter(field))
            registry.table(
                f"sprawl_producer_{name}", f"{text}, for the most expensive producers.", ("user", "client_id"), rows
            )

    def measuring(self, brokers: int) -> Generator[None, None, NodeLoad]:
        """Returns the load since the last call, in a cluster of this size. Yields, so that the caller can pause."""
        now = self._now()
        seconds = now - self._measured_at
        if seconds <= 0:
            return self.latest
        self._measured_at = now
        producers = self._producers.end_period()
        consumers = self._traffic.by_topic.consumers.end_period()
        produce_times = self._traffic.take_times(ApiKey.PRODUCE)
        batches = sum(counts.batches for counts in producers)
        use = self._loop_use()
        if use.usual_lag is None:
            use = LoopUse()  # startup work does not count as load
        records_per_second = sum(counts.records for counts in producers) / seconds
        delay = self._flow.pacer.take_delay()
        queue_time = max(delay.wait, self._flow.scheduler.take_fetch_wait())  # a record waits in both queues
        wait = None if use.usual_lag is None else queue_time + use.usual_lag
        within_ms = self._latency_ms()
        produce_p50_ms = percentile_ms(produce_times, 50)
        answer = 0.0 if self._is_diskless else (produce_p50_ms or 0.0) / 1000
        full = None
        if use.used is not None and wait is not None:
            latency = record_latency(wait, answer, delay.pause, delay.in_sockets)
            full = fullness(use.used, latency, delay.lone_batch_seconds / seconds, producers, seconds, within_ms / 1000)
        self.cpu_load = None if full is None else round(full, 3)
        pressure = None if use.busy is None else self._disk_pressure(use.busy)
        partitions = yield from self._counting_partitions()
        period = TrafficPeriod(seconds, partitions, producers, consumers, self._previous)
        self._previous = partitions
        is_late = answer * 1000 > within_ms
        if full is not None:
            full = max(full, disk_load(pressure, period.stored_rate, is_late=is_late))
        load = NodeLoad(
            busy=None if use.busy is None else round(use.busy, 3),
            cores=None if use.cores is None else round(use.cores, 3),
            batches_per_second=round(batches / seconds, 1),
            records_per_second=round(records_per_second, 1),
            bytes_per_second=round(sum(counts.size for counts in producers) / seconds, 1),
            produce_p50_ms=produce_p50_ms,
            produce_p99_ms=percentile_ms(produce_times, 99),
            commit_p99_ms=percentile_ms(self._traffic.take_times(ApiKey.OFFSET_COMMIT), 99),
            loop_lag_ms=None if use.longest_lag is None else round(use.longest_lag * 1000, 2),
            clients=costliest(producers, seconds),
            compiled=IS_COMPILED,
            wait_ms=None if wait is None or not delay.requests else round((wait + delay.in_sockets) * 1000, 2),
            full=None if full is None else round(full, 3),
            within_ms=within_ms,
            paced_producers=delay.paced_producers,
            pause_ms=round(delay.pause * 1000, 1),
            disk_pressure=None if pressure is None else round(pressure, 3),
            oldest_request=self._waits.oldest(),
        )
        if full is not None:
            limit = limiting_resource(use, pressure, is_late=is_late)
            attribution, clients = yield from attributing(period, limit, use.cores)
            attribution.causes = load_causes(load, attribution, clients, period, brokers)
            highest = highest_rate(records_per_second, full, attribution.replication)
            load = with_fields(load, attribution=attribution, highest_records_per_second=highest)
        self.latest = load
        return load

    def _counting_partitions(self) -> Generator[None, None, dict[tuple[str, int], PartitionCounts]]:
        """Returns the traffic of all partitions that had any since the last call."""
        before, self._totals = self._totals, {}
        counts = {}
        for number, partition in enumerate(self._partitions, 1):
            if number % ITEMS_PER_ITERATION == 0:
                yield
            totals = _TOTALS(partition)
            if totals != _NO_TRAFFIC:
                self._totals[partition] = totals
                if totals != (earlier := before.get(partition, _NO_TRAFFIC)):
                    counts[partition.topic, partition.index] = PartitionCounts(*map(sub, totals, earlier, strict=False))
        return counts

    def _idle(self) -> float | None:
        busy = self._loop_use().busy
        return None if busy is None else 1 - busy

    def _client_rows(self, value: Callable[[ClientLoad], float]) -> Rows:
        clients = (client for client in self.latest.clients if client.client_id is not None)
        return [((client.principal, client.client_id or ""), value(client)) for client in clients]
