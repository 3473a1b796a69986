"""All client libraries read a compacted topic whose gaps span segments and leader epochs, wherever it is stored."""

import re
import subprocess
from collections import defaultdict
from contextlib import ExitStack, closing
from functools import partial

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.moving_leaders import SETTINGS, consumer_programs
from compat_tests.cluster.nodes import Cluster
from tools.harness.cluster import in_sync
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("java", "go", "npm")

TOPIC = "feed"
COMPACTED = {"cleanup.policy": "compact", "internal.segment.bytes": "20000", "min.cleanable.dirty.ratio": "0.001"}
STORAGE = {
    "disk": {"remote.storage.enable": "false"},
    "tiered": {"remote.storage.enable": "true", "local.retention.bytes": "1", "file.delete.delay.ms": "100"},
    "diskless": {"diskless.enable": "true", "diskless.segment.ms": "1000"},
}
QUICK = {
    "log.cleaner.backoff.ms": "300",
    "log.retention.check.interval.ms": "500",
    "remote.log.manager.task.interval.ms": "300",
    "remote.log.storage.system.enable": "true",
    "diskless.storage.system.enable": "true",
}
BUSY_KEY = "busy".ljust(3000)


class CompactedFeed:
    """Each value is a number. Large keys fill the segments."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.written = 0
        self.latest = {}

    def write(self, *keys):
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
        for key in keys:
            producer.produce(TOPIC, str(self.written), key)
            assert producer.flush(120) == 0
            self.latest[key] = self.written
            self.written += 1

    def write_lasting(self):
        self.write(str(self.written).ljust(15_000))

    def restart_leader(self):
        until("all replicas are in sync", partial(in_sync, self.cluster.bootstrap, TOPIC, 3), 120, pause=0.5)
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap, "log_level": 0})
        leader = self.cluster.node(admin.list_topics(TOPIC, 60).topics[TOPIC].partitions[0].leader)
        assert leader.stop() == 0
        leader.start()

    def consumer(self, group):
        settings = {"bootstrap.servers": self.cluster.bootstrap, "enable.auto.commit": False, "log_level": 0}
        return closing(Consumer({**settings, "group.id": group}))

    def is_compacted(self):
        values = []
        with self.consumer("check") as consumer:
            consumer.assign([TopicPartition(TOPIC, 0, 0)])
            while self.written - 1 not in values and (record := consumer.poll(30)):
                values.append(int(record.value()))
        return values == sorted(self.latest.values())


@pytest.mark.timeout(900)
@pytest.mark.parametrize("storage", STORAGE)
def test_all_clients_read_a_compacted_topic_across_restarts_and_leader_changes(tmp_path, storage):
    def values_by_group():
        values = defaultdict(set)
        for group, value in re.findall(r"(?m)^(\S+) record (\d+)\n", output.read_text()):
            values[group].add(int(value))
        return values

    def all_have_read_everything():
        return all(values_by_group()[group] == set(feed.latest.values()) for group in groups)

    output, bucket = tmp_path / "consumers.out", tmp_path / "bucket"
    bucket.mkdir()
    settings = SETTINGS | QUICK | {"sprawl.tier.url": bucket.as_uri()}
    with Cluster(tmp_path, settings) as cluster, ExitStack() as running:
        create_topic(cluster.bootstrap, TOPIC, 1, COMPACTED | STORAGE[storage])
        feed = CompactedFeed(cluster)
        for _ in range(2):
            feed.write_lasting()
            feed.write(BUSY_KEY)
        feed.restart_leader()
        for _ in range(2):
            feed.write(BUSY_KEY)
            feed.write_lasting()
        feed.write_lasting()
        until("the topic is compacted", feed.is_compacted, 180, pause=1)

        groups, file = [], running.enter_context(output.open("ab"))
        for command, own_groups in consumer_programs():
            for group in own_groups:
                with feed.consumer(group) as consumer:
                    consumer.commit(offsets=[TopicPartition(TOPIC, 0, 0)], asynchronous=False)
            process = running.enter_context(subprocess.Popen([*command, cluster.bootstrap, *own_groups], stdout=file))
            running.callback(process.kill)
            groups += own_groups
        until("all clients have read the compacted log", all_have_read_everything, 180, pause=0.5)

        feed.restart_leader()
        feed.write_lasting()
        until("all clients continue at the new leader", all_have_read_everything, 180, pause=0.5)
