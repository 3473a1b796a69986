"""Measures the latency of clusters at rising rates, in slow motion. Needs root, cgroups with CPU quotas, and Java.

Time runs `--slower` times slower. A core is that fraction of a real core, plus the broker's idle usage. `linger.ms`
is that much longer, and rates and latencies are converted back. Disks and the network are not slowed, so they count
less than in real time. Java clients send records of 1 KB with a key and a header.

Progress goes to the standard error, and tables in Markdown to the standard output.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import psutil

from tools.bench.capacity.layouts import TOPIC, ClusterLayout, NodesEstimate, RunningLayout, running
from tools.bench.capacity.quotas import SMALLEST_QUOTA, CpuQuotas, QuotasUnavailableError
from tools.bench.capacity.table import CapacityRound, CapacityTable
from tools.bench.kafka_dist import KafkaUnavailableError, obtain
from tools.bench.versus_kafka.jvm import FINISHED_PART, CompilerWatch
from tools.harness.server import cpu_seconds
from tools.keyed.load import KeyedClients, KeyedLoad, KeyedResult

_LINGER_MS: Final = 5
"""Java's default."""
_WARM_RATE: Final = 1000
_WARM_SECONDS: Final = 8.0
_REST_SECONDS: Final = 5.0
_UNCOUNTED_SECONDS: Final = 4.0
"""Time for clients to connect to slow brokers, and for queues to reach their length."""
_ESTIMATE_SECONDS: Final = 24.0
"""Nodes measure every ten seconds, so their latest period lies within a round of this length."""
_GRACE_SECONDS: Final = 20.0
_LAST_LATENCY_FACTOR: Final = 2.5
"""A layout gets no higher rate once its median is so many times the stated latency."""


class CapacityMeter:
    def __init__(self, options: argparse.Namespace, clients: KeyedClients) -> None:
        self.table = CapacityTable(options.within)
        self._options = options
        self._clients = clients
        self._slower: int = options.slower
        self._load = KeyedLoad(partitions=options.partitions, producers=options.producers, consumers=options.consumers)
        self._cores_at_rest: dict[ClusterLayout, float] = {}

    def warm(self, cluster: RunningLayout) -> None:
        """Runs traffic at full speed: once for Sprawl and the clients' JVM, and for Kafka until it has compiled."""
        deadline = time.monotonic() + self._options.warm
        compilers = CompilerWatch([broker.pid for broker in cluster.brokers])
        quiet_rounds = 0
        self._traffic(cluster, _WARM_RATE, _WARM_SECONDS, _LINGER_MS)
        if self._options.estimates and cluster.http_ports:
            NodesEstimate.of(cluster)  # the first request imports the HTTP API
        while cluster.layout.is_kafka and quiet_rounds < 2 and time.monotonic() < deadline:
            # Batches of one record and of several records take different ways through the code.
            self._traffic(cluster, _WARM_RATE, _WARM_SECONDS, 0)
            self._traffic(cluster, 5 * _WARM_RATE, _WARM_SECONDS, _LINGER_MS * self._slower)
            compiling = compilers.compiling_part()
            quiet_rounds = quiet_rounds + 1 if compiling <= FINISHED_PART else 0
            _progress(f"{cluster.layout}: JIT compilation takes {compiling:.0%} of a broker's CPU time")

    def slow_down(self, clusters: Sequence[RunningLayout], quotas: CpuQuotas) -> None:
        time.sleep(_REST_SECONDS)
        before = [cpu_seconds(cluster.brokers) for cluster in clusters]
        time.sleep(_REST_SECONDS)
        for cluster, cpu_before in zip(clusters, before, strict=True):
            at_rest = self._cores_at_rest[cluster.layout] = (cpu_seconds(cluster.brokers) - cpu_before) / _REST_SECONDS
            quota = (self._cores(cluster.layout) + at_rest) / len(cluster.brokers)
            for broker in cluster.brokers:
                quotas.limit(broker.pid, quota)
            _progress(f"{cluster.layout}: CPU quota of {quota:.3f} cores for each of {len(cluster.brokers)} brokers")

    def run(self, clusters: Sequence[RunningLayout]) -> None:
        """The layouts take turns in each round, because the speed of a machine changes within minutes."""
        last_latency = _LAST_LATENCY_FACTOR * self._options.within
        for rate in sorted(self._options.rates):
            for number in range(self._options.rounds):
                for cluster in reversed(clusters) if number % 2 else clusters:
                    result = self._round(cluster, rate)
                    self.table.add(result)
                    _progress(f"round {number + 1}, {result}")
            clusters = [cluster for cluster in clusters if self.table.latency(cluster.layout, rate) <= last_latency]

    def _round(self, cluster: RunningLayout, rate: int) -> CapacityRound:
        os.sync()  # otherwise the kernel writes one cluster's records during the turn of another
        layout = cluster.layout
        compilers = CompilerWatch([broker.pid for broker in cluster.brokers])
        compilers.compiling_part()
        asks_nodes = self._options.estimates and bool(cluster.http_ports)
        seconds = max(self._options.seconds, _ESTIMATE_SECONDS) if asks_nodes else self._options.seconds
        psutil.cpu_percent()
        with ThreadPoolExecutor(1) as thread:
            estimate = thread.submit(_estimate_after, _UNCOUNTED_SECONDS + seconds, cluster) if asks_nodes else None
            result = self._traffic(cluster, round(rate / self._slower), seconds, _LINGER_MS * self._slower)
        return CapacityRound(
            layout,
            rate,
            consumed_p50=result.consumed_p50 / self._slower,
            consumed_p99=result.consumed_p99 / self._slower,
            used=(result.cores - self._cores_at_rest[layout]) / self._cores(layout),
            compiling=compilers.compiling_part(),
            estimate=None if estimate is None else estimate.result(),
            machine_busy=psutil.cpu_percent() / 100,
        )

    def _traffic(self, cluster: RunningLayout, rate: int, seconds: float, linger_ms: int) -> KeyedResult:
        load = replace(self._load, rate=rate)
        return self._clients.measure(
            load,
            load.words(TOPIC, {"bootstrap.servers": cluster.bootstrap, "linger.ms": str(linger_ms)}),
            partial(cpu_seconds, cluster.brokers),
            seconds=seconds,
            grace_seconds=_GRACE_SECONDS,
            uncounted_seconds=_UNCOUNTED_SECONDS,
        )

    def _cores(self, layout: ClusterLayout) -> float:
        """Returns the real cores that stand for all cores of the layout."""
        return layout.machines * layout.cores / self._slower


def _estimate_after(seconds: float, cluster: RunningLayout) -> NodesEstimate:
    time.sleep(seconds)
    return NodesEstimate.of(cluster)


def _progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="capacity", description=__doc__)
    parser.add_argument(
        "layouts",
        nargs="*",
        metavar="LAYOUT",
        default=["alone", "1", "2", "4"],
        help="`alone` for one broker, or the cores of each of three hosts; `4:any` sets sprawl.routing=any, and "
        "`4:kafka` runs Apache Kafka (default: alone 1 2 4)",
    )
    rates = [2500, 5000, 10_000, 20_000, 40_000, 80_000, 160_000]
    parser.add_argument("--rates", type=int, nargs="+", default=rates, help="records/s, at full speed")
    parser.add_argument("--rounds", type=int, default=6, help="rounds for each rate")
    parser.add_argument("--seconds", type=float, default=8.0, help="measured seconds per round, in real time")
    parser.add_argument("--slower", type=int, default=16, help="slowdown factor")
    parser.add_argument("--within", type=float, default=100.0, help="p50 latency limit for the maximum rate, in ms")
    parser.add_argument("--warm", type=float, default=1200.0, help="time limit for Kafka's JIT warm-up, in seconds")
    parser.add_argument("--estimates", action="store_true", help="also show the brokers' reported load (slower)")
    parser.add_argument("--partitions", type=int, default=96)
    parser.add_argument("--producers", type=int, default=8)
    parser.add_argument("--consumers", type=int, default=4)
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Sprawl")
    parser.add_argument("--json", type=Path, help="write the figures of all rounds to this file")
    parser.add_argument("--directory", type=Path, help="where the brokers keep their data (default: the system's)")
    options = parser.parse_args()
    if not 1 <= options.slower <= 1 / SMALLEST_QUOTA:
        parser.error(f"--slower must be from 1 to {1 / SMALLEST_QUOTA:.0f}, because the kernel has no smaller quota")
    try:
        options.layouts = list(dict.fromkeys(map(ClusterLayout.parse, options.layouts)))
    except ValueError as problem:
        parser.error(str(problem))
    return options


def main() -> None:
    options = _options()
    try:
        quotas = CpuQuotas()
        dist = obtain()
    except (QuotasUnavailableError, KafkaUnavailableError) as missing:
        raise SystemExit(f"This benchmark needs root, cgroups with CPU quotas, and Java: {missing}.") from missing
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    settings = {"sprawl.capacity.latency.ms": str(round(options.within * options.slower))}
    settings |= dict(setting.split("=", 1) for setting in options.set)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="capacity-", dir=options.directory)))
        meter = CapacityMeter(options, stack.enter_context(closing(KeyedClients.java(dist, "KeyedLatency"))))
        clusters = []
        for number, layout in enumerate(options.layouts):
            cluster = stack.enter_context(running(layout, directory / str(number), dist, settings, options.partitions))
            meter.warm(cluster)
            clusters.append(cluster)
        meter.slow_down(clusters, stack.enter_context(closing(quotas)))
        try:
            meter.run(clusters)
        finally:  # an interrupted run keeps the rounds that it has finished
            print(meter.table.markdown())
            if options.json:
                options.json.write_text(meter.table.json() + "\n")


if __name__ == "__main__":
    main()
