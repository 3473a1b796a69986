"""Values that are converted together get the same rows as one by one."""

from __future__ import annotations

import json
from collections.abc import Sequence
from random import Random
from typing import Any

import pytest

from sprawl.features.tables.conversion import KnownSchema, TableMode, TakeRecords
from sprawl.features.tables.converter.record_columns import RecordColumns, committed_records
from sprawl.features.tables.converter.values import ValueColumns
from sprawl.features.tables.table_columns import NEW_TABLE
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.protobuf import ProtobufCodec
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import ReadCommitted

COUNT = 400
PROTO = """syntax = "proto3";
import "google/protobuf/timestamp.proto";
message Order {
  uint64 id = 1; optional string note = 2; map<int32, string> tags = 3; repeated Item items = 4;
  google.protobuf.Timestamp at = 5; Order previous = 6;
}
message Item { string sku = 1; float price = 2; }
"""


def record(name: str, **fields: Any) -> dict[str, Any]:
    parts = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "name": name, "fields": parts}


def assert_same_rows(values: list[Any], schemas: Sequence[KnownSchema], monkeypatch: pytest.MonkeyPatch) -> None:
    """Damages some values, and compares both conversions once the table has its columns."""
    rng = Random(1)
    for at in rng.sample(range(len(values)), 40):
        value, cut = values[at], rng.randrange(5, len(values[at]))
        flipped = value[:cut] + rng.randbytes(1) + value[cut + 1 :]
        values[at] = rng.choice([None, value[:cut], value + b"\2", flipped, flipped])
    records = RecordColumns([0] * len(values), [0] * len(values), [None] * len(values), values)
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    for schema in schemas:
        columns.schemas.know(schema)
    singly = columns._convert_each(records, columns._convert_each(records, NEW_TABLE).schema)

    counts, convert_each = [], columns._convert_each
    monkeypatch.setattr(
        columns, "_convert_each", lambda few, schema: counts.append(len(few)) or convert_each(few, schema)
    )
    together = columns.convert(records, singly.schema)
    assert 0 < sum(counts) < len(values) / 4
    for column, expected in zip(together.rows.flatten(), singly.rows.flatten(), strict=True):
        assert list(map(repr, column.to_pylist())) == list(map(repr, expected.to_pylist()))
    for part in ("schema", "plain", "invalid", "rest", "writers"):
        assert getattr(together, part) == getattr(singly, part), part


def test_avro_of_two_versions(monkeypatch: pytest.MonkeyPatch) -> None:
    millis = {"type": "long", "logicalType": "timestamp-millis"}
    same = {
        "kafka": ["null", "string"],
        "tags": {"type": "map", "values": "int"},
        "items": {"type": "array", "items": record("Item", data="bytes")},
        "price": {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2},
    }
    texts = [json.dumps(record("Order", n=n, at=at, **same)) for n, at in (("long", "long"), ("float", millis))]
    codecs = [AvroCodec(text, ()) for text in texts]
    values = []
    for at in range(COUNT):
        value = {"n": at if at % 50 else 2**40 + 1, "at": at if at % 70 else 2**50, "kafka": [None, "ü", ""][at % 3]}
        value |= {"tags": {"a": at}, "items": [{"data": "x"}] * (at % 3), "price": "19.99"}
        values.append(b"\0" + (at % 2 + 1).to_bytes(4) + codecs[at % 2].encode(value, "")[1])
    schemas = [KnownSchema(str(number), "AVRO", text, newest="2") for number, text in enumerate(texts, 1)]
    assert_same_rows(values, schemas, monkeypatch)


def test_protobuf_of_two_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    codec = ProtobufCodec(PROTO, {})
    values = []
    for at in range(COUNT):
        order = {
            "id": 2**63 + at,
            "tags": {"1": "a"},
            "items": [{"price": 0.1}] * (at % 3),
            "at": "2026-01-01T00:00:00Z",
        }
        order |= {"note": "", "previous": {"id": 1}} if at % 2 else {}
        parts = codec.encode({"sku": "tea"}, "Item") if at % 20 == 19 else codec.encode(order, "")
        values.append(b"\0\0\0\0\1" + b"".join(parts))
    assert_same_rows(values, [KnownSchema("1", "PROTOBUF", PROTO)], monkeypatch)


def test_drifting_json(monkeypatch: pytest.MonkeyPatch) -> None:
    totals = {100: '"n/a"', 150: "0.12345678901234567891", 200: "[1]", 250: "1e300", 300: "null"}
    values = [
        f'{{"id": {at}, "total": {totals.get(at, at + 0.5)}, "who": {{"tags": ["ü"], "none": null}}}}'.encode()
        for at in range(COUNT)
    ]
    assert_same_rows(values, [], monkeypatch)


def test_json_with_its_schema_id_in_a_header_keeps_its_schema() -> None:
    headers = {at: [("__value_schema_id", b"\0\0\0\0\1")] for at in range(0, COUNT, 2)}
    records = RecordColumns(values=[b'{"n": 1}'] * COUNT, headers=headers)
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "JSON", '{"properties": {"n": {"type": "integer"}}}'))
    first = columns.convert(records, NEW_TABLE)
    assert columns.convert(records, first.schema).writers == first.writers == dict.fromkeys(headers, "1")


def test_headers_of_large_batches() -> None:
    headers = [[("a", b"%d" % at * at), ("\udcff", None), ("", b"")][: at % 4] for at in range(100)]
    batch = build_batch([Record(at, 0, None, None if at % 3 else b"v", some) for at, some in enumerate(headers)])
    batches = TakeRecords(0, 0, [], None, [], None, batch).stored(batch)
    [records] = committed_records(batches, ReadCommitted([]))
    assert [list(records.headers.get(at, ())) for at in range(100)] == headers
