"""The broker under test: Sprawl by default, Apache Kafka if `SPRAWL_COMPAT_TARGET=kafka`. With `diskless`, it is Sprawl
with diskless topics, and a directory as their store. With `balanced`, it is three nodes behind HAProxy.

Both are started over a temporary directory on free ports, with the settings of `SETTINGS` and whatever a test adds.
"""

from __future__ import annotations

import importlib.metadata
import os
from pathlib import Path

import pytest

from compat_tests.balanced import BalancedServer
from tools.bench.kafka_dist import KafkaDist, KafkaServer, KafkaUnavailableError, obtain
from tools.harness.sprawl_server import SprawlServer

Server = SprawlServer | KafkaServer

TARGET = os.environ.get("SPRAWL_COMPAT_TARGET", "sprawl")
#: Small and quick, and otherwise what both ship with.
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "1000",
    "group.consumer.heartbeat.interval.ms": "200",
    "group.consumer.min.heartbeat.interval.ms": "200",
    "group.consumer.assignment.interval.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "8",
    "transaction.state.log.num.partitions": "8",
    "offsets.topic.replication.factor": "1",
}
DISKLESS = {
    "remote.log.storage.system.enable": "true",
    "diskless.storage.system.enable": "true",
    "log.diskless.enable": "true",
    "diskless.append.commit.interval.ms": "20",
}


def is_kafka() -> bool:
    return TARGET == "kafka"


def server(directory: Path, settings: dict[str, str] | None = None) -> Server:
    """A broker of the kind under test, not started yet."""
    wanted = {**SETTINGS, **(DISKLESS if TARGET == "diskless" else {}), **(settings or {})}
    if TARGET == "balanced":
        return BalancedServer(directory, wanted)
    if not is_kafka():
        return SprawlServer(directory, settings=wanted)
    return KafkaServer(apache_kafka(), directory, settings=wanted)


def apache_kafka() -> KafkaDist:
    """Skips the test where it can't be had."""
    try:
        return obtain()
    except KafkaUnavailableError as missing:
        pytest.skip(f"Apache Kafka is not here: {missing}")


def describe() -> str:
    """Name and version of what is tested."""
    if is_kafka():
        return f"Apache Kafka {obtain().version}"
    return f"Sprawl {importlib.metadata.version('sprawl-broker')}"
