"""`sprawl-admin topic get`, and the exit code of answers that lack partitions."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from sprawl.admin import cli
from sprawl.base.contract.sql import SqlColumn, SqlResult
from sprawl.features.sql.routes import sql_topic
from sprawl.features.sql.topic_report import QueriedTopic
from sprawl.operations.errors import NOT_FOUND, PARTIAL
from sprawl.testing import Cluster
from sprawl_protocol.keys import usual_partitions
from tests.admin.session import run_topic_command


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        yield running


@pytest.mark.parametrize("partitioner", ["murmur2", "consistent", "fnv1a"])
def test_the_search_begins_where_producers_put_a_key(cluster: Cluster, partitioner: str) -> None:
    cluster.create_topic(partitioner, partitions=7)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "partitioner": partitioner})
    written = []
    for number in range(40):
        producer.produce(partitioner, b"", key=f"ö{number}", on_delivery=lambda _, record: written.append(record))
    producer.flush()
    producer.close()
    assert [record.partition() in usual_partitions(record.key(), 7) for record in written] == [True] * 40


def test_only_committed_records_count_and_a_tombstone_deletes_the_key(cluster: Cluster) -> None:
    cluster.create_topic("customers", partitions=3)
    producer = Producer(
        {"bootstrap.servers": cluster.bootstrap_servers, "transactional.id": "t", "compression.type": "zstd"}
    )
    producer.init_transactions()
    for value, end in (
        ("old", producer.commit_transaction),
        ("new", producer.commit_transaction),
        ("no", producer.abort_transaction),
    ):
        producer.begin_transaction()
        producer.produce("customers", value * 100, key="c77")
        producer.flush()
        end()
    producer.close()
    assert run_topic_command(cluster, "get", "customers", "c77").stdout == "new" * 100 + "\n"
    run_topic_command(cluster, "produce", "customers", "--key", "c77", "--tombstone")
    deleted = run_topic_command(cluster, "get", "customers", "c77")
    assert (deleted.exit_code, deleted.stdout, "was deleted" in deleted.stderr) == (NOT_FOUND, "", True)
    history = map(json.loads, run_topic_command(cluster, "get", "customers", "c77", "--history").stdout.splitlines())
    assert [record["value"] for record in history] == [None, "new" * 100, "old" * 100]
    assert run_topic_command(cluster, "get", "customers", "c7").exit_code == NOT_FOUND


def test_a_key_with_a_schema_is_typed_as_json(cluster: Cluster) -> None:
    cluster.create_topic("users", partitions=3)
    schema = {"type": "record", "name": "Key", "fields": [{"name": "id", "type": "long"}]}
    with SchemaRegistryClient({"url": cluster.schema_registry_url}) as registry:
        registry.register_schema("users-key", Schema(json.dumps(schema)))
    run_topic_command(cluster, "produce", "users", "--key", '{"id": 7}', "--key-schema", "topic", "--value", "Ada")
    assert run_topic_command(cluster, "get", "users", '{"id":7}').stdout == "Ada\n"


def test_a_key_is_found_in_each_version_of_its_schema(cluster: Cluster) -> None:
    cluster.create_topic("shops", partitions=3)
    fields = [{"name": "id", "type": "long"}, {"name": "region", "type": "string", "default": ""}]
    with SchemaRegistryClient({"url": cluster.schema_registry_url}) as registry:
        for count, value in ((1, "old"), (2, "new")):
            schema = {"type": "record", "name": "Key", "fields": fields[:count]}
            registry.register_schema("shops-key", Schema(json.dumps(schema)))
            run_topic_command(
                cluster, "produce", "shops", "--key", '{"id": 7}', "--key-schema", "topic", "--value", value
            )
    assert (
        run_topic_command(cluster, "get", "shops", '{"id": 7}', "--history", "--format", "value").stdout == "new\nold\n"
    )
    assert run_topic_command(cluster, "get", "shops", '{"id": 7, "region": "north"}').exit_code == NOT_FOUND


def test_a_missing_key_names_its_other_forms(cluster: Cluster) -> None:
    cluster.create_topic("counts")
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    producer.produce("counts", b"v", key=(42).to_bytes(4))
    producer.flush()
    producer.close()
    assert "AAAAKg== (int) or AAAAAAAAACo= (long)" in run_topic_command(cluster, "get", "counts", "42").stderr
    assert run_topic_command(cluster, "get", "counts", "--base64", "AAAAKg==").stdout == "v\n"
    assert "with AAAAAIAAAAA= (long)" in run_topic_command(cluster, "get", "counts", str(2**31)).stderr
    assert "whitespace and field order" in run_topic_command(cluster, "get", "counts", "[1]").stderr


def test_a_key_without_one_of_its_partitions_ends_with_8(routing: str) -> None:
    with Cluster(3, in_memory=True, sprawl_routing=routing) as three:
        three.create_topic("orders", partitions=3, replication_factor=1)
        for partition in "012":
            run_topic_command(three, "produce", "orders", "--partition", partition, "--key", "k", "--value", "v")
        three.node(3).kill()
        history = run_topic_command(three, "get", "orders", "k", "--history", "--format", "value")
    assert (history.exit_code, history.stdout, history.output[:19]) == (PARTIAL, "v\nv\n", "Warning: partitions")


def test_a_query_without_a_partition_warns_first_and_ends_with_8(monkeypatch: pytest.MonkeyPatch) -> None:
    report = QueriedTopic("orders", records=2, missing_partitions=[1])
    answer = SqlResult([SqlColumn("n", "BIGINT")], False, [sql_topic(report)], [report.summary()], 1, [[2]])
    monkeypatch.setattr("sprawl.features.sql.commands.ask", lambda *_, **__: answer)
    done = CliRunner().invoke(cli.app, ["sql", "FROM orders", "--http", "127.0.0.1:23999", "-o", "csv"])
    warning = "Warning: orders: only 2 records; partitions 1 are missing, because their leaders do not respond."
    assert (done.exit_code, done.output) == (PARTIAL, f"{warning}\nn,_coverage\n2,partial\n")


@pytest.mark.parametrize("output", ["table", "json", "yaml", "csv"])
def test_sample_is_labeled_on_standard_output(output: str, monkeypatch: pytest.MonkeyPatch) -> None:
    report = QueriedTopic("orders", records=2, left_out=5, allows_sample=True)
    answer = SqlResult([SqlColumn("n", "BIGINT")], False, [sql_topic(report)], [report.summary()], 1, [[2]])
    monkeypatch.setattr("sprawl.features.sql.commands.ask", lambda *_, **__: answer)
    command = ["sql", "FROM orders", "--http", "127.0.0.1:23999", "-o", output]
    done = CliRunner().invoke(cli.app, [*command, "--records", "2"])
    assert (done.exit_code, "sample" in done.stdout) == (0, True)
    assert CliRunner().invoke(cli.app, command).exit_code == PARTIAL, "a broker of 0.10.0 samples unasked"
