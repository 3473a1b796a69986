"""Three unmodified members read exactly the expected records through a pause, a live seek back and a live skip.

`PAUSE_SECONDS=600` makes the pause long.
"""

import pytest

from compat_tests import brokers
from compat_tests.programs.building import go_program, npm_installed
from compat_tests.programs.paused_application import HERE, PARTITIONS, PAUSE_SECONDS, Application, java, python
from tools.harness.waiting import until

pytestmark = [
    pytest.mark.skipif(brokers.is_kafka(), reason="Apache Kafka pauses no groups"),
    pytest.mark.timeout(300 + PAUSE_SECONDS),
]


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
