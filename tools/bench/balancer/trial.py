"""Runs a scenario on new clusters: base traffic first, then a surge that overloads a broker.

The first run, with the balancer off, finds the reference rate at which the busiest broker uses 75% of its CPU share.
Base traffic and surge are multiples of that rate, so they cause about the same load on any host and with any build. If
the surge does not overload a broker, the rate is raised until it does.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import Any, Final

from tools.bench.balancer.clients import LatencyClients
from tools.bench.balancer.cluster import BROKERS, EqualBrokers, equal_brokers
from tools.bench.balancer.history import RecordedPeak
from tools.bench.balancer.scenarios import BalancerScenario, BalancerVariant
from tools.harness.server import exact_cpu_seconds

_REFERENCE_UTILIZATION: Final = 0.75
_BASE_TRAFFIC: Final = 0.4
"""Multiple of the reference rate."""
_CORRECTION_EXPONENT: Final = 1.3
"""Makes the calibration converge sooner, because CPU time grows more slowly than traffic."""
_CONNECT_SECONDS: Final = 8.0
_SAMPLE_SECONDS: Final = 10.0
_CALIBRATION_STEPS: Final = 2
_RAISE: Final = 1.2
_MAX_RAISES: Final = 8


@dataclass(frozen=True, slots=True)
class BalancerRunResult:
    p50_ms: float
    p99_ms: float
    loads: Mapping[int, float]
    """Median load of each broker in the scenario's window."""
    predicted: Mapping[int, float]
    """The balancer's last prediction for each broker that took part in a move."""
    move_seconds: Sequence[float]
    """Time of each move, including reverts, relative to the start of the surge."""
    client_stall_ms: float = 0.0
    quiet_p99_ms: float = math.inf
    """The latency of a quiet topic that shares the overloaded broker at first."""


class ScenarioTrials:
    """The first run must have the balancer off."""

    def __init__(self, scenario: BalancerScenario, cores: float, progress: Callable[[str], None]) -> None:
        self._scenario = scenario
        self._cores = cores
        self._progress = progress
        self._reference: float | None = None
        self._recorded: RecordedPeak | None = None

    def run(self, variant: BalancerVariant, directory: Path) -> BalancerRunResult:
        scenario = self._scenario
        settings = {"sprawl.balancer.mode": "off"} if variant is BalancerVariant.OFF else {}
        with equal_brokers(directory, settings) as cluster:
            topics = scenario.create_topics(cluster)
            names = [traffic.topic for traffic in topics]
            quiet_topic = scenario.create_quiet_topic(cluster)
            cluster.warm_up()
            quiet = LatencyClients(cluster.bootstrap, [quiet_topic], 1.0, groups=1, single_consumer=True)
            clients = LatencyClients(
                cluster.bootstrap,
                topics,
                1.0 if self._reference is None else _BASE_TRAFFIC * self._reference,
                groups=scenario.groups,
                single_consumer=scenario.single_consumer,
                uses_aiokafka=scenario.uses_aiokafka,
            )
            with closing(clients), closing(quiet):
                time.sleep(_CONNECT_SECONDS / 2)
                cluster.limit(self._cores)
                time.sleep(_CONNECT_SECONDS / 2)
                self._reference = self._reference or self._calibrate(cluster, clients)
                clients.level = _BASE_TRAFFIC * self._reference
                surge_at = self._prepare_surge(variant, cluster, names)
                self._wait(cluster, surge_at)
                clients.level = self._reference * scenario.surge
                result = self._measure(cluster, clients, surge_at)
                quiet.drain()
                start, end = (surge_at + seconds for seconds in scenario.window)
                result = replace(result, quiet_p99_ms=quiet.percentile_ms(99, start, end))
            if scenario.recurs and self._recorded is None:
                self._recorded = RecordedPeak.read(cluster, names, round(surge_at / 60))
            return result

    def _calibrate(self, cluster: EqualBrokers, clients: LatencyClients) -> float:
        pids = [server.pid for server in cluster.servers.values()]
        for _ in range(_CALIBRATION_STEPS):
            before, sent = [exact_cpu_seconds(pid) for pid in pids], clients.sent_records
            time.sleep(_SAMPLE_SECONDS)
            busiest = max(exact_cpu_seconds(pid) - seconds for pid, seconds in zip(pids, before, strict=True))
            actual_level = (clients.sent_records - sent) / _SAMPLE_SECONDS / clients.nominal_rate
            utilization = busiest / _SAMPLE_SECONDS / self._cores
            clients.level = actual_level * (_REFERENCE_UTILIZATION / utilization) ** _CORRECTION_EXPONENT
        reference = clients.level
        for _ in range(_MAX_RAISES):
            clients.level = reference * self._scenario.surge
            time.sleep(2 * _SAMPLE_SECONDS)  # the latest measurement then covers only this rate
            if max(cluster.loads().values()) >= self._scenario.min_load:
                self._progress(f"reference rate: {reference * clients.nominal_rate:.1f} records/s")
                return reference
            reference *= _RAISE
        raise RuntimeError(f"{clients.level * clients.nominal_rate:.0f} records/s overload no broker; lower --cores")

    def _prepare_surge(self, variant: BalancerVariant, cluster: EqualBrokers, topics: Sequence[str]) -> float:
        """Returns the time of the surge. Brokers send their first load report at the next full minute.

        Reports take CPU time in every mode, so all variants must measure a period with the same number of them.
        """
        first_report_at = 60 * math.ceil((time.time() + 2) / 60)
        if self._scenario.recurs and self._recorded is None:
            return first_report_at + 60  # records one full minute of base traffic
        if variant is BalancerVariant.DEFAULT and self._recorded is not None:
            self._recorded.replay(cluster, topics, first_report_at // 60 + 1)
            return first_report_at + 60
        return first_report_at + 5

    def _measure(self, cluster: EqualBrokers, clients: LatencyClients, surge_at: float) -> BalancerRunResult:
        start, end = (surge_at + seconds for seconds in self._scenario.window)
        samples = []
        for step in range(1, round((end - surge_at) / _SAMPLE_SECONDS) + 1):
            now = surge_at + step * _SAMPLE_SECONDS
            self._wait(cluster, now)
            loads = cluster.loads()
            if now > max(start, surge_at + _SAMPLE_SECONDS):  # the first sample includes base traffic
                samples.append(loads)
            latency = clients.percentile_ms(99, now - _SAMPLE_SECONDS - 2, now - 2)
            stall = clients.longest_stall_ms(now - _SAMPLE_SECONDS - 2, now - 2)
            self._progress(f"{now - surge_at:.0f} s: loads {loads}, p99 {latency:.0f} ms, client stall {stall:.0f} ms")
        clients.drain()
        moves = [move for move in cluster.get("/v1/balancer/history") if move["time"] / 1000 < end]
        for move in moves:
            self._progress(f"{move['time'] / 1000 - surge_at:.0f} s: {move['topic']}: {move['reason']}")
        return BalancerRunResult(
            p50_ms=clients.percentile_ms(50, start, end),
            p99_ms=clients.percentile_ms(99, start, end),
            loads={broker: median(sample[broker] for sample in samples if broker in sample) for broker in BROKERS},
            predicted=_predictions(moves),
            move_seconds=[move["time"] / 1000 - surge_at for move in moves],
            client_stall_ms=clients.longest_stall_ms(start, end),
        )

    def _wait(self, cluster: EqualBrokers, end: float) -> None:
        while (seconds := end - time.time()) > 0:
            cluster.release_workers()
            time.sleep(min(seconds, 1.0))


def _predictions(moves: Sequence[Mapping[str, Any]]) -> dict[int, float]:
    reverted = {move["undoes"] for move in moves}
    predicted: dict[int, float] = {}
    for move in moves:
        if move["predicted"] and move["id"] not in reverted:
            predicted.update(zip((move["from"], move["to"]), move["predicted"], strict=True))
    return predicted
