"""Runs a load with the Go client, and measures what the brokers and the machine use meanwhile."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path
from typing import Final

import psutil

from tools.bench.jvm import CompilerWatch
from tools.bench.production.clusters import PASSWORD, USER, BenchmarkCluster
from tools.harness.built_once import built_once
from tools.harness.server import cpu_seconds, family

_SOURCES: Final = Path(__file__).with_name("go")
_CACHE: Final = Path(__file__).resolve().parents[3] / ".cache" / "production-load"
_PARTITIONS: Final = 24


@dataclass(frozen=True, slots=True)
class ProductionLoad:
    rate: int
    """Records/s of all producers together."""
    keyed: bool
    size: int
    partitions: int = _PARTITIONS
    producers: int = 4
    consumers: int = 2

    def __str__(self) -> str:
        if self.keyed:
            return f"{self.rate:,} keyed records/s" + (
                "" if self.partitions == _PARTITIONS else f", {self.partitions} partitions"
            )
        return f"{self.rate * self.size / 1e6:g} MB/s without keys"


@dataclass(frozen=True, slots=True)
class BenchmarkUsage:
    seconds: float
    cpu_seconds: float
    """The CPU time of all brokers."""
    machine_utilization: float
    jit_share: float
    broker_bytes: int
    """The resident memory of the largest broker process."""

    @property
    def cores(self) -> float:
        return self.cpu_seconds / self.seconds


@dataclass(frozen=True, slots=True)
class ProductionRound:
    records: int
    p50_ms: float
    p99_ms: float
    usage: BenchmarkUsage


class UsageMeter:
    """Measures what the brokers and the machine use from its creation on."""

    def __init__(self, cluster: BenchmarkCluster) -> None:
        self._processes = family(*cluster.server.pids)
        self._compilers = CompilerWatch(cluster.server.pids)
        self._compilers.compiling_part()
        psutil.cpu_percent()
        self._cpu_before = cpu_seconds(self._processes)
        self._started = time.monotonic()

    def read(self) -> BenchmarkUsage:
        return BenchmarkUsage(
            seconds=time.monotonic() - self._started,
            cpu_seconds=cpu_seconds(self._processes) - self._cpu_before,
            machine_utilization=psutil.cpu_percent() / 100,
            jit_share=self._compilers.compiling_part(),
            broker_bytes=max(process.memory_info().rss for process in self._processes),
        )


def measure(cluster: BenchmarkCluster, topic: str, load: ProductionLoad, seconds: float, seed: int) -> ProductionRound:
    """Runs one round. Raises `RuntimeError` if a record fails, or is not consumed."""
    job = asdict(load) | {"topic": topic, "seconds": seconds, "seed": seed}
    os.sync()  # Kafka's dirty pages would slow the next contender's fsyncs

    with subprocess.Popen(client_command("records", cluster, job), stdout=subprocess.PIPE, text=True) as client:
        assert client.stdout is not None, "it is a pipe"
        client.stdout.readline()
        meter = UsageMeter(cluster)
        client.stdout.readline()
        usage = meter.read()
        result = client.stdout.read()

    if client.returncode:
        raise RuntimeError(f"{load}: the client exited with code {client.returncode}")
    return ProductionRound(**json.loads(result), usage=usage)


def client_command(kind: str, cluster: BenchmarkCluster, job: Mapping[str, object]) -> list[str]:
    address = {
        "bootstrap": cluster.server.bootstrap,
        "authority": cluster.authority_file,
        "user": USER,
        "password": PASSWORD,
        "scram": cluster.uses_scram,
    }
    return [str(_client()), kind, json.dumps({**job, **address})]


@cache
def _client() -> Path:
    def build(directory: Path) -> None:
        subprocess.run(["go", "build", "-buildvcs=false", "-o", directory / "load", "."], cwd=_SOURCES, check=True)

    return built_once(_CACHE, sorted(_SOURCES.iterdir()), build) / "load"
