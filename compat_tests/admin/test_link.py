"""Sprawl mirrors a running Apache Kafka. Consumers read the same records, and groups migrate between the clusters."""

from __future__ import annotations

from typing import Any

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from compat_tests.admin.copied_topics import WAIT_LIMIT_SECONDS, read, topics_of, transactions
from compat_tests.brokers import is_kafka
from compat_tests.conftest import StartBroker
from sprawl.admin import cli
from tools.bench.kafka_dist import KafkaServer
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("java"), pytest.mark.skipif(is_kafka(), reason="Apache Kafka has no links")]


def consume(bootstrap: str, topic: str, count: int, group: str = "movers") -> list[int]:
    """Reads as a member of one group, commits, and leaves."""
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )
    consumer.subscribe([topic])
    found: list[int] = []
    while len(found) < count:
        found += [int(each.value() or b"") for each in consumer.consume(count - len(found), WAIT_LIMIT_SECONDS)]
    consumer.commit(asynchronous=False)
    consumer.close()
    return found


def test_new_broker_mirrors_topics_and_group_offsets_of_apache_kafka(
    kafka: KafkaServer, start_broker: StartBroker
) -> None:
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    topics = [NewTopic("transacted", 1, 1), NewTopic("mirrored", 2, 1), NewTopic("trimmed", 1, 1)]
    for made in admin.create_topics(topics).values():
        made.result(60)
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "compression.type": "zstd"})
    for each in range(3000):
        producer.produce("mirrored", b"%d" % each, key=b"%d" % each, headers=[("n", b"\xff"), ("none", None)])
        producer.produce("trimmed", b"%d" % each * 1000, partition=0)
    assert producer.flush(60) == 0
    (cut,) = admin.delete_records([TopicPartition("trimmed", 0, 1234)]).values()
    cut.result(60)
    transactions(kafka.bootstrap, "transacted")

    bootstrap = start_broker({"sprawl.follow": kafka.bootstrap}).bootstrap
    parts = [("mirrored", 0), ("mirrored", 1), ("transacted", 0), ("trimmed", 0)]
    until(
        "the mirror",
        lambda: topics_of(bootstrap).keys() >= {topic for topic, _ in parts},
        WAIT_LIMIT_SECONDS,
        pause=0.2,
    )
    for part in parts:
        expected = read(kafka.bootstrap, *part)
        until(
            "equal records",
            lambda part=part, expected=expected: read(bootstrap, *part) == expected,
            WAIT_LIMIT_SECONDS,
            pause=0.2,
        )

    refused: list[KafkaError | None] = []
    writer = Producer({"bootstrap.servers": bootstrap})
    writer.produce("mirrored", b"x", on_delivery=lambda error, _: refused.append(error))
    writer.flush(60)
    assert [error and error.code() for error in refused] == [KafkaError.POLICY_VIOLATION]

    at_source = consume(kafka.bootstrap, "mirrored", 1000)
    here = consume(bootstrap, "mirrored", 2000)
    assert sorted(at_source + here) == list(range(3000)), "the group continues here where it stopped there"


def test_migrating_producers_before_consumers_delivers_each_record_once(
    kafka: KafkaServer, start_broker: StartBroker
) -> None:
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    (made,) = admin.create_topics([NewTopic("moving", 2, 1)]).values()
    made.result(60)

    def produce(bootstrap: str, numbers: range) -> None:
        told: list[KafkaError | None] = []
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
        for each in numbers:
            producer.produce("moving", b"%d" % each, on_delivery=lambda error, _: told.append(error))
        assert producer.flush(60) == 0
        assert not any(told)

    produce(kafka.bootstrap, range(1000))
    bootstrap = start_broker({"sprawl.follow": kafka.bootstrap}).bootstrap

    def promote(*options: str) -> int:
        words = ["link", "promote", "source", "--topics", "moving", "-b", bootstrap, *options]
        return CliRunner().invoke(cli.app, words).exit_code

    found = consume(kafka.bootstrap, "moving", 300, "late")
    until("the mirror", lambda: "moving" in topics_of(bootstrap), WAIT_LIMIT_SECONDS, pause=0.2)
    assert promote("--yes"), "its newest records are less than a minute old"
    until("the promotion", lambda: promote("--quiet", "0", "--yes") == 0, WAIT_LIMIT_SECONDS, pause=0.2)

    produce(bootstrap, range(1000, 2000))
    found += consume(kafka.bootstrap, "moving", 300, "late")
    found += consume(bootstrap, "moving", 1400, "late")
    assert sorted(found) == list(range(2000))


def test_consumers_on_the_source_cluster_continue_after_promotion(
    kafka: KafkaServer, start_broker: StartBroker
) -> None:
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    (made,) = admin.create_topics([NewTopic("both", 3, 1)]).values()
    made.result(60)

    def produce(bootstrap: str, numbers: range, **settings: Any) -> None:
        producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 1, **settings})
        for each in numbers:
            producer.produce("both", b"%d" % each, key=b"%d" % each, headers=[("n", b"1")])
            producer.poll(0)
        assert producer.flush(60) == 0

    produce(kafka.bootstrap, range(1000))
    bootstrap = start_broker({"sprawl.follow": kafka.bootstrap}).bootstrap

    def link(*words: str) -> int:
        return CliRunner().invoke(cli.app, ["link", *words, "-b", bootstrap]).exit_code

    until("the mirror", lambda: "both" in topics_of(bootstrap), WAIT_LIMIT_SECONDS, pause=0.2)
    until(
        "the promotion",
        lambda: link("promote", "source", "--topics", "both", "--quiet", "0", "--yes") == 0,
        WAIT_LIMIT_SECONDS,
        pause=0.2,
    )
    produce(bootstrap, range(1000, 2000))
    assert link("alter", "source", "--set", "writes=forward", "--set", "topics.include=both") == 0
    produce(bootstrap, range(2000, 4000), **{"enable.idempotence": True, "compression.type": "lz4"})

    found = consume(kafka.bootstrap, "both", 4000, "stayers")
    assert sorted(found) == list(range(4000))
    for part in range(3):
        until(
            "equal records",
            lambda part=part: read(kafka.bootstrap, "both", part) == read(bootstrap, "both", part),
            WAIT_LIMIT_SECONDS,
            pause=0.2,
        )

    described = CliRunner().invoke(cli.app, ["link", "describe", "source", "-b", bootstrap, "-o", "table"]).output
    assert "promoted: both" in described
    assert "next: " in described

    assert link("return", "source", "--topics", "both", "--yes") == 0
    produce(kafka.bootstrap, range(4000, 5000))
    produce(bootstrap, range(5000, 6000))
    assert sorted(consume(bootstrap, "both", 6000, "movers, later")) == list(range(6000))
    for part in range(3):
        assert read(kafka.bootstrap, "both", part) == read(bootstrap, "both", part)
