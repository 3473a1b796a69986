"""Applications of the kinds that people move, each with a judge of its results. `moves.py` moves them.

`work` adds input while the application is stopped, runs the application on one side until its results are right, and
stops it. It raises `TrialError` if the results stay wrong.
"""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Final, Protocol

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

from tools.bench.kafka_dist import KafkaDist, obtain_streams
from tools.harness.ports import leased_port
from tools.harness.server import call
from tools.link_trial.clients import TrialError
from tools.link_trial.course import until

PARTITIONS: Final = 3
_RECORDS: Final = 600
"""Records of input for each run."""
_SECONDS: Final = 60.0
_CONNECTOR: Final = "TrialApplications$Numbers"


class TrialApplication(Protocol):
    name: str
    topics: Sequence[str]
    """The topics that must exist before the first run."""

    def work(self, bootstrap: str) -> None: ...


class JavaPrograms:
    def __init__(self, dist: KafkaDist, directory: Path) -> None:
        self._dist = dist
        self.directory = directory
        libraries = obtain_streams(dist)
        classes = dist.compiled(Path(__file__).with_name("TrialApplications.java"), classpath=libraries)
        services = directory / "plugins" / "META-INF" / "services"
        services.mkdir(parents=True)
        (services / "org.apache.kafka.connect.source.SourceConnector").write_text(_CONNECTOR)
        self._classpath = f"{libraries}:{classes}:{directory / 'plugins'}"
        self._runs = count(1)

    @contextmanager
    def running(self, name: str, main_class: str, *arguments: str) -> Iterator[Path]:
        """Yields the file with the program's output, and ends the program in good order."""
        command = self._dist.command(main_class, *arguments, options=self._dist.short_lived)
        command[command.index("-cp") + 1] = self._classpath
        output = self.directory / f"{name}-{next(self._runs)}.out"
        with (
            output.open("w") as file,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, stderr=file) as java,
        ):
            try:
                yield output
                if main_class != "TrialApplications":
                    java.terminate()
                java.communicate(timeout=_SECONDS)
            finally:
                java.kill()


class StreamsCounter:
    """Counts words with Kafka Streams and `exactly_once_v2`. Each run begins without local state."""

    def __init__(self, java: JavaPrograms, protocol: str) -> None:
        self._java = java
        self._protocol = protocol
        self.name = f"counter-{protocol}"
        self.topics = f"{self.name}-in", f"{self.name}-out"
        self._words = Counter[str]()

    def work(self, bootstrap: str) -> None:
        words = [f"word-{number % 20}" for number in range(_RECORDS)]
        _produce(bootstrap, self.topics[0], words)
        self._words.update(words)
        state = self._java.directory / f"{self.name}-state-{self._words.total()}"
        with self._java.running(
            self.name, "TrialApplications", "streams", bootstrap, self.name, self._protocol, str(state)
        ):
            until(
                lambda: self._counts(bootstrap) == self._words,
                lambda: f"{self.name} counts {self._counts(bootstrap).total()} of {self._words.total()} words",
                _SECONDS,
            )

    def _counts(self, bootstrap: str) -> Counter[str]:
        return Counter({record.key().decode(): int(record.value()) for record in _read(bootstrap, self.topics[1])})


class AssigningReader:
    """Reads as Flink and Spark do: it joins no group, and commits its offsets from time to time."""

    name = "reader"
    topics = ("reader",)

    def __init__(self) -> None:
        self._written = 0

    def work(self, bootstrap: str) -> None:
        expected = [str(number) for number in range(self._written, self._written + _RECORDS)]
        self._written += _RECORDS
        _produce(bootstrap, self.name, expected)
        settings = {"group.id": self.name, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        consumer = Consumer({"bootstrap.servers": bootstrap, **settings})
        consumer.assign([TopicPartition(self.name, index) for index in range(PARTITIONS)])
        values: list[str] = []

        def has_all() -> bool:
            values.extend(record.value().decode() for record in consumer.consume(10_000, 0.5))
            return set(values) >= set(expected)

        try:
            until(has_all, lambda: f"{self.name} skips {len(set(expected) - set(values))} records", _SECONDS)
            consumer.commit(asynchronous=False)
        finally:
            consumer.close()
        if len(values) > len(expected):
            raise TrialError(f"{self.name} reads {len(values) - len(expected)} records again")


class ShareWorker:
    """A member of a share group without settings."""

    name = "jobs"
    topics = ("jobs",)

    def __init__(self, java: JavaPrograms) -> None:
        self._java = java
        self._runs = 0

    def work(self, bootstrap: str) -> None:
        self._runs += 1
        expected = [] if self._runs == 1 else [f"{self._runs}-{number}" for number in range(_RECORDS)]
        _produce(bootstrap, self.name, expected)
        with self._java.running(self.name, "TrialApplications", "share", bootstrap, self.name) as output:

            def jobs() -> list[str]:
                return [line.split()[1] for line in output.read_text().splitlines() if line.startswith("job ")]

            def has_begun() -> bool:
                _produce(bootstrap, self.name, [f"first-{index}" for index in range(PARTITIONS)])
                return len(set(jobs())) == PARTITIONS

            if not expected:  # until its first job in a partition, a group begins at the end there
                until(has_begun, lambda: f"{self.name} gets no job", _SECONDS)
            until(
                lambda: set(jobs()) >= set(expected),
                lambda: f"{self.name} misses {len(set(expected) - set(jobs()))} of {len(expected)} waiting jobs",
                _SECONDS,
            )
        if again := len([job for job in jobs() if not job.startswith("first")]) - len(expected):
            raise TrialError(f"{self.name} gets {again} jobs again")


class ConnectWorker:
    """A distributed Connect worker whose source connector writes each number once."""

    name = "connect"
    topics = ("connect-numbers",)

    def __init__(self, java: JavaPrograms) -> None:
        self._java = java
        self._has_connector = False

    def work(self, bootstrap: str) -> None:
        port = leased_port()
        goal = len(self._numbers(bootstrap)) + 100
        worker = "org.apache.kafka.connect.cli.ConnectDistributed"
        with self._java.running(self.name, worker, str(self._settings_file(bootstrap, port))):
            until(lambda: self._add_connector(port), lambda: f"{self.name} takes no connector", _SECONDS)
            until(lambda: len(self._numbers(bootstrap)) >= goal, lambda: f"{self.name} writes no numbers", _SECONDS)
        numbers = sorted(self._numbers(bootstrap))
        if numbers != list(range(len(numbers))):
            raise TrialError(f"{self.name} has written {len(numbers)} records for the numbers up to {numbers[-1]}")

    def _add_connector(self, port: int) -> bool:
        """Only the first worker gets the connector. Later workers must find it in their topics."""
        with suppress(OSError):  # the worker is starting
            if not self._has_connector:
                call(
                    port, "PUT", "/connectors/numbers/config", {"connector.class": _CONNECTOR, "topic": self.topics[0]}
                )
                self._has_connector = True
        return self._has_connector

    def _numbers(self, bootstrap: str) -> list[int]:
        return [int(record.value()) for record in _read(bootstrap, self.topics[0])]

    def _settings_file(self, bootstrap: str, port: int) -> Path:
        settings = {
            "bootstrap.servers": bootstrap,
            "group.id": self.name,
            "listeners": f"http://127.0.0.1:{port}",
            "rest.advertised.host.name": "127.0.0.1",
            "plugin.discovery": "service_load",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        }
        for kind in ("config", "offset", "status"):
            settings |= {f"{kind}.storage.topic": f"{self.name}-{kind}", f"{kind}.storage.replication.factor": "1"}
        path = self._java.directory / "connect.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        return path


def _produce(bootstrap: str, topic: str, values: Iterable[str]) -> None:
    """Writes the values to the partitions in turn."""
    errors: list[KafkaError | None] = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    for number, value in enumerate(values):
        producer.produce(topic, value, partition=number % PARTITIONS, on_delivery=lambda error, _: errors.append(error))
    if producer.flush(_SECONDS) or any(errors):
        raise TrialError(f"{topic} does not take records: {next(filter(None, errors), 'no answer')}")


def _read(bootstrap: str, topic: str) -> list[Message]:
    """Returns the committed records of a topic."""
    settings = {"group.id": "verdict", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": bootstrap, "fetch.wait.max.ms": 50, **settings})
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
    records: list[Message] = []
    unread = set(range(PARTITIONS))
    try:
        while unread:
            record = consumer.poll(_SECONDS)
            if record is None:
                raise TrialError(f"{topic} cannot be read to its end")
            if record.error() is None:
                records.append(record)
            elif record.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(record.partition())
    finally:
        consumer.close()
    return records
