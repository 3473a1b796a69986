"""kafka-python writes transactions."""

from __future__ import annotations

import pytest
from kafka import TopicPartition
from kafka.structs import OffsetAndMetadata

from compat_tests.conftest import MakeTopic
from compat_tests.kafka_python.conftest import MakeConsumer, MakeProducer, take
from tools.harness.waiting import Deadline


@pytest.mark.feature("transactions")
def test_read_committed_consumers_see_committed_records_of_two_topics(
    new_topic: MakeTopic, new_producer: MakeProducer, new_consumer: MakeConsumer, group: str
) -> None:
    topics = new_topic(), new_topic()
    producer = new_producer(transactional_id=group)
    producer.init_transactions()
    for value, end in ((b"one", "commit"), (b"two", "abort"), (b"three", "commit")):
        producer.begin_transaction()
        for topic in topics:
            producer.send(topic, value).get(10)
        getattr(producer, f"{end}_transaction")()
    for isolation, values in (
        ("read_committed", [b"one", b"three"]),  # a moment after the answer to the commit
        ("read_uncommitted", [b"one", b"two", b"three"]),
    ):
        for topic in topics:
            found = take(new_consumer(topic, isolation_level=isolation), lambda found: len(found) >= len(values))  # noqa: B023
            assert [each.value for each in found] == values


@pytest.mark.feature("transactions")
def test_offsets_are_committed_with_the_transaction(
    new_topic: MakeTopic, new_producer: MakeProducer, new_consumer: MakeConsumer, group: str
) -> None:
    source, target = new_topic(), new_topic()
    with_source = new_producer()
    for number in range(4):
        with_source.send(source, b"%d" % number).get(10)
    consumer = new_consumer(source, group_id=group, enable_auto_commit=False)
    records = take(consumer, lambda found: len(found) == 4)
    producer = new_producer(transactional_id=group)
    producer.init_transactions()
    where = TopicPartition(source, 0)
    for count, end in ((2, "commit"), (4, "abort")):
        producer.begin_transaction()
        for record in records[:count]:
            producer.send(target, record.value).get(10)
        offsets = {where: OffsetAndMetadata(count, "", -1)}
        producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
        getattr(producer, f"{end}_transaction")()
    deadline = Deadline(10)
    while consumer.committed(where) != 2:
        assert not deadline.over
