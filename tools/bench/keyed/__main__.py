"""Compares Sprawl and Apache Kafka under keyed traffic: `python -m tools.bench.keyed`.

Brokers and clients keep their default settings. So Sprawl syncs each record before it acknowledges it, and Kafka does
not. Progress goes to the standard error, and tables in Markdown to the standard output. Needs Linux.

Latency counts from the time at which a record was due, so a lagging broker cannot hide it. Kafka warms up once for all
loads, until its compilers take less than 3% of its CPU time. CPU time includes a broker's catching up after a round.
A saturated load shows capacity rather than latency, because its records wait in the producers and their sockets.
"""

from __future__ import annotations

import argparse
import math
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from tools.bench.contenders import Contender
from tools.bench.jvm import FINISHED_PART, CompilerWatch
from tools.bench.kafka_dist import KafkaDist, KafkaServer, obtain
from tools.bench.keyed.report import BESIDE, CONSUMED_WITHIN_MS, SPRAWL, KeyedReport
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
    "1000-partitions": KeyedLoad(partitions=1000),
}
HIGHEST: Final = "highest"
"""Stands for the highest rate at which a broker's 99th percentile stays below `CONSUMED_WITHIN_MS`."""
_IDLE_CORES: Final = 0.15
_SPRAWLS: Final = (SPRAWL, BESIDE)
_GRACE_SECONDS: Final = 10.0
_CLIENTS_WARM_SECONDS: Final = 25.0
_WARM_TURN_SECONDS: Final = 8.0
_WARM_RATE: Final = 5000
"""A low rate has as many requests as a high one, and leaves time to the compilers."""
_WIDE_STEP: Final = 2.0
_NARROW_STEP: Final = 1.12
_LOWEST_RATE: Final = 100


@dataclass(frozen=True, slots=True)
class KeyedCase:
    load: KeyedLoad
    search: str | None = None
    """`HIGHEST`, or None for the rate of the load."""


def parse_cases(text: str) -> list[KeyedCase]:
    """Parses `LOAD[:RATE,...]`."""
    name, _, rates = text.partition(":")
    try:
        load = LOADS[name]
        return [
            KeyedCase(load, rate) if rate == HIGHEST else KeyedCase(replace(load, rate=int(rate or load.rate)))
            for rate in rates.split(",")
        ]
    except KeyError, ValueError:
        raise argparse.ArgumentTypeError(f"{text} has an unknown load or rate; --help lists them") from None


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
        step = min(step * step, _WIDE_STEP)
    return low


class KeyedComparison:
    def __init__(self, options: argparse.Namespace, dist: KafkaDist, directory: Path) -> None:
        self.report = KeyedReport()
        self._options = options
        self._dist = dist
        self._directory = directory
        self._clients: dict[str, KeyedClients] = {}

    def run(self, cases: Sequence[KeyedCase]) -> None:
        with (
            closing(KeyedClients.java(obtain(self._options.java_version), "KeyedLatency", logs=True)) as java,
            closing(KeyedClients.librdkafka()) as librdkafka,
            self._brokers() as brokers,
        ):
            self._clients = {JAVA: java, LIBRDKAFKA: librdkafka}
            self._warm(brokers[0], [case.load for case in cases])
            for case in cases:
                self._run_case(brokers, case)

    @contextmanager
    def _brokers(self) -> Iterator[list[Contender]]:
        settings = dict(setting.split("=", 1) for setting in self._options.set)
        brokers = [Contender(SPRAWL, SprawlServer(self._directory / "sprawl", settings=NO_UNDELETE | settings))]
        if self._options.beside is not None:
            other = SprawlServer(self._directory / "beside", settings=NO_UNDELETE, program=self._options.beside)
            brokers.append(Contender(BESIDE, other))
        if not self._options.sprawl_only:
            kafka = KafkaServer(self._dist, self._directory / "kafka")
            brokers.insert(0, Contender(f"Kafka {self._dist.version}", kafka))

        with ExitStack() as stack:
            for broker in brokers:
                # A clean stop of Kafka's quorum takes half a minute, and the data is not needed again.
                stack.callback(broker.server.stop if broker.name in _SPRAWLS else broker.server.kill)
                broker.server.start(wait=False)
            for broker in brokers:
                broker.server.wait_ready()
                broker.wait_for_nodes(1)
                _progress(f"{broker.name} on {broker.server.bootstrap}, pids {broker.server.pids}")
            yield brokers

    def _warm(self, broker: Contender, loads: Sequence[KeyedLoad]) -> None:
        """Repeats the loads until the broker's JIT compilers are idle, which also warms the clients' JVM."""
        light_loads = dict.fromkeys(replace(load, rate=_WARM_RATE) for load in loads)
        compilers = CompilerWatch(broker.server.pids)
        began = time.monotonic()
        with ExitStack() as stack:
            all_compilers = CompilerWatch([*broker.server.pids, self._clients[JAVA].pid])
            all_compilers.set_niceness(os.nice(0) - 10)
            stack.callback(all_compilers.set_niceness, os.nice(0))
            topics = {load: stack.enter_context(broker.topic(load.partitions)) for load in light_loads}
            while True:
                for load, topic in topics.items():
                    self._measure(broker, topic, load, min(_WARM_TURN_SECONDS, self._options.warm), "warm-up")
                part = compilers.compiling_part()
                seconds = time.monotonic() - began
                if (part < FINISHED_PART and seconds >= _CLIENTS_WARM_SECONDS) or seconds >= self._options.warm:
                    break
        if broker.name not in _SPRAWLS:
            outcome = "" if part < FINISHED_PART else " **Kafka is not warm yet: raise `--warm`.**"
            self.report.notes.append(
                f"{broker.name}: after a warm-up of {seconds:.0f} s, "
                f"JIT compilation took {part:.1%} of the CPU time.{outcome}"
            )

    def _run_case(self, brokers: Sequence[Contender], case: KeyedCase) -> None:
        """A first round does not count, because brokers open the partitions."""
        load = case.load
        with ExitStack() as stack:
            topics = {broker: stack.enter_context(broker.topic(load.partitions)) for broker in brokers}
            for broker, topic in topics.items():
                self._measure(broker, topic, replace(load, rate=_WARM_RATE) if case.search else load, 1.0, "warm-up")
            if case.search == HIGHEST:
                self._search_highest(topics, load)
            else:
                self._compare(topics, load)

    def _compare(self, topics: Mapping[Contender, str], load: KeyedLoad) -> None:
        for number in range(1, self._options.rounds + 1):
            for broker in topics if number % 2 else reversed(list(topics)):
                result = self._measure(broker, topics[broker], load, self._options.seconds, f"round {number}")
                self.report.add(load, broker.name, result)

    def _search_highest(self, topics: Mapping[Contender, str], load: KeyedLoad) -> None:
        """Later searches start at the result of the one before, and so need two or three tries."""
        rates = dict.fromkeys(topics, 0)
        for number in range(self._options.searches):
            for broker in reversed(list(topics)) if number % 2 else topics:
                keeps_up = partial(self._keeps_up, broker, topics[broker], load)
                step = _NARROW_STEP if rates[broker] else _WIDE_STEP
                rates[broker] = highest_rate(keeps_up, rates[broker] or load.rate, step)
                self.report.add_highest(load, broker.name, rates[broker])

    def _keeps_up(self, broker: Contender, topic: str, load: KeyedLoad, rate: int) -> bool:
        return self._try_rate(broker, topic, load, rate).consumed_p99 < CONSUMED_WITHIN_MS

    def _try_rate(self, broker: Contender, topic: str, load: KeyedLoad, rate: int) -> KeyedResult:
        load = replace(load, rate=rate)
        return self._measure(broker, topic, load, self._options.seconds, "search", grace_seconds=1.0)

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
        words = load.words(topic, {"bootstrap.servers": broker.server.bootstrap})
        clients = self._clients[load.client]
        compilers = CompilerWatch(broker.server.pids)
        compilers.compiling_part()
        result = clients.measure(load, words, broker.cpu, seconds=seconds, grace_seconds=grace_seconds)
        result = replace(result, memory_mb=broker.memory() / 1e6, compiling_percent=100 * compilers.compiling_part())
        _progress(f"{purpose:8} {self.report.line(load, broker.name, result)}")
        if math.isinf(result.consumed_p99):
            _wait_for_backlog(broker)
        return result


def _wait_for_backlog(broker: Contender) -> None:
    """A broker that has fallen behind still serves the requests in its sockets, and would disturb the next turn."""
    deadline = time.monotonic() + _GRACE_SECONDS
    while time.monotonic() < deadline:
        before = broker.cpu()
        time.sleep(0.25)
        if (broker.cpu() - before) / 0.25 < _IDLE_CORES:
            return
    _progress(f"{broker.name} is still busy {_GRACE_SECONDS:.0f} s after its turn")


def _progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.keyed", description=__doc__)
    parser.add_argument(
        "loads",
        nargs="*",
        type=parse_cases,
        metavar="LOAD[:RATE,...]",
        help=f"any of {', '.join(LOADS)} (default: all). A rate is in records/s, or `{HIGHEST}` for the highest rate "
        f"with a p99 below {CONSUMED_WITHIN_MS} ms",
    )
    parser.add_argument("--rounds", type=int, default=6, help="counted rounds of each load")
    parser.add_argument("--seconds", type=float, default=3.0, help="counted seconds of a round")
    parser.add_argument("--searches", type=int, default=3, help="searches for the highest rate")
    parser.add_argument("--warm", type=float, default=600.0, help="maximum seconds of JIT warm-up for Kafka")
    parser.add_argument("--java-version", help="the version of the Java clients (default: Kafka's)")
    parser.add_argument("--sprawl-only", action="store_true", help="no Kafka: to profile Sprawl under the same loads")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Sprawl")
    parser.add_argument("--beside", type=Path, metavar="PROGRAM", help="also measure the `sprawl` of another version")
    parser.add_argument(
        "--chart", type=Path, help="draw the latency of the loads with several rates into this SVG file"
    )
    parser.add_argument("--json", type=Path, help="write the figures of all rounds to this file")
    parser.add_argument("--directory", type=Path, help="where the brokers keep their data (default: the system's)")
    options = parser.parse_args()
    cases = [case for named in options.loads or map(parse_cases, [*LOADS, f"java:{HIGHEST}"]) for case in named]
    with tempfile.TemporaryDirectory(prefix="keyed-", dir=options.directory) as directory:
        comparison = KeyedComparison(options, obtain(), Path(directory))
        try:
            comparison.run(cases)
        finally:  # an interrupted run keeps the rounds that it has finished
            print(comparison.report.markdown())
            if options.json:
                options.json.write_text(comparison.report.json() + "\n")
        if options.chart:
            options.chart.write_text(comparison.report.chart())


if __name__ == "__main__":
    main()
