"""Records that a test writes and reads without a client, and waits for groups."""

from __future__ import annotations

import asyncio

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from kafka.partitioner import murmur2

from sprawl.testing import Cluster, NotReadyError, RefusedError

pytestmark = [pytest.mark.long, pytest.mark.timeout(200)]


@pytest.fixture(scope="module")
def shared():
    with Cluster(timeout=100) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.reset()
    assert (shared.topics(), shared.groups()) == ([], [])


def commit(cluster, topic, offset):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "billing"})
    consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    consumer.close()


def values(records):
    return [record.value for record in records]


def test_produced_values_come_back(cluster):
    cluster.faults.drop(None, times=None)
    cluster.produce("orders", b"\xff", "zwölf", {"books": 2}, None, key="k", headers={"from": "shop"})
    records = cluster.records("orders")
    assert values(records) == [b"\xff", "zwölf".encode(), b'{"books": 2}', None]
    assert (records[3].offset, records[3].key, records[3].headers) == (3, b"k", (("from", b"shop"),))
    cluster.produce("orders", b"", headers=[("via", b"a"), ("via", None)])
    assert cluster.records("orders")[4].headers == (("via", b"a"), ("via", None))


def test_a_key_chooses_the_partition_as_in_other_producers(cluster):
    cluster.create_topic("orders", partitions=5)
    for key in "abcdef":
        cluster.produce("orders", key, key=key)
    expected = {key.encode(): (murmur2(key.encode()) & 0x7FFFFFFF) % 5 for key in "abcdef"}
    assert {record.key: record.partition for record in cluster.records("orders")} == expected
    with pytest.raises(ValueError, match="partition 5"):
        cluster.produce("orders", "lost", partition=5)


def test_many_records_fit_and_a_record_too_large_is_refused(cluster):
    cluster.create_topic("orders", config={"max.message.bytes": 1_000_000})
    many = [bytes([number]) * 100_000 for number in range(30)]
    cluster.produce("orders", *many)
    assert values(cluster.records("orders")) == many
    with pytest.raises(RefusedError, match="MESSAGE_TOO_LARGE"):
        cluster.produce("orders", bytes(1_000_001))


def test_waits_can_be_awaited(cluster):
    async def story():
        waiting = asyncio.gather(cluster.records_async("orders", 2), cluster.wait_until_read_async("billing"))
        await cluster.wait_until_ready_async()
        cluster.produce("orders", "one", "two")
        commit(cluster, "orders", 2)
        return (await waiting)[0]

    assert cluster.records("orders") == []
    assert values(asyncio.run(story())) == [b"one", b"two"]
    with pytest.raises(NotReadyError, match="last state: 2 records"):
        cluster.records("orders", 3, timeout=0)


def test_markers_and_aborted_records_need_not_be_read(cluster):
    cluster.create_topic("ledger")
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "transactional.id": "writer"})
    producer.init_transactions(90)
    producer.begin_transaction()
    producer.produce("ledger", b"kept")
    producer.commit_transaction(90)
    commit(cluster, "ledger", 1)
    producer.begin_transaction()
    producer.produce("ledger", b"aborted")
    producer.flush(90)
    with pytest.raises(NotReadyError, match="lag 2"):
        cluster.wait_until_read("billing", timeout=0)
    producer.abort_transaction(90)
    cluster.wait_until_read("billing")
    cluster.produce("ledger", "plain")
    assert cluster.group("billing").lag > 0
    assert values(cluster.records("ledger")) == [b"kept", b"plain"]


def test_a_group_of_an_earlier_test_has_not_read_this_tests_topic(cluster):
    cluster.produce("earlier", "one")
    commit(cluster, "earlier", 1)
    cluster.begin_test()
    cluster.produce("later", "one")
    with pytest.raises(NotReadyError, match="earlier test"):
        cluster.wait_until_read("billing", timeout=0)
    with pytest.raises(NotReadyError, match="does not read topic 'later'"):
        cluster.wait_until_read("billing", timeout=0, topic="later")
    commit(cluster, "later", 1)
    cluster.wait_until_read("billing", timeout=0)
    cluster.wait_until_read("billing", timeout=0, topic="later")


def test_records_are_written_and_read_across_the_death_of_the_leader():
    with Cluster(3, timeout=100) as cluster:
        cluster.produce("orders", "before")
        cluster.leader("orders").kill()
        cluster.produce("orders", "after")
        assert values(cluster.records("orders", timeout=100)) == [b"before", b"after"]


def test_the_first_group_can_begin_after_a_node_was_lost():
    with Cluster(3, timeout=100) as cluster:
        cluster.produce("orders", "one")
        cluster.leader("orders").kill()
        cluster.wait_until_ready()
        commit(cluster, "orders", 1)
        cluster.wait_until_read("billing")
