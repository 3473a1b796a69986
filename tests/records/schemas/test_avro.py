"""Avro records against the library fastavro, which writes what is read here, and reads what is written."""

from __future__ import annotations

import io
import json
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import fastavro
import pytest

from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import Framed

ADDRESS = {
    "type": "record",
    "name": "Address",
    "namespace": "acme.places",
    "fields": [{"name": "town", "type": "string"}, {"name": "next", "type": ["null", "Address"], "default": None}],
}
ORDER = {
    "type": "record",
    "name": "acme.Order",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "paid", "type": "boolean", "default": False},
        {"name": "ratio", "type": "float", "default": 0.5},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "SENT"]}, "default": "NEW"},
        {"name": "tags", "type": {"type": "array", "items": "string"}, "default": []},
        {"name": "counts", "type": {"type": "map", "values": "int"}, "default": {}},
        {"name": "to", "type": ["null", "acme.places.Address"], "default": None},
        {"name": "note", "type": ["null", "string", "int", "State"], "default": None},
        {"name": "raw", "type": "bytes", "default": "\u00ff"},
    ],
}


def written(schema: Any, value: Any, *references: Any) -> bytes:
    """Returns the bytes that fastavro writes."""
    named: dict[str, Any] = {}
    for each in references:
        fastavro.parse_schema(each, named_schemas=named)
    out = io.BytesIO()
    fastavro.schemaless_writer(out, fastavro.parse_schema(schema, named_schemas=named), value)
    return out.getvalue()


def codec(schema: Any, *references: Any) -> AvroCodec:
    return AvroCodec(json.dumps(schema), [json.dumps(each) for each in references])


def read(schema: Any, data: bytes, *references: Any) -> Any:
    return codec(schema, *references).decode(Framed(1, data))[0]


def test_a_record_with_references_is_shown_and_written_again() -> None:
    value = {
        "id": 1 << 40,
        "paid": True,
        "ratio": 0.1,
        "state": "SENT",
        "tags": ["a", "ü"],
        "counts": {"x": -1},
        "to": {"town": "Ulm", "next": {"town": "Bonn", "next": None}},
        "note": "soon",
        "raw": b"\xff\x00",
    }
    data = written(ORDER, value, ADDRESS)
    shown = read(ORDER, data, ADDRESS)
    assert shown == value | {"note": {"string": "soon"}, "raw": {"base64": "/wA="}}
    assert codec(ORDER, ADDRESS).encode(json.loads(json.dumps(shown)), "") == (b"", data)


def test_fields_that_are_left_out_get_their_defaults() -> None:
    assert codec(ORDER, ADDRESS).encode({"id": 1}, "")[1] == written(ORDER, {"id": 1, "raw": b"\xff"}, ADDRESS)


@pytest.mark.parametrize(
    ("schema", "value", "text"),
    [
        ({"type": "bytes", "logicalType": "decimal", "precision": 40, "scale": 2}, Decimal("-12.30"), "-12.30"),
        ({"type": "bytes", "logicalType": "decimal", "precision": 40, "scale": 2}, Decimal("0.05"), "0.05"),
        ({"type": "bytes", "logicalType": "decimal", "precision": 9}, Decimal(128), "128"),
        (
            {"type": "fixed", "name": "F", "size": 16, "logicalType": "decimal", "precision": 38, "scale": 3},
            Decimal("-1.500"),
            "-1.500",
        ),
        ({"type": "int", "logicalType": "date"}, date(1969, 12, 31), "1969-12-31"),
        ({"type": "int", "logicalType": "time-millis"}, time(23, 59, 1, 5000), "23:59:01.005"),
        ({"type": "long", "logicalType": "time-micros"}, time(0, 0, 1, 5), "00:00:01.000005"),
        (
            {"type": "long", "logicalType": "timestamp-millis"},
            datetime(2026, 1, 31, 12, 0, 0, 123000, UTC),
            "2026-01-31T12:00:00.123Z",
        ),
        (
            {"type": "long", "logicalType": "timestamp-micros"},
            datetime(1960, 1, 31, 12, 0, 0, 1, UTC),
            "1960-01-31T12:00:00.000001Z",
        ),
        (
            {"type": "long", "logicalType": "local-timestamp-millis"},
            datetime(2026, 1, 31, 12, 0),  # noqa: DTZ001 - it has no zone
            "2026-01-31T12:00:00.000",
        ),
        (
            {"type": "string", "logicalType": "uuid"},
            UUID("6f1c2f0e-7f0a-4f0e-9d3a-0a1b2c3d4e5f"),
            "6f1c2f0e-7f0a-4f0e-9d3a-0a1b2c3d4e5f",
        ),
        ("float", 0.1, 0.1),
        ("double", float("-inf"), "-Infinity"),
    ],
)
def test_logical_types_are_text_that_is_read_back(schema: Any, value: Any, text: Any) -> None:
    assert read(schema, written(schema, value)) == text
    schema = ["null", schema]
    data = written(schema, value)
    assert read(schema, data) == text
    assert codec(schema).encode(text, "")[1] == data


@pytest.mark.parametrize("data", [b"hello", b"", b"\x01\xff", b"\x04ab", written("bytes", b"from Python")])
def test_a_schema_of_bytes_has_them_without_their_length(data: bytes) -> None:
    """docs.confluent.io: raw bytes are written without any encoding."""
    assert codec({"type": "bytes"}).encode(read("bytes", data), "")[1] == data
    assert codec("bytes").encode("hello", "")[1] == b"hello"


def test_times_beyond_the_calendar_are_numbers() -> None:
    schema = {"type": "long", "logicalType": "timestamp-millis"}
    data = codec(schema).encode((1 << 63) - 1, "")[1]
    assert read(schema, data) == (1 << 63) - 1


def test_a_nullable_value_may_name_its_type_as_avros_json_does() -> None:
    schema = ["null", "string"]
    assert codec(schema).encode({"string": "x"}, "")[1] == codec(schema).encode("x", "")[1] == written(schema, "x")
    assert read(schema, written(schema, "x")) == "x"


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ({}, "id: is missing, and has no default"),
        ({"id": "x"}, "id: 'x' is not a 64-bit integer"),
        ({"id": 1, "idd": 2}, "acme.Order has no field idd; it has id, paid"),
        ({"id": 1, "to": {"town": "Ulm", "next": {"town": 5}}}, "to.next.town: 5 is not a string"),
        ({"id": 1, "state": "GONE"}, "state: 'GONE' must be one of NEW, SENT"),
        ({"id": 1, "note": 1.5}, "note: 1.5 matches none of null, string, int, acme.State"),
        ({"id": 1, "note": "NEW"}, "matches several of"),
        ({"id": 1, "counts": {"a": 1 << 31}}, "counts.a: 2147483648 is not a 32-bit integer"),
        ([], "is not an object"),
    ],
)
def test_a_value_that_does_not_fit_is_refused_with_its_place(value: Any, words: str) -> None:
    with pytest.raises(SchemaError) as refused:
        codec(ORDER, ADDRESS).encode(value, "")
    assert words in str(refused.value)


def test_a_decimal_is_not_rounded() -> None:
    money = codec({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2})
    assert money.encode(12.5, "") == money.encode("12.500", "")
    for value, words in (("1.234", "more than 2 digits after the decimal point"), ("123.45", "more than 4 digits")):
        with pytest.raises(SchemaError, match=words):
            money.encode(value, "")


@pytest.mark.parametrize(
    ("schema", "data", "words"),
    [
        ("string", b"\x08ab", "the data is truncated"),
        ("string", b"\x04\xff\xff", "not UTF-8"),
        ("string", b"\x02ab", "1 bytes are left over"),
        ("long", b"\xff" * 11, "more than ten bytes"),
        (["null", "int"], b"\x06", "branch index 3 is out of range"),
        ({"type": "array", "items": "null"}, b"\x80\x80\x80\x80\x10\x00", "items does not fit into"),
        (
            {"type": "array", "items": {"type": "array", "items": "null"}},
            b"\x06" + b"\xd0\x0f\x00" * 3,
            "items does not fit into",
        ),
        (ADDRESS, b"\x00\x02" * 100_000, "nested too deeply"),
    ],
)
def test_data_of_another_schema_are_an_error(schema: Any, data: bytes, words: str) -> None:
    with pytest.raises(SchemaError, match=words):
        read(schema, data)


def test_a_schema_that_makes_no_sense_is_an_error() -> None:
    for schema in ("Missing", {"type": "record", "name": "R"}, 5):
        with pytest.raises(SchemaError):
            codec(schema)


@pytest.mark.parametrize(
    ("union", "default", "data"),
    [
        (["bytes", "null"], None, b"\x02"),
        ([{"type": "fixed", "name": "F", "size": 4}, "null"], None, b"\x02"),
        ([{"type": "array", "items": "int"}, {"type": "map", "values": "int"}], {}, b"\x02\x00"),
        (["int", "long"], 1, b"\x00\x02"),
    ],
)
def test_a_default_belongs_to_the_first_branch_that_it_fits(union: list[Any], default: Any, data: bytes) -> None:
    schema = {"type": "record", "name": "R", "fields": [{"name": "a", "type": union, "default": default}]}
    assert codec(schema).encode({}, "")[1] == data
