"""Writes numbered records with `acks=all` throughout a trial, and reads all of them back at its end."""

from __future__ import annotations

import os
import threading
import time
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

from tools.kubernetes.host import RigError, RigThreads, report

TOPIC: Final = "orders"
PARTITIONS: Final = 6
_LONGEST_WAIT_SECONDS: Final = 15.0
_NOTABLE_SECONDS: Final = 2.0
_PAUSE_SECONDS: Final = 0.2
_FILLER_BYTES: Final = 20_000
_PATIENCE_SECONDS: Final = 120


@dataclass(frozen=True, slots=True)
class WorkloadResult:
    acknowledged: int
    unacknowledged: int
    lost: int
    longest_wait: float

    @property
    def is_good(self) -> bool:
        is_complete = self.acknowledged > 0 and not self.lost and not self.unacknowledged
        return is_complete and self.longest_wait <= _LONGEST_WAIT_SECONDS

    def __str__(self) -> str:
        return (
            f"{self.lost:,} of {self.acknowledged:,} acknowledged records were lost, and {self.unacknowledged:,} sends "
            f"failed. The producer waited at most {self.longest_wait:.1f} s."
        )


class RigWorkload:
    def __init__(self, bootstrap: str, stored_bytes: int, threads: RigThreads) -> None:
        """Fills the topic first. These records must survive too, but their waits do not count."""
        self._settings: dict[str, Any] = {"bootstrap.servers": bootstrap, "log_level": 0}
        self._producer = Producer({**self._settings, "enable.idempotence": True, "batch.size": 100_000})
        self._sent = 0
        self._acknowledged: set[int] = set()
        self._longest_wait = float("inf")
        self._stopping = threading.Event()
        for _ in range(stored_bytes // _FILLER_BYTES):
            self._send(os.urandom(_FILLER_BYTES))
        if self._producer.flush(_PATIENCE_SECONDS):
            raise RigError(f"{TOPIC} does not take its first records")
        self._longest_wait = 0.0
        self._writing = threads.start(self._write)

    def finish(self) -> WorkloadResult:
        self._stopping.set()
        self._writing.join()
        self._producer.flush(_PATIENCE_SECONDS)
        unread = set(self._acknowledged)
        consumer = Consumer({**self._settings, "group.id": "audit", "enable.auto.commit": False})
        consumer.assign([TopicPartition(TOPIC, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
        deadline = time.monotonic() + _PATIENCE_SECONDS
        while unread and time.monotonic() < deadline:
            unread -= {int(record.key() or -1) for record in consumer.consume(1000, 1)}
        consumer.close()
        count = len(self._acknowledged)
        return WorkloadResult(count, self._sent - count, len(unread), self._longest_wait)

    def _write(self) -> None:
        while not self._stopping.is_set():
            self._send(b"order")
            due = time.monotonic() + _PAUSE_SECONDS
            while (left := due - time.monotonic()) > 0:
                self._producer.poll(max(left, 0.01))

    def _send(self, value: bytes) -> None:
        number = self._sent
        self._sent += 1
        answered = partial(self._answered, number, time.monotonic())
        self._producer.produce(TOPIC, value, str(number), number % PARTITIONS, on_delivery=answered)

    def _answered(self, number: int, sent_at: float, error: KafkaError | None, _: Message) -> None:
        wait = time.monotonic() - sent_at
        if error is None:
            self._acknowledged.add(number)
        if error is not None or wait > max(self._longest_wait, _NOTABLE_SECONDS):
            report(f"producer: {TOPIC}-{number % PARTITIONS} answered after {wait:.1f} s: {error or 'written'}")
        self._longest_wait = max(self._longest_wait, wait)
