"""Dead letters as Connect, Spring and others write them, and their redrive into the topic they came from."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer

from sprawl.admin import cli
from sprawl.admin.commands import letters as letter_commands
from sprawl.operations.errors import NOT_FOUND, PARTIAL, USAGE, ClusterRefusedError
from sprawl.operations.records.dead_letters import letter_of
from sprawl.operations.records.transactional_producer import OffsetCommittingProducer
from sprawl.testing import Cluster
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record
from tests.admin.session import run_topic_command
from tools.harness.waiting import until

SHARE = [
    ("__dlq.errors.topic", b"orders"),
    ("__dlq.errors.partition", b"2"),
    ("__dlq.errors.offset", b"0"),
    ("__dlq.errors.group", b"mails"),
    ("__dlq.errors.delivery.count", b"5"),
    ("__dlq.errors.message", b"Offset rejected by client."),
]
CONNECT = [
    ("trace", b"1"),
    ("__connect.errors.topic", b"orders"),
    ("__connect.errors.partition", b"2"),
    ("__connect.errors.offset", b"7"),
    ("__connect.errors.connector.name", b"sink"),
    ("__connect.errors.exception.message", b""),
    ("__connect.errors.exception.class.name", b"DataException"),
]
STREAMS = [
    ("__streams.errors.topic", b"orders"),
    ("__streams.errors.partition", b"2"),
    ("__streams.errors.offset", b"7"),
    ("__streams.errors.message", b"no number"),
]
SPRING = [
    ("kafka_dlt-original-topic", b"orders"),
    ("kafka_dlt-original-partition", b"\0\0\0\2"),
    ("kafka_dlt-original-offset", b"\0\0\0\0\0\0\0\7"),
    ("kafka_dlt-original-consumer-group", b"billing"),
    ("kafka_dlt-exception-message", b"no number"),
]


def told(headers: list[tuple[str, bytes]]) -> tuple[str, str, str, int | None]:
    topic = letter_of(("dlq", 0), Record(17, 0, None, b"v", list(headers)))
    return topic.came_from, topic.who, topic.why, topic.tries


def test_origin_of_dead_letter_is_read_from_its_headers() -> None:
    assert told(SHARE) == ("orders-2@0", "mails", "Offset rejected by client.", 5)
    assert told(CONNECT) == ("orders-2@7", "sink", "DataException", None)
    assert told(STREAMS) == ("orders-2@7", "", "no number", None)
    assert told(SPRING) == ("orders-2@7", "billing", "no number", None)


def test_record_without_dead_letter_headers_has_no_origin() -> None:
    assert told([("trace", b"1")]) == ("-", "", "", None)
    assert told([("__dlq.errors.topic", b"orders"), ("__dlq.errors.partition", b"x")]) == ("-", "", "", None)


def test_a_redrive_is_not_begun_again_after_a_lost_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[bool] = []

    def run(*_: object, once: bool = False) -> tuple[list[dict[str, Any]], None]:
        seen.append(once)
        return [], None

    monkeypatch.setattr(letter_commands, "run", run)
    assert CliRunner().invoke(cli.app, ["topic", "redrive", "dlq", "-b", "a:1", "--yes"]).exit_code == 0
    assert seen == [True]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders", partitions=3)
        producer = Producer({"bootstrap.servers": running.bootstrap_servers})
        producer.produce("orders", b"first", key=b"k", headers=[("trace", b"0")], partition=2)
        assert producer.flush(60) == 0
        yield running


def create_with_letters(cluster: Cluster, topic: str) -> None:
    cluster.create_topic(topic, partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    gone = [(name, b"99" if name.endswith("offset") else value) for name, value in SHARE]
    for value, headers in ((None, SHARE), (b"whole", CONNECT), (None, gone), (b"strange", [])):
        producer.produce(topic, value, headers=headers, partition=0)
        assert producer.flush(60) == 0


def orders(cluster: Cluster) -> list[dict[str, Any]]:
    return [
        json.loads(line)
        for line in run_topic_command(cluster, "consume", "orders", "--format", "json").stdout.splitlines()
    ]


def test_dead_letters_are_redriven_only_with_yes(cluster: Cluster) -> None:
    create_with_letters(cluster, "dlq")
    rows = json.loads(run_topic_command(cluster, "letters", "dlq").stdout)
    assert [row["from"] for row in rows] == ["orders-2@0", "orders-2@7", "orders-2@99", "-"]

    plan = run_topic_command(cluster, "redrive", "dlq")
    assert [row["problem"] for row in json.loads(plan.stdout)] == [
        None,
        None,
        "orders-2@99 no longer exists",
        "it has no header with its original topic: specify a target topic",
    ]
    assert "nothing was written" in plan.stderr
    assert len(orders(cluster)) == 1

    done = run_topic_command(cluster, "redrive", "dlq", "--yes")
    assert done.exit_code == PARTIAL
    assert "2 of 4 were written" in done.stderr
    first, again, whole = orders(cluster)
    assert again | {"offset": 0, "timestamp": first["timestamp"]} == first, "with its key and headers"
    assert (whole["partition"], whole["value"]) == (2, "whole")
    assert whole["headers"] == [{"name": "trace", "value": "1"}], "why it was a dead letter is not told again"
    assert "0 of 2 were written" in run_topic_command(cluster, "redrive", "dlq", "--yes").stderr
    assert len(orders(cluster)) == 3


def test_redriven_letters_are_marked_if_the_user_may_read_the_progress(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def marks() -> list[bool | None]:
        return [row["redriven"] for row in json.loads(run_topic_command(cluster, "letters", "marked").stdout)]

    for topic in ("marked", "retried"):
        cluster.create_topic(topic, partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    for value in (b"a", b"b"):
        producer.produce("marked", value, headers=CONNECT)
    assert producer.flush(60) == 0
    assert marks() == [False, False]
    assert run_topic_command(cluster, "redrive", "marked", "0@1", "--into", "retried", "--yes").exit_code == 0
    until("the redrive's commit", lambda: marks() == [False, True])

    denial = ClusterRefusedError.of("group", ErrorCode.GROUP_AUTHORIZATION_FAILED, "denied")
    monkeypatch.setattr(OffsetCommittingProducer, "committed", AsyncMock(side_effect=denial))
    assert marks() == [None, None]


def test_dead_letter_is_selected_by_partition_and_offset(cluster: Cluster) -> None:
    create_with_letters(cluster, "some")
    cluster.create_topic("elsewhere", partitions=1)
    assert run_topic_command(cluster, "redrive", "some", "some-0@3", "--into", "elsewhere", "--yes").exit_code == 0
    assert run_topic_command(cluster, "consume", "elsewhere").stdout == "strange\n"
    assert run_topic_command(cluster, "redrive", "some", "0@44").exit_code == NOT_FOUND
    assert run_topic_command(cluster, "redrive", "some", "44").exit_code == USAGE
