"""Leader moves, a rolling restart and a drain cause no error, loss, duplicate or reordering in any default producer.

Each program gets the bootstrap servers and topic names. A name selects a client and its settings, and that client
writes consecutive numbers to the topic at 10 records/s. It prints `TOPIC NUMBER ok` or `TOPIC NUMBER ERROR` for each.
"""

import os
import re
import subprocess
import sys
from contextlib import ExitStack, closing
from itertools import pairwise
from typing import NamedTuple

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from kafka import KafkaAdminClient
from kafka import TopicPartition as PartitionName

from compat_tests.cluster.moving_leaders import SETTINGS, SOURCES
from compat_tests.cluster.nodes import Cluster
from compat_tests.cluster.proxy import Proxy
from compat_tests.programs import building
from tools.bench.kafka_dist import obtain
from tools.harness.server import call
from tools.harness.sprawl_server import SPRAWL
from tools.harness.waiting import until

pytestmark = pytest.mark.needs("java", "go", "npm")


class Problem(NamedTuple):
    step: str
    topic: str
    kind: str
    details: object


def programs():
    """Returns each program's command, with the topics that it writes."""
    kafka = obtain()
    classpath = os.pathsep.join([str(kafka.compiled(SOURCES / "java" / "Producers.java")), kafka.classpath])
    java = [kafka.java, "-Xmx200m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classpath, "Producers"]
    python = [sys.executable, SOURCES / "python_producers.py"]
    return [
        (java, ["java", "java-acks0", "java-acks1", "java-retries0"]),
        (python, ["librdkafka", "librdkafka-acks0", "librdkafka-acks1", "kafka-python", "aiokafka"]),
        (["env", f"PYTHONPATH={building.old_kafka_python()}", *python], ["kafka-python-2.0.2"]),
        ([building.go_program("producers")], ["franz-go", "sarama", "kafka-go"]),
        (["node", building.npm_installed(SOURCES / "node") / "producer.js"], ["kafkajs"]),
    ]


class ProducerMatrix:
    def __init__(self, cluster, bootstrap):
        self.cluster = cluster
        self.bootstrap = bootstrap
        self.programs = programs()
        self.topics = [topic for _, topics in self.programs for topic in topics]
        self.output = cluster.directory / "producers.out"
        self.checked = dict.fromkeys(self.topics, 0)

    def start(self, running):
        with closing(self.admin()) as admin:
            admin.create_topics({topic: {"assignments": {0: [1, 2, 3]}} for topic in self.topics})
        self.await_partitions("the topics exist", lambda partition: len(partition["in_sync"]) == 3)

        output = running.enter_context(self.output.open("ab"))
        for command, topics in self.programs:
            process = running.enter_context(subprocess.Popen([*command, self.bootstrap, *topics], stdout=output))
            running.callback(process.kill)

    def admin(self):
        return KafkaAdminClient(bootstrap_servers=self.bootstrap.split(","))

    def await_partitions(self, goal, holds):
        def holds_for_all():
            descriptions = (
                call(self.cluster.node(2).http_port, "GET", f"/v1/topics/{topic}/partitions") for topic in self.topics
            )
            return all(holds(description[0]) for description in descriptions)

        until(goal, holds_for_all, 120, pause=0.5)

    def move_leaders(self, leader):
        replicas = sorted([1, 2, 3], key=lambda broker: broker != leader)
        with closing(self.admin()) as admin:
            admin.alter_partition_reassignments({PartitionName(topic, 0): replicas for topic in self.topics})
            admin.elect_leaders(0, {topic: [0] for topic in self.topics})
        self.await_partitions(f"broker {leader} leads", lambda partition: partition["leader"] == leader)

    def outcomes(self):
        outcomes = {topic: {} for topic in self.topics}
        for topic, number, outcome in re.findall(r"(?m)^(\S+) (\d+) (.*)\n", self.output.read_text()):
            outcomes[topic][int(number)] = outcome
        return outcomes

    def read_through(self, last_numbers):
        """Returns each topic's numbers up to the first one that is at least its `last_numbers` entry."""
        stored = {topic: [] for topic in self.topics}
        unfinished = set(self.topics)

        def has_read_all():
            for record in consumer.consume(10_000, 0.1):
                if record.topic() in unfinished:
                    stored[record.topic()].append(int(record.value()))
                    if int(record.value()) >= last_numbers[record.topic()]:
                        unfinished.remove(record.topic())
            return not unfinished

        settings = {"bootstrap.servers": self.bootstrap, "group.id": "check", "enable.auto.commit": False}
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in self.topics])
            until("all topics are read", has_read_all, 60)
        return stored

    def problems(self, step):
        """Waits for 20 more records from each producer. Returns what went wrong since the last call."""
        targets = {topic: len(outcomes) + 20 for topic, outcomes in self.outcomes().items()}
        until(
            "all producers continue",
            lambda: all(targets[topic] in done for topic, done in self.outcomes().items()),
            120,
            pause=0.3,
        )

        outcomes = self.outcomes()
        problems = []
        for topic, stored in self.read_through(targets).items():
            expected = list(range(self.checked[topic], stored[-1] + 1))
            new = stored[stored.index(expected[0] - 1) + 1 :] if expected[0] else stored
            errors = {outcomes[topic].get(number, "ok") for number in expected} - {"ok"}
            found = {
                "errors": errors,
                "lost": sorted({*expected} - {*new}),
                "duplicated": len(new) - len({*new}),
                "reordered": [later for earlier, later in pairwise(new) if later < earlier],
            }
            problems += [Problem(step, topic, kind, details) for kind, details in found.items() if details]
            self.checked[topic] = stored[-1] + 1
        return problems


@pytest.fixture(params=["direct", "any"])
def matrix(request, tmp_path):
    with ExitStack() as running:
        proxy = running.enter_context(Proxy())
        is_direct = request.param == "direct"
        one_address = {"sprawl.routing": "any", "advertised.listeners": f"PLAINTEXT://{proxy.address}"}
        cluster = running.enter_context(Cluster(tmp_path, SETTINGS if is_direct else SETTINGS | one_address))
        proxy.targets = [("127.0.0.1", broker.port) for broker in cluster.nodes]

        matrix = ProducerMatrix(cluster, cluster.bootstrap if is_direct else proxy.address)
        matrix.start(running)
        yield matrix


def problems_of_moves(matrix, leaders):
    problems = matrix.problems("start")
    for leader in leaders:
        matrix.move_leaders(leader)
        problems += matrix.problems(f"move to broker {leader}")
    return problems


def test_leader_moves_cause_no_errors_loss_or_duplicates_even_on_a_busy_host(matrix):
    assert [problem for problem in problems_of_moves(matrix, [2, 1, 3]) if problem.kind != "reordered"] == []


@pytest.mark.release
@pytest.mark.timeout(900)
def test_leader_moves_rolling_restart_and_drain_do_not_disrupt_producers(matrix):
    """Needs a host that stalls no process for 100 ms: see the limits in docs/leader-moves.md."""
    cluster = matrix.cluster
    problems = problems_of_moves(matrix, [2, 1, 3, 2, 1])

    for broker in cluster.nodes:
        assert broker.stop() == 0
        broker.start()
        matrix.await_partitions("all replicas are in sync", lambda partition: len(partition["in_sync"]) == 3)
        problems += matrix.problems(f"restart of broker {broker.number}")

    replacement = cluster.new_node(4)
    replacement.format(cluster.cluster_id, cluster.secret)
    replacement.start()
    matrix.await_partitions("broker 1 leads", lambda partition: partition["leader"] == 1)
    drain = [
        "broker",
        "drain",
        "1",
        "-b",
        matrix.bootstrap,
        "--http",
        f"127.0.0.1:{replacement.http_port}",
        "--no-wait",
    ]
    subprocess.run([SPRAWL.with_name("sprawl-admin"), *drain], check=True)
    matrix.await_partitions("broker 1 is drained", lambda partition: 1 not in partition["replicas"])
    problems += matrix.problems("drain")

    assert not problems, "\n".join(map(str, problems))
