"""The verified load of all trials with real brokers: numbered records, checked by `tools.history.judge`.

A record's value follows from its number, so the check finds records that are lost, duplicated, reordered, moved or
changed. `VerifiedLoad` is a steady idempotent producer. A trial with producers of its own uses `RecordHistory`.
"""

from __future__ import annotations

import itertools
import math
import random
import threading
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, Self

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from tools.harness.waiting import Deadline, until
from tools.history.entries import Entry
from tools.history.judge import judge
from tools.history.ledger import HistoryError, describe_problem

QUICK_FAILOVER: Final = {"linger.ms": 0, "topic.metadata.refresh.interval.ms": 1000}
"""Producer settings with which librdkafka finds a new leader within a second."""
_DELIVERY_SECONDS: Final = 120
_CHANGED: Final = -1
"""The number of a stored record that differs from what was sent."""


class FetchedRecord(NamedTuple):
    partition: int
    offset: int
    key: bytes | None
    value: bytes


@dataclass(slots=True)
class SentRecord:
    number: int
    partition: int
    key: bytes | None
    size: int
    sent_at: float
    acknowledged_at: float | None = None

    @property
    def value(self) -> bytes:
        return b"%d" % self.number + (b" " + random.Random(self.number).randbytes(self.size) if self.size else b"")

    @property
    def latency(self) -> float:
        """Seconds until the acknowledgement, or infinity without one."""
        return math.inf if self.acknowledged_at is None else self.acknowledged_at - self.sent_at


class RecordHistory:
    """The records that were sent to one topic. Each partition must have only one producer, which is idempotent."""

    def __init__(self, topic: str, partitions: int, *, is_compacted: bool = False) -> None:
        self.topic = topic
        self.partitions = partitions
        self.records: list[SentRecord] = []
        """Indexed by their numbers."""
        self.acknowledged: dict[int, list[SentRecord]] = {partition: [] for partition in range(partitions)}
        """By partition, in the order of the responses."""
        self.errors: list[str] = []
        self._is_compacted = is_compacted
        self._journal: list[Entry] = [["client", "producer", {"kind": "idempotent producer"}]]

    @property
    def acknowledged_count(self) -> int:
        return sum(map(len, self.acknowledged.values()))

    def send(self, producer: Producer, partition: int, *, key: bytes | None = None, size: int = 0) -> None:
        """Sends the next record, with `size` random bytes after its number."""
        record = SentRecord(len(self.records), partition, key, size, time.monotonic())
        self.records.append(record)
        compaction_key = [key] if self._is_compacted else []
        self._journal.append(["send", record.sent_at, partition, record.number, *compaction_key])
        producer.produce(self.topic, record.value, key, partition, on_delivery=partial(self._on_delivery, record))

    def problems(self, stored: Iterable[FetchedRecord], read_earlier: Iterable[FetchedRecord] = ()) -> list[str]:
        """Compares the history with the topic's final contents, and with what a consumer read meanwhile."""
        now = time.monotonic()
        ends: list[Entry] = [["end", now, partition, -1] for partition in range(self.partitions)]
        journals = {
            "producer": self._journal,
            "witness": [["client", "witness", {"kind": "consumer"}], self._poll_entry(read_earlier, now)],
            "reader": [["client", "reader", {"kind": "reader"}], self._poll_entry(stored, now), *ends],
        }
        problems = [*judge(journals).problems, *describe_problem("sends failed", self.errors)]
        if unanswered := len(self.records) - self.acknowledged_count - len(self.errors):
            problems.append(f"{unanswered} sends got no response")
        return [f"{self.topic}: {problem}" for problem in problems]

    def _on_delivery(self, record: SentRecord, error: KafkaError | None, message: Message) -> None:
        now = time.monotonic()
        if error is not None:
            self.errors.append(f"{record.number} of partition {record.partition}: {error}")
            self._journal.append(["unknown", now, record.partition, record.number, str(error)])
            return
        record.acknowledged_at = now
        self.acknowledged[record.partition].append(record)
        offset = message.offset()  # the response to a retried batch may have none
        self._journal.append(["ack", now, record.partition, record.number, -1 if offset is None else offset])

    def _poll_entry(self, records: Iterable[FetchedRecord], now: float) -> Entry:
        return ["poll", now, [[record.partition, record.offset, self._number_of(record)] for record in records]]

    def _number_of(self, stored: FetchedRecord) -> int:
        digits = stored.value.partition(b" ")[0]
        if not digits.isdigit() or int(digits) >= len(self.records):
            return _CHANGED
        sent = self.records[int(digits)]
        return sent.number if (stored.key, stored.value) == (sent.key, sent.value) else _CHANGED


class VerifiedLoad:
    """Writes to all partitions in turn while its context is open. Call `check` afterward.

    `login` has the settings of all its clients. Pass `producer_settings={}` to measure librdkafka's defaults.
    """

    def __init__(
        self,
        bootstrap: str,
        topic: str,
        partitions: int,
        *,
        pause: float = 0.01,
        size: int = 0,
        login: Mapping[str, Any] = {},
        producer_settings: Mapping[str, Any] = QUICK_FAILOVER,
    ) -> None:
        self.history = RecordHistory(topic, partitions)
        self._bootstrap = bootstrap
        self._pause = pause
        self._size = size
        self._login = login
        self._producer_settings = {
            "bootstrap.servers": bootstrap,
            "enable.idempotence": True,
            "message.timeout.ms": _DELIVERY_SECONDS * 1000,
            "log_level": 0,
            **login,
            **producer_settings,
        }
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._produce, daemon=True)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Waits for all responses. Raises `HistoryError` if a send has failed."""
        self.stop()
        if error_type is None and self.history.errors:
            raise HistoryError(*describe_problem("sends failed", self.history.errors))

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Stops the producer, and waits for all responses."""
        self._stopping.set()
        self._thread.join()

    def fill(self, count: int, size: int) -> None:
        """Writes records as fast as possible, before the steady load starts. Raises `TimeoutError`."""
        producer = Producer(self._producer_settings)
        for number in range(count):
            self.history.send(producer, number % self.history.partitions, size=size)
        if unanswered := producer.flush(_DELIVERY_SECONDS):
            raise TimeoutError(f"{self.history.topic}: {unanswered} of the first {count} records got no response")

    def until_flowing(self, seconds: float = 60) -> None:
        """Waits until every partition has acknowledged a record that was sent after this call."""
        since = time.monotonic()
        partitions = self.history.acknowledged.values()
        until(
            "an acknowledgement from every partition",
            lambda: all(records and records[-1].sent_at > since for records in partitions),
            seconds,
        )

    def recovery_seconds(self, partition: int, since: float) -> float:
        """Returns the time from `since` to the first acknowledgement of a later record, or infinity without one."""
        later = (record for record in self.history.acknowledged[partition] if record.sent_at > since)
        return next((record.sent_at + record.latency - since for record in later), math.inf)

    def longest_latency(self, since: float = 0.0) -> float:
        return max(record.latency for record in self.history.records if record.sent_at >= since)

    def problems(self, witness: Witness | None = None) -> list[str]:
        """Reads the whole topic, and returns each violated guarantee."""
        stored = read_topic(self._bootstrap, self.history.topic, self.history.partitions, login=self._login)
        return self.history.problems(stored, witness.records if witness else ())

    def check(self, witness: Witness | None = None) -> int:
        """Returns the number of acknowledged records. Raises `HistoryError` if there are `problems`."""
        if problems := self.problems(witness):
            raise HistoryError("; ".join(problems))
        return self.history.acknowledged_count

    def _produce(self) -> None:
        producer = Producer(self._producer_settings)
        for partition in itertools.cycle(range(self.history.partitions)):
            if self._stopping.is_set():
                break
            try:
                self.history.send(producer, partition, size=self._size)
                pause = Deadline(self._pause)
                while not pause.over:
                    producer.poll(max(pause.left, 0.001))
            except (KafkaException, BufferError) as error:
                self.history.errors.append(f"the producer has stopped: {error}")
                return
        producer.flush(_DELIVERY_SECONDS)


class Witness:
    """Consumes a topic while its context is open, so that the check also covers what consumers saw during a fault."""

    def __init__(self, bootstrap: str, topic: str, partitions: int) -> None:
        self.records: list[FetchedRecord] = []
        self._consumer = _consumer(bootstrap, {})
        self._consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._consume, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()
        self._consumer.close()

    def _consume(self) -> None:
        while not self._stopping.is_set():
            messages = self._consumer.consume(1000, 0.2)
            self.records += [_stored(message) for message in messages if message.error() is None]


def read_topic(
    bootstrap: str, topic: str, partitions: int, *, login: Mapping[str, Any] = {}, seconds: float = 120
) -> list[FetchedRecord]:
    """Returns all committed records. Raises `TimeoutError` if nothing arrives for `seconds`."""
    consumer = _consumer(bootstrap, {"enable.partition.eof": True, **login})
    records: list[FetchedRecord] = []
    try:
        # A new leader may report the end of a partition too early, but it delays ListOffsets until the end is certain.
        ends = {index: _end_offset(consumer, TopicPartition(topic, index), seconds) for index in range(partitions)}
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in ends])
        deadline = Deadline(seconds)
        while ends:
            if deadline.over:
                raise TimeoutError(f"{topic}: partitions {sorted(ends)[:5]} were not read to their ends")
            for message in consumer.consume(5000, 0.2):
                record = _stored(message)
                if (error := message.error()) is None:
                    records.append(record)
                    deadline = Deadline(seconds)
                elif error.code() == KafkaError._PARTITION_EOF and record.offset >= ends.get(record.partition, 0):
                    ends.pop(record.partition, None)
        return records
    finally:
        consumer.close()


def _consumer(bootstrap: str, settings: Mapping[str, Any]) -> Consumer:
    common = {"bootstrap.servers": bootstrap, "group.id": "verifier", "enable.auto.commit": False, "log_level": 0}
    return Consumer({**common, **settings})


def _stored(message: Message) -> FetchedRecord:
    return FetchedRecord(message.partition() or 0, message.offset() or 0, message.key(), message.value() or b"")


def _end_offset(consumer: Consumer, partition: TopicPartition, seconds: float) -> int:
    deadline = Deadline(seconds)
    while True:
        try:
            return int(consumer.get_watermark_offsets(partition, timeout=5)[1])
        except KafkaException:
            if deadline.over:
                raise
