"""Gives a running cluster a day of offset commits and transactions, because a young cluster hides slow loads.

Each group commits twelve partitions 1,440 times. That leaves as many records as committing one partition every 5 s
for a day. The transactional producers together commit 1,440 transactions, or one per minute.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from typing import Final

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from tools.harness.waiting import until

HISTORY_TOPIC: Final = "history"
HISTORY_PARTITIONS: Final = 12
MINUTES_PER_DAY: Final = 1440
_TIMEOUT: Final = 120.0
_GROUPS: Final = ("history",)
_TRANSACTIONAL_IDS: Final = tuple(f"history-{number}" for number in range(16))


def write_history(
    bootstrap: str,
    groups: Sequence[str] = _GROUPS,
    transactional_ids: Sequence[str] = _TRANSACTIONAL_IDS,
    minutes: int = MINUTES_PER_DAY,
) -> None:
    """Writes the history to a cluster of at least three brokers."""
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    if HISTORY_TOPIC not in admin.list_topics(timeout=_TIMEOUT).topics:
        admin.create_topics([NewTopic(HISTORY_TOPIC, HISTORY_PARTITIONS, 3)])[HISTORY_TOPIC].result()

    transactions = minutes // len(transactional_ids)
    with ThreadPoolExecutor(len(groups) + len(transactional_ids)) as threads:
        tasks = [threads.submit(_commit_offsets, bootstrap, group, minutes) for group in groups]
        tasks += [threads.submit(_commit_transactions, bootstrap, name, transactions) for name in transactional_ids]
        for task in tasks:
            task.result()


def check_history(bootstrap: str, group: str = _GROUPS[0]) -> None:
    """Asserts that the coordinators still serve a whole day's history."""
    with closing(committer(bootstrap, group)) as consumer:
        committed = consumer.committed(_offsets(0), _TIMEOUT)
    assert [partition.offset for partition in committed] == [MINUTES_PER_DAY] * HISTORY_PARTITIONS
    _commit_transactions(bootstrap, _TRANSACTIONAL_IDS[0], 1)


def committer(bootstrap: str, group: str) -> Consumer:
    return Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, "log_level": 0})


def try_commit(consumer: Consumer, offset: int) -> bool:
    """Commits the offset for all partitions. Returns False if the client reports an error."""
    try:
        consumer.commit(offsets=_offsets(offset), asynchronous=False)
    except KafkaException:
        return False
    return True


def transactional_producer(bootstrap: str, transactional_id: str) -> Producer:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": transactional_id, "log_level": 0})
    producer.init_transactions(_TIMEOUT)
    return producer


def commit_transaction(producer: Producer) -> None:
    producer.begin_transaction()
    producer.produce(HISTORY_TOPIC, b"", partition=0)
    producer.commit_transaction(_TIMEOUT)


def _offsets(offset: int) -> list[TopicPartition]:
    return [TopicPartition(HISTORY_TOPIC, index, offset) for index in range(HISTORY_PARTITIONS)]


def _commit_offsets(bootstrap: str, group: str, count: int) -> None:
    with closing(committer(bootstrap, group)) as consumer:
        for offset in range(1, count + 1):
            until(f"a commit of {group}", partial(try_commit, consumer, offset), _TIMEOUT)


def _commit_transactions(bootstrap: str, transactional_id: str, count: int) -> None:
    producer = transactional_producer(bootstrap, transactional_id)
    for _ in range(count):
        commit_transaction(producer)
