"""`topic produce` and `topic consume` by the schemas of a registry on this machine."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from sprawl.admin.client_settings import BadSettings, has_secrets
from sprawl.admin.schema_settings import chosen
from sprawl.operations.errors import PARTIAL, USAGE
from sprawl.testing import Cluster
from tests.admin.session import run_topic_command
from tests.records.schemas.loopback_registry import loopback_registry

ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [{"name": "id", "type": "long"}, {"name": "made", "type": {"type": "int", "logicalType": "date"}}],
}
ANSWERS = {
    "/schemas/ids/1": {"schema": '"string"'},
    "/schemas/ids/2": {"schema": json.dumps(ORDER)},
    "/subjects/orders-value/versions/latest": {"schema": json.dumps(ORDER), "id": 2, "version": 1},
}
BASIC = "Basic YWxpY2U6czNjcmV0"
VALUE = '{"id":5,"made":"2026-01-31"}'


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        yield running


@pytest.fixture(scope="module")
def registry() -> Iterator[str]:
    with loopback_registry(ANSWERS, BASIC) as address:
        yield address


def test_records_are_written_shown_and_copied_by_their_schema(cluster: Cluster, registry: str) -> None:
    cluster.create_topic("orders", partitions=1)
    cluster.create_topic("copy", partitions=1)
    login = {"SCHEMA_REGISTRY_URL": registry, "SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO": "alice:s3cret"}
    schemas = ["--value-schema", "topic", "--key-schema", "1"]
    written = run_topic_command(cluster, "produce", "orders", "--key", "17", "--value", VALUE, *schemas, **login)
    assert written.exit_code == 0, written.output
    raw = json.loads(run_topic_command(cluster, "consume", "orders", "--raw", "--format", "json", **login).stdout)
    assert (raw["key"], raw["value"]) == ("\0\0\0\0\x01\x0417", {"base64": "AAAAAAIKiMAC"})

    flags = ["--schema-registry", registry, "--property", "basic.auth.user.info=alice:s3cret"]
    assert run_topic_command(cluster, "consume", "orders", "--format", "keyed", *flags).stdout == f"17\t{VALUE}\n"
    for condition, shown in (('value.made == "2026-01-31"', f"{VALUE}\n"), ("value.id > 5", "")):
        assert run_topic_command(cluster, "consume", "orders", "--filter", condition, *flags).stdout == shown
    assert (
        "is missing before its end" in run_topic_command(cluster, "consume", "orders", "--filter", "value.id >").stderr
    )
    said = run_topic_command(cluster, "consume", "orders", "--format", "json", **login).stdout
    record = json.loads(said)
    assert (record["value"], record["value_schema"], record["key_schema"]) == (json.loads(VALUE), "2", "1")

    assert run_topic_command(cluster, "produce", "copy", "--format", "json", given=said, **login).exit_code == 0
    copy = json.loads(run_topic_command(cluster, "consume", "copy", "--format", "json").stdout)
    assert copy == raw | {"topic": "copy"}, "the same bytes"
    refused = run_topic_command(cluster, "produce", "copy", "--format", "json", given=said)
    assert refused.exit_code == USAGE
    assert "specify a registry with --schema-registry" in refused.stderr


def test_other_records_are_shown_as_they_are_with_the_reason(cluster: Cluster, registry: str) -> None:
    cluster.create_topic("mixed", partitions=1)
    for value in ("plain", "plain too", "\0\0\0\0\x09x"):
        run_topic_command(cluster, "produce", "mixed", "--key", "k", "--value", value)
    done = run_topic_command(cluster, "consume", "mixed", SCHEMA_REGISTRY_URL=registry.replace("//", "//alice:s3cret@"))
    assert done.stdout == "plain\nplain too\n\0\0\0\0\x09x\n"
    first, second = done.stderr.splitlines()
    assert first.startswith("mixed-0@0: the value is shown undecoded: it has no schema reference")
    assert second.startswith("mixed-0@2: the value is shown undecoded: schema 9: schema registry http://127.0.0.1:")
    assert "s3cret" not in done.output


def test_produce_stops_at_first_value_that_violates_its_schema(cluster: Cluster, registry: str) -> None:
    cluster.create_topic("strict", partitions=1)
    login = {"SCHEMA_REGISTRY_URL": registry, "SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO": "alice:s3cret"}
    done = run_topic_command(
        cluster, "produce", "strict", "--value-schema", "2", given=f'{VALUE}\n{{"id":"x"}}\n', **login
    )
    assert done.exit_code == USAGE
    assert "record 2: the value does not match schema 2: id: 'x' is not a 64-bit integer" in done.stderr
    assert run_topic_command(cluster, "consume", "strict", **login).stdout == f"{VALUE}\n"


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--value-schema", "7"), "the cluster has no schemas"),
        (("--schema-registry", "localhost:8081"), "--schema-registry accepts a URL"),
        (("--schema-registry", "ftp://localhost"), "--schema-registry accepts a URL"),
        (("--schema-registry", "http://localhost:port"), "is not a valid URL"),
    ],
)
def test_settings_that_cannot_be_used_are_said(cluster: Cluster, words: tuple[str, ...], said: str) -> None:
    done = run_topic_command(cluster, "produce", "orders", "--value", "x", *words)
    assert done.exit_code == USAGE
    assert said in done.stderr


def test_a_password_goes_only_to_the_registry_that_it_was_given_for() -> None:
    profile = {"schema.registry.url": "http://a", "basic.auth.user.info": "alice:s3cret", "bootstrap.servers": "b:1"}
    assert chosen({"schema.registry.url": "http://b"}, {}, profile) == {"schema.registry.url": "http://b"}
    named = {"schema.registry.url": "http://a", "schema.registry.basic.auth.user.info": "alice:s3cret"}
    assert chosen({}, {}, profile) == chosen({"schema.registry.url": "http://a"}, profile) == named
    mine = chosen({"schema.registry.basic.auth.user.info": "bob:x"}, profile)
    assert mine["schema.registry.basic.auth.user.info"] == "bob:x"


def test_a_login_may_be_that_of_the_cluster(tmp_path: Path) -> None:
    profile: dict[str, Any] = {
        "schema.registry.url": "http://a",
        "basic.auth.credentials.source": "SASL_INHERIT",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": 'x required username="alice" password="s3cret";',
    }
    assert chosen(profile)["schema.registry.basic.auth.user.info"] == "alice:s3cret"
    with pytest.raises(BadSettings):
        chosen(profile | {"sasl.jaas.config": ""})


def test_a_file_with_the_registrys_password_is_a_secret() -> None:
    assert has_secrets({"basic.auth.user.info": "alice:s3cret"})
    assert has_secrets({"schema.registry.url": "http://alice:s3cret@host"})
    assert not has_secrets({"schema.registry.url": "http://host:8081/a@b"})


def register(cluster: Cluster, subject: str, kind: str, schema: Any) -> None:
    text = schema if isinstance(schema, str) else json.dumps(schema)
    with SchemaRegistryClient({"url": cluster.schema_registry_url}) as client:
        client.register_schema(subject, Schema(text, kind))


def avro_record(**types: Any) -> dict[str, Any]:
    return {"type": "record", "name": "Row", "fields": [{"name": name, "type": kind} for name, kind in types.items()]}


@pytest.fixture(scope="module")
def with_registry() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        yield running


def written_and_read(cluster: Cluster, topic: str, text: str, *options: str) -> list[Any]:
    written = run_topic_command(cluster, "produce", topic, *options, given=text)
    assert (written.exit_code, written.stderr) == (0, "")
    return [json.loads(line) for line in run_topic_command(cluster, "consume", topic).stdout.splitlines()]


JSON_ROW = {"properties": {"zip": {"type": "string"}, "paid": {"type": "boolean"}, "n": {"type": "integer"}}}
PROTOBUF_ROW = 'syntax = "proto3"; message Row { string zip = 1; bool paid = 2; optional int32 n = 3; }'


@pytest.mark.parametrize(
    ("topic", "kind", "schema", "options"),
    [
        ("avro", "AVRO", avro_record(zip="string", paid="boolean", n=["null", "int"]), ["--value-schema", "topic"]),
        ("proto", "PROTOBUF", PROTOBUF_ROW, ["--value-schema", "topic#Row"]),
        ("json", "JSON", JSON_ROW, ["--value-schema", "topic"]),
        ("plain", "JSON", JSON_ROW, []),
    ],
)
def test_cells_get_the_types_of_the_schema(with_registry, topic, kind, schema, options) -> None:
    with_registry.create_topic(topic, partitions=1, config={"sprawl.schema.content.validation": "true"})
    register(with_registry, f"{topic}-value", kind, schema)
    table = "zip,paid,n\n01234,TRUE,1\n8004,True,\n"
    first, second = written_and_read(with_registry, topic, table, "--format", "csv", *options)
    assert first == {"zip": "01234", "paid": True, "n": 1}
    assert {"n": None} | second == {"zip": "8004", "paid": True, "n": None}


def test_columns_time_and_value_are_fields_if_the_schema_has_them(with_registry) -> None:
    with_registry.create_topic("readings", partitions=1)
    schema = avro_record(time={"type": "long", "logicalType": "timestamp-millis"}, value="double")
    register(with_registry, "readings-value", "AVRO", schema)
    table = "time,value\n2024-01-05 12:00:00,3.5\n1704456000000,3.5\n"
    rows = written_and_read(with_registry, "readings", table, "--format", "csv", "--value-schema", "topic")
    assert rows == [{"time": "2024-01-05T12:00:00.000Z", "value": 3.5}] * 2


@pytest.mark.parametrize(
    ("shape", "text"),
    [
        ("value", '{"sum": 12345678901234567.89}'),
        ("json", json.dumps({"value": '{"sum": 12345678901234567.89}'})),
        ("csv", "sum\n12345678901234567.89"),
    ],
)
def test_a_decimal_keeps_all_its_digits_in_each_format(with_registry, shape, text) -> None:
    topic = f"sums-{shape}"
    with_registry.create_topic(topic, partitions=1)
    schema = avro_record(sum={"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2})
    register(with_registry, f"{topic}-value", "AVRO", schema)
    rows = written_and_read(with_registry, topic, text, "--format", shape, "--value-schema", "topic")
    assert rows == [{"sum": "12345678901234567.89"}]


@pytest.mark.parametrize(
    ("topic", "config", "warns"),
    [("week", {}, True), ("ever", {"retention.ms": -1}, False), ("keys", {"cleanup.policy": "compact"}, False)],
)
def test_produce_warns_of_records_that_retention_deletes_at_once(cluster, topic, config, warns) -> None:
    cluster.create_topic(topic, partitions=1, config=config)
    done = run_topic_command(
        cluster, "produce", topic, "--format", "csv", given="time,key,value\n2020-01-05 12:00:00,a,3\n"
    )
    assert done.exit_code == 0
    assert ("older than retention.ms" in done.stderr) is warns


def test_a_refusal_tells_how_much_of_the_input_was_written(cluster) -> None:
    cluster.create_topic("partly", partitions=1, config={"cleanup.policy": "compact"})
    done = run_topic_command(
        cluster, "produce", "partly", "--format", "csv", given="key,value\n" + "a,1\n" * 10_000 + ",keyless\n"
    )
    written = len(run_topic_command(cluster, "consume", "partly").stdout.splitlines())
    assert done.exit_code == PARTIAL
    assert f"The input was written up to record {written}" in done.stderr


def test_a_table_in_a_code_page_is_refused_with_the_remedy(cluster) -> None:
    done = run_topic_command(cluster, "produce", "any", "--format", "csv", given="id;name\n1;Müller\n".encode("cp1252"))
    assert "line 2: is not UTF-8 (byte 0xFC): save the file as UTF-8" in done.stderr
