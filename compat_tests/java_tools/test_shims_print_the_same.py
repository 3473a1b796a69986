"""The scripts from `sprawl-admin shims install` print the same output as Kafka's tools."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from compat_tests.conftest import MakeTopic
from compat_tests.java_tools.tools import Tool
from compat_tests.moments import LATELY
from sprawl.admin.shims.__main__ import main


@pytest.fixture
def groups(bootstrap: str, new_topic: MakeTopic, group: str) -> Iterator[tuple[str, str]]:
    """Makes a group with a member, and one that only committed."""
    topic = new_topic(partitions=2)
    producer = Producer({"bootstrap.servers": bootstrap})
    for number in range(20):
        producer.produce(topic, b"%d" % number, partition=number % 2)
    assert producer.flush(60) == 0
    settings = {"bootstrap.servers": bootstrap, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    empty = Consumer({**settings, "group.id": f"{group}-empty"})
    empty.commit(offsets=[TopicPartition(topic, 1, 2)], asynchronous=False)
    empty.close()
    busy = Consumer({**settings, "group.id": group, "client.id": "reader", "group.instance.id": "first"})
    busy.subscribe([topic])
    assert busy.poll(60) is not None
    busy.commit(asynchronous=False)
    yield group, f"{group}-empty"
    busy.close()


@pytest.mark.feature("admin: groups")
def test_consumer_groups_output_matches_kafkas_tool(
    groups: tuple[str, str], tool: Tool, bootstrap: str, capsys: pytest.CaptureFixture[str]
) -> None:
    busy, empty = groups
    both = ("--group", busy, "--group", empty)
    for words in (
        ("--list", "--state", "--type"),
        ("--describe", *both, "--verbose"),
        ("--describe", *both, "--members", "--verbose"),
        ("--describe", *both, "--state"),
        ("--reset-offsets", *both, "--all-topics", "--shift-by", "-1", "--dry-run"),
    ):
        theirs = tool("consumer-groups", *words)
        capsys.readouterr()
        main(["kafka-consumer-groups", "--bootstrap-server", bootstrap, *words])
        ours = capsys.readouterr().out
        assert _lines(ours) == _lines(theirs), words


@pytest.mark.feature("admin: topics")
def test_get_offsets_output_matches_kafkas_tool(
    new_topic: MakeTopic, tool: Tool, bootstrap: str, capsys: pytest.CaptureFixture[str]
) -> None:
    topic = new_topic(partitions=3)
    producer = Producer({"bootstrap.servers": bootstrap})
    for number in range(3):
        producer.produce(topic, b"value", partition=number % 2, timestamp=LATELY + number)
    assert producer.flush(60) == 0
    for place in ("latest", "-2", "max-timestamp", str(LATELY + 1)):
        words = ("--topic", topic, "--time", place)
        theirs = tool("get-offsets", *words)
        capsys.readouterr()
        assert main(["kafka-get-offsets", "--bootstrap-server", bootstrap, *words]) == 0
        assert _lines(capsys.readouterr().out) == _lines(theirs), place


def _lines(told: str) -> list[str]:
    """Returns the sorted lines without blanks at their ends."""
    return sorted(line.rstrip() for line in told.splitlines())
