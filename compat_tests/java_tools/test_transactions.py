"""Kafka's Java client writes transactions by version 2 of the protocol (KIP-890), and Kafka's tool aborts them."""

from __future__ import annotations

import json
import re

import pytest
from confluent_kafka import Producer

from compat_tests.brokers import Server
from compat_tests.conftest import MakeTopic
from compat_tests.java_tools.tools import Tool, call
from tools.harness.waiting import until


@pytest.mark.feature("transactions")
def test_transactional_message_copier_copies_each_record_once(
    bootstrap: str, new_topic: MakeTopic, group: str, tool: Tool
) -> None:
    source, target = new_topic(), new_topic()
    tool("verifiable-producer", "--topic", source, "--max-messages", "100")
    told = call(
        "transactional-message-copier", "--broker-list", bootstrap, "--input-topic", source, "--input-partition", "0",
        "--output-topic", target, "--consumer-group", group, "--transactional-id", group, "--transaction-size", "10",
        "--enable-random-aborts", "--group-mode", "--use-group-metadata", "--max-messages", "100",
    )  # fmt: skip
    assert json.loads(told.splitlines()[-1])["consumed"] == 100
    copied = tool(
        "console-consumer", "--topic", target, "--from-beginning", "--isolation-level", "read_committed",
        "--max-messages", "100", "--timeout-ms", "10000",
    )  # fmt: skip
    assert sorted(map(int, copied.split())) == list(range(100))


@pytest.mark.feature("transactions")
def test_a_transaction_is_found_and_aborted(broker: Server, bootstrap: str, topic: str, group: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": group})
    producer.init_transactions(20)
    producer.begin_transaction()
    producer.produce(topic, b"open")
    assert producer.flush(20) == 0

    def told(*arguments: str) -> str:
        return call("transactions", "--bootstrap-server", bootstrap, *arguments)

    described = told("describe", "--transactional-id", group)
    assert f"{topic}-0" in described and "Ongoing" in described
    segments = list(broker.directory.rglob("__transaction_state-*/*.log"))
    until("a segment has the transaction", lambda: any(topic.encode() in file.read_bytes() for file in segments), 30)
    logs = [str(file) for file in segments if file.stat().st_size]
    dumped = call("dump-log", "--transaction-log-decoder", "--files", ",".join(logs))
    assert re.search(f"{group}.*Ongoing", dumped), dumped[-2000:]
    assert group not in told("find-hanging", "--broker-id", "1")
    told("abort", "--topic", topic, "--partition", "0", "--start-offset", "0")
    assert "None" in told("describe-producers", "--topic", topic, "--partition", "0")
