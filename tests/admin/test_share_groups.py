"""`sprawl-admin share`, and the dead letters of a share group, while librdkafka reads as its member."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

import pytest
from click.testing import CliRunner
from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from msgspec import convert

from sprawl.admin import cli
from sprawl.admin.commands.group import waiting_cells
from sprawl.admin.session import Target, run
from sprawl.base.contract.deliveries import WaitingRecord
from sprawl.operations.groups.group_lags import group_lags
from sprawl.testing import Cluster

GROUP: Final = "mails"
LETTERS: Final = "dlq.mails"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    few = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1}
    with Cluster(1, few, in_memory=True) as running:
        running.create_topic("orders", partitions=1)
        running.create_topic(LETTERS, partitions=1, config={"errors.deadletterqueue.group.enable": "true"})
        producer = Producer({"bootstrap.servers": running.bootstrap_servers})
        for value in (b"good", b"bad", b"later"):
            producer.produce("orders", value, key=b"k")
        assert producer.flush(60) == 0
        yield running


def ask(cluster: Cluster, *words: str) -> Any:
    """Returns what the command printed: rows, or text."""
    done = CliRunner().invoke(cli.app, [*words, "--bootstrap-server", cluster.bootstrap_servers, "--timeout", "60"])
    assert done.exit_code == 0, done.stderr
    return json.loads(done.stdout) if done.stdout[:1] in "[{" and done.stdout else done.stdout


def read(cluster: Cluster, kinds: dict[bytes, AcknowledgeType]) -> None:
    """Acknowledges the first record with each of these values, and leaves the group."""
    consumer = ShareConsumer(
        {
            "bootstrap.servers": cluster.bootstrap_servers,
            "group.id": GROUP,
            "share.acknowledgement.mode": "explicit",
        }
    )
    consumer.subscribe(["orders"])
    left = dict(kinds)
    while left:
        for message in consumer.poll(60):
            assert message.error() is None, message.error()
            consumer.acknowledge(message, left.pop(message.value(), AcknowledgeType.RELEASE))
    assert set(consumer.commit_sync(60).values()) <= {None}
    consumer.close()


def test_a_rejected_record_becomes_a_dead_letter_and_goes_back(cluster: Cluster) -> None:
    wanted = {
        "share.auto.offset.reset": "earliest",
        "share.record.lock.duration.ms": "60000",
        "errors.deadletterqueue.topic.name": LETTERS,
    }
    ask(cluster, "config", "alter", "group", GROUP, *(f"--set={name}={value}" for name, value in wanted.items()))
    read(cluster, {b"good": AcknowledgeType.ACCEPT, b"bad": AcknowledgeType.REJECT})

    (row,) = ask(cluster, "share", "list")
    assert row["name"] == GROUP
    (part,) = ask(cluster, "share", "describe", GROUP)["partitions"]
    assert part["id"] == "orders-0"
    assert ask(cluster, "group", "describe", GROUP)["partitions"] == [part]
    assert ask(cluster, "group", "describe", GROUP, "--members") == []

    def letters() -> list[dict[str, Any]]:
        return [] if not (found := ask(cluster, "topic", "letters", LETTERS)) else found

    while not (found := letters()):  # the broker writes letters after it has answered the consumer
        pass
    assert [(each["from"], each["by"], each["tries"]) for each in found] == [("orders-0@1", GROUP, 1)]
    ask(cluster, "topic", "redrive", LETTERS, "--yes")
    read(cluster, {b"later": AcknowledgeType.ACCEPT, b"bad": AcknowledgeType.ACCEPT})

    (lag,) = run(Target((cluster.bootstrap_servers,), 60), group_lags)
    assert (lag.name, lag.type, lag.partitions, lag.lag) == (GROUP, "share", 1, 0)


def test_a_waiting_record_has_its_reason_in_words() -> None:
    waits = {"topic": "orders", "partition": 0, "offset": 9, "key": "a", "deliveries": 1, "behind": 7}
    free = {"member": None, "held_seconds": None, "pause_seconds": None, "written": 0, "reason": "key"}
    for given, reason in (
        ({"member": "m1", "held_seconds": 3.0}, "waits for offset 7: acquired by consumer m1 for 3 s"),
        ({"pause_seconds": 2.0}, "waits for offset 7: backs off for 2 s"),
        ({}, "waits for offset 7: not acquired by any consumer"),
        ({"behind": None, "pause_seconds": 2.0}, "backs off for 2 s after 1 delivery"),
    ):
        assert waiting_cells(convert({**waits, **free, **given}, WaitingRecord))["reason"] == reason
