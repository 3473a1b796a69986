"""Measures links to an Apache Kafka, side by side with MirrorMaker 2. Needs Java and Maven.

    python -m tools.bench.links [copy] [lag] [idle] [promotions]

- copy: both copy the same topic in turn. The CPU time is that of all processes except the source.
- lag: the time from the append at the source until a consumer of the copy has the record.
- idle: the CPU time of a node with many mirrors that get no records.
- promotions: the wait of ten producers while their topic is promoted and returned, on three nodes.
"""

from __future__ import annotations

import argparse
import random
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from confluent_kafka import OFFSET_END, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from tools.bench.kafka_dist import JVM_OPTIONS, KafkaDist, KafkaServer, obtain, obtain_mirror_maker
from tools.bench.tier import percentile
from tools.harness.ports import leased_port
from tools.harness.server import Server, call, cpu_seconds, family
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer
from tools.harness.waiting import until

PARTITIONS, SIZE = 10, 1000
_BYTES: Final = "org.apache.kafka.connect.converters.ByteArrayConverter"
_MIRROR_BATCHES: Final = {"MirrorMaker 2": 16384, "MirrorMaker 2 with large batches": 524288}
_PATIENCE: Final = 600.0
_names = (f"round{number}" for number in count())


class MirrorMaker(Server):
    """A worker of Kafka Connect. It runs for all rounds, so that its code is compiled after the first one."""

    def __init__(self, dist: KafkaDist, directory: Path, target: KafkaServer) -> None:
        super().__init__(directory, leased_port())
        self._dist, self.target = dist, target

    def command(self) -> list[str]:
        settings = self.directory / "worker.properties"
        settings.write_text(
            f"bootstrap.servers={self.target.bootstrap}\nlisteners=http://{self.bootstrap}\n"
            f"key.converter={_BYTES}\nvalue.converter={_BYTES}\nplugin.discovery=service_load\n"
            f"offset.storage.file.filename={self.directory / 'offsets'}\n"
        )
        main_class = "org.apache.kafka.connect.cli.ConnectStandalone"
        command = self._dist.command(main_class, str(settings), heap="2G", options=JVM_OPTIONS)
        yaml = (self._dist.home / "libs").glob("*yaml*")  # for the settings of its log
        command[command.index("-cp") + 1] = ":".join([f"{obtain_mirror_maker()}/*", *map(str, yaml)])
        return command

    def ready(self) -> bool:
        with suppress(OSError):
            return call(self.port, "GET", "/connectors") == []
        return False

    @contextmanager
    def copying(self, batch: int, source: KafkaServer, topic: str) -> Iterator[str]:
        """Yields the name of the copy. `batch`: bytes of the batches that it writes."""
        name = next(_names)
        settings = {
            "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
            "source.cluster.alias": name,
            "source.cluster.bootstrap.servers": source.bootstrap,
            "target.cluster.bootstrap.servers": self.target.bootstrap,
            "topics": topic,
            "tasks.max": PARTITIONS,
            "replication.factor": 1,
            "offset-syncs.topic.replication.factor": 1,
            "sync.topic.acls.enabled": False,
            "producer.override.batch.size": batch,
            "producer.override.compression.type": "lz4" if topic == "lz4" else "none",
        }
        call(self.port, "PUT", f"/connectors/{name}/config", settings)
        yield f"{name}.{topic}"
        call(self.port, "DELETE", f"/connectors/{name}")


@contextmanager
def linked(node: SprawlServer, source: KafkaServer, topics: str, writes: str = "refuse") -> Iterator[str]:
    """Yields the name of the copy. The link has this name, too, without the signs of a pattern."""
    name = topics.rstrip(".*")
    settings = {"bootstrap.servers": source.bootstrap, "topics.include": topics, "writes": writes}
    call(node.http_port, "POST", "/v1/links", {"name": name, "settings": settings, "plan": False})
    yield name
    call(node.http_port, "DELETE", f"/v1/links/{name}")


class MeasuredCopier(NamedTuple):
    name: str
    target: Server
    pids: Sequence[int]
    copying: Callable[[KafkaServer, str], Iterator[str]]


def create(source: Server, topics: Sequence[NewTopic]) -> None:
    admin = AdminClient({"bootstrap.servers": source.bootstrap})
    for start in range(0, len(topics), 1000):
        for made in admin.create_topics(list(topics[start : start + 1000]), request_timeout=_PATIENCE).values():
            made.result()


def has_records(admin: AdminClient, topic: str, least: int) -> bool:
    if topic not in admin.list_topics(timeout=60).topics:
        return False
    with suppress(KafkaException):  # the partitions have no leaders yet
        asked = admin.list_offsets({TopicPartition(topic, index): OffsetSpec.latest() for index in range(PARTITIONS)})
        return sum(each.result().offset for each in asked.values()) >= least
    return False


def delete(admin: AdminClient, topic: str) -> None:
    admin.delete_topics([topic])[topic].result()


def produce(source: Server, topic: str, records: int, settings: dict[str, object], rate: float = float("inf")) -> None:
    """Sends records of which LZ4 saves about a half."""
    producer, began = Producer({"bootstrap.servers": source.bootstrap, **settings}), time.monotonic()
    values = [random.randbytes(SIZE // 2).ljust(SIZE) for _ in range(1000)]
    for number in range(records):
        producer.produce(topic, values[number % len(values)], partition=number // 50 % PARTITIONS)
        if number % 50 == 49:
            time.sleep(max(began + number / rate - time.monotonic(), 0))
            while len(producer) > 50_000:
                producer.poll(0.01)
    producer.flush()


def measure_copy(given: argparse.Namespace, source: KafkaServer, copiers: Sequence[MeasuredCopier]) -> None:
    records = int(given.gigabytes * 1e9 / SIZE)
    for topic in ("none", "lz4"):
        create(source, [NewTopic(topic, PARTITIONS, 1)])
        produce(source, topic, records, {"compression.type": topic, "batch.size": given.batch})
        rounds: dict[str, list[tuple[float, float]]] = {each.name: [] for each in copiers}
        for each in list(copiers) * (given.rounds + 1):
            admin, processes = AdminClient({"bootstrap.servers": each.target.bootstrap}), family(*each.pids)
            began, cpu = time.monotonic(), cpu_seconds(processes)
            with each.copying(source, topic) as copy:
                until("the copy", partial(has_records, admin, copy, records), _PATIENCE, pause=0.1)
                rounds[each.name].append((time.monotonic() - began, cpu_seconds(processes) - cpu))
            delete(admin, copy)
        for name, (_, *warm) in rounds.items():
            wall, cpu = ([each[at] / given.gigabytes for each in warm] for at in (0, 1))
            print(
                f"copy, compression {topic}, {name}: {1000 / median(wall):.0f} MB/s, {median(cpu):.2f} CPU-s/GB "
                f"({min(cpu):.2f} to {max(cpu):.2f})"
            )


def measure_lag(given: argparse.Namespace, source: KafkaServer, copiers: Sequence[MeasuredCopier]) -> None:
    rate = 10e6 / SIZE
    for each in copiers:
        topic, lags = next(_names), list[float]()
        create(source, [NewTopic(topic, PARTITIONS, 1, config={"message.timestamp.type": "LogAppendTime"})])
        produce(source, topic, 1000, {})
        with each.copying(source, topic) as copy, ThreadPoolExecutor() as threads:
            until(
                "the copy",
                partial(has_records, AdminClient({"bootstrap.servers": each.target.bootstrap}), copy, 1000),
                _PATIENCE,
                pause=0.1,
            )
            consumer = Consumer({"bootstrap.servers": each.target.bootstrap, "group.id": topic})
            consumer.assign([TopicPartition(copy, index, OFFSET_END) for index in range(PARTITIONS)])
            processes = family(*each.pids)
            cpu = cpu_seconds(processes)
            producing = threads.submit(produce, source, topic, int(rate * given.seconds), {"linger.ms": 1}, rate)
            while not producing.done():
                if (record := consumer.poll(0.1)) is not None:
                    lags.append(time.time() * 1000 - record.timestamp()[1])
            producing.result()
            cpu = (cpu_seconds(processes) - cpu) / given.seconds
            consumer.close()
        lags = lags[len(lags) // 4 :]
        slow = percentile(lags, 0.99)
        print(f"lag, {each.name}: median {median(lags):.1f} ms, p99 {slow:.1f} ms, {cpu:.0%} of a core")


def measure_idle(given: argparse.Namespace, source: KafkaServer, node: SprawlServer) -> None:
    def has_all() -> bool:
        return (
            sum(each["lag"] == 0 for each in call(node.http_port, "GET", "/v1/links/idle")["topics"]) == given.mirrors
        )

    create(source, [NewTopic(f"idle{number}", 1, 1) for number in range(given.mirrors)])
    with linked(node, source, "idle.*"):
        until("the copy", has_all, _PATIENCE, pause=5)
        time.sleep(60)  # the new logs get their first checkpoint
        processes = family(node.pid)
        cpu = cpu_seconds(processes)
        time.sleep(60)  # some work comes once a minute
        print(f"idle, {given.mirrors} mirrors: {(cpu_seconds(processes) - cpu) / 60:.1%} of a core")


def measure_promotions(given: argparse.Namespace, source: KafkaServer, nodes: SprawlServer) -> None:
    """Each producer sends 20 records per second. A record counts for the latest order before its answer."""
    over, waits, errors, order = threading.Event(), {"before": [], "promote": [], "return": []}, [], "before"

    def note(error: KafkaError | None, record: Message) -> None:
        waits[order].append(record.latency()) if error is None else errors.append(error)

    def write() -> None:
        producer = Producer({"bootstrap.servers": nodes.bootstrap, "enable.idempotence": True})
        while not over.is_set():
            producer.produce("moved", bytes(SIZE), partition=random.randrange(PARTITIONS), on_delivery=note)
            due = time.monotonic() + 0.05
            while (left := due - time.monotonic()) > 0.001:
                producer.poll(left)
        producer.flush()

    create(source, [NewTopic("moved", PARTITIONS, 1)])
    with linked(nodes, source, "moved", "forward"), ThreadPoolExecutor(10) as threads, ExitStack() as stack:
        stack.callback(over.set)
        until(
            "the copy",
            partial(has_records, AdminClient({"bootstrap.servers": nodes.bootstrap}), "moved", 0),
            _PATIENCE,
            pause=0.1,
        )
        for _ in range(10):
            threads.submit(write)
        time.sleep(3)
        waits["before"].clear()  # the producers have connected
        time.sleep(3)
        for order in ["promote", "return"] * given.promotions:
            conditions = {"quiet": 0} if order == "promote" else {}
            body = {"topics": ["moved"], "plan": False, **conditions}
            while problem := call(nodes.http_port, "POST", f"/v1/links/moved/{order}", body)[0]["problem"]:
                print(problem)
                time.sleep(1)
            time.sleep(random.uniform(0.5, 1))
    for name, found in waits.items():
        figures = (f"{percentile(found, share) * 1000:.0f} ms" for share in (0.5, 0.99))
        print(f"wait, {name}: median {next(figures)}, p99 {next(figures)}, at most {max(found) * 1000:.0f} ms")
    print(f"{len(errors)} errors of producers", *{str(each) for each in errors})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=["copy", "lag", "promotions", "idle"])
    parser.add_argument("--gigabytes", type=float, default=0.5, help="size of the copied topic, before compression")
    parser.add_argument("--batch", type=int, default=16384, help="bytes of its batches; the default of Java")
    parser.add_argument("--rounds", type=int, default=3, help="after one that warms up")
    parser.add_argument("--seconds", type=float, default=15.0, help="for the lag")
    parser.add_argument("--mirrors", type=int, default=10_000, help="idle topics")
    parser.add_argument("--promotions", type=int, default=100)
    parser.add_argument("--alone", action="store_true", help="without MirrorMaker")
    given, dist = parser.parse_args(), obtain()
    with tempfile.TemporaryDirectory(prefix="links-") as name, ExitStack() as stack:
        directory, settings = Path(name), {"sprawl.durability": "disk"}
        source = KafkaServer(dist, directory / "source", settings={"log.index.size.max.bytes": "1048576"})
        stack.callback(source.kill)  # thousands of partitions would take long to close
        source.start()
        node = stack.enter_context(SprawlServer(directory / "sprawl", settings=NO_UNDELETE | settings))
        with ExitStack() as rivals:
            copiers = [MeasuredCopier("Sprawl", node, [node.pid], partial(linked, node))]
            if {"copy", "lag"} & set(given.parts) and not given.alone:
                target = KafkaServer(dist, directory / "target", settings={"log.segment.delete.delay.ms": "0"})
                worker = rivals.enter_context(MirrorMaker(dist, directory / "worker", rivals.enter_context(target)))
                for title, batch in _MIRROR_BATCHES.items():
                    copiers.append(
                        MeasuredCopier(title, target, [worker.pid, target.pid], partial(worker.copying, batch))
                    )
            if "copy" in given.parts:
                measure_copy(given, source, copiers)
            if "lag" in given.parts:
                measure_lag(given, source, copiers)
        if "promotions" in given.parts:
            with SprawlServer(
                directory / "three", settings=settings | {"default.replication.factor": "3"}, nodes=3
            ) as three:
                measure_promotions(given, source, three)
        if "idle" in given.parts:
            measure_idle(given, source, node)


if __name__ == "__main__":
    main()
