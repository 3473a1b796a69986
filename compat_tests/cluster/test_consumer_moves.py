"""Clean stops of a cluster with history cause no error, rebalance or redelivery in default consumers.

Each program gets the bootstrap servers and group IDs. An ID selects a client, which reads the topic `feed`. The suffix
`-sync` makes it commit synchronously, and `-848` selects the consumer protocol. It prints `GROUP record NUMBER`,
`GROUP rebalance` and `GROUP error TEXT`. With `pytest -s`, the test prints their totals for each client.
"""

import re
import subprocess
import threading
from collections import defaultdict
from contextlib import ExitStack
from functools import partial

import pytest
from confluent_kafka import Producer

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.moving_leaders import SETTINGS, consumer_programs
from compat_tests.cluster.nodes import Cluster
from tools.harness.cluster import in_sync
from tools.harness.coordinator_history import check_history, write_history
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("java", "go", "npm")

PARTITIONS = 3
REJOINING = ("kafka-go", "kafkajs")
"""Clients that rejoin their group after every coordinator change, and may then repeat their uncommitted records.

They report an error if a busy host delays their redirect by more than the 7 s for which a stop waits.
"""


class ConsumerMatrix:
    def __init__(self, cluster, running):
        self.output = cluster.directory / "consumers.out"
        self.groups = []
        self.produced = 0
        self.skipped_characters = 0

        create_topic(cluster.bootstrap, "feed", PARTITIONS)
        output = running.enter_context(self.output.open("ab"))
        for command, groups in consumer_programs():
            process = running.enter_context(subprocess.Popen([*command, cluster.bootstrap, *groups], stdout=output))
            running.callback(process.kill)
            self.groups += groups

        self.strict_groups = [group for group in self.groups if group not in REJOINING]

        stopping = threading.Event()
        feeder = threading.Thread(target=self.feed, args=(cluster.bootstrap, stopping))
        feeder.start()
        running.callback(feeder.join)
        running.callback(stopping.set)

    def feed(self, bootstrap, stopping):
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
        while not stopping.wait(0.25):
            producer.produce("feed", str(self.produced), partition=self.produced % PARTITIONS)
            self.produced += 1
        producer.flush(30)

    def events(self):
        events = defaultdict(list)
        text = self.output.read_text()[self.skipped_characters :]
        for group, event, details in re.findall(r"(?m)^(\S+) (record|rebalance|error) (.*)\n", text):
            events[group, event].append(int(details) if event == "record" else details)
        return events

    def await_start(self):
        """Returns the first number that every consumer must receive."""

        def all_have_started():
            events = self.events()
            return all(
                len({number % PARTITIONS for number in events[group, "record"]}) == PARTITIONS for group in self.groups
            )

        until("all consumers read all partitions", all_have_started, 180, pause=0.5)
        self.skipped_characters = self.output.read_text().rindex("\n")
        return self.produced + 1

    def await_records(self, first):
        """Waits for all records up to 16 new ones, which take longer than a heartbeat interval."""
        expected = set(range(first, self.produced + 16))

        def all_have_read():
            events = self.events()
            assert not {group: errors for group in self.strict_groups if (errors := events[group, "error"])}
            return all(expected <= set(events[group, "record"]) for group in self.groups)

        until("all consumers continue", all_have_read, 120, pause=0.5)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("stops", [[1], pytest.param([1, 2, 3] * 2, marks=pytest.mark.release)], ids=["one", "six"])
def test_clean_stops_harm_no_consumer(tmp_path, stops):
    with Cluster(tmp_path, SETTINGS) as cluster, ExitStack() as running:
        write_history(cluster.bootstrap)
        matrix = ConsumerMatrix(cluster, running)
        first = matrix.await_start()

        for broker in map(cluster.node, stops):
            for topic in ("feed", "__consumer_offsets"):
                until(f"{topic} is in sync", partial(in_sync, cluster.bootstrap, topic, 3), 60, pause=0.5)
            assert broker.stop() == 0
            matrix.await_records(first)
            broker.start()
        events = matrix.events()
        check_history(cluster.bootstrap)

    harmed = {}
    print("\n| consumer | errors | rebalances | redelivered records |")
    for group in matrix.groups:
        rebalances = len(events[group, "rebalance"])
        redelivered = len(events[group, "record"]) - len(set(events[group, "record"]))
        print(f"| {group} | {len(events[group, 'error'])} | {rebalances} | {redelivered} |")
        if group not in REJOINING and (rebalances or redelivered):
            harmed[group] = (rebalances, redelivered)
    assert not harmed
    if len(stops) > 1:  # like the producers' release test, this variant needs a host that is not overloaded
        assert not [error for group in REJOINING for error in events[group, "error"]]
