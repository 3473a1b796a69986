"""On three brokers, a pause and a live seek deliver every record of partitions that were empty and had no commit."""

from contextlib import ExitStack

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from compat_tests import brokers
from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from compat_tests.programs.paused_application import Application, java, python
from sprawl.operations.groups.pausing import GroupControl
from tools.harness.cluster import in_sync
from tools.harness.waiting import until

pytestmark = [
    pytest.mark.skipif(brokers.is_kafka(), reason="Apache Kafka pauses no groups"),
    pytest.mark.needs("java"),
    pytest.mark.timeout(600),
]

OFFSETS_TOPIC = "__consumer_offsets"
SOUGHT, IN_PAUSE, IN_SEEK = [0], [1, 2, 3], [4, 5]
"""Partitions, by the step in which they get their first new record."""
ALL = SOUGHT + IN_PAUSE + IN_SEEK
CLIENTS = {
    "librdkafka": lambda setting: python("confluent", setting),
    "kafka-python": lambda setting: python("kafka_python", setting),
    "java": lambda setting: java("Members", setting),
}
COMMANDS = {
    f"{client}-{reset}": command(f"auto.offset.reset={reset}")
    for client, command in CLIENTS.items()
    for reset in ("latest", "earliest")
} | {"librdkafka-consumer-latest": python("confluent", "auto.offset.reset=latest", "group.protocol=consumer")}
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "min.insync.replicas": "2",
    "group.initial.rebalance.delay.ms": "500",
    "group.consumer.heartbeat.interval.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "500",
}


class Deployment:
    def __init__(self, cluster, directory):
        self.cluster = cluster
        self.groups = [Application(cluster.bootstrap, name, directory, partitions=ALL) for name in COMMANDS]
        self._producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})

    def produce(self, groups, partitions):
        for group in groups:
            for partition in partitions:
                self._producer.produce(group.name, b"order", partition=partition)
                group.ends[partition] += 1
        assert self._producer.flush(90) == 0

    def coordinator(self):
        topics = AdminClient({"bootstrap.servers": self.cluster.bootstrap}).list_topics(timeout=30).topics
        return self.cluster.node(topics[OFFSETS_TOPIC].partitions[0].leader)

    def restart(self, node):
        node.start()
        for topic in (OFFSETS_TOPIC, *COMMANDS):
            until("all replicas", lambda topic=topic: in_sync(self.cluster.bootstrap, topic, 3), 90, 0.2)

    def until_read(self, partitions):
        """Returns once each partition is read to its end, without a gap."""
        for group in self.groups:
            expected = {partition: set(range(group.ends[partition])) for partition in partitions}

            def read(group=group):
                return {partition: set(group.read()[partition]) for partition in partitions}

            until(f"{group.name} to read {expected}", lambda expected=expected: read() == expected, 90, 0.1)


def test_a_pause_and_a_live_seek_deliver_every_record_across_failovers(tmp_path, monkeypatch):
    with Cluster(tmp_path, SETTINGS) as cluster, ExitStack() as running:
        deployment = Deployment(cluster, tmp_path)
        groups = deployment.groups
        for group in groups:
            create_topic(cluster.bootstrap, group.name, len(ALL))
        for group in groups:
            running.enter_context(group.started(COMMANDS[group.name]))
        for group in groups:
            group.until_shared()

        for group in groups:
            group.admin("pause")
        deployment.produce(groups, SOUGHT + IN_PAUSE)
        coordinator = deployment.coordinator()
        coordinator.kill()
        deployment.produce(groups, IN_PAUSE)
        deployment.restart(coordinator)
        leader = next(node for node in cluster.others(deployment.coordinator().number) if node is not coordinator)
        for group in groups:
            group.admin("resume")
        leader.kill()
        deployment.until_read(ALL)
        deployment.restart(leader)

        move = GroupControl._move
        killed = []

        async def move_after_records(control, offsets):
            deployment.produce([group], IN_SEEK)
            if not killed:
                killed.append(deployment.coordinator())
                killed[0].kill()
            await move(control, offsets)

        monkeypatch.setattr(GroupControl, "_move", move_after_records)
        for group in groups:
            group.admin("seek", "--topic", f"{group.name}:0", "--to-offset", "0", "--live", "--yes")
        deployment.until_read(ALL)
        until("the replay", lambda: all(group.read()[0].count(0) > 1 for group in groups), 90, 0.1)
