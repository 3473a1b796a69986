"""`kafka-consumer-groups`: Kafka's flags, Kafka's columns, in every way that it has to move a group."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from sprawl.admin.shims.__main__ import main
from sprawl.operations.errors import CONFLICT, NOT_FOUND, USAGE
from sprawl.testing import Cluster

ENDS = 10


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders", partitions=2)
        producer = Producer({"bootstrap.servers": running.bootstrap_servers})
        for number in range(2 * ENDS):
            producer.produce("orders", b"%d" % number, partition=number % 2)
        assert producer.flush(60) == 0
        yield running


class Tool:
    def __init__(self, cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
        self._cluster = cluster
        self._capsys = capsys
        self.code = 0
        self.aside = ""

    def __call__(self, *words: str) -> list[list[str]]:
        """The lines that are not empty, in words."""
        self.code = main(["kafka-consumer-groups", "--bootstrap-server", self._cluster.bootstrap_servers, *words])
        said = self._capsys.readouterr()
        self.aside = said.err.strip()
        return [line.split() for line in said.out.splitlines() if line]

    def reset(self, group: str, *words: str) -> list[int]:
        """The new offsets."""
        head, *rows = self("--reset-offsets", "--group", group, *words)
        assert head == ["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"]
        return [int(row[-1]) for row in rows]


@pytest.fixture
def tool(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> Tool:
    return Tool(cluster, capsys)


def commit(cluster: Cluster, group: str, *offsets: int) -> None:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": group})
    places = [TopicPartition("orders", index, offset) for index, offset in enumerate(offsets)]
    consumer.commit(offsets=places, asynchronous=False)
    consumer.close()


def test_group_list_shows_requested_state_and_type_columns(cluster: Cluster, tool: Tool) -> None:
    commit(cluster, "listed", 1)
    assert ["listed"] in tool("--list")
    assert ["listed", "Classic", "Empty"] in tool("--list", "--state", "--type")
    assert ["listed", "Empty"] in tool("--list", "--state", "empty,dead")
    assert ["listed", "Empty"] not in tool("--list", "--state", "stable")


def test_a_group_is_described_by_its_offsets_members_and_state(cluster: Cluster, tool: Tool) -> None:
    commit(cluster, "seen", 3)
    head, row = tool("--describe", "--group", "seen")
    assert tool.aside == "Consumer group 'seen' has no active members."
    assert head[:6] == ["GROUP", "TOPIC", "PARTITION", "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG"]
    assert row == ["seen", "orders", "0", "3", "10", "7", "-", "-", "-"]
    reader = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap_servers,
            "group.id": "seen",
            "client.id": "reader",
            "group.instance.id": "first",
            "auto.offset.reset": "earliest",
        }
    )
    reader.subscribe(["orders"])
    try:
        assert reader.poll(60) is not None
        _, *rows = tool("--describe", "--group", "seen")
        assert [(row[2], row[3], row[-1]) for row in rows] == [("0", "3", "reader"), ("1", "-", "reader")]
        head, row = tool("--describe", "--group", "seen", "--members", "--verbose")
        assert (row[2], row[4], row[5], row[7]) == ("first", "reader", "2", "orders:0,1")
        head, row = tool("--describe", "--group", "seen", "--state")
        assert (row[0], row[-2], row[-1]) == ("seen", "Stable", "1")
        told = tool("--reset-offsets", "--group", "seen", "--all-topics", "--to-earliest", "--execute")
        assert tool.code == CONFLICT
        assert "inactive," in told[0]
        assert tool("--delete-offsets", "--group", "seen", "--topic", "orders")[-1][:2] == ["orders", "1"]
        assert tool.code == CONFLICT
        tool("--delete", "--group", "seen")
        assert tool.code == CONFLICT
    finally:
        reader.close()


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["--to-earliest"], [0, 0]),
        (["--to-latest"], [ENDS, ENDS]),
        (["--to-current"], [3, 5]),
        (["--to-offset", "4"], [4, 4]),
        (["--to-offset", "99"], [ENDS, ENDS]),
        (["--shift-by", "-4"], [0, 1]),
        (["--to-datetime", "2020-01-01T00:00:00.000"], [0, 0]),
        (["--to-datetime", "2999-01-01T00:00:00.000+02:00"], [ENDS, ENDS]),
        (["--by-duration", "P1DT2H3M4.5S"], [0, 0]),
    ],
)
def test_every_way_to_reset_plans_first_and_moves_when_told_to(
    cluster: Cluster, tool: Tool, words: list[str], expected: list[int]
) -> None:
    commit(cluster, "moved", 3, 5)
    assert tool.reset("moved", "--all-topics", *words, "--dry-run") == expected
    assert tool.reset("moved", "--all-topics", "--to-current") == [3, 5], "nothing was changed"
    assert tool.reset("moved", "--topic", "orders:1", *words, "--execute") == expected[1:]
    assert tool.reset("moved", "--all-topics", "--to-current") == [3, expected[1]]


def test_what_was_exported_can_be_read_back(cluster: Cluster, tool: Tool, tmp_path: Path) -> None:
    commit(cluster, "one", 3, 5)
    commit(cluster, "two", 1)
    plan = tmp_path / "plan.csv"
    both = ("--reset-offsets", "--group", "one", "--group", "two")
    lines = [line[0] for line in tool(*both, "--all-topics", "--shift-by", "1", "--export")]
    assert lines == ["one,orders,0,4", "one,orders,1,6", "two,orders,0,2"]
    plan.write_text("\n".join(lines))
    assert len(tool(*both, "--from-file", str(plan), "--execute")) == 4
    assert tool.reset("one", "--all-topics", "--to-current") == [4, 6]
    plan.write_text("orders,1,7\n\n", "utf-16")
    assert tool.reset("two", "--from-file", str(plan), "--execute") == [7]
    plan.write_text("orders,one,7\n")
    tool("--reset-offsets", "--group", "two", "--from-file", str(plan))
    assert tool.code == USAGE


def test_groups_and_their_offsets_are_deleted(cluster: Cluster, tool: Tool) -> None:
    commit(cluster, "gone", 3, 5)
    assert tool("--delete-offsets", "--group", "gone", "--topic", "orders:0")[-1] == ["orders", "0", "Successful"]
    assert [row[2] for row in tool("--describe", "--group", "gone")[1:]] == ["1"]
    assert " ".join(tool("--delete", "--group", "gone")[0]) == (
        "Deletion of requested consumer groups ('gone') was successful."
    )
    assert tool("--describe", "--group", "gone") == [["Error:", "Group", "gone", "not", "found."]]
    assert tool.code == NOT_FOUND


@pytest.mark.parametrize(
    "words",
    [
        [],
        ["--list", "--describe"],
        ["--describe"],
        ["--describe", "--group", "g", "--members", "--state"],
        ["--reset-offsets", "--group", "g", "--all-topics"],
        ["--reset-offsets", "--group", "g", "--all-topics", "--to-latest", "--to-earliest"],
        ["--reset-offsets", "--group", "g", "--to-latest"],
        ["--reset-offsets", "--group", "g", "--all-topics", "--to-latest", "--dry-run", "--execute"],
        ["--reset-offsets", "--group", "g", "--all-topics", "--by-duration", "1h"],
        ["--reset-offsets", "--group", "g", "--all-topics", "--to-datetime", "soon"],
        ["--delete-offsets", "--group", "g"],
    ],
)
def test_flags_that_do_not_fit_are_wrong_usage(tool: Tool, words: list[str]) -> None:
    tool(*words)
    assert tool.code == USAGE
