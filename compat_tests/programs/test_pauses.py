"""Three unmodified members read exactly the expected records through a pause, a live seek back and a live skip.

`PAUSE_SECONDS=600` makes the pause long.
"""

import json
import os
import re
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from itertools import cycle
from pathlib import Path

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer

from compat_tests import brokers
from compat_tests.programs.building import go_program, npm_installed, spring_classpath
from sprawl.admin.cli import app
from sprawl.admin.operations.errors import NOT_FOUND
from tools.bench.kafka_dist import obtain
from tools.harness.waiting import until

HERE = Path(__file__).parent
PARTITIONS = range(3)
PAUSE_SECONDS = float(os.environ.get("PAUSE_SECONDS", "1"))
pytestmark = [
    pytest.mark.skipif(brokers.is_kafka(), reason="Apache Kafka pauses no groups"),
    pytest.mark.timeout(300 + PAUSE_SECONDS),
]


def python(client, *settings):
    return lambda at, name: [sys.executable, "-P", HERE / "python_members.py", at, client, name, *settings]


def java(main, *settings):
    def command(at, name):
        dist = obtain()
        jars = dist.classpath + (f":{spring_classpath()}" if main == "SpringMembers" else "")
        classes = dist.compiled(*sorted({HERE / "java/Members.java", HERE / f"java/{main}.java"}), classpath=jars)
        words = dist.command(main, at, name, *settings, options=dist.short_lived)
        words[words.index("-cp") + 1] = f"{jars}:{classes}"
        return words

    return command


def go(client):
    return lambda at, name: [go_program(client), at, "members", name]


def kafkajs(at, name):
    return ["node", npm_installed(HERE / "node") / "scenarios.js", at, "members", name]


LONG, JAVA, GO = pytest.mark.long, pytest.mark.needs("java"), pytest.mark.needs("go")
STRATEGY = "partition.assignment.strategy="
CLIENTS = {
    "librdkafka": (python("confluent"), ()),
    "librdkafka-cooperative": (python("confluent", f"{STRATEGY}cooperative-sticky"), LONG),
    "librdkafka-static": (python("confluent", "group.instance.id=member-{}"), LONG),
    "librdkafka-consumer": (python("confluent", "group.protocol=consumer"), LONG),
    "transactional": (python("transactional"), LONG),
    "kafka-python": (python("kafka_python"), LONG),
    "aiokafka": (python("aiokafka"), LONG),
    "java": (java("Members"), JAVA),
    "java-cooperative": (
        java("Members", f"{STRATEGY}org.apache.kafka.clients.consumer.CooperativeStickyAssignor"),
        JAVA,
    ),
    "java-consumer": (java("Members", "group.protocol=consumer"), JAVA),
    "spring": (java("SpringMembers"), JAVA),
    "franz": (go("franz"), GO),
    "sarama": (go("sarama"), GO),
    "kafkajs": (kafkajs, pytest.mark.needs("node", "npm")),
}


class Application:
    """A group and its topic, which have the same name."""

    def __init__(self, bootstrap, name, directory, noun="group", partitions=PARTITIONS):
        self.bootstrap = bootstrap
        self.name = name
        self.noun = noun
        self.ends = dict.fromkeys(partitions, 0)
        self._output = directory / f"{name}.out"

    @contextmanager
    def members(self, command):
        with self.started(command):
            self.until_shared()
            yield

    @contextmanager
    def started(self, command):
        with (
            self._output.open("ab") as output,
            subprocess.Popen(command(self.bootstrap, self.name), stdout=output, stderr=output) as process,
        ):
            try:
                yield
                assert process.poll() is None
            finally:
                process.kill()
                print(*self.log(), sep="\n")

    @contextmanager
    def traffic(self):
        over = threading.Event()
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True})

        def write():
            for partition in cycle(PARTITIONS):
                if over.wait(0.04 * min(PAUSE_SECONDS, 25)):
                    return
                producer.produce(self.name, b"order", partition=partition)
                self.ends[partition] += 1

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield
        finally:
            over.set()
            writer.join()
        assert producer.flush(60) == 0

    def admin(self, verb, *words, may_miss=False):
        done = CliRunner().invoke(app, [self.noun, verb, self.name, *words, "-b", self.bootstrap])
        if may_miss and done.exit_code == NOT_FOUND:
            return []
        assert done.exit_code == 0, done.output
        return json.loads(done.stdout) if "-ojson" in words else done.stdout

    def member_rows(self):
        return self.admin("describe", "--members", "-ojson", may_miss=True)

    def until_shared(self):
        shares = [len(self.ends) // 3] * 3
        until("three readers", lambda: [len(row["partitions"]) for row in self.member_rows()] == shares, 120, 0.3)

    def read(self):
        lines = re.findall(r"^(\d) (\d+)\n", self._output.read_text(), re.MULTILINE)
        return {index: [int(offset) for partition, offset in lines if int(partition) == index] for index in self.ends}

    def log(self):
        return [line for line in self._output.read_text().splitlines() if not re.fullmatch(r"\d \d+", line)]

    def pause_for_a_while(self):
        self.admin("pause", "--for", "1h")
        ends, members, lines = dict(self.ends), self.member_rows(), len(self.log())
        time.sleep(PAUSE_SECONDS)
        assert all(max(offsets) <= ends[index] for index, offsets in self.read().items())
        assert self.member_rows() == members
        assert len(self.log()) - lines < 20
        self.admin("resume")

    def until_read(self, more=0):
        wanted = {index: end + more - 1 for index, end in self.ends.items()}
        until("the records", lambda: all(wanted[index] in read for index, read in self.read().items()), 120, 0.1)


@pytest.mark.parametrize("command", [pytest.param(run, id=name, marks=marks) for name, (run, marks) in CLIENTS.items()])
def test_members_read_exactly_the_expected_records(command, bootstrap, new_topic, tmp_path):
    group = Application(bootstrap, new_topic(len(PARTITIONS)), tmp_path)
    with group.members(command):
        with group.traffic():
            group.until_read(5)
            group.pause_for_a_while()
            group.until_read(5)

            moves = group.admin("seek", "--to-offset", "3", "--live", "--yes", "-ojson")
            group.until_read(5)

            group.admin("pause")  # otherwise, only chance leaves an unread record
            skip = f"{group.name}:1", "--live", "--yes", "-ojson"
            (skipped,) = until("an unread record", lambda: group.admin("skip", *skip, may_miss=True))
            group.admin("resume")
            group.until_read(5)
        group.until_read()
    expected = {row["partition"]: [*range(row["committed"]), *range(3, group.ends[row["partition"]])] for row in moves}
    expected[1].remove(skipped["offset"])
    assert group.read() == expected


@pytest.mark.long
def test_share_group_is_paused_and_rewound_with_live_members(bootstrap, new_topic, tmp_path):
    group = Application(bootstrap, new_topic(len(PARTITIONS)), tmp_path, "share")
    group.admin("seek", "--topic", group.name, "--to-earliest", "--yes")
    with group.members(python("share")):
        with group.traffic():
            group.until_read(5)
            group.pause_for_a_while()
        group.until_read()
        group.admin("seek", "--to-offset", "3", "--live", "--yes")
        expected = {index: sorted([*range(end), *range(3, end)]) for index, end in group.ends.items()}
        until("the records again", lambda: all(len(group.read()[index]) >= len(expected[index]) for index in expected))
    assert {index: sorted(offsets) for index, offsets in group.read().items()} == expected
