"""Runs a load with the Go client, and measures what the brokers and the machine use meanwhile."""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path
from typing import Final

import psutil

from tools.bench.production.clusters import PASSWORD, USER, BenchmarkCluster
from tools.bench.versus_kafka.jvm import CompilerWatch
from tools.built_once import built_once
from tools.harness.server import cpu_seconds, family

_SOURCES: Final = Path(__file__).with_name("go")
_CACHE: Final = Path(__file__).resolve().parents[3] / ".cache" / "production-load"


@dataclass(frozen=True, slots=True)
class ProductionLoad:
    rate: int
    """Records/s of all producers together."""
    keyed: bool
    size: int
    partitions: int = 24
    producers: int = 4
    consumers: int = 2

    def __str__(self) -> str:
        if self.keyed:
            return f"{self.rate:,} keyed records/s"
        return f"{self.rate * self.size / 1e6:g} MB/s without keys"


@dataclass(frozen=True, slots=True)
class ProductionRound:
    records: int
    p50_ms: float
    p99_ms: float
    seconds: float
    cpu_seconds: float
    """The CPU time of all brokers."""
    machine_utilization: float
    jit_share: float
    broker_bytes: int
    """The resident memory of the largest broker process."""


def measure(cluster: BenchmarkCluster, topic: str, load: ProductionLoad, seconds: float, seed: int) -> ProductionRound:
    """Runs one round. Raises `RuntimeError` if a record fails, or is not consumed."""
    job = asdict(load) | {
        "bootstrap": cluster.server.bootstrap,
        "authority": cluster.authority_file,
        "user": USER,
        "password": PASSWORD,
        "topic": topic,
        "seconds": seconds,
        "seed": seed,
    }
    processes = family(*cluster.server.pids)
    compilers = CompilerWatch(cluster.server.pids)
    os.sync()  # Kafka's dirty pages would slow the next contender's fsyncs

    with subprocess.Popen([_client(), json.dumps(job)], stdout=subprocess.PIPE, text=True) as client:
        assert client.stdout is not None, "it is a pipe"
        client.stdout.readline()
        compilers.compiling_part()
        psutil.cpu_percent()
        cpu_before = cpu_seconds(processes)

        client.stdout.readline()
        cpu_used = cpu_seconds(processes) - cpu_before
        utilization = psutil.cpu_percent() / 100
        jit_share = compilers.compiling_part()
        result = client.stdout.read()

    if client.returncode:
        raise RuntimeError(f"{load}: the client exited with code {client.returncode}")
    return ProductionRound(
        **json.loads(result),
        seconds=seconds,
        cpu_seconds=cpu_used,
        machine_utilization=utilization,
        jit_share=jit_share,
        broker_bytes=max(process.memory_info().rss for process in processes),
    )


@cache
def _client() -> Path:
    def build(directory: Path) -> None:
        subprocess.run(["go", "build", "-buildvcs=false", "-o", directory / "load", "."], cwd=_SOURCES, check=True)

    return built_once(_CACHE, sorted(_SOURCES.iterdir()), build) / "load"
