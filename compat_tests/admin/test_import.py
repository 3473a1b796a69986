"""Imports the log directories of a stopped Apache Kafka. Consumers then read the same records from Sprawl."""

from __future__ import annotations

import json
import time

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from compat_tests.admin.copied_topics import WAIT_LIMIT_SECONDS, read, transactions
from compat_tests.brokers import is_kafka
from sprawl.admin import cli
from tools.bench.kafka_dist import KafkaServer

pytestmark = pytest.mark.needs("java")

COMPACTED = {
    "cleanup.policy": "compact",
    "segment.ms": "200",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": "0",
}


def _stop_cleaning(bootstrap: str) -> None:
    """Kafka's cleaner would go on, and change what was read."""
    never = ConfigEntry("min.compaction.lag.ms", "86400000", incremental_operation=AlterConfigOpType.SET)
    wanted = ConfigResource(ResourceType.TOPIC, "compacted", incremental_configs=[never])
    admin = AdminClient({"bootstrap.servers": bootstrap})
    (altered,) = admin.incremental_alter_configs([wanted]).values()
    altered.result(60)


def compacted(bootstrap: str) -> None:
    """Returns once Kafka's cleaner has left gaps."""
    deadline = time.monotonic() + WAIT_LIMIT_SECONDS
    count = 0
    while time.monotonic() < deadline:
        producer = Producer({"bootstrap.servers": bootstrap, "compression.type": "zstd"})
        for _ in range(20):
            producer.produce("compacted", f"{count}".encode(), key=f"k{count % 3}".encode())
            count += 1
        assert producer.flush(60) == 0
        time.sleep(0.5)
        _, found = read(bootstrap, "compacted")
        if count > 100 and len(found) < count // 2:
            return _stop_cleaning(bootstrap)
    pytest.skip("Kafka's cleaner was not quick enough")


@pytest.mark.skipif(is_kafka(), reason="Apache Kafka imports no directories")
def test_imported_kafka_logs_are_read_as_from_kafka(kafka: KafkaServer, bootstrap: str) -> None:
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    topics = [
        NewTopic("plain", 2, 1),
        NewTopic("txn", 1, 1),
        NewTopic("compacted", 1, 1, config=COMPACTED),
        NewTopic("stamped", 1, 1, config={"message.timestamp.type": "LogAppendTime"}),
    ]
    for made in admin.create_topics(topics).values():
        made.result(60)
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    for each in range(500):
        producer.produce("plain", b"v%d" % each, key=b"k%d" % each, headers=[("n", b"\xff"), ("none", None)])
        producer.produce("stamped", b"v%d" % each, timestamp=1000 + each)
    assert producer.flush(60) == 0
    (cut,) = admin.delete_records([TopicPartition("plain", 0, 50)]).values()
    cut.result(60)
    transactions(kafka.bootstrap)
    compacted(kafka.bootstrap)
    parts = [("plain", 0), ("plain", 1), ("txn", 0), ("stamped", 0), ("compacted", 0)]
    before = {part: read(kafka.bootstrap, *part) for part in parts}
    kafka.stop()

    words = ["topic", "import", "--kafka-log-dir", str(kafka.data_directory), "-b", bootstrap]
    words += [word for topic in topics for word in ("--topic", topic.topic)]
    done = CliRunner().invoke(cli.app, [*words, "--set", "retention.ms=-1", "--timeout", "60", "--yes"])
    assert done.exit_code == 0, done.output
    assert [(row["topic"], row["partition"]) for row in json.loads(done.stdout)] == sorted(parts)
    assert {row["topic"]: row["aborted"] for row in json.loads(done.stdout)}["txn"] == 10
    after = {part: read(bootstrap, *part) for part in parts}
    for part in parts:
        (begin, end), records = before[part]
        assert after[part] == ((begin, end), records), part
    assert before["plain", 0][0][0] == 50
    assert len(before["txn", 0][1]) == 10
