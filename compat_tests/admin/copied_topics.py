"""Reads topics on both sides of an import or a link, to compare them."""

from __future__ import annotations

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from tools.harness.watermarks import watermarks

WAIT_LIMIT_SECONDS = 90.0
CopiedRecords = list[tuple[int, int, bytes | None, bytes | None, object]]


def read(bootstrap: str, topic: str, partition: int = 0) -> tuple[tuple[int, int], CopiedRecords]:
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "reader",
            "enable.partition.eof": True,
            "isolation.level": "read_committed",
        }
    )
    low, high = watermarks(consumer, TopicPartition(topic, partition))
    consumer.assign([TopicPartition(topic, partition, low)])
    found: CopiedRecords = []
    while True:
        message = consumer.poll(60)
        assert message is not None, "the end of the partition comes"
        if message.error() is not None:
            break
        offset, headers = message.offset(), message.headers()
        assert offset is not None
        found.append((offset, message.timestamp()[1], message.key(), message.value(), headers))
    consumer.close()
    return (low, high), found


def transactions(bootstrap: str, topic: str = "txn") -> None:
    for number, commits in enumerate((True, False, True, False)):
        producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "t", "compression.type": "lz4"})
        producer.init_transactions(60)
        producer.begin_transaction()
        for each in range(5):
            producer.produce(topic, f"{number}-{each}".encode(), key=b"k", headers=[("h", b"v")])
        assert producer.flush(60) == 0
        if commits:
            producer.commit_transaction(60)
        else:
            producer.abort_transaction(60)


def topics_of(bootstrap: str) -> dict[str, int]:
    found = AdminClient({"bootstrap.servers": bootstrap}).list_topics(timeout=60).topics
    return {name: len(topic.partitions) for name, topic in found.items()}
