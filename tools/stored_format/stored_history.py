"""Writes and checks data that has outlived its log: an upsert table, and coordinators that depend on their snapshots.

The archives include it from format 12 (version 0.9.0) on.
"""

from __future__ import annotations

import json
import re
import urllib.request
from contextlib import closing
from itertools import cycle
from typing import Final

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from tools.harness.coordinator_history import committer, transactional_producer
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until
from tools.harness.watermarks import watermarks
from tools.stored_format.stored_safeguards import admin

FIRST_TABLE_FORMAT: Final = 12
_TABLE_TOPIC: Final = "customers"
_FILLER: Final = "x" * 4000
_GROUPS: Final = 16
"""Enough to cover all partitions of a coordinator's topic."""

TableChanges = dict[int, str | None]
"""Each customer's new name. None deletes the customer."""


def write_upsert_table(server: SprawlServer) -> None:
    """Leaves a table with updated and deleted rows, whose records are no longer in the topic."""
    settings = ("--set", "sprawl.table.mode=upsert", "--set", "sprawl.table.target.lag.ms=1000")
    admin(server, "topic", "create", _TABLE_TOPIC, "--partitions", "1", *settings)
    _change_table(server, {1: "Ann", 2: "Bob", 3: "Cy", 4: "Di"})
    _change_table(server, {2: "Bobby", 3: None})
    assert _rows(server) == {1: "Ann", 2: "Bobby", 4: "Di"}


def check_upsert_table(server: SprawlServer) -> None:
    """Checks the stored rows, and that new records replace and delete them."""
    assert _rows(server) == {1: "Ann", 2: "Bobby", 4: "Di"}
    _change_table(server, {1: None, 4: "Diana", 5: "Ed"})
    assert _rows(server) == {2: "Bobby", 4: "Diana", 5: "Ed"}


def _change_table(server: SprawlServer, changes: TableChanges) -> None:
    """Produces one batch, and deletes it from the log after the table's commit, so that queries need the table."""
    commits = _table_commits(server)
    producer = Producer({"bootstrap.servers": server.bootstrap, "linger.ms": 1000})
    for customer, name in changes.items():
        value = None if name is None else json.dumps({"id": customer, "name": name})
        producer.produce(_TABLE_TOPIC, value, json.dumps({"id": customer}), partition=0)
    assert producer.flush(60) == 0
    until("the table's commit", lambda: _table_commits(server) > commits, 120)

    client, log_end = AdminClient({"bootstrap.servers": server.bootstrap}), TopicPartition(_TABLE_TOPIC, 0, -1)
    for deletion in client.delete_records([log_end]).values():
        deletion.result(30)


def _table_commits(server: SprawlServer) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{server.http_port}/metrics", timeout=30) as response:
        return sum(map(float, re.findall(r"^sprawl_table_commits_total\S* (\S+)", response.read().decode(), re.M)))


def _rows(server: SprawlServer) -> dict[int, str]:
    rows = json.loads(admin(server, "sql", f"SELECT id, name FROM latest({_TABLE_TOPIC})", "-o", "json"))
    return {row["id"]: row["name"] for row in rows}


def trim_coordinator_logs(bootstrap: str) -> None:
    """Commits offsets and registers transactional IDs until version 0.9.0 has trimmed all partitions of both topics."""
    numbers = cycle(range(_GROUPS))

    def commit_offsets() -> bool:
        with closing(committer(bootstrap, f"filler-{next(numbers)}")) as consumer:
            for offset in range(20):
                consumer.commit(offsets=[TopicPartition("plain", 0, offset, _FILLER)], asynchronous=False)
        return _is_trimmed(observer, "__consumer_offsets")

    def register_producer() -> bool:
        transactional_producer(bootstrap, f"{next(numbers)}{_FILLER * 8}")
        return _is_trimmed(observer, "__transaction_state")

    with closing(committer(bootstrap, "watermarks")) as observer:
        until("trimmed offsets", commit_offsets, 60, pause=0)
        until("trimmed transactions", register_producer, 60, pause=0)


def _is_trimmed(consumer: Consumer, topic: str) -> bool:
    partitions = consumer.list_topics(topic, timeout=30).topics[topic].partitions
    return all(watermarks(consumer, TopicPartition(topic, index))[0] for index in partitions)
