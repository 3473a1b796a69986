"""Provides the input of one size and shape as files and topics, and measures CPU time."""

from __future__ import annotations

import itertools
import os
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import psutil
from confluent_kafka import Producer

from tools.bench.features.inputs import json_line, registered_schemas, rows
from tools.harness.server import Server, call, exact_cpu_seconds, family
from tools.harness.sprawl_server import SPRAWL, SprawlServer

PARTITIONS: Final = 4
_NUMBERS: Final = itertools.count()


def new_name() -> str:
    return f"bench{next(_NUMBERS)}"


def cpu_of(work: Callable[[], object], server: Server | None, *, with_self: bool = False) -> float:
    """Returns the CPU seconds of the server, its workers and all commands during `work`, and optionally our own."""

    def total() -> float:
        own = os.times()
        seconds = own.children_user + own.children_system + (time.process_time() if with_self else 0)
        for process in family(server.pid) if server else ():
            with suppress(psutil.Error, OSError):  # a worker has exited, and counts for its parent
                times = process.cpu_times()
                seconds += exact_cpu_seconds(process.pid) + times.children_user + times.children_system
        return seconds

    before = total()
    work()
    return total() - before


def produce_all(server: Server, topic: str, records: Iterable[tuple[bytes | None, bytes]], codec: str = "lz4") -> None:
    """Produces keys and values with librdkafka."""
    failures: list[object] = []
    settings = {"compression.type": codec, "batch.size": 100_000, "linger.ms": 50, "delivery.report.only.error": True}
    producer = Producer(
        {"bootstrap.servers": server.bootstrap, "on_delivery": lambda error, _: failures.append(error)} | settings
    )
    for number, (key, value) in enumerate(records, 1):
        producer.produce(topic, value, key)
        if number % 50_000 == 0:
            producer.flush()
    producer.flush()
    assert not failures, failures[0]


class FeatureWorkload:
    """A format is `json`, `drifting`, `avro`, `protobuf` or `json-schema`."""

    def __init__(self, server: SprawlServer, directory: Path, shape: str, count: int) -> None:
        self.server = server
        self.directory = directory
        self.shape = shape
        self.count = count
        self._filled: dict[str, str] = {}

    def lines(self, form: str = "json") -> Path:
        """Returns a file with the records as JSON lines."""
        is_drifting = form == "drifting"
        path = self.directory / f"{self.shape}-{self.count}-{is_drifting}.json"
        if not path.exists():
            path.write_text("".join(map(json_line, rows(self.shape, self.count, drifting=is_drifting))), "utf-8")
        return path

    def empty_topic(self, form: str = "json", settings: Mapping[str, str] | None = None) -> str:
        topic = new_name()
        self.http("POST", "/v1/topics", {"name": topic, "partitions": PARTITIONS, "configs": settings or {}})
        if schema := registered_schemas(self.shape).get(form):
            self.http("POST", f"/subjects/{topic}-value/versions", schema)
        return topic

    def topic(self, form: str = "json") -> str:
        """Returns a topic with the records."""
        if form not in self._filled:
            topic = self._filled[form] = self.empty_topic(form)
            schema = ("--value-schema", "topic") if form in registered_schemas(self.shape) else ()
            self.admin("topic", "produce", topic, "-z", "lz4", "-H", "origin=bench", *schema, stdin=self.lines(form))
        return self._filled[form]

    def http(self, method: str, path: str, body: object = None) -> Any:
        return call(self.server.http_port, method, path, body)

    def admin(self, *words: object, stdin: Path | None = None) -> int:
        return self.run(SPRAWL.with_name("sprawl-admin"), "-b", self.server.bootstrap, *words, stdin=stdin)

    def run(self, *words: object, stdin: Path | None = None) -> int:
        """Runs a command, and returns the number of lines that it has printed."""
        output = self.directory / "output"
        with (stdin or Path(os.devnull)).open("rb") as source, output.open("wb") as sink:
            done = subprocess.run(list(map(str, words)), stdin=source, stdout=sink, stderr=subprocess.PIPE, check=False)
        assert done.returncode == 0, done.stderr.decode()
        return output.read_bytes().count(b"\n")
