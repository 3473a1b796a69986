"""A share group with an order by key, read by workers with the clients of Java, librdkafka and franz-go."""

from __future__ import annotations

import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from tools.bench.kafka_dist import obtain
from tools.exactly_once.applications import Application, compiled, java_command
from tools.exactly_once.workload import ExactlyOnceWorkload, WorkloadPlace
from tools.sharing.work_log import WorkLog
from tools.sharing.workload import unfinished_records

TOPIC: Final = "ordered"
GROUP: Final = "ordered-workers"
_PARTITIONS: Final = 4
_KEYS: Final = 10_000
_RECORDS_PER_SECOND: Final = 2500
"""Seven minutes have more than 1,000,000 records."""
_DELIVERY_LIMIT: Final = 5
SOURCES: Final = Path(__file__).parent / "workers"
_SETTINGS: Final = {"share.key.order.mode": "strict", "share.auto.offset.reset": "earliest"}


class KeyedSharing(ExactlyOnceWorkload):
    kill_seconds = 8.0

    def __init__(self, place: WorkloadPlace) -> None:
        super().__init__(place)
        self._ends: Counter[int] = Counter()
        self._errors: list[str] = []
        self._feeding = threading.Thread(target=self._feed, name="feeder", daemon=True)
        self._log = WorkLog()
        self._applications = [
            Application(f"{client}-{number}", command, place.directory)
            for client, (count, command) in self.workers().items()
            for number in range(count)
        ]

    def workers(self) -> Mapping[str, tuple[int, list[str]]]:
        """Returns the number of workers and their command, by client."""
        where = (self.place.bootstrap, TOPIC, GROUP)
        franz = self.place.directory / "keyed_worker"
        subprocess.run(["go", "build", "-o", str(franz), "."], cwd=SOURCES, check=True)
        return {
            "java": (4, self.java_worker()),
            "librdkafka": (6, [sys.executable, str(SOURCES / "keyed_worker.py"), *where]),
            "franz": (6, [str(franz), *where]),
        }

    def java_worker(self) -> list[str]:
        classpath = compiled(SOURCES / "KeyedWorker.java", obtain().classpath)
        return java_command("KeyedWorker", self.place.bootstrap, TOPIC, GROUP, classpath=classpath)

    def begin(self) -> Sequence[Application]:
        self.place.observer.create(TOPIC, _PARTITIONS, 3, {"min.insync.replicas": "2"})
        entries = [
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in _SETTINGS.items()
        ]
        resource = ConfigResource(ResourceType.GROUP, GROUP, incremental_configs=entries)
        admin = AdminClient({"bootstrap.servers": self.place.bootstrap})
        admin.incremental_alter_configs([resource])[resource].result(60)
        self._feeding.start()
        return self._applications

    def _feed(self) -> None:
        producer = Producer({"bootstrap.servers": self.place.bootstrap, "enable.idempotence": True, "linger.ms": 20})
        began = time.monotonic()
        for number in range(int(_RECORDS_PER_SECOND * self.place.seconds)):
            while time.monotonic() < began + number / _RECORDS_PER_SECOND:  # so that each fault meets records
                producer.poll(0.05)
            while True:
                try:
                    producer.produce(TOPIC, b"x" * 100, str(random.randrange(_KEYS)), on_delivery=self._delivered)
                    break
                except BufferError:
                    producer.poll(0.1)
            producer.poll(0)
        if left := producer.flush(300):
            self._errors.append(f"{left} records of the input are not acknowledged")

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            self._errors.append(f"a record of the input was refused: {error}")
        else:
            partition, offset = message.partition() or 0, message.offset() or 0
            self._ends[partition] = max(self._ends[partition], offset + 1)

    def unfinished(self) -> list[str]:
        if self._feeding.is_alive():
            return ["records are still being written"]
        return unfinished_records(self.place.bootstrap, GROUP, _PARTITIONS)

    def verdict(self) -> list[str]:
        for application in self._applications:
            with application.log_path.open(errors="replace") as lines:
                self._log.read(lines)
        problems = self._log.problems()
        lost = self._log.lost(self._ends, _DELIVERY_LIMIT)
        return [
            *self._errors[:5],
            *(f"{problem.rule}: {problem.later}, {problem.earlier}" for problem in problems[:5]),
            *([f"{len(lost)} records are lost: {', '.join(map(str, lost[:5]))}"] if lost else []),
        ]

    def figures(self) -> Mapping[str, int]:
        return {
            "records": self._ends.total(),
            "keys": _KEYS,
            "deliveries": len(self._log.handlings),
            "accepted or rejected": len(self._log.finished()),
            **{f"failed acknowledgements ({problem})": count for problem, count in self._log.errors.items()},
        }
