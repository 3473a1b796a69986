"""Clients push their metrics (KIP-714) as subscriptions ask them to, and the broker shows them."""

from __future__ import annotations

import urllib.request
from collections.abc import Callable

import pytest
from confluent_kafka import Producer

from compat_tests.brokers import Server, is_kafka
from compat_tests.java_tools.tools import Tool
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until


@pytest.mark.feature("admin: configs")
def test_subscriptions_are_created_altered_and_deleted(tool: Tool) -> None:
    of_one, entity = ("--name", "slow"), ("--entity-type", "client-metrics", "--entity-name", "slow")
    told = tool("client-metrics", "--alter", *of_one, "--metrics", "a.,b.", "--match", "client_id=x.*")
    assert "Altered client metrics config for slow." in told
    told = tool("client-metrics", "--describe", *of_one)
    assert {"metrics=a.,b.", "match=client_id=x.*", "interval.ms=300000"} <= set(map(str.strip, told.splitlines()))
    tool("configs", "--alter", *entity, "--add-config", "interval.ms=1000")
    assert "interval.ms=1000" in tool("configs", "--describe", *entity)
    assert "3600000" in tool("client-metrics", "--alter", *of_one, "--interval", "99", expected=1)
    assert "slow" in tool("client-metrics", "--list").splitlines()
    tool("client-metrics", "--delete", *of_one)
    assert "slow" not in tool("client-metrics", "--list").splitlines()


@pytest.mark.skipif(is_kafka(), reason="Apache Kafka needs a plug-in for metrics of clients")
@pytest.mark.feature("admin: configs")
def test_java_and_librdkafka_clients_push_subscribed_metrics(
    broker: Server, topic: str, tool: Tool, new_name: Callable[[], str]
) -> None:
    assert isinstance(broker, SprawlServer)
    address = f"http://127.0.0.1:{broker.http_port}/metrics"
    name = new_name()
    tool(
        "client-metrics",
        "--alter",
        "--name",
        name,
        "--metrics",
        "*",
        "--interval",
        "100",
        "--match",
        f"client_id={name}",
    )

    def shown(metric: str) -> str | None:
        with urllib.request.urlopen(address, timeout=60) as answer:
            lines = answer.read().decode().splitlines()
        found = [
            line for line in lines if line.startswith(f"org_apache_kafka_{metric}{{") and f'client_id="{name}"' in line
        ]
        return found[0] if found else None

    producer = Producer({"bootstrap.servers": broker.bootstrap, "client.id": name})
    producer.produce(topic, b"value")
    assert producer.flush(60) == 0
    until("metrics of librdkafka", lambda: shown("producer_connection_creation_total"), seconds=60)
    java = ("--command-property", f"client.id={name}")
    assert "value" in tool("console-consumer", "--topic", topic, "--from-beginning", "--max-messages", "1", *java)
    # Java pushes once more when it ends.
    until("metrics of Java", lambda: shown("consumer_fetch_manager_records_consumed_total"), seconds=60)
    tool("client-metrics", "--delete", "--name", name)
