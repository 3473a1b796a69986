"""Kafka's command names: installed where asked, with Kafka's flags and Kafka's lines."""

from __future__ import annotations

import io
import json
import os
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, Producer, TopicPartition

from sprawl.admin import cli
from sprawl.admin.group_reader import ranges
from sprawl.admin.shims.__main__ import main
from sprawl.admin.shims.console import line_of
from sprawl.operations.errors import CONFLICT, NOT_FOUND, USAGE
from sprawl.testing import Cluster
from sprawl_protocol.records import Record


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        yield running


def test_topics_are_made_listed_described_and_deleted(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    def topics(*words: str) -> tuple[int, str]:
        code = main(["kafka-topics", "--bootstrap-server", cluster.bootstrap_servers, *words])
        return code, capsys.readouterr().out

    created = ("--create", "--topic", "t", "--partitions", "2", "--config", "retention.ms=5")
    assert topics(*created) == (0, "Created topic t.\n")
    assert topics(*created)[0] == CONFLICT
    assert topics(*created, "--if-not-exists") == (0, "")
    assert topics("--alter", "--topic", "t", "--partitions", "3")[0] == 0
    assert "t" in topics("--list")[1].splitlines()
    head, *parts = topics("--describe", "--topic", "t")[1].splitlines()
    pattern = r"Topic: t\tTopicId: [\w-]{22}\tPartitionCount: 3\tReplicationFactor: 1\tConfigs: retention.ms=5"
    assert re.fullmatch(pattern, head)
    assert len(parts) == 3
    assert re.fullmatch(r"\tTopic: t\tPartition: 0\tLeader: (\d+)\tReplicas: \1\tIsr: \1", parts[0])
    for kind in ("under-replicated", "unavailable", "under-min-isr"):
        assert topics("--describe", f"--{kind}-partitions") == (0, "")
    assert topics("--describe", "--topic", "t", "--at-min-isr-partitions")[1].splitlines() == parts
    with_overrides = topics("--describe", "--topics-with-overrides")[1].splitlines()
    assert [line for line in with_overrides if "Topic: t\t" in line] == [head]
    assert topics("--list", "--topic", "no,[s-u]") == (0, "t\n"), "a pattern"
    assert topics("--describe", "--topic", "no")[0] == NOT_FOUND
    assert topics("--delete", "--topic", "t") == (0, "")
    assert topics("--delete", "--topic", "t", "--if-exists") == (0, "")
    assert topics("--create")[0] == USAGE
    assert topics("--create", "--list")[0] == USAGE


def test_a_health_check_is_told_what_a_broker_offers(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    assert shim(cluster, "kafka-broker-api-versions") == 0
    head, *lines = capsys.readouterr().out.splitlines()
    assert head.startswith(f"{cluster.bootstrap_servers} (id: ")
    assert any(re.fullmatch(r"\tMetadata\(3\): \d+ to (\d+) \[usable: \1\],", line) for line in lines)


def shim(cluster: Cluster, name: str, *words: str) -> int:
    return main([name, "--bootstrap-server", cluster.bootstrap_servers, *words])


def test_lines_go_in_and_come_out(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.create_topic("lines", partitions=1)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"a:1\nb:2\n")))
    keyed = ("--property", "parse.key=true", "--property", "key.separator=:")
    assert shim(cluster, "kafka-console-producer", "--topic", "lines", *keyed) == 0
    read = ("--topic", "lines", "--from-beginning", "--max-messages", "2")
    assert shim(cluster, "kafka-console-consumer", *read) == 0
    said = capsys.readouterr()
    assert said.out == "1\n2\n"
    assert said.err == "Processed a total of 2 messages\n"
    shown = ("--property", "print.key=true", "--property", "print.partition=true", "--property", "print.offset=true")
    assert shim(cluster, "kafka-console-consumer", *read, *shown) == 0
    assert capsys.readouterr().out == "Partition:0\tOffset:0\ta\t1\nPartition:0\tOffset:1\tb\t2\n"
    assert shim(cluster, "kafka-console-consumer", "--topic", "lines", "--group", "g", "--partition", "0") == USAGE
    assert shim(cluster, "kafka-console-consumer", "--topic", "lines", "--property", "x=y") == USAGE


def test_a_piped_line_is_sent_before_the_next_one_comes(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.create_topic("piped", partitions=1)
    source, lines = os.pipe()
    with open(source) as stdin, open(lines, "wb", buffering=0) as pipe, ThreadPoolExecutor(1) as pool:
        monkeypatch.setattr("sys.stdin", stdin)
        producing = pool.submit(shim, cluster, "kafka-console-producer", "--topic", "piped")
        for offset, line in enumerate((b"first", b"second")):
            pipe.write(line + b"\n")
            assert value_at(cluster, "piped", offset) == line
        pipe.write(b"no end")
        pipe.close()
        assert producing.result(60) == 0
    assert value_at(cluster, "piped", 2) == b"no end"


def value_at(cluster: Cluster, topic: str, offset: int) -> bytes:
    """Waits for it."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "none"})
    try:
        consumer.assign([TopicPartition(topic, 0, offset)])
        return consumer.consume(1, 60)[0].value()
    finally:
        consumer.close()


def test_a_missing_topic_is_created_where_the_broker_does_so(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"1\n")))
    assert shim(cluster, "kafka-console-producer", "--topic", "new") == 0
    assert shim(cluster, "kafka-console-consumer", "--topic", "new", "--from-beginning", "--max-messages", "1") == 0
    assert capsys.readouterr().out == "1\n"
    assert shim(cluster, "kafka-console-consumer", "--topic", "newer", "--timeout-ms", "1") == 0
    assert "newer" in cluster.topics()


def test_a_missing_topic_is_not_awaited_where_the_broker_creates_none(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"1\n")))
    with Cluster(1, {"auto.create.topics.enable": "false"}, in_memory=True) as cluster:
        assert shim(cluster, "kafka-console-producer", "--topic", "none") == NOT_FOUND
    assert "kafka-topics --create" in capsys.readouterr().err


def test_what_streams_have_counted_is_read_by_the_flags_of_kafkas_quickstart(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster.create_topic("counts", partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    producer.produce("counts", key=b"kafka", value=(3).to_bytes(8))
    assert producer.flush(60) == 0
    read = ("--topic", "counts", "--from-beginning", "--max-messages", "1", "--formatter-property", "print.key=true")
    formatter = ("--formatter", "org.apache.kafka.tools.consumer.DefaultMessageFormatter")
    as_number = ("--formatter-property", "value.deserializer=org.apache.kafka.common.serialization.LongDeserializer")
    assert shim(cluster, "kafka-console-consumer", *read, *formatter, *as_number) == 0
    assert capsys.readouterr().out == "kafka\t3\n"
    assert shim(cluster, "kafka-console-consumer", *read, "--value-deserializer", "IntegerDeserializer") == USAGE
    assert "8 bytes are not a valid Integer" in capsys.readouterr().err
    assert shim(cluster, "kafka-console-consumer", *read, "--key-deserializer", "AvroDeserializer") == USAGE


def test_a_client_may_be_given_its_settings_one_by_one(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.create_topic("settings", partitions=1)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"1\n")))
    told = ("--producer-property", "acks=1", "--producer-property", "compression.type=gzip")
    assert shim(cluster, "kafka-console-producer", "--topic", "settings", *told) == 0
    read = ("--topic", "settings", "--from-beginning", "--max-messages", "1", "--command-property")
    assert shim(cluster, "kafka-console-consumer", *read, "security.protocol=PLAINTEXT") == 0
    assert capsys.readouterr().out == "1\n"
    assert shim(cluster, "kafka-console-consumer", *read, "security.protocol=SASL_PLAINTEXT") == USAGE
    assert "sasl.mechanism" in capsys.readouterr().err


def test_a_group_reads_on_where_it_stopped(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    cluster.create_topic("shared", partitions=2)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    for number in range(6):
        producer.produce("shared", b"%d" % number, partition=number % 2)
    assert producer.flush(60) == 0
    read = ("--topic", "shared", "--group", "readers", "--from-beginning", "--max-messages")
    seen: list[str] = []
    for count in (4, 2):
        assert shim(cluster, "kafka-console-consumer", *read, str(count)) == 0
        said = capsys.readouterr()
        assert said.err == f"Processed a total of {count} messages\n"
        seen += said.out.splitlines()
    assert sorted(seen) == ["0", "1", "2", "3", "4", "5"], "each once"
    told = CliRunner().invoke(cli.app, ["group", "describe", "readers", "-b", cluster.bootstrap_servers])
    group = json.loads(told.stdout)
    assert (group["state"], [part["lag"] for part in group["partitions"]]) == ("Empty", [0, 0]), "it left, and said so"


def test_range_assignor_assigns_contiguous_partitions() -> None:
    there = [("a", 0), ("a", 1), ("a", 2), ("b", 0)]
    subscriptions = {"x": frozenset("ab"), "y": frozenset("a"), "z": frozenset[str]()}
    assert ranges(subscriptions, there) == {"x": {"a": [0, 1], "b": [0]}, "y": {"a": [2]}, "z": {}}


def test_console_consumer_properties_select_printed_record_fields() -> None:
    shown = Record(3, 5, b"k", None, [("h", b"1"), ("n", None)])
    asked = {"print.headers": "true", "print.key": "true", "null.literal": "-"}
    assert line_of(0, shown, asked) == "h:1,n:-\tk\t-\n"


def test_settings_are_altered_and_described(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    cluster.create_topic("set", partitions=1)
    what = ("--entity-type", "topics", "--entity-name", "set")
    added = ("--alter", "--add-config", "cleanup.policy=[delete],retention.ms=5")
    assert shim(cluster, "kafka-configs", *what, *added) == 0
    assert capsys.readouterr().out == "Completed updating config for topic set.\n"
    assert shim(cluster, "kafka-configs", "--describe", "--topic", "set") == 0
    head, *rows = capsys.readouterr().out.splitlines()
    assert head == "Dynamic configs for topic set are:"
    assert [row.split(" synonyms=")[0] for row in rows] == [
        "  cleanup.policy=delete sensitive=false",
        "  retention.ms=5 sensitive=false",
    ]
    assert "synonyms={DYNAMIC_TOPIC_CONFIG:retention.ms=5}" in rows[1]
    assert shim(cluster, "kafka-configs", "--describe", "--entity-type", "topics") == 0
    assert head in capsys.readouterr().out.splitlines(), "no name: all of them"
    every = ("--entity-type", "brokers", "--entity-default")
    assert shim(cluster, "kafka-configs", *every, "--alter", "--add-config", "log.retention.ms=7") == 0
    assert capsys.readouterr().out == "Completed updating default config for brokers in the cluster.\n"
    assert shim(cluster, "kafka-configs", *every, "--describe") == 0
    assert "  log.retention.ms=7 sensitive=false" in capsys.readouterr().out
    assert shim(cluster, "kafka-configs", *every, "--alter", "--delete-config", "log.retention.ms") == 0
    assert shim(cluster, "kafka-configs", *what, "--alter", "--delete-config", "retention.ms") == 0
    assert shim(cluster, "kafka-configs", *what, "--alter") == USAGE


def test_users_are_refused_with_the_command_that_changes_them(capsys: pytest.CaptureFixture[str]) -> None:
    words = "kafka-configs --bootstrap-server a:1 --alter --entity-type users --entity-name ann --add-config"
    assert main([*words.split(), "SCRAM-SHA-256=[iterations=8192,password=x]"]) == 2
    assert "sprawl-admin user create ann" in capsys.readouterr().err


def test_a_name_that_is_no_shim_is_wrong_usage() -> None:
    assert main(["kafka-nothing"]) == USAGE


@pytest.mark.long
def test_shims_are_installed_where_asked_and_replace_nothing(tmp_path: Path) -> None:
    words = ["shims", "install", str(tmp_path / "bin")]
    assert CliRunner().invoke(cli.app, words).exit_code == 0
    done = subprocess.run([tmp_path / "bin" / "kafka-topics.sh", "--help"], capture_output=True, text=True, check=True)
    assert "--if-not-exists" in done.stdout
    assert CliRunner().invoke(cli.app, words).exit_code == CONFLICT
    assert CliRunner().invoke(cli.app, [*words, "--force"]).exit_code == 0
