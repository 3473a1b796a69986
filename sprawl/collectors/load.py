"""Measures how busy this node is, its latencies, and its costliest producers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import attrgetter

from sprawl.collectors.traffic import Traffic
from sprawl.reporting.metrics import Registry, Rows
from sprawl.reporting.node_load import ClientLoad, LoopUse, NodeLoad, SmallBatches, costliest, percentile_ms
from sprawl.reporting.producer_traffic import ProducerTraffic
from sprawl.runtime.build import IS_COMPILED
from sprawl_protocol.api import ApiKey


class NodeLoadMetrics:
    def __init__(
        self,
        registry: Registry,
        producers: ProducerTraffic,
        traffic: Traffic,
        loop_use: Callable[[], LoopUse],
        now: Callable[[], float],
    ) -> None:
        self._producers = producers
        self._traffic = traffic
        self._loop_use = loop_use
        self._now = now
        self._measured_at = now()
        self.latest = NodeLoad(compiled=IS_COMPILED)
        self.small_batches: SmallBatches | None = None
        registry.gauge(
            "sprawl_loop_busy_ratio",
            "Part of the time in which the event loop did not wait for events, including its wait for a core.",
            lambda: loop_use().busy,
        )
        for name in (
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        ):
            registry.gauge(name, "Idle part of the event loop, 0 to 1.", self._idle)
        registry.counter(
            "sprawl_produced_batches_total", "Batches that producers have sent.", lambda: producers.batches
        )
        for name, field, text in (
            ("cost_ratio", "cost", "Estimated part of the work that all producers give this node"),
            ("batches_per_second", "batches_per_second", "Batches a second"),
            ("batch_bytes", "batch_bytes", "Mean size of a batch"),
            ("batch_records", "batch_records", "Mean number of records in a batch"),
        ):
            rows = partial(self._client_rows, attrgetter(field))
            registry.table(
                f"sprawl_producer_{name}", f"{text}, for the costliest producers.", ("user", "client_id"), rows
            )

    def measure(self) -> NodeLoad:
        """Returns the load since the last call."""
        now = self._now()
        seconds = now - self._measured_at
        if seconds <= 0:
            return self.latest
        self._measured_at = now
        producers = self._producers.end_period()
        produce_times = self._traffic.take_times(ApiKey.PRODUCE)
        batches = sum(counts.batches for counts in producers)
        use = self._loop_use()
        self.small_batches = SmallBatches.among(producers, seconds, use.cores)
        self.latest = NodeLoad(
            busy=None if use.busy is None else round(use.busy, 3),
            cores=None if use.cores is None else round(use.cores, 3),
            batches_per_second=round(batches / seconds, 1),
            records_per_second=round(sum(counts.records for counts in producers) / seconds, 1),
            bytes_per_second=round(sum(counts.size for counts in producers) / seconds, 1),
            produce_p50_ms=percentile_ms(produce_times, 50),
            produce_p99_ms=percentile_ms(produce_times, 99),
            commit_p99_ms=percentile_ms(self._traffic.take_times(ApiKey.OFFSET_COMMIT), 99),
            loop_lag_ms=None if use.longest_lag is None else round(use.longest_lag * 1000, 2),
            clients=costliest(producers, seconds),
            compiled=IS_COMPILED,
        )
        return self.latest

    def _idle(self) -> float | None:
        busy = self._loop_use().busy
        return None if busy is None else 1 - busy

    def _client_rows(self, value: Callable[[ClientLoad], float]) -> Rows:
        clients = (client for client in self.latest.clients if client.client_id is not None)
        return [((client.principal, client.client_id or ""), value(client)) for client in clients]
