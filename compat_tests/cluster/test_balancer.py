"""The balancer moves leaders off the one node that has all the traffic, reports why, and can undo the moves."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from compat_tests.admin.sessions import admin_output
from compat_tests.cluster.nodes import Cluster
from tools.harness.waiting import until

pytestmark = pytest.mark.long

PARTITIONS = 3
"""Too few for moves that only even out numbers."""
BYTES_PER_SECOND = 90_000
RECORD_BYTES = 10_000
SETTINGS = {
    "sprawl.balancer.mode": "auto",
    "sprawl.balancer.interval.ms": "1000",
    "sprawl.capacity.network.bytes": str(round(2.3 * BYTES_PER_SECOND)),
}
"""A broker that leads all partitions is at 130% of its network capacity. With one leader each, all are at 72%."""


@pytest.mark.timeout(600)
def test_balancer_moves_leaders_off_an_overloaded_broker_and_undo_reverts_it(tmp_path: Path) -> None:
    with Cluster(tmp_path, SETTINGS) as cluster:
        client = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})
        topic = NewTopic("orders", num_partitions=PARTITIONS, replica_assignment=[[1, 2, 3]] * PARTITIONS)
        client.create_topics([topic], request_timeout=60)["orders"].result(70)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 2})

        def leaders() -> list[int]:
            found = client.list_topics("orders", timeout=60).topics["orders"].partitions
            return [found[each].leader for each in range(PARTITIONS)]

        started_at, sent = time.monotonic(), 0

        def busy() -> bool:
            nonlocal sent
            while sent * RECORD_BYTES < BYTES_PER_SECOND * (time.monotonic() - started_at):
                producer.produce("orders", os.urandom(RECORD_BYTES), partition=sent % PARTITIONS)
                sent += 1
            assert producer.flush(60) == 0
            return set(leaders()) != {1}

        assert set(leaders()) == {1}
        until("another node leads, too", busy, 300, pause=0.1)
        admin_output(cluster.bootstrap, "balancer", "pause")
        first, *_ = admin_output(cluster.bootstrap, "balancer", "history")
        assert (first["what"], first["from"], first["topic"], first["goal"]) == ("leader", 1, "orders", "network")
        assert first["reason"].startswith("broker 1 ")

        undone = admin_output(cluster.bootstrap, "balancer", "undo", "--yes")
        assert {(each["topic"], each["to"]) for each in undone} == {("orders", 1)}
        until("they are led as before", lambda: {leaders()[each["partition"]] for each in undone} == {1}, 60)
        assert admin_output(cluster.bootstrap, "balancer", "status")["paused"]
