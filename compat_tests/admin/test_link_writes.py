"""Producers write to topics that follow a running Apache Kafka."""

from __future__ import annotations

import pytest
from click.testing import CliRunner
from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from compat_tests.admin.copied_topics import WAIT_LIMIT_SECONDS, read, topics_of
from compat_tests.brokers import is_kafka
from compat_tests.conftest import StartBroker
from sprawl.admin import cli
from tools.bench.kafka_dist import KafkaServer
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("java"), pytest.mark.skipif(is_kafka(), reason="Apache Kafka has no links")]


def test_producers_write_through_a_link(kafka: KafkaServer, start_broker: StartBroker) -> None:
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    (made,) = admin.create_topics([NewTopic("forwarded", 2, 1)]).values()
    made.result(60)
    bootstrap = start_broker({"sprawl.follow": kafka.bootstrap}).bootstrap
    until("the mirror", lambda: "forwarded" in topics_of(bootstrap), WAIT_LIMIT_SECONDS, pause=0.2)
    words = ["link", "alter", "source", "--set", "writes=forward", "--set", "topics.include=forwarded", "-b", bootstrap]
    altered = CliRunner().invoke(cli.app, words)
    assert altered.exit_code == 0, altered.output

    offsets: dict[tuple[int, bytes], int] = {}
    refused: list[KafkaError] = []

    def note(error: KafkaError | None, record: Message) -> None:
        if error is not None:
            refused.append(error)
        else:
            offsets[record.partition(), record.value()] = record.offset()

    for settings in ({}, {"enable.idempotence": True}, {"acks": 1, "compression.type": "zstd"}):
        producer = Producer({"bootstrap.servers": bootstrap, **settings})
        for each in range(3000):
            producer.produce("forwarded", b"%d" % each, on_delivery=note, headers=[("by", str(settings))])
        assert producer.flush(60) == 0
        assert not refused
        stored = {(part, each[3]): each[0] for part in (0, 1) for each in read(kafka.bootstrap, "forwarded", part)[1]}
        assert offsets.items() <= stored.items()
    for part in (0, 1):
        until(
            "equal records",
            lambda part=part: read(bootstrap, "forwarded", part) == read(kafka.bootstrap, "forwarded", part),
            WAIT_LIMIT_SECONDS,
            pause=0.2,
        )

    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "cashier"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("forwarded", b"x", on_delivery=note)
    producer.flush(60)
    assert [each.code() for each in refused] == [KafkaError.POLICY_VIOLATION]
    producer.abort_transaction(60)


def test_write_back_to_kafka_stops_at_a_rejected_batch_and_resumes_in_order(
    kafka: KafkaServer, start_broker: StartBroker
) -> None:
    """The way back relies on Kafka to close the connection after a refusal with acks=0."""
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    admin.create_topics([NewTopic("returned", 1, 1)])["returned"].result(60)
    bootstrap = start_broker({"sprawl.follow": kafka.bootstrap}).bootstrap

    def link(*words: str) -> bool:
        return CliRunner().invoke(cli.app, ["link", *words, "-b", bootstrap]).exit_code == 0

    def limit_batches(size: int) -> None:
        entry = ConfigEntry("max.message.bytes", str(size), incremental_operation=AlterConfigOpType.SET)
        topic = ConfigResource("topic", "returned", incremental_configs=[entry])
        admin.incremental_alter_configs([topic])[topic].result(60)
        until(
            "the new limit",
            lambda: admin.describe_configs([topic])[topic].result(60)["max.message.bytes"].value == str(size),
            WAIT_LIMIT_SECONDS,
            pause=0.2,
        )

    def records_at(address: str) -> list[tuple[int, bytes]]:
        return [(record[0], record[3]) for record in read(address, "returned", 0)[1]]

    until("the mirror", lambda: "returned" in topics_of(bootstrap), WAIT_LIMIT_SECONDS, pause=0.2)
    assert link("alter", "source", "--set", "writes=forward", "--set", "topics.include=returned")
    until(
        "the promotion",
        lambda: link("promote", "source", "--topics", "returned", "--quiet", "0", "--yes"),
        WAIT_LIMIT_SECONDS,
        pause=0.2,
    )
    limit_batches(1000)
    assert link("pause", "source")
    for number in range(6):  # each producer has another id, so that Kafka sees no gap in a sequence
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
        producer.produce("returned", b"%d" % number * (2000 if number == 2 else 1))
        assert producer.flush(60) == 0
    assert link("resume", "source")

    def describe() -> str:
        return CliRunner().invoke(cli.app, ["link", "describe", "source", "-o", "json", "-b", bootstrap]).output

    until("the findings", lambda: "MESSAGE_TOO_LARGE" in describe(), WAIT_LIMIT_SECONDS, pause=0.2)
    assert records_at(kafka.bootstrap) == records_at(bootstrap)[:2]
    limit_batches(100_000)
    until("equal records", lambda: records_at(kafka.bootstrap) == records_at(bootstrap), WAIT_LIMIT_SECONDS, pause=0.2)
