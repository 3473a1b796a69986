"""Sends damaged and unusual batches to Sprawl and to Apache Kafka, and reads those that Sprawl has accepted."""

from __future__ import annotations

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

from compat_tests.brokers import Server
from compat_tests.conftest import create_topic
from compat_tests.raw.batches import records
from compat_tests.raw.conftest import fetch_request, fetched, id_of, produce
from compat_tests.raw.wire import Connection
from tests.protocol.damaged_batches import TrialBatch, trial_batches
from tools.bench.kafka_dist import KafkaServer

pytestmark = pytest.mark.needs("java")

SEED = 1


def accepted_by(server: Server, topic: str, trials: list[TrialBatch]) -> list[TrialBatch]:
    admin = AdminClient({"bootstrap.servers": server.bootstrap, "log_level": 2})
    create_topic(admin, topic, config={"retention.ms": "-1"})
    with Connection(server.port) as connection:
        id_of(connection, topic)
        return [trial for trial in trials if not produce(connection, topic, data=trial.data).error_code]


def offsets_read_by_librdkafka(server: Server, topic: str) -> list[int]:
    consumer = Consumer({"bootstrap.servers": server.bootstrap, "group.id": topic, "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, 0)])
    offsets = []
    while (message := consumer.poll(30)) is not None and not message.error():
        offsets.append(message.offset())
    consumer.close()
    return offsets


@pytest.mark.parametrize("count", [1, 400])
def test_batch_validation_matches_kafka_and_accepted_batches_are_readable(broker: Server, kafka: KafkaServer, count):
    topic, trials = f"damaged-{count}", list(trial_batches(SEED, count))
    here, there = accepted_by(broker, topic, trials), accepted_by(kafka, topic, trials)
    assert [trial.name for trial in here if trial not in there] == []
    assert [trial.name for trial in there if trial not in here and trial.as_kafka and trial.is_valid is not None] == []

    assert offsets_read_by_librdkafka(broker, topic) == list(range(len(here) * count))
    with Connection(broker.port) as connection:
        for number, trial in enumerate(here):
            request = fetch_request(topic, number * count, partition_max_bytes=1)
            if trial.is_valid:  # kafka-python fails on a header's name that is not UTF-8, which Kafka accepts
                assert len(records(fetched(connection.ask(request, 11)).records)) == count, trial.name
