"""Compares Sprawl and Apache Kafka under keyed traffic: `python -m tools.bench.versus_kafka.keyed`.

Brokers and clients keep their default settings. So Sprawl syncs each record before it acknowledges it, and Kafka does
not. Progress goes to the standard error, and tables in Markdown to the standard output.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from tools.bench.kafka_dist import KafkaDist, obtain
from tools.bench.versus_kafka.contenders import Contender
from tools.bench.versus_kafka.kafka_cluster import KafkaCluster
from tools.bench.versus_kafka.keyed_report import BESIDE, CONSUMED_WITHIN_MS, SPRAWL, KeyedReport
from tools.certificates import Authority
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer
from tools.keyed.load import JAVA, LIBRDKAFKA, KeyedClients, KeyedLoad, KeyedResult

LOADS: Final = {
    "java": KeyedLoad(),
    "java-20000": KeyedLoad(rate=20_000),
    "java-flood": KeyedLoad(rate=30_000, partitions=96, producers=8, size=300),
    "librdkafka-flood": KeyedLoad(rate=15_000, client=LIBRDKAFKA, partitions=96, consumers=2, size=300),
    "1000-partitions-flood": KeyedLoad(rate=20_000, partitions=1000, size=300),
    "librdkafka": KeyedLoad(rate=5000, client=LIBRDKAFKA),
    "12-partitions": KeyedLoad(partitions=12),
    "50-producers": KeyedLoad(producers=50),
    "lz4": KeyedLoad(codec="lz4"),
    "tls": KeyedLoad(tls=True),
    "1000-partitions": KeyedLoad(partitions=1000),
    "3-replicas": KeyedLoad(rate=5000, replicas=3),
}
HIGHEST: Final = "highest"
"""Names the search for the highest rate of the first load."""
_SPRAWLS: Final = (SPRAWL, BESIDE)
_HOST: Final = "127.0.0.1"
_GRACE_SECONDS: Final = 10.0
_SPRAWL_WARM_SECONDS: Final = 10.0
"""Sprawl needs no warm-up, but the JVM of the clients does."""
_FIRST_RATE: Final = 40_000
_WIDE_STEP: Final = 1.5
_NARROW_STEP: Final = 1.12
_LOWEST_RATE: Final = 100


def highest_rate(keeps_up: Callable[[int], bool], first: int, step: float) -> int:
    """Returns the highest rate that `keeps_up` accepts, within about a tenth; 0 if it accepts none."""
    low = 0
    high = None
    rate = first
    while rate >= _LOWEST_RATE:
        if keeps_up(rate):
            low = rate
        else:
            high = rate
        if high is None:
            rate = int(rate * step)
        elif not low:
            rate = int(rate / step)
        elif high > low * (_NARROW_STEP + 0.01):
            rate = int((low * high) ** 0.5)
        else:
            break
    return low


class KeyedComparison:
    def __init__(self, options: argparse.Namespace, dist: KafkaDist, directory: Path) -> None:
        self.report = KeyedReport()
        self._options = options
        self._dist = dist
        self._directory = directory
        self._clients: dict[str, KeyedClients] = {}
        self._tls_ports: dict[str, int] = {}
        authority = Authority()
        self._authority_file = authority.file(directory / "ca.pem")
        self._key_file = authority.sign("broker", _HOST).pem(directory / "broker.pem")

    def run(self, names: Sequence[str]) -> None:
        """Starts the brokers once for all loads on one node, and once for all loads on three."""
        loads = [load for name in names if name != HIGHEST for load in self._at_chosen_rates(name)]
        sizes = {load.replicas for load in loads} | ({1} if HIGHEST in names else set())
        with (
            closing(KeyedClients.java(self._dist, "KeyedLatency")) as java,
            closing(KeyedClients.librdkafka()) as librdkafka,
        ):
            self._clients = {JAVA: java, LIBRDKAFKA: librdkafka}
            for nodes in sorted(sizes):
                fitting = [load for load in loads if load.replicas == nodes]
                with self._brokers(nodes, tls=any(load.tls for load in fitting)) as brokers:
                    self._warm(brokers, fitting[0] if fitting else KeyedLoad())
                    for load in fitting:
                        self._compare(brokers, load)
                    if nodes == 1 and HIGHEST in names:
                        self._search(brokers)

    def _at_chosen_rates(self, name: str) -> list[KeyedLoad]:
        """A name may end with its own rates, as `java:5000,10000`."""
        name, _, own_rates = name.partition(":")
        load = LOADS[name]
        rates = map(int, own_rates.split(",")) if own_rates else [self._options.rate or load.rate]
        return [replace(load, rate=rate) for rate in rates]

    @contextmanager
    def _brokers(self, nodes: int, *, tls: bool) -> Iterator[list[Contender]]:
        settings = dict(setting.split("=", 1) for setting in self._options.set)
        sprawl = SprawlServer(self._directory / f"sprawl-{nodes}", settings=NO_UNDELETE | settings, nodes=nodes)
        brokers = [Contender(SPRAWL, sprawl)]
        if tls:
            sprawl.settings |= self._tls_listener(SPRAWL, f"PLAINTEXT://{sprawl.bootstrap}")
        if self._options.beside is not None:
            other = SprawlServer(self._directory / f"beside-{nodes}", settings=NO_UNDELETE, nodes=nodes)
            other.program = self._options.beside
            brokers.append(Contender(BESIDE, other))
            if tls:
                other.settings |= self._tls_listener(BESIDE, f"PLAINTEXT://{other.bootstrap}")
        if not self._options.sprawl_only:
            kafka = KafkaCluster(self._dist, self._directory / f"kafka-{nodes}", nodes)
            brokers.insert(0, Contender(f"Kafka {self._dist.version}", kafka))
            if tls:
                kafka.settings |= self._tls_listener(brokers[0].name, kafka.settings["listeners"])
                kafka.settings["ssl.keystore.type"] = "PEM"
                kafka.settings["listener.security.protocol.map"] = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL"
        with ExitStack() as stack:
            for broker in brokers:
                # A clean stop of Kafka's quorum takes half a minute, and the data is not needed again.
                stack.callback(broker.server.stop if broker.name in _SPRAWLS else broker.server.kill)
                broker.server.start(wait=False)
            for broker in brokers:
                broker.server.wait_ready()
                broker.wait_for_nodes(nodes)
                _progress(f"{broker.name} on {broker.server.bootstrap}, pids {broker.server.pids}")
            yield brokers

    def _tls_listener(self, broker: str, listeners: str) -> dict[str, str]:
        port = self._tls_ports[broker] = leased_port()
        return {"listeners": f"{listeners},SSL://{_HOST}:{port}", "ssl.keystore.location": self._key_file}

    def _warm(self, brokers: Sequence[Contender], load: KeyedLoad) -> None:
        for broker in brokers:
            seconds = min(self._options.warm, _SPRAWL_WARM_SECONDS) if broker.name in _SPRAWLS else self._options.warm
            with broker.topic(load.partitions, load.replicas) as topic:
                self._measure(broker, topic, load, seconds, "warm-up")

    def _compare(self, brokers: Sequence[Contender], load: KeyedLoad) -> None:
        """A first round does not count: brokers open the partitions, and JVMs compile the code for this load."""
        seconds = self._options.seconds
        with ExitStack() as stack:
            topics = {broker: stack.enter_context(broker.topic(load.partitions, load.replicas)) for broker in brokers}
            for broker in brokers:
                compiles_tls = load.tls and broker.name not in _SPRAWLS
                self._measure(broker, topics[broker], load, self._options.warm / (3 if compiles_tls else 15), "warm-up")
            for number in range(1, self._options.rounds + 1):
                for broker in brokers if number % 2 else reversed(brokers):
                    result = self._measure(broker, topics[broker], load, seconds, f"round {number}")
                    self.report.add(load, broker.name, result)

    def _search(self, brokers: Sequence[Contender]) -> None:
        """Later searches start at the result of the one before, and so need two or three tries."""
        rates = dict.fromkeys(brokers, self._options.rate or _FIRST_RATE)
        for number in range(self._options.searches):
            for broker in reversed(brokers) if number % 2 else brokers:
                with broker.topic(KeyedLoad().partitions) as topic:
                    keeps_up = partial(self._keeps_up, broker, topic)
                    rate = highest_rate(keeps_up, rates[broker], _NARROW_STEP if number else _WIDE_STEP)
                rates[broker] = max(rate, _LOWEST_RATE)
                self.report.add_highest(broker.name, rate)

    def _keeps_up(self, broker: Contender, topic: str, rate: int) -> bool:
        result = self._measure(broker, topic, KeyedLoad(rate), self._options.seconds, "search", grace_seconds=1.0)
        return result.consumed_p99 <= CONSUMED_WITHIN_MS

    def _measure(
        self,
        broker: Contender,
        topic: str,
        load: KeyedLoad,
        seconds: float,
        purpose: str,
        grace_seconds: float = _GRACE_SECONDS,
    ) -> KeyedResult:
        os.sync()  # otherwise the kernel writes one broker's records during the other's turn
        words = load.words(topic, self._client_settings(broker, load))
        clients = self._clients[load.client]
        result = clients.measure(load, words, broker.cpu, seconds=seconds, grace_seconds=grace_seconds)
        _progress(f"{purpose:8} {self.report.line(load, broker.name, result)}")
        return result

    def _client_settings(self, broker: Contender, load: KeyedLoad) -> Mapping[str, str]:
        if not load.tls:
            return {"bootstrap.servers": broker.server.bootstrap}
        return {
            "bootstrap.servers": f"{_HOST}:{self._tls_ports[broker.name]}",
            "security.protocol": "SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self._authority_file,
        }


def _progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def main() -> None:
    names = [*LOADS, HIGHEST]
    parser = argparse.ArgumentParser(prog="versus_kafka.keyed", description=__doc__)
    parser.add_argument(
        "loads",
        nargs="*",
        metavar="LOAD",
        help=f"any of {', '.join(names)} (default: all); `java:5000,10000` names rates",
    )
    parser.add_argument("--rounds", type=int, default=6, help="counted rounds of each load")
    parser.add_argument("--seconds", type=float, default=5.0, help="counted seconds of a round")
    parser.add_argument("--searches", type=int, default=3, help="searches for the highest rate")
    parser.add_argument("--warm", type=float, default=60.0, help="seconds in which Kafka's JVM compiles its code")
    parser.add_argument("--rate", type=int, help="records a second for all loads, and for the first try of a search")
    parser.add_argument("--sprawl-only", action="store_true", help="no Kafka: to profile Sprawl under the same loads")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Sprawl")
    parser.add_argument("--beside", type=Path, metavar="PROGRAM", help="also measure the `sprawl` of another version")
    parser.add_argument(
        "--chart", type=Path, help="draw the latency of the loads with several rates into this SVG file"
    )
    parser.add_argument("--json", type=Path, help="write the figures of all rounds to this file")
    parser.add_argument("--directory", type=Path, help="where the brokers keep their data (default: the system's)")
    options = parser.parse_args()
    if unknown := {name.partition(":")[0] for name in options.loads} - set(names):
        parser.error(f"unknown loads: {', '.join(sorted(unknown))}; there are: {', '.join(names)}")
    with tempfile.TemporaryDirectory(prefix="keyed-", dir=options.directory) as directory:
        comparison = KeyedComparison(options, obtain(), Path(directory))
        try:
            comparison.run(options.loads or names)
        finally:  # an interrupted run keeps the rounds that it has finished
            print(comparison.report.markdown())
            if options.chart:
                options.chart.write_text(comparison.report.chart())
            if options.json:
                options.json.write_text(comparison.report.json() + "\n")


if __name__ == "__main__":
    main()
