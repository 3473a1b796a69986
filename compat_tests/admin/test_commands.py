"""`sprawl-admin` speaks Kafka's protocol: the same commands, whichever broker is the target."""

from __future__ import annotations

import json

from click.testing import CliRunner
from confluent_kafka import Producer

from compat_tests.admin.sessions import admin_output
from sprawl.admin import cli
from sprawl.operations.errors import NOT_FOUND, UNHEALTHY


def test_the_cluster_and_its_brokers_are_described(bootstrap: str) -> None:
    (one,) = admin_output(bootstrap, "cluster", "describe")["brokers"]
    assert [row["id"] for row in admin_output(bootstrap, "broker", "list")] == [one["id"]]


def test_topic_is_created_altered_and_deleted(bootstrap: str) -> None:
    admin_output(bootstrap, "topic", "create", "admin-topic", "-p", "2", "-r", "1", "--set", "retention.ms=60000")
    admin_output(bootstrap, "topic", "alter", "admin-topic", "--partitions", "3")
    assert [row["id"] for row in admin_output(bootstrap, "topic", "describe", "admin-topic")["partitions"]] == [0, 1, 2]
    settings = {
        row["name"]: row["value"] for row in admin_output(bootstrap, "config", "describe", "topic", "admin-topic")
    }
    assert settings["retention.ms"] == "60000"
    admin_output(bootstrap, "topic", "delete", "admin-topic", "--yes")
    done = CliRunner().invoke(cli.app, ["topic", "describe", "admin-topic", "-b", bootstrap])
    assert done.exit_code == NOT_FOUND


def test_group_is_reset_described_and_deleted(bootstrap: str) -> None:
    admin_output(bootstrap, "topic", "create", "admin-read", "-p", "1", "-r", "1")
    producer = Producer({"bootstrap.servers": bootstrap})
    for _ in range(5):
        producer.produce("admin-read", b"value", partition=0)
    assert producer.flush(60) == 0
    admin_output(bootstrap, "group", "seek", "admin-group", "--topic", "admin-read", "--to-offset", "2", "--yes")
    (part,) = admin_output(bootstrap, "group", "describe", "admin-group")["partitions"]
    assert (part["committed"], part["lag"]) == (2, 3)
    assert "admin-group" in [row["name"] for row in admin_output(bootstrap, "group", "list")]
    admin_output(bootstrap, "group", "delete", "admin-group", "--yes")
    admin_output(bootstrap, "topic", "trim", "admin-read", "--before", "4", "--yes")


def test_records_are_produced_and_consumed_and_their_partition_is_described(bootstrap: str) -> None:
    admin_output(bootstrap, "topic", "create", "admin-records", "-p", "1", "-r", "1")
    admin_output(bootstrap, "topic", "produce", "admin-records", "--key", "k", "--value", "v", "-z", "gzip")
    read = admin_output(bootstrap, "topic", "consume", "admin-records", "--format", "json")
    assert (read["key"], read["value"], read["offset"]) == ("k", "v", 0)
    assert admin_output(bootstrap, "partition", "describe", "admin-records", "0")["end"] == 1
    (row,) = admin_output(bootstrap, "broker", "list")
    assert admin_output(bootstrap, "broker", "describe", str(row["id"]))["directories"]


def test_no_doctor_check_has_an_unknown_result(bootstrap: str) -> None:
    done = CliRunner().invoke(cli.app, ["cluster", "doctor", "--bootstrap-server", bootstrap, "--timeout", "30"])
    assert done.exit_code in (0, UNHEALTHY)
    assert not [row for row in json.loads(done.stdout) if row["level"] == "unknown"]
