"""Runs the production benchmark. Progress goes to standard error, and a Markdown table to standard output."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Final

from tools.bench.jvm import FINISHED_PART, CompilerWatch
from tools.bench.production.clusters import BenchmarkCluster, ClusterSecurity, SaslSslKafka, sprawl_server
from tools.bench.production.fleet import FLEET_LOADS, FLEET_TOPICS, FleetLoad, measure_fleet, running_fleet
from tools.bench.production.load import ProductionLoad, measure
from tools.bench.production.report import FLEET_HEADER, HEADER, fleet_row, table_row
from tools.harness.server import Server

_DEFAULT_LOADS: Final = ("keyed:1000", "keyed:10000", "bulk:40", "bulk:10", "bulk:8", "keyed:150:30", "keyed:100")
"""Light loads come last, because a cold Kafka would need much longer to warm up under them."""
_LOAD_SYNTAX: Final = (
    "keyed:RECORDS_PER_SECOND[:PARTITIONS], bulk:MB_PER_SECOND, SCENARIO[:CLIENTS[:RATE]], or `fleet` for all "
    f"scenarios: {', '.join(FLEET_LOADS)}"
)
_WARM_ROUND_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class ProductionContender:
    name: str
    cluster: BenchmarkCluster
    topic_config: Mapping[str, str] = field(default_factory=dict)

    @property
    def needs_warm_up(self) -> bool:
        return isinstance(self.cluster.server, SaslSslKafka)


def parse_load(text: str) -> ProductionLoad | FleetLoad:
    kind, *arguments = text.split(":")
    if all(argument.isdecimal() and int(argument) for argument in arguments):
        match kind, [int(argument) for argument in arguments]:
            case "keyed", [rate]:
                return ProductionLoad(rate=rate, keyed=True, size=300)
            case "keyed", [rate, partitions]:
                return ProductionLoad(rate=rate, keyed=True, size=300, partitions=partitions)
            case "bulk", [rate]:
                return ProductionLoad(rate=rate * 1000, keyed=False, size=1000, producers=1, consumers=1)
            case _, [] if kind in FLEET_LOADS:
                return FLEET_LOADS[kind]
            case _, [clients] if kind in FLEET_LOADS:
                return replace(FLEET_LOADS[kind], clients=clients)
            case _, [clients, rate] if kind in FLEET_LOADS:
                return replace(FLEET_LOADS[kind], clients=clients, rate=rate)
    raise argparse.ArgumentTypeError(f"{text!r} is not {_LOAD_SYNTAX}")


def _parse_loads(text: str) -> list[ProductionLoad | FleetLoad]:
    return [*FLEET_LOADS.values()] if text == "fleet" else [parse_load(text)]


def _start_contenders(options: argparse.Namespace, directory: Path, stack: ExitStack) -> list[ProductionContender]:
    def start(server: Server, security: ClusterSecurity | None) -> BenchmarkCluster:
        stack.callback(server.kill)
        server.start()
        print(f"{server.directory}: pids {server.pids}", file=sys.stderr)
        return BenchmarkCluster(server, security, options.brokers)

    def start_sprawl(name: str, security: ClusterSecurity | None, build: Path | None = None) -> ProductionContender:
        server = sprawl_server(Path(tempfile.mkdtemp(dir=directory)), security, options.brokers, build)
        return ProductionContender(name, start(server, security))

    security = ClusterSecurity(directory)
    kafkas = []
    if not options.sprawl_only:
        kafka = start(SaslSslKafka(directory / "kafka", security, options.brokers), security)
        kafkas.append(ProductionContender("Kafka", kafka))
        if options.fsync:
            kafkas.append(ProductionContender("Kafka with fsync", kafka, {"flush.messages": "1"}))

    sprawls = [start_sprawl("Sprawl", security)]
    if options.plaintext:
        sprawls.append(start_sprawl("Sprawl in plaintext", None))
    sprawls += [start_sprawl(build.name, security, build) for build in options.beside]
    return sprawls + kafkas


def _warm(kafka: BenchmarkCluster, run_load: Callable[[float], object], max_seconds: float) -> None:
    """Repeats the load that is measured next, until Kafka's JIT compilers are idle, or for `max_seconds`."""
    compilers = CompilerWatch(kafka.server.pids)
    compilers.set_niceness(os.nice(0) - 10)
    deadline = time.monotonic() + max_seconds
    compilers.compiling_part()

    while (remaining := deadline - time.monotonic()) > 0:
        run_load(min(remaining, _WARM_ROUND_SECONDS))
        jit_share = compilers.compiling_part()
        print(f"warm-up: JIT compilation takes {jit_share:.0%} of Kafka's CPU time", file=sys.stderr)
        if jit_share < FINISHED_PART:
            break

    compilers.set_niceness(os.nice(0))


def _alternate[R](
    contenders: Mapping[str, Callable[[float, int], R]], options: argparse.Namespace
) -> dict[str, list[R]]:
    """Measures the rounds of each contender, given a duration and a seed. Their order is reversed after each round."""
    results: dict[str, list[R]] = {name: [] for name in contenders}
    order = list(contenders)
    for number in range(1, options.rounds + 1):
        for name in order:
            result = contenders[name](options.seconds, number)
            print(f"{name}: {result}", file=sys.stderr)
            results[name].append(result)
        order.reverse()
    return results


def _compare(contenders: Sequence[ProductionContender], load: ProductionLoad, options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        runs = {}
        for contender in contenders:
            topic = stack.enter_context(contender.cluster.topic(load.partitions, contender.topic_config))
            run = runs[contender.name] = partial(measure, contender.cluster, topic, load)
            run(1.0, seed=0)  # opens the partitions
            if contender.needs_warm_up:
                _warm(contender.cluster, partial(run, seed=0), options.warm)

        for name, rounds in _alternate(runs, options).items():
            print(table_row(load, name, rounds), flush=True)


def _compare_fleet(contenders: Sequence[ProductionContender], load: FleetLoad, options: argparse.Namespace) -> None:
    for contender in contenders:
        if contender.needs_warm_up and options.warm:
            with running_fleet(contender.cluster, load):
                _warm(contender.cluster, time.sleep, options.warm)

    runs = {contender.name: partial(measure_fleet, contender.cluster, load) for contender in contenders}
    for name, rounds in _alternate(runs, options).items():
        print(fleet_row(load, name, rounds), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.production", description=__doc__)
    parser.add_argument(
        "loads",
        nargs="*",
        type=_parse_loads,
        default=[_parse_loads(text) for text in _DEFAULT_LOADS],
        help=f"{_LOAD_SYNTAX} (default: {' '.join(_DEFAULT_LOADS)})",
    )
    parser.add_argument("--brokers", type=int, choices=(1, 3), default=3, help="also the replication factor")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15.0, help="the duration of a round")
    parser.add_argument("--warm", type=float, default=300.0, help="the longest warm-up of Kafka per load, in seconds")
    parser.add_argument("--no-fsync", dest="fsync", action="store_false", help="omit Kafka with flush.messages=1")
    parser.add_argument("--sprawl-only", action="store_true", help="run without Kafka, for example to profile")
    parser.add_argument("--plaintext", action="store_true", help="add Sprawl without TLS, SASL and ACLs")
    parser.add_argument("--beside", type=Path, action="append", default=[], metavar="BUILD", help="add another build")
    options = parser.parse_args()
    loads = [load for parsed in options.loads for load in parsed]

    with tempfile.TemporaryDirectory(prefix="production-") as directory, ExitStack() as stack:
        contenders = _start_contenders(options, Path(directory), stack)
        if record_loads := [load for load in loads if isinstance(load, ProductionLoad)]:
            print(HEADER)
            for load in record_loads:
                _compare(contenders, load, options)

        if fleet_loads := [load for load in loads if isinstance(load, FleetLoad)]:
            contenders = [contender for contender in contenders if not contender.topic_config]
            for contender in contenders:
                contender.cluster.create_topics(FLEET_TOPICS, {})
            print(f"\n{FLEET_HEADER}")
            for fleet_load in fleet_loads:
                _compare_fleet(contenders, fleet_load, options)


if __name__ == "__main__":
    main()
