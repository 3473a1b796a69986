"""Floods a cluster with single records, and times everything else: `python -m tools.keyed.overload`.

The producers refill their queues all the time. While these are full, the load is that of twice the cluster's capacity,
or of any higher rate. Two groups read the topic and commit, and each node is asked for `/readyz`. Exit code 1: an aim
is missed.
"""

from __future__ import annotations

import argparse
import itertools
import math
import multiprocessing
import re
import statistics
import sys
import tempfile
import threading
import time
import urllib.request
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import psutil
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from tools.bench.contenders import Contender
from tools.harness.server import call, family, memory_bytes
from tools.harness.sprawl_server import SprawlServer
from tools.keyed.librdkafka import end_offsets

_PARTITIONS: Final = 100
_QUEUED_RECORDS: Final = 200_000
"""Of all producers together."""
_POLL_SECONDS: Final = 0.5
_THROTTLE_PERIOD: Final = 0.1
"""That of a cgroup's CPU limit."""
_WAIT_LIMIT_SECONDS: Final = 120.0
_CATCH_UP_SECONDS: Final = 3.0
_MOST_GROWTH_MB: Final = 200
"""Memory that each node may gain: 64 MB of recent records, the requests of 120 connections, and the forecaster."""
_GROUPS: Final = {"classic": {"session.timeout.ms": "10000"}, "consumer": {"group.protocol": "consumer"}}

Offsets = tuple[float, list[int]]
"""A time, and an offset for each partition."""
Verdict = tuple[bool, str]


def flood(bootstrap: str, topic: str, count: int, seconds: float) -> float:
    """Sends one record in each request. Returns the part of the seconds in which most queues were full."""
    settings = {
        "bootstrap.servers": bootstrap,
        "client.id": "flood",
        "log_level": 0,
        "linger.ms": 0,
        "batch.num.messages": 1,
        "queue.buffering.max.messages": _QUEUED_RECORDS // count,
        "delivery.report.only.error": True,
    }
    producers = [Producer(settings) for _ in range(count)]
    keys = itertools.cycle([b"customer-%d" % number for number in range(100_000)])
    value = bytes(100)
    full_seconds = set()
    began = time.monotonic()
    while (elapsed := time.monotonic() - began) < seconds:
        full = 0
        for producer in producers:
            try:
                for key in itertools.islice(keys, 200):
                    producer.produce(topic, value, key)
            except BufferError:
                full += 1
            producer.poll(0)
        if full > count / 2:
            full_seconds.add(int(elapsed))
            time.sleep(0.05)
    for producer in producers:
        producer.purge(blocking=False)
    return len(full_seconds) / math.ceil(seconds)


def consumer_delays(ends: Sequence[Offsets], positions: Sequence[Offsets]) -> Iterator[float]:
    """Yields, for each sample of high watermarks, the seconds until the consumer had passed them in all partitions."""
    for sampled_at, offsets in ends:
        first = bisect_left(positions, True, key=lambda read: all(map(int.__ge__, read[1], offsets, strict=False)))
        yield max(positions[first][0] - sampled_at, 0.0) if first < len(positions) else math.inf


class ReadingMember:
    """The only member of a group. It reads the flooded topic, and commits twice a second."""

    def __init__(self, bootstrap: str, topic: str, group: str) -> None:
        self.group = group
        self.positions: list[Offsets] = []
        self.commit_seconds: list[float] = []
        self.assignments = 0
        self.losses = 0
        self.assigned = threading.Event()
        self._topic = topic
        self._committing_since: float | None = None
        settings = {"bootstrap.servers": bootstrap, "log_level": 0, "group.id": group, **_GROUPS[group]}
        reading = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "on_commit": self._committed}
        self._consumer = Consumer({**settings, **reading})

    def run(self, ended: threading.Event) -> None:
        self._consumer.subscribe([self._topic], on_assign=self._assign, on_lost=self._lose)
        partitions = [TopicPartition(self._topic, index) for index in range(_PARTITIONS)]
        commit_at = 0.0
        while not ended.is_set():
            self._consumer.consume(10_000, 0.05)
            now = time.monotonic()
            offsets = [max(position.offset, 0) for position in self._consumer.position(partitions)]
            self.positions.append((now, offsets))
            if self.assigned.is_set() and self._committing_since is None and now >= commit_at:
                self._committing_since = now
                commit_at = now + _POLL_SECONDS
                self._consumer.commit(offsets=[TopicPartition(self._topic, *pair) for pair in enumerate(offsets)])
        if self._committing_since is not None:
            self.commit_seconds.append(time.monotonic() - self._committing_since)
        self._consumer.close()

    def _assign(self, _consumer: Consumer, _partitions: object) -> None:
        self.assignments += 1
        self.assigned.set()

    def _lose(self, _consumer: Consumer, _partitions: object) -> None:
        self.losses += 1

    def _committed(self, error: KafkaError | None, _partitions: object) -> None:
        if self._committing_since is not None:
            self.commit_seconds.append(time.monotonic() - self._committing_since if error is None else math.inf)
        self._committing_since = None


class OverloadTrial:
    def __init__(self, broker: Contender, http_ports: Sequence[int], topic: str) -> None:
        self._broker = broker
        self._http_ports = http_ports
        self._topic = topic
        self._admin = broker.admin()
        self._members = [ReadingMember(broker.server.bootstrap, topic, group) for group in _GROUPS]
        self._ends: list[Offsets] = []
        self._ready_seconds: list[float] = []
        self._memory: list[int] = []
        self._leaderships: set[tuple[int, int]] = set()
        self._alert: tuple[float, str] | None = None

    def run(self, producers: int, seconds: float, core: float) -> list[Verdict]:
        flooded = threading.Event()
        ended = threading.Event()
        epoch_before = self._quorum_epoch()
        polls = [self._look_at_ends, self._look_at_leaders, self._look_at_memory, self._look_at_alerts]
        polls += [partial(self._look_at_readiness, port) for port in self._http_ports]
        spawning = multiprocessing.get_context("spawn")
        with ProcessPoolExecutor(1, spawning) as flooding, ThreadPoolExecutor(len(polls) + len(_GROUPS) + 1) as threads:
            try:
                tasks = [threads.submit(member.run, ended) for member in self._members]
                if not all(member.assigned.wait(_WAIT_LIMIT_SECONDS) for member in self._members):
                    raise TimeoutError("the groups got no partitions")
                began = time.monotonic()
                tasks += [threads.submit(_repeat, poll, flooded) for poll in polls]
                if core < 1:
                    tasks.append(threads.submit(_throttle, family(*self._broker.server.pids), core, ended))
                full = flooding.submit(flood, self._broker.server.bootstrap, self._topic, producers, seconds).result()
                flooded.set()
                time.sleep(_CATCH_UP_SECONDS)
            finally:
                flooded.set()
                ended.set()
            for task in tasks:
                task.result()
        elections = self._quorum_epoch() - epoch_before + len(self._leaderships) - _PARTITIONS
        return [*self._load_verdicts(full, began), *self._group_verdicts(), (not elections, f"{elections} elections")]

    def _load_verdicts(self, full: float, began: float) -> Iterator[Verdict]:
        last_at, offsets = self._ends[-1]
        rate = sum(offsets) / (last_at - began)
        yield full >= 0.7, f"{rate:,.0f} records a second taken; the producers' queues were full {full:.0%} of the time"
        yield _within("/readyz", self._ready_seconds, 1.0)
        half = len(self._memory) // 2
        start, early, late = (
            size / 1e6 for size in (self._memory[0], max(self._memory[:half]), max(self._memory[half:]))
        )
        memory = f"memory: {start:.0f} MB before, at most {early:.0f} in the first half and {late:.0f} in the second"
        yield max(early, late) - start <= _MOST_GROWTH_MB * len(self._http_ports), memory
        if self._alert is None:
            yield False, "no alert about the overload"
        else:
            raised_at, text = self._alert
            yield raised_at - began <= 30, f"alert after {raised_at - began:.0f} s: {text}"

    def _group_verdicts(self) -> Iterator[Verdict]:
        for member in self._members:
            name = f"{member.group} group"
            yield _within(f"{name}, commits", member.commit_seconds, 1.0)
            delays = list(consumer_delays(self._ends, member.positions))
            yield _within(f"{name}, behind the acknowledgements", delays, 2.0)
            is_kept = (member.assignments, member.losses) == (1, 0)
            yield is_kept, f"{name}: assigned {member.assignments} times, lost {member.losses} times"

    def _look_at_ends(self) -> None:
        """Notes the time before the request, so that a slow answer counts against the consumers."""
        self._ends.append((time.monotonic(), end_offsets(self._admin, self._topic, _PARTITIONS)))

    def _look_at_leaders(self) -> None:
        partitions = self._admin.list_topics(self._topic, _WAIT_LIMIT_SECONDS).topics[self._topic].partitions
        self._leaderships |= {(index, partition.leader) for index, partition in partitions.items()}

    def _look_at_memory(self) -> None:
        self._memory.append(memory_bytes(family(*self._broker.server.pids)))

    def _look_at_alerts(self) -> None:
        if self._alert is None:
            for alert in call(self._http_ports[0], "GET", "/v1/alerts?of=cluster"):
                if alert["name"] == "SprawlNodeOverloaded":
                    self._alert = (time.monotonic(), alert["text"])

    def _look_at_readiness(self, port: int) -> None:
        began = time.monotonic()
        try:
            _page(port, "/readyz")
        except OSError:
            self._ready_seconds.append(math.inf)
        else:
            self._ready_seconds.append(time.monotonic() - began)

    def _quorum_epoch(self) -> int:
        metrics = _page(self._http_ports[0], "/metrics")
        return int(re.findall(r"^kafka_server_raftmetrics_current_epoch (\d+)", metrics, re.MULTILINE)[0])


def _page(port: int, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=_WAIT_LIMIT_SECONDS) as response:
        return str(response.read().decode())


def _repeat(poll: Callable[[], None], ended: threading.Event) -> None:
    poll()
    while not ended.wait(_POLL_SECONDS):
        poll()


def _throttle(processes: Sequence[psutil.Process], core: float, ended: threading.Event) -> None:
    """Stops the processes for a part of each period, as a container's limit does."""
    while not ended.wait(core * _THROTTLE_PERIOD):
        for process in processes:
            with suppress(psutil.NoSuchProcess):  # a node's helper process may end
                process.suspend()
        time.sleep((1 - core) * _THROTTLE_PERIOD)
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.resume()


def _within(subject: str, seconds: Sequence[float], aim: float) -> Verdict:
    return max(seconds) <= aim, f"{subject}: median {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s"


def main() -> None:
    parser = argparse.ArgumentParser(prog="overload", description=__doc__)
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3), help="three nodes have three replicas")
    parser.add_argument("--producers", type=int, default=120)
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--core", type=float, default=1.0, help="part of the time in which nodes may run, such as 0.2")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Sprawl")
    options = parser.parse_args()
    settings = dict(setting.split("=", 1) for setting in options.set)
    with (
        tempfile.TemporaryDirectory(prefix="overload-") as directory,
        SprawlServer(Path(directory), settings=settings, nodes=options.nodes) as server,
    ):
        broker = Contender("Sprawl", server)
        broker.wait_for_nodes(options.nodes)
        with broker.topic(_PARTITIONS, options.nodes) as topic:
            trial = OverloadTrial(broker, range(server.http_port, server.http_port + options.nodes), topic)
            verdicts = trial.run(options.producers, options.seconds, options.core)
            for is_met, text in verdicts:
                print("ok    " if is_met else "MISSED", text, flush=True)
    sys.exit(0 if all(is_met for is_met, _ in verdicts) else 1)


if __name__ == "__main__":
    main()
