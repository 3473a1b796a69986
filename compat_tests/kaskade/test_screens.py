"""kaskade, a terminal interface for Kafka, as a person uses it: in a terminal, by its keys."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from compat_tests.conftest import StartBroker, create_topic
from tools.harness.terminal import TmuxTerminal


@pytest.fixture
def terminal() -> Iterator[TmuxTerminal]:
    one = TmuxTerminal()
    yield one
    one.close()


@pytest.mark.feature("admin: topics")
def test_topics_are_listed_and_described(terminal: TmuxTerminal, start_broker: StartBroker) -> None:
    """Has its own broker, because kaskade describes a topic only after it has read all groups."""
    bootstrap = start_broker().bootstrap
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topic = create_topic(admin, "orders", partitions=3)
    terminal.run("kaskade", "admin", "-b", bootstrap)
    terminal.shows("Topics [", topic)
    terminal.shows("Topic Details [", "Partitions [", "Configurations [", "Groups [", pressing="d")


@pytest.mark.feature("produce and consume")
def test_records_are_shown(terminal: TmuxTerminal, topic: str, bootstrap: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    for number in range(3):
        producer.produce(topic, f"value-{number}", key=f"key-{number}")
    assert producer.flush(60) == 0
    terminal.run("kaskade", "consumer", "-b", bootstrap, "-t", topic, "--earliest", "-k", "string", "-v", "string")
    terminal.shows("Records [", "key-0", "value-0", "value-2")
