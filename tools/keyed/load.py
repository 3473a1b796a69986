"""Describes a keyed load, and runs it in a process with clients.

The process stays for many loads, because a JVM needs time to compile its code. It reads one line for each load: words
such as `rate=10000`, with tabs between them. Names with a dot are settings of the clients. It prints `begin` when
records start to count, and `end` when they have arrived. `result` follows with the number of acknowledged records, and
p50 and p99 of the produce latency and of the end-to-end latency.
"""

from __future__ import annotations

import math
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tools.bench.kafka_dist import KafkaDist
from tools.harness.server import cpu_seconds, family

JAVA: Final = "Java"
LIBRDKAFKA: Final = "librdkafka"
_UNCOUNTED_SECONDS: Final = 1.5
"""Time for new clients to connect, get their producer ids and open their fetch sessions."""


@dataclass(frozen=True, slots=True)
class KeyedLoad:
    rate: int = 10_000
    """Records a second."""
    client: str = JAVA
    partitions: int = 100
    producers: int = 4
    consumers: int = 4
    size: int = 1000
    """Bytes of a value."""
    codec: str = "none"

    def words(self, topic: str, settings: Mapping[str, str]) -> dict[str, object]:
        counts = {name: getattr(self, name) for name in ("rate", "partitions", "producers", "consumers", "size")}
        return {"topic": topic, **counts, "compression.type": self.codec, **settings}


@dataclass(frozen=True, slots=True)
class KeyedResult:
    """Times are milliseconds since a record was due. They are infinite for records that did not arrive in time."""

    acknowledged_p50: float
    acknowledged_p99: float
    consumed_p50: float
    consumed_p99: float
    cores: float
    cpu_per_record: float
    """Microseconds of the broker for each acknowledged record."""
    client_cores: float
    memory_mb: float = math.nan
    compiling_percent: float = math.nan
    """The part of a JVM's compilers in the broker's CPU time. NaN stands for a figure that was not measured."""


class KeyedClients:
    """A process with clients that takes orders line by line."""

    def __init__(self, command: list[str]) -> None:
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self.pid = self._process.pid

    @classmethod
    def java(cls, dist: KafkaDist, main_class: str, *, logs: bool = False) -> KeyedClients:
        classes = dist.compiled(*sorted(Path(__file__).parent.glob("*.java")))
        logging = f"-Dlog4j2.configurationFile={dist.home / 'log4j2.yaml'}" if logs else "-Dlog4j2.level=OFF"
        options = ["-Xms1G", "-Xmx2G", "-XX:+UseSerialGC", "-XX:+ExitOnOutOfMemoryError", logging]
        return cls([dist.java, *options, "-cp", f"{dist.classpath}:{classes}", main_class])

    @classmethod
    def librdkafka(cls) -> KeyedClients:
        return cls([sys.executable, "-m", "tools.keyed.librdkafka"])

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()

    def order(self, words: Mapping[str, object]) -> None:
        print(*(f"{name}={value}" for name, value in words.items()), sep="\t", file=self._process.stdin, flush=True)

    def answer(self, first_word: str) -> list[str]:
        """Waits for a line that starts with the word, and returns its other words. Raises `RuntimeError`."""
        assert self._process.stdout is not None
        for line in self._process.stdout:
            words = line.split()
            if words[:1] == [first_word]:
                return words[1:]
            print(line, end="", file=sys.stderr)
        raise RuntimeError(f"the clients ended with code {self._process.wait()} before they printed `{first_word}`")

    def measure(
        self,
        load: KeyedLoad,
        words: Mapping[str, object],
        broker_cpu: Callable[[], float],
        *,
        seconds: float,
        grace_seconds: float,
        uncounted_seconds: float = _UNCOUNTED_SECONDS,
    ) -> KeyedResult:
        """Runs the load once. Records may arrive until `grace_seconds` after the last one was due."""
        counts = {"uncounted": round(load.rate * uncounted_seconds), "counted": int(load.rate * seconds) + 1}
        self.order({**words, **counts, "grace_ms": round(grace_seconds * 1000)})
        self.answer("begin")
        began = time.monotonic()
        broker_before = broker_cpu()
        clients_before = self._cpu()
        self.answer("end")
        elapsed = time.monotonic() - began
        broker_used = broker_cpu() - broker_before
        clients_used = self._cpu() - clients_before
        acknowledged, acknowledged_p50, acknowledged_p99, consumed_p50, consumed_p99 = map(float, self.answer("result"))
        return KeyedResult(
            acknowledged_p50,
            acknowledged_p99,
            consumed_p50,
            consumed_p99,
            cores=broker_used / elapsed,
            cpu_per_record=broker_used / max(acknowledged, 1) * 1e6,
            client_cores=clients_used / elapsed,
        )

    def _cpu(self) -> float:
        return cpu_seconds(family(self.pid))
