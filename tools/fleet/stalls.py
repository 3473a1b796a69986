"""Reports the longest event loop iterations of two brokers, with their stacks.

Each broker has 3,000 partitions, a thousand clients and 3.5 GB in segments of the default size. Every phase waits until
its work is visible on the disk or to a client.
"""

from __future__ import annotations

import os
import random
import subprocess
import time
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec
from confluent_kafka import Consumer, Producer, TopicPartition

from tools.bench.production.clusters import BenchmarkCluster, ClusterSecurity, sprawl_server
from tools.bench.production.fleet import FLEET_LOADS, FLEET_TOPICS, running_fleet
from tools.fleet.consumers import quiet_consumers
from tools.harness.sprawl_server import SPRAWL, SprawlServer
from tools.harness.waiting import until

_MAX_SECONDS: Final = 0.025
_BROKERS: Final = 2
_IDLE_TOPICS: Final = {f"idle-{number}": 100 for number in range(15)}
_RECORD_BYTES: Final = 10_000
_KEYS: Final = 5000
_GIB: Final = 1 << 30
_PHASE_SECONDS: Final = 900
_SHOWN_STACKS: Final = 3
_SHOWN_FRAMES: Final = 6


class RecordedStall(msgspec.Struct):
    ended: float
    seconds: float
    cpu_seconds: float
    gc_seconds: float
    stacks: list[tuple[list[str], float]]

    def __str__(self) -> str:
        lines = [
            f"  {self.seconds * 1000:.0f} ms, with {self.cpu_seconds * 1000:.0f} ms of CPU time and "
            f"{self.gc_seconds * 1000:.0f} ms of garbage collection"
        ]
        total = sum(seconds for _, seconds in self.stacks)
        for frames, seconds in self.stacks[:_SHOWN_STACKS]:
            lines.append(f"    {seconds / total:.0%}: {' < '.join(frames[:_SHOWN_FRAMES])}")
        return "\n".join(lines)


class StallReport:
    def __init__(self, file: Path, show: int) -> None:
        self._file = file
        self._show = show
        self.too_long: list[RecordedStall] = []

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        started = time.monotonic()
        yield
        complete_lines = self._file.read_bytes().rpartition(b"\n")[0]
        stalls = msgspec.json.Decoder(RecordedStall).decode_lines(complete_lines)
        stalls = [stall for stall in stalls if stall.ended > started]
        too_long = [stall for stall in stalls if stall.seconds > _MAX_SECONDS]
        self.too_long += too_long

        longest = sorted(stalls, key=lambda stall: stall.seconds, reverse=True)[: self._show]
        busiest = sorted(stalls, key=lambda stall: stall.cpu_seconds, reverse=True)[: self._show]
        longest += [stall for stall in busiest if stall not in longest]
        headline = f"{name}: {len(too_long)} long iterations in {time.monotonic() - started:.0f} s"
        print(headline, *longest, sep="\n", flush=True)

    def summary(self) -> str:
        limit = f"more than {_MAX_SECONDS * 1000:.0f} ms"
        if not self.too_long:
            return f"No event loop iteration took {limit}."

        longest = max(stall.seconds for stall in self.too_long)
        return (
            f"{len(self.too_long):,} event loop iterations took {limit}, and "
            f"{sum(stall.cpu_seconds > _MAX_SECONDS for stall in self.too_long):,} of them used that much CPU time. "
            f"The target is none. The longest delayed all clients of its broker by {longest * 1000:.0f} ms."
        )


class HeavyOperations:
    """The operations of the trial. Those on topics need the data that the previous ones leave."""

    def __init__(self, server: SprawlServer, cluster: BenchmarkCluster, group_size: int) -> None:
        self._group_size = group_size
        self._server = server
        self._cluster = cluster
        self._client_file = server.directory / "client.properties"
        self._client_file.write_text("".join(f"{key}={value}\n" for key, value in cluster.admin_settings.items()))

    def fill(self) -> None:
        self._cluster.create_topics({"changes": 1, "events": 1}, {"file.delete.delay.ms": "0"})
        producer = Producer({**self._cluster.admin_settings, "linger.ms": 50})
        value = random.Random(0).randbytes(_RECORD_BYTES)
        for topic, size in ("changes", 1.1 * _GIB), ("events", 2.1 * _GIB):
            for number in range(int(size / _RECORD_BYTES) + 1):
                producer.produce(topic, value, str(number % _KEYS))
                while len(producer) > _KEYS:
                    producer.poll(0.05)
            producer.flush(_PHASE_SECONDS)
            self._until_stored(topic, above=_BROKERS * size)

    def rebuild(self) -> None:
        partition = self._cluster.admin.list_topics("events", timeout=60).topics["events"].partitions[0]
        self._admin("partition", "move", "events", "0", "--yes", "--to", str(partition.leader))
        self._until_stored("events", below=3 * _GIB)
        self._admin("partition", "move", "events", "0", "--yes", "--to", ",".join(map(str, partition.replicas)))
        self._until_stored("events", above=_BROKERS * 2.1 * _GIB)

    def compaction(self) -> None:
        self._alter("changes", {"cleanup.policy": "compact"})
        self._until_stored("changes", below=_GIB)

    def retention(self) -> None:
        self._alter("events", {"retention.bytes": _GIB})
        self._until_stored("events", below=3 * _GIB)

    def tiering(self) -> None:
        self._alter("events", {"remote.storage.enable": "true", "local.retention.bytes": 1})
        self._until_stored("events", below=_GIB)
        settings = {**self._cluster.admin_settings, "group.id": "reader", "auto.offset.reset": "earliest"}
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition("events", 0)])
            records = consumer.consume(_KEYS, _PHASE_SECONDS)
        if sum(record.error() is None for record in records) < _KEYS:
            raise RuntimeError("the records in the cloud tier cannot be read")

    def rebalance(self) -> None:
        with running_fleet(self._cluster, replace(FLEET_LOADS["deploy"], clients=self._group_size)):
            time.sleep(10)

    def scrape(self) -> None:
        for port in range(self._server.http_port, self._server.http_port + _BROKERS):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=_PHASE_SECONDS) as response:
                response.read()

    def doctor(self) -> None:
        self._admin("cluster", "doctor", exit_codes=(0, 7))  # two brokers on one host deserve warnings

    def _alter(self, topic: str, settings: Mapping[str, object]) -> None:
        self._admin("config", "alter", "topic", topic, *(f"--set={key}={settings[key]}" for key in settings))

    def _admin(self, *arguments: str, exit_codes: tuple[int, ...] = (0,)) -> None:
        target = ["--bootstrap-server", self._server.bootstrap, "--command-config", str(self._client_file)]
        command = [str(SPRAWL.with_name("sprawl-admin")), *target, "--timeout", "120", *arguments]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode not in exit_codes:
            raise RuntimeError(f"{' '.join(arguments)} exited with code {result.returncode}: {result.stderr}")

    def _until_stored(self, topic: str, *, above: float = 0, below: float = float("inf")) -> None:
        """Waits until the size of all replicas' segments is in a range."""

        def is_in_range() -> bool:
            with suppress(FileNotFoundError):
                segments = self._server.data_directory.glob(f"*/{topic}-0/*.log*")
                return above < sum(segment.stat().st_size for segment in segments) < below
            return False

        until(f"{above:,.0f} to {below:,.0f} bytes of {topic}", is_in_range, _PHASE_SECONDS, pause=0.5)


def stalls_trial(directory: Path, consumers: int, show: int) -> bool:
    security = ClusterSecurity(directory)
    server = sprawl_server(directory, security, _BROKERS)
    (directory / "bucket").mkdir()
    server.settings |= {
        "remote.log.storage.system.enable": "true",
        "sprawl.tier.url": f"file://{directory}/bucket",
        "log.retention.check.interval.ms": "5000",
    }
    search_path = filter(None, [str(Path(__file__).with_name("probe")), os.environ.get("PYTHONPATH")])
    server.environment = {"PYTHONPATH": os.pathsep.join(search_path), "STALLS_FILE": str(directory / "stalls")}
    report = StallReport(directory / "stalls", show)

    with server, ExitStack() as clients:
        cluster = BenchmarkCluster(server, security, _BROKERS)
        with report.phase("topic creation"):
            cluster.create_topics(FLEET_TOPICS, {})
            cluster.create_topics(_IDLE_TOPICS, {})
        with report.phase("consumers connect"):
            clients.enter_context(running_fleet(cluster, quiet_consumers(consumers)))

        operations = HeavyOperations(server, cluster, group_size=min(consumers, 150))
        for operation in (
            operations.scrape,
            operations.doctor,
            operations.rebalance,
            operations.fill,
            operations.rebuild,
            operations.compaction,
            operations.retention,
            operations.tiering,
        ):
            with report.phase(operation.__name__):
                operation()
        with report.phase("consumers leave"):
            clients.close()

    print(report.summary())
    return not report.too_long
