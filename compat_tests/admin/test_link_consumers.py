"""Share groups and exactly-once applications migrate from Apache Kafka to Sprawl and back."""

from __future__ import annotations

import json
import time

import pytest
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from compat_tests.admin.copied_topics import WAIT_LIMIT_SECONDS
from compat_tests.admin.sessions import admin
from compat_tests.brokers import is_kafka
from compat_tests.conftest import StartBroker
from tools.bench.kafka_dist import KafkaServer
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("java"), pytest.mark.skipif(is_kafka(), reason="Apache Kafka has no links")]


def produce(bootstrap: str, topic: str, numbers: range) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    for number in numbers:
        producer.produce(topic, b"%d" % number)
    assert producer.flush(60) == 0


def follow(kafka: KafkaServer, start_broker: StartBroker, *topics: str) -> str:
    """Creates the topics at Kafka. Returns the address of a broker that follows them, and groups with their prefix."""
    client = AdminClient({"bootstrap.servers": kafka.bootstrap})
    for created in client.create_topics([NewTopic(topic, 1, 1) for topic in topics]).values():
        created.result(60)
    here = start_broker({}).bootstrap
    settings = f"--set writes=forward --set groups.include={topics[0]}.*"
    admin(here, f"link create old --from {kafka.bootstrap} --topics {','.join(topics)} {settings} --yes")
    return here


def verify(here: str) -> None:
    """Waits until no finding matters. A verification also exchanges the positions of groups."""
    deadline = time.monotonic() + WAIT_LIMIT_SECONDS
    while (result := admin(here, "link verify old --quick", None)).exit_code:
        assert time.monotonic() < deadline, result.output
        time.sleep(0.2)


def test_share_group_resumes_on_either_side_of_a_link(kafka: KafkaServer, start_broker: StartBroker) -> None:
    def work(bootstrap: str, last: int) -> list[int]:
        done: list[int] = []
        with ShareConsumer({"bootstrap.servers": bootstrap, "group.id": "jobs-workers"}) as worker:
            worker.subscribe(["jobs"])
            until(
                "the last job",
                lambda: done.extend(int(job.value()) for job in worker.poll(0.5)) or last in done,
                WAIT_LIMIT_SECONDS,
                pause=0.2,
            )
            worker.commit_sync()
        return sorted(done)

    here = follow(kafka, start_broker, "jobs")
    admin(here, "link pause old")
    reset = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    group = ConfigResource(ResourceType.GROUP, "jobs-workers", incremental_configs=[reset])
    client = AdminClient({"bootstrap.servers": kafka.bootstrap})
    client.incremental_alter_configs([group])[group].result(60)
    produce(kafka.bootstrap, "jobs", range(100))
    assert work(kafka.bootstrap, 99) == list(range(100))
    produce(kafka.bootstrap, "jobs", range(100, 600))
    admin(here, "link resume old")
    verify(here)
    assert "earliest" in admin(here, "config describe group jobs-workers").output
    assert work(here, 599) == list(range(100, 600))
    until(
        "the last job",
        lambda: '"lag": 0' in admin(kafka.bootstrap, "share describe jobs-workers").output,
        WAIT_LIMIT_SECONDS,
        pause=0.2,
    )
    produce(here, "jobs", range(600, 650))
    assert work(kafka.bootstrap, 649) == list(range(600, 650))


def test_exactly_once_application_skips_no_input_after_failback(kafka: KafkaServer, start_broker: StartBroker) -> None:
    def copy_up_to(bootstrap: str, last: int) -> list[int]:
        """Returns the input that it has processed."""
        consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": "once-app",
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
            }
        )
        consumer.subscribe(["once"])
        numbers: list[int] = []
        while last not in numbers:
            numbers.append(int(consumer.poll(WAIT_LIMIT_SECONDS).value()))
        producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "once-app"})
        producer.init_transactions(60)
        producer.begin_transaction()
        for number in numbers:
            producer.produce("once-out", b"%d" % number)
        producer.send_offsets_to_transaction([TopicPartition("once", 0, last + 1)], consumer.consumer_group_metadata())
        producer.commit_transaction(60)
        consumer.close()
        return numbers

    def kinds() -> set[str]:
        return {finding["kind"] for finding in json.loads(admin(here, "link verify old", None).stdout)["findings"]}

    here = follow(kafka, start_broker, "once", "once-out")
    produce(kafka.bootstrap, "once", range(100))
    assert copy_up_to(kafka.bootstrap, 99) == list(range(100))
    verify(here)
    until(
        "the promotion",
        lambda: admin(here, "link promote old --all --quiet 0 --yes", None).exit_code == 0,
        WAIT_LIMIT_SECONDS,
        pause=0.2,
    )
    produce(here, "once", range(100, 200))
    assert copy_up_to(here, 199) == list(range(100, 200))
    for _ in range(2):  # an offset would go back at the second exchange
        until(
            "the findings",
            lambda: {"group-in-transactions", "way-back-behind"} <= kinds(),
            WAIT_LIMIT_SECONDS,
            pause=0.2,
        )
    assert copy_up_to(kafka.bootstrap, 199) == list(range(100, 200)), "Kafka does not have their output"
