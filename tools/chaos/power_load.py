"""The clients of a trial of power cuts: they remember what was acknowledged, and compare it with the logs at the end.

Idempotent producers write to a plain topic and to a compacted one with small segments and mostly distinct keys. A
transactional producer writes to three partitions at a time, and aborts when answers are late.
"""

from __future__ import annotations

import itertools
import random
import threading
from typing import Final

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tools.harness.load import RecordHistory, read_topic
from tools.history.ledger import HistoryError
from tools.history.transactions import TransactionHistory

_PARTITIONS: Final = {"compacted": 3, "ledger": 6}
_TOPIC_SETTINGS: Final = {
    "plain": {"segment.ms": "30000", "segment.jitter.ms": "20000", "retention.ms": "-1"},
    "compacted": {"cleanup.policy": "compact", "segment.ms": "3000", "min.cleanable.dirty.ratio": "0.001"},
    "ledger": {"segment.ms": "20000", "retention.ms": "-1"},
}
_LARGE_RECORD_RATE: Final = 0.002
"""Share of the records that are too large for the write-ahead log."""
_REPEATED_KEYS: Final = 0.3
_ABORT_RATE: Final = 0.2
_FLUSH_SECONDS: Final = (0.5, 3.0, 20.0)
"""The timeouts after which a transaction with unacknowledged records is aborted."""
_TIMEOUT_SECONDS: Final = 600
_MAX_EXAMPLES: Final = 5


class PowerLoad:
    def __init__(
        self,
        bootstrap: str,
        replicas: int,
        seed: int,
        *,
        plain_partitions: int,
        records_per_second: int,
        producers: int,
    ) -> None:
        self._partitions = {"plain": plain_partitions} | _PARTITIONS
        self._records_per_second = records_per_second
        self._producer_count = producers
        self._bootstrap = bootstrap
        self._settings = {
            "bootstrap.servers": bootstrap,
            "reconnect.backoff.max.ms": 500,
            "retry.backoff.max.ms": 300,
            "metadata.recovery.strategy": "none",
            "log_level": 0,
        }
        self._seed = seed
        self._histories = {
            topic: RecordHistory(topic, self._partitions[topic], is_compacted=topic == "compacted")
            for topic in ("plain", "compacted")
        }
        self._failures: list[str] = []
        self._transactions = TransactionHistory()
        self._halt = threading.Event()
        self._threads = [threading.Thread(target=work, daemon=True) for work in (self._produce, self._transact)]
        topics = [
            NewTopic(name, count, replicas, config=_TOPIC_SETTINGS[name]) for name, count in self._partitions.items()
        ]
        admin = AdminClient(self._settings)
        for created in admin.create_topics(topics).values():
            created.result()
        for thread in self._threads:
            thread.start()

    @property
    def records(self) -> int:
        return sum(history.acknowledged_count for history in self._histories.values())

    @property
    def commits(self) -> int:
        return self._transactions.commits

    def _produce(self) -> None:
        rng = random.Random(f"records {self._seed}")
        wait_limit = {"message.timeout.ms": _TIMEOUT_SECONDS * 1000}
        settings = self._settings | wait_limit | {"enable.idempotence": True}
        producers = [Producer(settings) for _ in range(self._producer_count)]

        numbers = itertools.count()
        while not self._halt.wait(0.05):
            has_room = sum(map(len, producers)) < self._records_per_second
            for _ in range(self._records_per_second // 20 if has_room else 0):
                number = next(numbers)
                topic = rng.choice(("plain", "plain", "compacted"))
                key = b"%d" % (rng.randint(max(number - 500, 0), number) if rng.random() < _REPEATED_KEYS else number)
                size = rng.randrange(66_000, 90_000) if rng.random() < _LARGE_RECORD_RATE else rng.randrange(20, 400)
                partition = int(key) % self._partitions[topic]
                producer = producers[partition % len(producers)]  # one per partition, which defines the order
                self._histories[topic].send(producer, partition, key=key, size=size)
            for producer in producers:
                producer.poll(0)

        for producer in producers:
            producer.flush(_TIMEOUT_SECONDS)

    def _transact(self) -> None:
        rng = random.Random(f"transactions {self._seed}")
        while not self._halt.is_set():
            try:
                producer = self._transactional_producer()
                while not self._halt.wait(0.05):
                    self._transfer(producer, rng)
            except KafkaException:
                self._halt.wait(0.2)  # the next producer ends the transaction, and the history allows both outcomes

    def _transactional_producer(self) -> Producer:
        producer = Producer(self._settings | {"transactional.id": "bank"})
        producer.init_transactions(60)
        return producer

    def _transfer(self, producer: Producer, rng: random.Random) -> None:
        partitions = rng.sample(range(self._partitions["ledger"]), 3)
        number = self._transactions.begin(partitions)
        producer.begin_transaction()
        for partition in partitions:
            producer.produce("ledger", b"%d" % number, partition=partition)
        if producer.flush(rng.choice(_FLUSH_SECONDS)) or rng.random() < _ABORT_RATE:
            producer.abort_transaction(60)
            return
        self._transactions.request_commit(number)
        try:
            producer.commit_transaction(60)
        except KafkaException as refusal:
            # An abort may get this error, as from Kafka: librdkafka also aborts a transaction that never began.
            if refusal.args[0].code() == KafkaError.INVALID_TXN_STATE:
                self._failures.append(f"the coordinator has lost transaction {number}: {refusal}")
            raise
        self._transactions.acknowledge_commit(number)

    def judge(self) -> list[str]:
        """Stops the producers, reads all records, and returns the violated guarantees."""
        self._halt.set()
        for thread in self._threads:
            thread.join()
        self._transactional_producer()  # ends an open transaction
        problems = self._failures[:_MAX_EXAMPLES]
        for topic, history in self._histories.items():
            problems += history.problems(read_topic(self._bootstrap, topic, history.partitions))

        ledger: dict[int, list[int]] = {partition: [] for partition in range(self._partitions["ledger"])}
        for record in read_topic(self._bootstrap, "ledger", len(ledger)):
            ledger[record.partition].append(int(record.value))
        try:
            self._transactions.judge(ledger)
        except HistoryError as problem:
            problems.append(f"ledger: {problem}")
        return problems
