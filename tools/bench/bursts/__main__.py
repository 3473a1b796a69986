"""Measures an unrelated client's latency during bursts, against its latency at rest.

The client produces and consumes 100 records/s on one compiled broker with TLS, ACLs and about 3,000 partitions. With
several clusters, all stay up and alternate in each round. The last line of the output is a summary, and the exit code
is 1 if it has too few samples.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import psutil

from tools.bench.bursts.bursts import AT_REST, BURSTS, Burst, BurstRound
from tools.bench.bursts.bystander import TOPIC, Bystander
from tools.bench.bursts.report import HEADER, BurstResult, summarize, table_row
from tools.bench.cpu_quotas import CpuQuotas
from tools.bench.production.clusters import PREFIX, BenchmarkCluster, ClusterSecurity, SaslSslKafka, sprawl_server
from tools.bench.production.fleet import FLEET_TOPICS
from tools.bench.production.load import UsageMeter
from tools.harness.server import Server, family

_TOP: Final = Path(__file__).resolve().parents[3]
_SOURCE_FOLDERS: Final = ("sprawl", "protocol", "tools")
_TOPICS: Final = FLEET_TOPICS | {TOPIC: 1} | {f"{PREFIX}idle-{number}": 100 for number in range(15)}
"""About 3,000 partitions."""
_KAFKA_WARM_UP_ROUNDS: Final = 3
_SETTLING_SECONDS: Final = 1.0
_BUSY_HOST_CORES: Final = 0.15


@dataclass(frozen=True, slots=True)
class BurstContender:
    name: str
    cluster: BenchmarkCluster
    bystander: Bystander

    def run(self, burst: Burst, seconds: float, result: BurstResult) -> None:
        os.sync()  # dirty pages of the previous round would slow this one's fsyncs
        time.sleep(_SETTLING_SECONDS)
        leader_port = asyncio.run(self.bystander.find_leader())
        result.rates.append(burst.run(BurstRound(self.cluster, leader_port, seconds, partial(self._measuring, result))))

    @contextmanager
    def _measuring(self, result: BurstResult) -> Iterator[None]:
        with self.bystander.measuring(result.latencies):
            meter = UsageMeter(self.cluster)
            yield
            result.cores.append(meter.read().cores)


def _build_of(source: str) -> Path:
    """Compiles a checkout or a commit with its own tool. Another checkout is copied, because it may be read-only."""
    checkout = Path(source).resolve()
    if (checkout / "sprawl").exists() and not (checkout / "tools").exists():
        return checkout  # a build

    if checkout != _TOP:
        copy = _TOP / "build" / "compared" / checkout.name
        copy.mkdir(parents=True, exist_ok=True)
        for folder in _SOURCE_FOLDERS:
            shutil.rmtree(copy / folder, ignore_errors=True)
            if checkout.exists():
                shutil.copytree(checkout / folder, copy / folder, ignore=shutil.ignore_patterns("__pycache__"))
        if not checkout.exists():
            archive = subprocess.check_output(["git", "archive", source, *_SOURCE_FOLDERS], cwd=_TOP)
            subprocess.run(["tar", "-x"], input=archive, cwd=copy, check=True)
        checkout = copy

    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, (checkout, checkout / "protocol")))}
    command = [sys.executable, "-m", "tools.compiled"]
    build = subprocess.run(command, cwd=checkout, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout
    if not build.strip():
        sys.exit(f"cannot compile {checkout}")
    return Path(build.strip())


def _start_contenders(options: argparse.Namespace, directory: Path, stack: ExitStack) -> list[BurstContender]:
    quotas = stack.enter_context(closing(CpuQuotas())) if options.cores else None
    security = ClusterSecurity(directory, rsa=options.rsa)
    security.settings["sasl.enabled.mechanisms"] = "PLAIN,SCRAM-SHA-256"
    security.settings["group.initial.rebalance.delay.ms"] = "1000"

    def start(name: str, server: Server) -> BurstContender:
        stack.callback(server.kill)
        server.start()
        cluster = BenchmarkCluster(server, security, options.brokers)
        cluster.create_topics(_TOPICS, {})
        cluster.switch_to_scram()
        cluster.uses_scram = False
        bystander = Bystander(cluster)
        if quotas is not None:
            for process in family(*server.pids):
                quotas.limit(process.pid, options.cores)
        return BurstContender(name, cluster, bystander)

    builds = {"this checkout": _build_of(str(_TOP))} | {source: _build_of(source) for source in options.others}
    contenders = [
        start(name, sprawl_server(Path(tempfile.mkdtemp(dir=directory)), security, options.brokers, build))
        for name, build in builds.items()
    ]
    if options.kafka:
        login = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        security.settings["listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config"] = login
        contenders.append(start("Kafka", SaslSslKafka(directory / "kafka", security, options.brokers)))
    return contenders


def _compare(contenders: Sequence[BurstContender], burst: Burst, options: argparse.Namespace) -> list[BurstResult]:
    for kafka in contenders[-1:] if options.kafka else ():
        for _ in range(_KAFKA_WARM_UP_ROUNDS):
            kafka.run(burst, options.seconds, BurstResult())

    results = [(contender, BurstResult()) for contender in contenders]
    for number in range(options.rounds):
        for contender, result in reversed(results) if number % 2 else results:
            contender.run(burst, options.seconds, result)
    for contender, result in results:
        print(table_row(burst, contender.name, result), flush=True)
    return [result for _, result in results]


def _foreign_cpu_seconds() -> float:
    """Returns the CPU time of the host, without that of this process and its descendants."""
    host = psutil.cpu_times()
    own = (process.cpu_times() for process in family(os.getpid()))
    used = sum(times.user + times.system + times.children_user + times.children_system for times in own)
    return float(host.user + host.nice + host.system - used)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.bursts", description=__doc__)
    parser.add_argument("others", nargs="*", help="further checkouts, commits or compiled builds to compare")
    parser.add_argument("--bursts", nargs="+", choices=BURSTS, default=list(BURSTS))
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=6.0, help="the duration of a round")
    parser.add_argument("--brokers", type=int, choices=(1, 3), default=1, help="also the replication factor")
    parser.add_argument("--cores", type=float, help="limit the CPU time of each broker, which needs cgroups")
    parser.add_argument("--kafka", action="store_true", help="add Kafka, after three rounds of warm-up per burst")
    parser.add_argument("--rsa", action="store_true", help="use an RSA 2048 certificate instead of P-256")
    return parser.parse_args()


def main() -> None:
    options = _parse_options()
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))

    with tempfile.TemporaryDirectory(prefix="bursts-") as directory, ExitStack() as stack:
        contenders = _start_contenders(options, Path(directory), stack)
        began = time.monotonic()
        foreign_before = _foreign_cpu_seconds()
        print(HEADER)
        at_rest = _compare(contenders, AT_REST, options)[0]
        results = {BURSTS[name]: _compare(contenders, BURSTS[name], options)[0] for name in options.bursts}
        foreign_cores = (_foreign_cpu_seconds() - foreign_before) / (time.monotonic() - began)

    summary, has_enough_samples = summarize(at_rest, results)
    if foreign_cores > _BUSY_HOST_CORES:
        summary += f" The host was not idle: other processes used {foreign_cores:.1f} cores."
    print(f"\n{summary}")
    sys.exit(0 if has_enough_samples else 1)


if __name__ == "__main__":
    main()
