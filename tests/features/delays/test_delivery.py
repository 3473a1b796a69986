"""Delay topics on a real cluster, with kafka-python."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator

import pytest
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

from sprawl.base.runtime.real import keyvalue
from sprawl.testing import Cluster


def received(cluster: Cluster, topic: str, count: int) -> Iterator[tuple[bytes, int, int]]:
    """Yields value, timestamp and time of arrival."""
    consumer = KafkaConsumer(
        topic,
        bootstrap_servers=cluster.bootstrap_servers,
        auto_offset_reset="earliest",
        isolation_level="read_committed",
        consumer_timeout_ms=30_000,
    )
    for _ in range(count):
        found = next(consumer)
        yield found.value, found.timestamp, int(time.time() * 1000)
    consumer.close()


def test_records_arrive_when_they_are_due(sprawl_cluster: Cluster) -> None:
    sprawl_cluster.create_topic("orders", partitions=2)
    sprawl_cluster.create_topic("orders.later", config={"sprawl.deliver.to": "orders"}, partitions=2)
    now = int(time.time() * 1000)
    # The records go in one batch, because the first may be due before the last is sent.
    with KafkaProducer(bootstrap_servers=sprawl_cluster.bootstrap_servers, linger_ms=60_000) as producer:
        for delay in (900, 300, 600):
            headers = [("deliverAt", str(now + delay).encode())]
            producer.send("orders.later", str(delay).encode(), partition=1, headers=headers)
        producer.flush()  # a wrong record has its whole batch refused
        wrong = producer.send("orders.later", b"x", headers=[("deliverAt", b"soon")])
        producer.flush()
        with pytest.raises(KafkaError, match="deliverAt must be a number"):
            wrong.get(timeout=10)
    arrived = list(received(sprawl_cluster, "orders", 3))
    assert [(int(value), timestamp - now) for value, timestamp, _ in arrived] == [(300, 300), (600, 600), (900, 900)]
    assert all(at >= timestamp for _, timestamp, at in arrived), "never early"


def test_the_node_serves_while_its_disk_holds_up_the_index(
    sprawl_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    opening, served = threading.Event(), threading.Event()
    waits: list[bool] = []
    open_store = keyvalue.RocksStore

    def open_slowly(*arguments):
        opening.set()
        waits.append(served.wait(60))
        return open_store(*arguments)

    monkeypatch.setattr(keyvalue, "RocksStore", open_slowly)
    sprawl_cluster.create_topic("orders", partitions=2)
    sprawl_cluster.create_topic("orders.later", config={"sprawl.deliver.to": "orders"}, partitions=2)
    assert opening.wait(60)
    with KafkaProducer(bootstrap_servers=sprawl_cluster.bootstrap_servers) as producer:
        for partition in (0, 1):
            producer.send("orders.later", b"x", partition=partition, headers=[("deliverAfter", b"1")]).get(timeout=60)
    served.set()
    assert len(list(received(sprawl_cluster, "orders", 2))) == 2
    assert waits == [True]


@pytest.mark.long
@pytest.mark.sprawl(nodes=3, min_insync_replicas=2)
def test_a_new_leader_delivers_the_rest_once(sprawl_cluster: Cluster) -> None:
    sprawl_cluster.create_topic("orders", partitions=1, replication_factor=3)
    settings = {"sprawl.deliver.to": "orders", "sprawl.deliver.after.ms": "700"}
    sprawl_cluster.create_topic("orders.later", partitions=1, replication_factor=3, config=settings)
    with KafkaProducer(bootstrap_servers=sprawl_cluster.bootstrap_servers, acks="all") as producer:
        for number in range(300):
            producer.send("orders.later", str(number).encode(), headers=[("deliverAfter", str(number * 5).encode())])
    arriving = received(sprawl_cluster, "orders", 300)
    arrived = [next(arriving)]
    sprawl_cluster.leader("orders.later", 0).kill()
    arrived += arriving
    assert sorted(int(value) for value, _, _ in arrived) == list(range(300))
