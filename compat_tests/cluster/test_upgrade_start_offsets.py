"""A pause skips no record of groups that started before, during and after a rolling upgrade from 0.7.0."""

from collections import Counter
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from compat_tests.programs.paused_application import Application, python
from sprawl.broker.groups.member_starts import MemberStartsRecord
from sprawl.broker.groups.records import TOPIC as OFFSETS_TOPIC
from sprawl.broker.groups.records import decode
from sprawl.broker.groups.saved_offsets import SavedOffsetRecord
from tools.harness.cluster import in_sync
from tools.harness.earlier_version import earlier_version
from tools.harness.sprawl_server import SPRAWL
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("history"), pytest.mark.timeout(600)]

RELEASE_0_7 = "1b0a9b9"
PARTITIONS = 6
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "min.insync.replicas": "2",
    "auto.leader.rebalance.enable": "false",
    "sprawl.balancer.mode": "off",
    "group.initial.rebalance.delay.ms": "1000",
}
MEMBERS = python("confluent", "auto.offset.reset=latest", "enable.auto.commit=false", "client.id=member-{}")


def produce(group):
    producer = Producer({"bootstrap.servers": group.bootstrap, "enable.idempotence": True})
    for partition in group.ends:
        producer.produce(group.name, b"order", partition=partition)
        group.ends[partition] += 1
    assert producer.flush(60) == 0


def start_group(cluster, running, name):
    """Returns a group whose three members have read records in every partition, and never commit."""

    def reads_every_partition():
        produce(group)
        return all(group.read().values())

    group = Application(cluster.bootstrap, name, cluster.directory, partitions=range(PARTITIONS))
    create_topic(cluster.bootstrap, name, PARTITIONS)
    produce(group)
    running.enter_context(group.members(MEMBERS))
    until("the first records", reads_every_partition, 60, 0.5)
    return group


def check_pause(group):
    """The members return to their first record. With a lost start offset, they would resume after it."""
    group.admin("pause")
    before = group.read()
    produce(group)
    group.admin("resume")
    group.until_read()

    for partition, offsets in group.read().items():
        reread = offsets[len(before[partition]) :]
        assert 0 < reread[0] <= offsets[0]
        assert set(reread) == set(range(reread[0], group.ends[partition]))


def record_kinds(group):
    kinds = Counter()
    settings = {"bootstrap.servers": group.bootstrap, "group.id": "reader", "enable.partition.eof": True}
    with closing(Consumer(settings | {"enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition(OFFSETS_TOPIC, 0, OFFSET_BEGINNING)])
        while not (message := consumer.poll(60)).error():
            record = decode(message.key(), message.value())
            kinds[type(record)] += record.group_id == group.name
    assert message.error().code() == KafkaError._PARTITION_EOF
    return kinds


def coordinator(cluster):
    topics = AdminClient({"bootstrap.servers": cluster.bootstrap}).list_topics(timeout=30).topics
    return cluster.node(topics[OFFSETS_TOPIC].partitions[0].leader)


def restart(cluster, node, program):
    node.stop()
    node.program = program
    node.start()
    until("all replicas", lambda: in_sync(cluster.bootstrap, OFFSETS_TOPIC, 3), 90, 0.2)


def move_coordinator(cluster, program):
    def has_moved():
        node = coordinator(cluster)
        if node.program != program:
            restart(cluster, node, node.program)
        return node.program == program

    until(f"a coordinator that runs {program}", has_moved, 120)


def test_a_pause_skips_no_record_across_an_upgrade(tmp_path):
    released = earlier_version(RELEASE_0_7, tmp_path / "released")
    with Cluster(tmp_path / "cluster", SETTINGS, program=released) as cluster, ExitStack() as running:
        before = start_group(cluster, running, "before")

        restart(cluster, coordinator(cluster), SPRAWL)
        move_coordinator(cluster, SPRAWL)
        during = start_group(cluster, running, "during")
        assert not record_kinds(during)[MemberStartsRecord]
        move_coordinator(cluster, released)
        check_pause(during)

        for node in cluster.nodes:
            if node.program == released:
                restart(cluster, node, SPRAWL)
        after = start_group(cluster, running, "after")
        assert not record_kinds(after)[SavedOffsetRecord]
        restart(cluster, coordinator(cluster), SPRAWL)
        check_pause(before)
        check_pause(after)

        restart(cluster, coordinator(cluster), released)
        move_coordinator(cluster, released)
        check_pause(after)  # the starts that a pause holds survive a downgrade
