"""Kafka's own smoke test of Streams: windows, joins, suppression and a repartition topic under `exactly_once_v2`.

The instances lose their state when they are killed, so they restore it from their changelogs. A driver writes the input
meanwhile, and at the end compares each result with the one that it computes itself.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import ClassVar, Final

from tools.bench.kafka_dist import obtain, obtain_streams
from tools.exactly_once.applications import Application, compiled, java_command
from tools.exactly_once.workload import ExactlyOnceWorkload, WorkloadPlace

SOURCE: Final = Path(__file__).with_name("StreamsSmoke.java")
TOPICS: Final = (
    *("data", "fk", "echo", "max", "min", "min-suppressed", "min-raw", "dif", "sum", "sws-raw", "sws-suppressed"),
    *("cnt", "avg", "tagg"),
)
"""`SmokeTestDriver.topics()`. Streams creates all others itself."""
_PARTITIONS: Final = 3
_INSTANCES: Final = 2
_KEYS: Final = 20
_RECORDS_PER_SECOND: Final = 100
_SETTINGS: Final = ("replication.factor=3", "num.stream.threads=1", "statestore.cache.max.bytes=1000000")


class StreamsSmoke(ExactlyOnceWorkload):
    kill_seconds: ClassVar[float] = 60.0
    wait_limit: ClassVar[float] = 420.0
    protocol: ClassVar[Sequence[str]] = ("consumer.session.timeout.ms=10000", "consumer.heartbeat.interval.ms=2000")
    """Settings of the application that decide how its instances share tasks."""

    def __init__(self, place: WorkloadPlace) -> None:
        super().__init__(place)
        self._classpath = compiled(SOURCE, obtain_streams(obtain()))
        self._records = max(10, int(place.seconds * _RECORDS_PER_SECOND / _KEYS))
        self._driver_log = place.directory / "driver.log"
        self._driver: subprocess.Popen[bytes] | None = None
        self._applications: Sequence[Application] = ()

    def begin(self) -> Sequence[Application]:
        for topic in TOPICS:
            self.place.observer.create(topic, _PARTITIONS, 3, {"min.insync.replicas": "2"})
        numbers = (str(_KEYS), str(self._records), str(int(self.place.seconds)))
        with self._driver_log.open("wb") as log:
            self._driver = subprocess.Popen(
                self._command("verify", self.place.bootstrap, *numbers), stdout=log, stderr=log, start_new_session=True
            )
        self._applications = [
            Application(
                name,
                self._command("process", self.place.bootstrap, name, *_SETTINGS, *self.protocol),
                self.place.directory,
            )
            for name in (f"streams-{number}" for number in range(1, _INSTANCES + 1))
        ]
        return self._applications

    def unfinished(self) -> list[str]:
        assert self._driver is not None
        return [] if self._driver.poll() is not None else ["the driver still waits for results"]

    def verdict(self) -> list[str]:
        assert self._driver is not None
        said = self._driver_log.read_text(errors="replace")
        problems = []
        if self._driver.poll() != 0 or not re.search(r"^SUCCESS$", said, re.MULTILINE):
            problems.append(f"the results are wrong: {' | '.join(said.splitlines()[-12:])[-1500:]}")
        if "PROCESSED-MORE-THAN-GENERATED" in said:
            problems.append("records were processed twice")
        for each in self._applications:
            failed = re.findall(r".*FATAL: .*", each.log_path.read_text(errors="replace"))
            problems += [f"an instance of Streams gave up: {line[:600]}" for line in failed[:3]]
        return problems

    def figures(self) -> Mapping[str, int]:
        return {"records": self._records * _KEYS}

    def close(self) -> None:
        if self._driver is not None:
            self._driver.kill()
            self._driver.wait()

    def _command(self, *arguments: str) -> list[str]:
        return java_command("StreamsSmoke", *arguments, classpath=self._classpath)


class StreamsGroups(StreamsSmoke):
    """The same application, whose tasks the broker assigns (KIP-1071)."""

    protocol: ClassVar[Sequence[str]] = ("group.protocol=streams", "application.server=127.0.0.1:7070")
