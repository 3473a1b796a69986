"""Runs the production benchmark. Progress goes to standard error, and a Markdown table to standard output."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tools.bench.production.clusters import BenchmarkCluster, ClusterSecurity, SaslSslKafka, sprawl_server
from tools.bench.production.load import ProductionLoad, ProductionRound, measure
from tools.bench.production.report import HEADER, table_row
from tools.bench.versus_kafka.jvm import FINISHED_PART, CompilerWatch
from tools.harness.server import Server

_DEFAULT_LOADS: Final = ("keyed:100", "keyed:1000", "keyed:10000", "bulk:10", "bulk:40")
_WARM_ROUND_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class ProductionContender:
    name: str
    cluster: BenchmarkCluster
    topic_config: Mapping[str, str] = field(default_factory=dict)


def parse_load(text: str) -> ProductionLoad:
    kind, _, rate = text.partition(":")
    if kind not in ("keyed", "bulk") or not rate.isdecimal() or not int(rate):
        raise argparse.ArgumentTypeError(f"{text!r} is neither keyed:RECORDS_PER_SECOND nor bulk:MB_PER_SECOND")

    if kind == "keyed":
        return ProductionLoad(rate=int(rate), keyed=True, size=300)
    return ProductionLoad(rate=int(rate) * 1000, keyed=False, size=1000, producers=1, consumers=1)


def _start_contenders(options: argparse.Namespace, directory: Path, stack: ExitStack) -> list[ProductionContender]:
    def start(server: Server, security: ClusterSecurity | None) -> BenchmarkCluster:
        stack.callback(server.kill)
        server.start()
        print(f"{server.directory}: pids {server.pids}", file=sys.stderr)
        return BenchmarkCluster(server, security)

    def start_sprawl(name: str, security: ClusterSecurity | None, build: Path | None = None) -> ProductionContender:
        server = sprawl_server(Path(tempfile.mkdtemp(dir=directory)), security, build)
        return ProductionContender(name, start(server, security))

    security = ClusterSecurity(directory)
    kafkas = []
    if not options.sprawl_only:
        kafka = start(SaslSslKafka(directory / "kafka", security), security)
        _warm(kafka, options.loads, options.warm)
        kafkas.append(ProductionContender("Kafka", kafka))
        kafkas.append(ProductionContender("Kafka with fsync", kafka, {"flush.messages": "1"}))

    sprawls = [start_sprawl("Sprawl", security)]
    if options.plaintext:
        sprawls.append(start_sprawl("Sprawl in plaintext", None))
    sprawls += [start_sprawl(build.name, security, build) for build in options.beside]
    return sprawls + kafkas


def _warm(kafka: BenchmarkCluster, loads: Sequence[ProductionLoad], max_seconds: float) -> None:
    """Repeats the loads until Kafka's JIT compilers are idle, or for `max_seconds`."""
    compilers = CompilerWatch(kafka.server.pids)
    compilers.set_niceness(os.nice(0) - 10)
    deadline = time.monotonic() + max_seconds

    while time.monotonic() < deadline:
        with kafka.topic(loads[0].partitions, {}) as topic:
            for load in loads:
                measure(kafka, topic, load, _WARM_ROUND_SECONDS, seed=0)

        jit_share = compilers.compiling_part()
        print(f"warm-up: JIT compilation takes {jit_share:.0%} of Kafka's CPU time", file=sys.stderr)
        if jit_share < FINISHED_PART:
            break

    compilers.set_niceness(os.nice(0))


def _compare(contenders: Sequence[ProductionContender], load: ProductionLoad, rounds: int, seconds: float) -> None:
    """Prints one row for each contender. Their order is reversed after each round."""
    results: dict[str, list[ProductionRound]] = {contender.name: [] for contender in contenders}
    with ExitStack() as stack:
        turns = []
        for contender in contenders:
            topic = stack.enter_context(contender.cluster.topic(load.partitions, contender.topic_config))
            measure(contender.cluster, topic, load, 1.0, seed=0)  # opens the partitions
            turns.append((contender, topic))

        for number in range(1, rounds + 1):
            for contender, topic in turns:
                result = measure(contender.cluster, topic, load, seconds, seed=number)
                print(f"{load}, {contender.name}: {result}", file=sys.stderr)
                results[contender.name].append(result)
            turns.reverse()

    for name, measured in results.items():
        print(table_row(load, name, measured), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.production", description=__doc__)
    parser.add_argument(
        "loads",
        nargs="*",
        type=parse_load,
        default=[parse_load(text) for text in _DEFAULT_LOADS],
        help=f"keyed:RECORDS_PER_SECOND or bulk:MB_PER_SECOND (default: {' '.join(_DEFAULT_LOADS)})",
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15.0, help="the duration of a round")
    parser.add_argument("--warm", type=float, default=1200.0, help="the longest warm-up of Kafka, in seconds")
    parser.add_argument("--sprawl-only", action="store_true", help="run without Kafka, for example to profile")
    parser.add_argument("--plaintext", action="store_true", help="add Sprawl without TLS, SASL and ACLs")
    parser.add_argument("--beside", type=Path, action="append", default=[], metavar="BUILD", help="add another build")
    options = parser.parse_args()

    with tempfile.TemporaryDirectory(prefix="production-") as directory, ExitStack() as stack:
        contenders = _start_contenders(options, Path(directory), stack)
        print(HEADER)
        for load in options.loads:
            _compare(contenders, load, options.rounds, options.seconds)


if __name__ == "__main__":
    main()
