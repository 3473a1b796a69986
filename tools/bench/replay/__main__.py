"""Runs the scenarios on Sprawl and Apache Kafka in alternation, and prints a Markdown table.

Both brokers keep their default durability, so Sprawl fsyncs each record before it acknowledges it, and Kafka does not.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Final

from tools.bench.contenders import Contender
from tools.bench.jvm import FINISHED_PART, CompilerWatch
from tools.bench.kafka_cluster import KafkaCluster
from tools.bench.kafka_dist import obtain
from tools.bench.replay.scenarios import SCENARIOS, SMALL_BATCHES, ReplayTarget
from tools.bench.replay.volume import MKFS_OPTIONS, VolumeLimits, emulated_volume
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer

_FREQUENT_CLEANUP: Final = {"log.retention.check.interval.ms": "2000", "log.cleaner.backoff.ms": "2000"}
"""Keeps two minutes at full throughput within the volume's size."""
_WARM_UP_STEP_SECONDS: Final = 10.0
_MAX_WARM_UP_SECONDS: Final = 600.0


class _OtherBuild(SprawlServer):
    def __init__(self, directory: Path, build: Path, settings: dict[str, str], nodes: int) -> None:
        super().__init__(directory, settings=settings, nodes=nodes)
        self._build = build

    def command(self) -> list[str]:
        return ["env", f"PYTHONPATH={self._build}", *super().command()]


def main() -> None:
    options = _arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stops the brokers and unmounts the volume
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="replay-")), "volume")
        if options.volume != "local":
            limits = VolumeLimits(options.latency_ms / 1000, options.iops, options.mib_per_second * 2**20)
            stack.enter_context(emulated_volume(directory, options.volume, options.gib << 30, limits))
        targets = [
            ReplayTarget(broker, options.replicas, options.rate * 1e6) for broker in _brokers(options, directory)
        ]
        for target in targets:
            stack.callback(target.broker.server.kill)
            target.broker.server.start()
            target.broker.wait_for_nodes(options.replicas)
            if isinstance(target.broker.server, KafkaCluster):
                _warm_up(target)
        print(f"| scenario | measure | {' | '.join(target.broker.name for target in targets)} |")
        print("|---" * (2 + len(targets)) + "|")
        for name, size in options.scenarios:
            _compare(name, size, targets, options.rounds, options.seconds)


def _compare(name: str, size: Sequence[int], targets: Sequence[ReplayTarget], rounds: int, seconds: float) -> None:
    """Prints each figure's median and range over the rounds."""
    title = ":".join([name, *map(str, size)])
    values: dict[str, dict[ReplayTarget, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        turns = [(target, stack.enter_context(SCENARIOS[name](target, *size))) for target in targets]
        for number in range(rounds):
            for target, measure in reversed(turns) if number % 2 else turns:
                figures = measure(seconds)
                _progress(
                    f"{title}, {target.broker.name}: { {key: round(value, 2) for key, value in figures.items()} }"
                )
                for key, value in figures.items():
                    values[key][target].append(value)
    for key, by_target in values.items():
        print(f"| {title} | {key} | {' | '.join(_cell(by_target[target]) for target in targets)} |", flush=True)


def _cell(values: Sequence[float]) -> str:
    low, middle, high = (f"{n:,.0f}" if n >= 100 else f"{n:.3g}" for n in (min(values), median(values), max(values)))
    return middle if low == high else f"{middle} ({low} to {high})"


def _warm_up(kafka: ReplayTarget) -> None:
    """Loads Kafka until its JIT compilers are nearly idle."""
    compilers = CompilerWatch(kafka.broker.server.pids)
    compilers.set_niceness(-10)
    began = time.monotonic()
    while time.monotonic() - began < _MAX_WARM_UP_SECONDS:
        with kafka.topic(96, {"file.delete.delay.ms": "0"}) as topic:
            kafka.replay(topic, replace(SMALL_BATCHES, bytes_per_second=15e6), _WARM_UP_STEP_SECONDS)
        if (compiling := compilers.compiling_part()) < FINISHED_PART:
            break
    compilers.set_niceness(0)
    _progress(f"Kafka's JIT compilers take {compiling:.0%} of its CPU time after {time.monotonic() - began:.0f} s")


def _brokers(options: argparse.Namespace, directory: Path) -> list[Contender]:
    cleanup = {} if all(name == "partitions" for name, _ in options.scenarios) else _FREQUENT_CLEANUP
    settings = NO_UNDELETE | cleanup | dict(item.split("=", 1) for item in options.set)
    brokers = [Contender("Sprawl", SprawlServer(directory / "sprawl", settings=settings, nodes=options.replicas))]
    if options.beside:
        brokers.append(
            Contender(
                "other build",
                _OtherBuild(directory / "beside", options.beside, NO_UNDELETE | cleanup, options.replicas),
            )
        )
    if not options.sprawl_only:
        dist = obtain()
        kafka = KafkaCluster(dist, directory / "kafka", options.replicas)
        for member in kafka.members:
            member.settings |= cleanup | {"log.initial.task.delay.ms": "0", "log.segment.delete.delay.ms": "0"}
        brokers.append(Contender(f"Kafka {dist.version}", kafka))
    return brokers


def _progress(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)


def parse_scenarios(text: str) -> list[tuple[str, tuple[int, ...]]]:
    """Parses `NAME[:N,...]` into the name and the arguments of each run."""
    name, _, sizes = text.partition(":")
    if name not in SCENARIOS:
        raise argparse.ArgumentTypeError(f"unknown scenario '{name}'; choose from {', '.join(SCENARIOS)}")
    return [(name, (int(size),) if size else ()) for size in sizes.split(",")]


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tools.bench.replay",
        description=__doc__,
        epilog="scenarios:\n" + "\n".join(f"  {name}: {scenario.__doc__}" for name, scenario in SCENARIOS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("scenarios", nargs="+", type=parse_scenarios, metavar="SCENARIO[:N,...]")
    parser.add_argument("--volume", choices=["local", *MKFS_OPTIONS], default="local", help="emulation needs root")
    parser.add_argument("--replicas", type=int, default=1, help="brokers and replicas, all on the same volume")
    parser.add_argument("--rate", type=float, default=6, help="MB/s of the scenario partitions (default: 6)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=120, help="length of a round (default: 120)")
    parser.add_argument("--sprawl-only", action="store_true", help="leave out Kafka")
    parser.add_argument("--beside", type=Path, metavar="BUILD", help="also measure this output of `make compiled`")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Sprawl")
    volume = parser.add_argument_group("emulated volume (default: AWS gp3)")
    volume.add_argument("--latency-ms", type=float, default=1)
    volume.add_argument("--iops", type=float, default=3000)
    volume.add_argument("--mib-per-second", type=float, default=125)
    volume.add_argument("--gib", type=int, default=12, help="size, which is allocated in memory (default: 12)")
    options = parser.parse_args()
    options.scenarios = [run for runs in options.scenarios for run in runs]
    return options


if __name__ == "__main__":
    main()
