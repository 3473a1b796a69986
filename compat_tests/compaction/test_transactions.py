"""A changelog written by transactions, compacted on the disk and in the tier, as a real client reads it."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from compat_tests.brokers import is_kafka
from compat_tests.conftest import StartBroker, create_topic
from tools.harness.waiting import until
from tools.harness.watermarks import watermarks

pytestmark = [pytest.mark.long, pytest.mark.skipif(is_kafka(), reason="Apache Kafka refuses to tier a compacted topic")]

SETTINGS = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "100",
    "log.cleaner.backoff.ms": "200",
    "log.retention.check.interval.ms": "300",
}
CONFIG = {
    "cleanup.policy": "compact",
    "remote.storage.enable": "true",
    "local.retention.bytes": "5000",
    "internal.segment.bytes": "6000",
    "min.cleanable.dirty.ratio": "0.1",
    "delete.retention.ms": "500",
}
Table = dict[bytes, bytes]


def test_compaction_of_a_transactional_changelog_preserves_committed_values(
    start_broker: StartBroker, tmp_path: Path
) -> None:
    rng, table = random.Random(1), Table()
    bootstrap = start_broker({**SETTINGS, "sprawl.tier.url": f"file://{tmp_path}/tier"}).bootstrap
    create_topic(AdminClient({"bootstrap.servers": bootstrap}), "changelog", config=CONFIG)
    producers = [_producer(bootstrap, n) for n in range(3)]
    for _ in range(150):
        _transact(rng.choice(producers), rng, table)

    def compacted() -> bool:
        found, records, end = _read(bootstrap)
        assert found == table
        return records < end / 4

    until("most records have gone", compacted, 60)


def _producer(bootstrap: str, number: int) -> Producer:
    settings = {"bootstrap.servers": bootstrap, "transactional.id": f"app-{number}", "linger.ms": 0}
    producer = Producer({**settings, "log_level": 0})
    producer.init_transactions(30)
    return producer


def _transact(producer: Producer, rng: random.Random, table: Table) -> None:
    producer.begin_transaction()
    written = {b"key%d" % rng.randrange(12): rng.randbytes(60) for _ in range(rng.randrange(1, 4))}
    for key, value in written.items():
        producer.produce("changelog", key=key, value=value)
    if rng.random() < 0.6:
        producer.commit_transaction(30)
        table.update(written)
    else:
        producer.flush(30)
        producer.abort_transaction(30)


def _read(bootstrap: str) -> tuple[Table, int, int]:
    """Returns the table, the number of records that made it, and the log's end."""
    settings = {"bootstrap.servers": bootstrap, "group.id": "reader", "enable.partition.eof": True}
    consumer = Consumer({**settings, "isolation.level": "read_committed", "enable.auto.commit": False})
    consumer.assign([TopicPartition("changelog", 0, 0)])
    found, records = Table(), 0
    try:
        while True:
            message = consumer.poll(30)
            assert message is not None, "the consumer never comes to the end of the log"
            error = message.error()
            if error is not None:
                assert error.code() == KafkaError._PARTITION_EOF, error
                return found, records, watermarks(consumer, TopicPartition("changelog", 0))[1]
            key, value = message.key(), message.value()
            assert isinstance(key, bytes) and isinstance(value, bytes)
            found[key], records = value, records + 1
    finally:
        consumer.close()
