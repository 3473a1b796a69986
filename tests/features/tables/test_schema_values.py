"""Values with a schema, in Avro, Protobuf and JSON Schema: columns by the schema, and all types of the mapping."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from cProfile import Profile
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from pstats import Stats
from typing import Any, cast
from uuid import UUID

import pytest
from pyarrow import parquet

from sprawl.base.runtime import Runtime
from sprawl.features.tables.conversion import KnownSchema, TableMode
from sprawl.features.tables.converter.record_columns import RecordColumns
from sprawl.features.tables.converter.values import ConvertedValues, ValueColumns
from sprawl.features.tables.table_columns import NEW_TABLE
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.table_writer import TableWriter, WriterSettings
from sprawl.features.tables.writer.topic_reader import TopicReader
from sprawl.records.schemas.compiled import CompiledSchemas, compiled
from sprawl.records.schemas.errors import RegistryError
from sprawl.records.schemas.registry import Schema
from sprawl.tiers.objects.store import ObjectStore
from tests import unguarded
from tests.features.tables.readers import by_duckdb, by_pyiceberg
from tests.features.tables.rows import framed
from tests.features.tables.writing import written
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.tables import SimulatedTopic
from tools.simulated_runtime import Simulation

AVRO = {
    "type": "record",
    "name": "acme.Order",
    "fields": [
        {"name": "id", "type": "int"},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}},
        {"name": "key", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}},
        {"name": "made", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "local", "type": {"type": "long", "logicalType": "local-timestamp-micros"}},
        {"name": "at", "type": {"type": "long", "logicalType": "time-micros"}},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "SENT"]}},
        {"name": "hash", "type": {"type": "fixed", "name": "Hash", "size": 2}},
        {"name": "tags", "type": {"type": "array", "items": "string"}},
        {"name": "counts", "type": {"type": "map", "values": "long"}},
        {
            "name": "to",
            "type": ["null", {"type": "record", "name": "Address", "fields": [{"name": "town", "type": "string"}]}],
        },
        {"name": "raw", "type": "bytes"},
        {"name": "weight", "type": "float"},
        {"name": "gone", "type": "null"},
    ],
}
AVRO_VALUE = {
    "id": 7,
    "price": "12.50",
    "key": "123e4567-e89b-12d3-a456-426614174000",
    "day": "2026-01-31",
    "made": "2026-01-31T12:00:00.250Z",
    "local": "2026-01-31T12:00:00.000001",
    "at": "12:30:00.000001",
    "state": "SENT",
    "hash": "ab",
    "tags": ["x"],
    "counts": {"a": 1},
    "to": {"town": "Ulm"},
    "raw": "z",
    "weight": 0.5,
    "gone": None,
}
PROTO = """
syntax = "proto3";
import "google/protobuf/timestamp.proto";
import "google/protobuf/struct.proto";
import "google/type/date.proto";
import "confluent/type/decimal.proto";
message Order {
  int32 id = 1;  uint64 big = 2;  double weight = 3;  bytes raw = 4;  State state = 5;
  google.protobuf.Timestamp made = 6;  google.type.Date day = 7;  confluent.type.Decimal price = 8;
  map<int32, string> names = 9;  repeated Line lines = 10;  google.protobuf.Struct any = 11;
  oneof how { string card = 12; int64 cash = 13; }  Order parent = 14;
  message Line { string what = 1; }
}
enum State { NEW = 0; SENT = 1; }
"""
PROTO_VALUE = {
    "id": 7,
    "big": str((1 << 64) - 1),
    "weight": 0.5,
    "raw": "/w==",
    "state": "SENT",
    "made": "2026-01-31T12:00:00.250Z",
    "day": {"year": 2026, "month": 1, "day": 31},
    "price": {"value": "12.50", "scale": 2},
    "names": {"3": "three"},
    "lines": [{"what": "tea"}],
    "any": {"a": [1]},
    "card": "visa",
    "parent": {"id": 8},
}

JSON_SCHEMA = '{"type": "object", "properties": {"id": {"type": "integer"}}}'


def convert(*batches: tuple[str, Any, Any]) -> ConvertedValues:
    """Each batch has a kind of schema, the schema, and a value. Returns the rows of the last one."""
    columns, schema = ValueColumns(TableMode.AUTO, has_registry=True), NEW_TABLE
    for number, (kind, text, value) in enumerate(batches):
        text = text if isinstance(text, str) else json.dumps(text)
        records = RecordColumns(values=[framed(kind, text, value, number)])
        assert columns.schemas.missing(records) == {str(number)}
        columns.schemas.know(KnownSchema(str(number), kind, text))
        found = columns.convert(records, schema)
        schema = found.schema
    return found


def record(kind: Any) -> dict[str, Any]:
    return {"type": "record", "name": "R", "fields": [{"name": "a", "type": kind}]}


def test_each_avro_type_has_its_column() -> None:
    found = convert(("AVRO", AVRO, AVRO_VALUE))
    (row,) = found.rows.to_pylist()
    assert row == {
        "id": 7,
        "price": Decimal("12.50"),
        "key": UUID("123e4567-e89b-12d3-a456-426614174000"),
        "day": date(2026, 1, 31),
        "made": datetime(2026, 1, 31, 12, 0, 0, 250000, UTC),
        "local": datetime(2026, 1, 31, 12, 0, 0, 1),  # noqa: DTZ001 - it has no zone
        "at": "12:30:00.000001",
        "state": "SENT",
        "hash": b"ab",
        "tags": ["x"],
        "counts": [("a", 1)],
        "to": {"town": "Ulm"},
        "raw": b"z",
        "weight": 0.5,
    }


def test_each_protobuf_type_has_its_column() -> None:
    (row,) = convert(("PROTOBUF", PROTO, PROTO_VALUE)).rows.to_pylist()
    assert row.pop("parent").startswith('{"id":8')
    assert row == {
        "id": 7,
        "big": Decimal((1 << 64) - 1),
        "weight": 0.5,
        "raw": b"\xff",
        "state": "SENT",
        "made": datetime(2026, 1, 31, 12, 0, 0, 250000, UTC),
        "day": date(2026, 1, 31),
        "price": Decimal("12.50"),
        "names": [("3", "three")],
        "lines": [{"what": "tea"}],
        "any": '{"a":[1.0]}',
        "card": "visa",
        "cash": None,
    }


def test_an_unknown_logical_type_counts_as_none() -> None:
    (row,) = convert(("AVRO", record({"type": "long", "logicalType": "timestamp-seconds"}), {"a": 5})).rows.to_pylist()
    assert row == {"a": 5}


def test_fields_whose_names_differ_in_case_have_columns_of_their_own() -> None:
    inner = {"type": "record", "name": "N", "fields": [{"name": "b", "type": "int"}, {"name": "B", "type": "int"}]}
    (row,) = convert(("AVRO", record(inner), {"a": {"b": 1, "B": 2}})).rows.to_pylist()
    assert row == {"a": {"b": 1, "B_int": 2}}


def test_a_protobuf_message_may_contain_any_other() -> None:
    schema = """
        syntax = "proto3";
        import "google/protobuf/any.proto";
        message Order { google.protobuf.Any any = 1; }
        message Line { string what = 1; }
        """
    known = {"@type": "type.googleapis.com/Line", "what": "tea"}
    (row,) = convert(("PROTOBUF", schema, {"any": known})).rows.to_pylist()
    assert json.loads(row["any"]) == known
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "PROTOBUF", schema))
    value = b"\0\0\0\0\1\0" + b"\n\x0b" + b"\n\5x/Box" + b"\x12\2\x08\5"
    (row,) = columns.convert(RecordColumns(values=[value]), NEW_TABLE).rows.to_pylist()
    assert json.loads(row["any"]) == {"@type": "x/Box", "value": "CAU="}


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"\x3a\5\x08\xea\x0f\x10\5", {"day": "2026-05-00"}),
        (b"\x3a\4\x10\5\x18\3", {"day": "0000-05-03"}),
        (b"\x32\2\x10\x01", None),
        (b"\x32\x07\x08\x80\x83\xd1\xff\xaf\x07", {"made": "seconds: 253402300800"}),
    ],
    ids=["without a day", "without a year", "a nanosecond", "after the year 9999"],
)
def test_protobuf_times_without_a_place_in_their_column_are_in_rest(data: bytes, expected: Any) -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "PROTOBUF", PROTO))
    found = columns.convert(RecordColumns(values=[b"\0\0\0\0\1\0" + data]), NEW_TABLE)
    assert not found.invalid
    assert json.loads(found.rows.to_pylist()[0].get("rest", "null")) == expected


def test_numbers_that_json_lacks_are_text() -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "PROTOBUF", PROTO))
    nan = b"\x5a\x10\n\x0e\n\1a\x12\x09\x11" + bytes(6) + b"\xf8\x7f"
    (row,) = columns.convert(RecordColumns(values=[b"\0\0\0\0\1\0" + nan]), NEW_TABLE).rows.to_pylist()
    assert row["any"] == 'fields { key: "a" value { number_value: nan } }'


@pytest.mark.long
def test_types_that_all_contain_each_other_take_little_time() -> None:
    """They have millions of paths."""
    numbers = range(12)
    messages = [f"message M{at} {{ {' '.join(f'M{to} m{to} = {to + 1};' for to in numbers)} }}" for at in numbers]
    parts = {f"m{to}": {"$ref": f"#/$defs/m{to}"} for to in numbers}
    definitions = {name: {"type": "object", "properties": parts} for name in parts}
    with Profile() as profile:
        convert(("PROTOBUF", f'syntax = "proto3"; {"".join(messages)}', {"m1": {}}))
        convert(("JSON", {"type": "object", "properties": parts, "$defs": definitions}, {"m1": {}}))
    assert Stats(profile).total_calls < 15_000_000


def test_a_json_schema_gives_columns_their_types() -> None:
    schema = {
        "type": "object",
        "properties": {
            "day": {"type": "string", "format": "date"},
            "made": {"$ref": "#/definitions/moment"},
            "who": {"type": ["object", "null"], "properties": {"age": {"type": "integer"}}},
            "names": {"type": "object", "additionalProperties": {"type": "string"}},
            "any": {"type": ["string", "number"]},
        },
        "definitions": {"moment": {"type": "string", "format": "date-time"}},
    }
    value = {
        "day": "2026-01-31",
        "made": "2026-01-31T12:00:00+01:00",
        "who": {"age": 3},
        "names": {"a": "b"},
        "any": [1],
    }
    (row,) = convert(("JSON", schema, {**value, "any": "x", "more": 1})).rows.to_pylist()
    assert row == {
        "day": date(2026, 1, 31),
        "made": datetime(2026, 1, 31, 11, 0, tzinfo=UTC),
        "who": {"age": 3},
        "names": [("a", "b")],
        "any": "x",
        "rest": '{"more":1}',
    }


@pytest.mark.parametrize(
    ("kind", "schema"),
    [("AVRO", record({"type": "fixed", "name": "F", "size": 1 << 31})), ("JSON", {"$ref": 5}), ("JSON", {"$id": []})],
)
def test_a_schema_that_cannot_be_read_ends_no_process(kind: str, schema: Any) -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", kind, json.dumps(schema)))
    assert len(columns.convert(RecordColumns(values=[b"\0\0\0\0\1{}"]), NEW_TABLE).rows) == 1


@pytest.mark.parametrize("schema", ['{"type": "record", "name": "Ping", "fields": []}', '"null"', '["null"]'])
def test_values_without_content_have_rows(schema: str) -> None:
    found = convert(("AVRO", schema, {} if "record" in schema else None))
    assert found.rows.to_pylist() == [{}]
    assert not found.invalid


@pytest.mark.parametrize(
    ("reference", "column"),
    [
        ("#/$defs/all/0", 5),
        ("#/$defs/a%20b", 5),
        ("http://x/root.json#/$defs/all/0", 5),
        ("root.json#/$defs/all/0", 5),
        ("#name", None),
        ("other.json", None),
    ],
)
def test_values_are_valid_however_their_json_schema_refers_to_its_parts(reference: str, column: int | None) -> None:
    number = {"type": "integer"}
    definitions = {"all": [number], "a b": number, "c": {**number, "$anchor": "name"}, "d": {"$id": "other.json"}}
    schema = {"$id": "http://x/root.json", "type": "object", "properties": {"a": {"$ref": reference}}}
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "JSON", json.dumps({**schema, "$defs": definitions})))
    found = columns.convert(RecordColumns(values=[b'\0\0\0\0\1{"a":5}', b"\0\0\0\0\1null"]), NEW_TABLE)
    assert not found.invalid
    row, _ = found.rows.to_pylist()
    assert row == ({"a": 5 if column else "5"})


@pytest.mark.parametrize(
    ("schema", "text", "expected"),
    [
        *(({"type": "integer"}, text, {"a": int(float(text))}) for text in ("5.0", "1e2", "-0.0")),
        ({"type": "integer"}, "5.5", {"a": None, "rest": '{"a":5.5}'}),
        ({"type": "integer"}, "5.00000000000000000001", {"a": None, "rest": '{"a":5.00000000000000000001}'}),
        ({"type": "array", "items": {"type": "integer"}}, "[5.0]", {"a": [5]}),
        ({"type": "integer", "anyOf": [{"maximum": 3}, {"minimum": 5}]}, "5", {"a": 5}),
        ({"allOf": [{"type": "integer"}], "default": 3}, "5", {"a": 5}),
        ({"oneOf": [{"type": "null", "title": "Not included"}, {"type": "integer"}]}, "5", {"a": 5}),
        ({"allOf": [{"properties": {"b": {"type": "integer"}}}, {"required": ["b"]}]}, '{"b": 5}', {"a": {"b": 5}}),
        ({"properties": {"b": {}}, "anyOf": [{"required": ["b"]}, {}]}, '{"b": "x"}', {"a": {"b": "x"}}),
    ],
)
def test_json_schemas_have_several_ways_to_describe_a_column(schema: Any, text: str, expected: Any) -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "JSON", json.dumps({"type": "object", "properties": {"a": schema}})))
    records = RecordColumns(values=[b'\0\0\0\0\1{"a":' + text.encode() + b"}"])
    assert columns.convert(records, NEW_TABLE).rows.to_pylist() == [expected]


def test_decimals_may_end_with_zeros_that_their_bytes_leave_out() -> None:
    price = {"value": "-1200", "scale": -2}
    (row,) = convert(("PROTOBUF", PROTO, {"price": price})).rows.to_pylist()
    assert row["price"] == -1200


@pytest.mark.parametrize(
    ("digits", "expected"),
    [
        ({"precision": 4, "scale": 2}, {"a": None, "rest": '{"a":"1234.56"}'}),
        ({"precision": 4, "scale": 5}, {"a": Decimal("1.23456")}),
        ({"scale": 2}, {"a": Decimal("1234.56")}),
    ],
)
def test_decimals_keep_digits_that_their_schema_does_not_expect(digits: Any, expected: dict[str, Any]) -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    schema = record({"type": "bytes", "logicalType": "decimal", **digits})
    columns.schemas.know(KnownSchema("1", "AVRO", json.dumps(schema)))
    value = b"\0\0\0\0\1\6" + (123456).to_bytes(3)
    assert columns.convert(RecordColumns(values=[value]), NEW_TABLE).rows.to_pylist() == [expected]


def test_numbers_beside_a_json_schema_keep_their_digits() -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "JSON", JSON_SCHEMA))
    value = b'{"price":0.12345678901234567890}'
    (row,) = columns.convert(RecordColumns(values=[b"\0\0\0\0\1" + value]), NEW_TABLE).rows.to_pylist()
    assert row["rest"] == value.decode()


@pytest.mark.parametrize(
    ("first", "then", "value", "expected"),
    [
        ("int", "long", 1 << 40, {"a": 1 << 40}),
        ("long", "int", 5, {"a": 5}),
        ("float", "double", 0.1, {"a": 0.1}),
        ("int", "string", "x", {"a": None, "a_string": "x"}),
        ("string", ["null", "string"], None, {"a": None}),
        ({"type": "array", "items": "int"}, {"type": "array", "items": "long"}, [1 << 40], {"a": [1 << 40]}),
        (["int", "string"], ["int", "string"], {"string": "x"}, {"a": {"int": None, "string": "x"}}),
    ],
)
def test_a_changed_type_widens_its_column_or_gets_its_own(first: Any, then: Any, value: Any, expected: Any) -> None:
    before = {"int": 1, "long": 1, "float": 1.0, "string": "x"}.get(
        str(first), [1] if isinstance(first, dict) else {"int": 1}
    )
    (row,) = convert(("AVRO", record(first), {"a": before}), ("AVRO", record(then), {"a": value})).rows.to_pylist()
    assert row == expected


def test_a_schema_that_contains_itself_is_json() -> None:
    tree = {
        "type": "record",
        "name": "T",
        "fields": [{"name": "n", "type": "int"}, {"name": "next", "type": ["null", "T"]}],
    }
    (row,) = convert(("AVRO", tree, {"n": 1, "next": {"n": 2, "next": None}})).rows.to_pylist()
    assert row == {"n": 1, "next": '{"n":2,"next":null}'}


@pytest.mark.parametrize("data", [b"", b"\x0e", b"\x0e" * 200], ids=["empty", "cut short", "too long"])
def test_a_value_that_its_schema_cannot_decode_is_invalid(data: bytes) -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "AVRO", json.dumps(AVRO)))
    found = columns.convert(RecordColumns(values=[b"\0\0\0\0\1" + data + b"\x01"]), NEW_TABLE)
    assert found.invalid[0].startswith("schema 1: ")


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [("AVRO", json.dumps(AVRO), AVRO_VALUE), ("PROTOBUF", PROTO, PROTO_VALUE), ("JSON", JSON_SCHEMA, {"id": 7})],
)
async def test_values_without_an_id_have_the_newest_schema(tmp_path: Path, kind: str, text: str, value: Any) -> None:
    _, data = compiled(Schema(kind, text, (), None), {}).encode(value, "")  # type: ignore[union-attr]
    schemas = {"1": KnownSchema("1", "AVRO", '"string"'), "2": KnownSchema("2", kind, text)}
    _, done = await written([data, None], tmp_path, TableMode.VALUE_SCHEMA_LATEST, schemas=schemas)
    assert (done.rows, done.invalid) == (2, 0)
    assert [each["id"] for each in parquet.read_table(tmp_path / "topics/orders/data").to_pylist()] == [7, None]


def test_records_that_wait_for_a_schema_make_the_table_late(caplog: pytest.LogCaptureFixture) -> None:
    class SilentRegistry:
        async def newest(self, subject: str, *, at_present: bool) -> int:
            raise RegistryError("it does not respond")

    async def wait(runtime: Runtime) -> None:
        topic, store = SimulatedTopic(1, runtime), ObjectStore(InMemory(Bucket(), runtime), runtime)
        topic.healthy = True
        topic.partitions[0].append([b"{}"])
        writer = TableWriter(
            TopicReader(topic, "orders"),
            unguarded.lake(store, "", runtime),
            ConverterProcess(runtime),
            runtime,
            WriterSettings(TableMode.VALUE_SCHEMA_LATEST),
            cast(CompiledSchemas, SilentRegistry()),
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(100):
                await writer.run()
        assert writer.waiting_since is not None
        assert runtime.clock.monotonic() - writer.waiting_since > 90

    with Simulation(seed=1) as world:
        node = world.node("writer")
        world.run(wait(node.runtime), on=node)
    assert [each.getMessage() for each in caplog.records] == [
        "table of orders is waiting for a schema: it does not respond"
    ]


async def test_invalid_records_can_be_dropped(tmp_path: Path) -> None:
    _, done = await written([b"{}", b"no JSON"], tmp_path, TableMode.JSON, drops_invalid=True)
    assert (done.rows, done.invalid) == (1, 1)
    assert not (tmp_path / "invalid/orders/data").exists()


async def test_readers_know_all_types(tmp_path: Path) -> None:
    schemas = {"1": KnownSchema("1", "AVRO", json.dumps(AVRO)), "2": KnownSchema("2", "PROTOBUF", PROTO)}
    values: list[bytes | None] = [
        framed("AVRO", json.dumps(AVRO), AVRO_VALUE),
        framed("PROTOBUF", PROTO, PROTO_VALUE, 2),
    ]
    await written(values, tmp_path, schemas=schemas)
    table = tmp_path / "topics" / "orders"
    avro, proto = by_duckdb(table)
    for mine, other in zip(by_pyiceberg(table)[0], (avro, proto), strict=True):
        different = {name: (mine[name], other[name]) for name in mine if mine[name] != other[name]}
        assert different.pop("lines", ([], None)) == ([], None), "pyiceberg shows null as an empty list"
        assert {str(each) for pair in different.values() for each in pair} <= {AVRO_VALUE["key"]}, (
            "DuckDB has UUIDs as text"
        )
    assert (avro["id"], avro["price"], avro["made"]) == (
        7,
        Decimal("12.50"),
        datetime(2026, 1, 31, 12, 0, 0, 250000, UTC),
    )
    assert (proto["price"], proto["big"], proto["raw"]) == (Decimal("12.50"), Decimal((1 << 64) - 1), b"\xff")
