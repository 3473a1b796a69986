"""Compares `sprawl.routing=any` with direct routing, and with an earlier version: `python -m tools.bench.any_node`.

Each version has two nodes. One leads all partitions; clients of the other one's second listener use the relay. The
ways take turns in each round. Needs kcat, iproute2 and root, because it limits a link in its own network namespace.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Annotated, Final

import psutil
import typer
from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from sprawl_protocol.asking import frame_request
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchTopic
from tools.earlier_version import earlier_version
from tools.harness.ports import leased_port
from tools.harness.server import cpu_seconds, family
from tools.harness.sprawl_server import SprawlServer

_PARTITIONS: Final = 24
_RECORD_BYTES: Final = 1000
_TOPICS: Final = {"long": 480_000, "short": 60_000}
"""Numbers of records."""
_LINK_BITS: Final = 100_000_000
_SLOW_READERS: Final = 300
_IN_NAMESPACE: Final = "BENCH_HAS_OWN_NETWORK"


class RelayPair:
    def __init__(self, directory: Path, ending: ExitStack, program: Path | None = None) -> None:
        self.leader = SprawlServer(directory / "leader", settings={"node.id": "1"})
        self.entry = SprawlServer(directory / "entry", settings={"node.id": "2"})
        secret = self.leader.data_directory / "cluster.secret"
        self.entry.options = ["--seeds", self.leader.bootstrap, "--secret-file", str(secret)]
        for node in (self.leader, self.entry):
            any_port = leased_port()
            node.options += ["--listeners", f"PLAINTEXT://{node.bootstrap},ANY://127.0.0.1:{any_port}"]
            node.settings["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,ANY:PLAINTEXT"
            node.settings["listener.name.any.sprawl.routing"] = "any"
            node.program = program or node.program
            ending.callback(node.kill)
            node.start()
        self.entry.port = any_port
        self.processes = family(self.leader.pid, self.entry.pid)
        admin = AdminClient({"bootstrap.servers": self.leader.bootstrap})
        counts = {"small": 1, **dict.fromkeys(_TOPICS, _PARTITIONS)}
        topics = [NewTopic(name, count, replica_assignment=[[1]] * count) for name, count in counts.items()]
        for creation in admin.create_topics(topics).values():
            creation.result()

    def fill(self) -> None:
        producer = Producer({"bootstrap.servers": self.leader.bootstrap, "linger.ms": 100, "batch.size": 250_000})
        value = os.urandom(_RECORD_BYTES)
        for topic, count in _TOPICS.items():
            for number in range(1, count + 1):
                producer.produce(topic, value, partition=number % _PARTITIONS)
                if number % 30_000 == 0:
                    producer.flush()


@contextmanager
def _reading(node: SprawlServer, topic: str, consumers: int) -> Iterator[Callable[[], bool]]:
    """Reads a whole topic with each consumer. Yields a function that returns True while one of them reads."""
    command = ["kcat", "-C", "-q", "-b", node.bootstrap, "-t", topic, "-o", "beginning", "-f", ""]
    command += [
        "-c",
        str(_TOPICS[topic]),
        "-X",
        "queued.max.messages.kbytes=1000000",
        "-X",
        "queued.min.messages=1000000",
    ]
    with ExitStack() as ending:
        readers = [ending.enter_context(subprocess.Popen(command)) for _ in range(consumers)]
        yield lambda: any(reader.poll() is None for reader in readers)
    assert not any(reader.returncode for reader in readers), "kcat has failed"


@contextmanager
def _slow_link(node: SprawlServer) -> Iterator[None]:
    for rule in (
        "qdisc add dev lo root handle 1: htb",
        f"class add dev lo parent 1: classid 1:1 htb rate {_LINK_BITS}bit burst 128k cburst 128k quantum 65536",
        f"filter add dev lo parent 1: protocol ip u32 match ip sport {node.port} 0xffff flowid 1:1",
    ):
        subprocess.run(["tc", *rule.split()], check=True)
    yield
    subprocess.run(["tc", "qdisc", "del", "dev", "lo", "root"], check=True)


class SmallRecords:
    """Measures the time from a producer to a consumer."""

    def __init__(self, node: SprawlServer) -> None:
        common = {"bootstrap.servers": node.bootstrap, "socket.nagle.disable": "true"}
        self._producer = Producer({**common, "linger.ms": 0, "log_level": 3})
        self.consumer = Consumer({**common, "group.id": "bench", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition("small", 0, OFFSET_END)])
        while self.consumer.poll(0.3) is None:
            self._producer.produce("small", b"first")

    def next_ms(self) -> float:
        time.sleep(0.003)
        self._producer.poll(0)
        value, began = os.urandom(100), time.perf_counter()
        self._producer.produce("small", value)
        while (record := self.consumer.poll(1)) is None or record.value() != value:
            pass
        return (time.perf_counter() - began) * 1000


def _one_round(pair: RelayPair, node: SprawlServer, *, with_backlogs: bool) -> Iterator[tuple[str, float]]:
    small = SmallRecords(node)
    cpu = cpu_seconds(pair.processes)
    yield "small record, ms", median(small.next_ms() for _ in range(500))
    yield "small record, ms of the nodes' CPU", (cpu_seconds(pair.processes) - cpu) / 500 * 1000
    for topic, consumers, is_slow in (("long", 1, False), ("short", 16, False), ("short", 1, True)) * with_backlogs:
        size = _TOPICS[topic] * _RECORD_BYTES
        name = f"{consumers} x {size // 10**6} MB" + f" at {_LINK_BITS // 10**6} Mbit/s" * is_slow
        with _slow_link(pair.leader) if is_slow else ExitStack():
            began, cpu, delays = time.perf_counter(), cpu_seconds(pair.processes), []
            with _reading(node, topic, consumers) as is_reading:
                while is_reading():
                    delays.append(small.next_ms())
            seconds = time.perf_counter() - began
        yield f"{name}, s", seconds
        yield f"{name}, s of the nodes' CPU", cpu_seconds(pair.processes) - cpu
        yield f"{name}, small record beside it, ms", median(delays)
        if is_slow:
            yield f"{name}, % of the link", 100 * 8 * size / _LINK_BITS / seconds
    small.consumer.close()


def _growth_mb(node: SprawlServer) -> float:
    """Returns the growth of a node whose consumers ask for a backlog again and again, and read nothing."""
    places = [FetchPartition(partition=index, partition_max_bytes=1 << 20) for index in range(_PARTITIONS)]
    topics = [FetchTopic(topic="long", partitions=places)]
    request = FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=50 << 20, session_epoch=-1, topics=topics)
    process = psutil.Process(node.pid)
    before = peak = process.memory_info().rss
    with ExitStack() as ending:
        for _ in range(_SLOW_READERS):
            reader = ending.enter_context(socket.create_connection(("127.0.0.1", node.port)))
            reader.sendall(b"".join(frame_request(1, "slow", request, 11)) * 30)
        for _ in range(150):
            time.sleep(0.1)
            peak = max(peak, process.memory_info().rss)
    return float(peak - before) / 1e6


def main(
    rounds: Annotated[int, typer.Option(help="Rounds, of which the medians are shown.", min=1)] = 3,
    earlier: Annotated[str, typer.Option(help="Commit of the earlier version, which runs uncompiled.")] = "5dfda9c",
) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with TemporaryDirectory() as directory, ExitStack() as ending:
        present = RelayPair(Path(directory, "present"), ending)
        former = RelayPair(Path(directory, "former"), ending, earlier_version(earlier, Path(directory, "source")))
        present.fill()
        ways = {
            "direct": (present, present.leader),
            "any": (present, present.entry),
            f"any, {earlier}": (former, former.entry),
        }
        for _ in range(rounds):
            for way, (pair, node) in ways.items():
                for name, figure in _one_round(pair, node, with_backlogs=pair is present):
                    figures[name][way].append(figure)
        for way in ("direct", "any"):
            figures[f"growth with {_SLOW_READERS} slow readers, MB"][way].append(_growth_mb(ways[way][1]))
    print(f"| | {' | '.join(ways)} |\n|---|{'---:|' * len(ways)}")
    for name, by_way in figures.items():
        print(f"| {name} |", " | ".join(f"{median(by_way[way]):.2f}" if by_way[way] else "" for way in ways), "|")
    print(f"load average: {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    if _IN_NAMESPACE not in os.environ:
        os.environ[_IN_NAMESPACE] = "1"
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-m", "tools.bench.any_node", *sys.argv[1:]])
    typer.run(main)
