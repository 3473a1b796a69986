"""Forms learn the fields of a schema in each of the three formats."""

from __future__ import annotations

import json

import pytest

from sprawl.base.contract.schemas import FieldKind
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.registry import Schema
from sprawl.records.schemas.schema_fields import messages_of

AVRO = {
    "type": "record",
    "name": "Payment",
    "fields": [
        {"name": "id", "type": "string", "doc": "Unique"},
        {"name": "amount", "type": ["null", "long"]},
        {"name": "method", "type": {"type": "enum", "name": "M", "symbols": ["CARD", "CASH"]}},
        {"name": "items", "type": {"type": "array", "items": "string"}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    ],
}
JSON = {
    "type": "object",
    "required": ["id"],
    "properties": {
        "id": {"type": "string", "description": "Unique"},
        "amount": {"type": "integer"},
        "method": {"enum": ["CARD", "CASH"]},
        "items": {"type": "array"},
    },
}
PROTO = """syntax = "proto3"; enum M { CARD = 0; CASH = 1; }
message Payment { string id = 1; int64 amount = 2; M method = 3; repeated string items = 4; }"""


@pytest.mark.parametrize(
    ("kind", "text"), [("AVRO", json.dumps(AVRO)), ("JSON", json.dumps(JSON)), ("PROTOBUF", PROTO)]
)
def test_the_fields_of_a_schema_are_listed(kind: str, text: str) -> None:
    [found] = messages_of(Schema(kind, text, (), 1), {}).values()
    kinds = [FieldKind.TEXT, FieldKind.NUMBER, FieldKind.CHOICE, FieldKind.JSON]
    assert [(each.name, each.kind) for each in found[:4]] == list(
        zip(("id", "amount", "method", "items"), kinds, strict=True)
    )
    assert found[2].choices == ("CARD", "CASH")
    assert found[1].optional
    assert found[0].note == ("" if kind == "PROTOBUF" else "Unique")


def test_a_schema_without_fields_has_none() -> None:
    assert messages_of(Schema("AVRO", '"string"', (), 1), {}) == {"": ()}
    assert messages_of(Schema("JSON", "true", (), 1), {}) == {"": ()}
    assert messages_of(Schema("PROTOBUF", 'syntax = "proto3"; enum M { CARD = 0; }', (), 1), {}) == {}
    with pytest.raises(SchemaError, match="fields cannot be read"):
        messages_of(Schema("AVRO", "{", (), 1), {})


def test_each_message_of_a_protobuf_file_has_its_fields() -> None:
    text = """syntax = "proto3"; package shop; enum M { CARD = 0; }
    message Payment { M method = 1; map<string, int32> parts = 2; message Refund { M method = 1; } }
    message Order { string id = 1; }"""
    found = messages_of(Schema("PROTOBUF", text, (), 1), {})
    assert {name: [each.name for each in fields] for name, fields in found.items()} == {
        "shop.Payment": ["method", "parts"],
        "shop.Payment.Refund": ["method"],
        "shop.Order": ["id"],
    }
    assert found["shop.Payment.Refund"][0].choices == ("CARD",)


def test_forms_begin_with_values_that_the_schema_allows() -> None:
    avro = {
        "type": "record",
        "name": "Payment",
        "fields": [
            {"name": "tags", "type": {"type": "array", "items": "string"}},
            {"name": "parts", "type": {"type": "map", "values": "int"}},
            {"name": "note", "type": ["null", "string"]},
            {"name": "size", "type": "int", "default": 7},
        ],
    }
    [fields] = messages_of(Schema("AVRO", json.dumps(avro), (), 1), {}).values()
    given = {each.name: json.loads(each.start) for each in fields if each.start is not None}
    assert given == {"tags": [], "parts": {}, "note": None}  # the encoder adds the default
    assert AvroCodec(json.dumps(avro), ()).encode(given, "")[1] == b"\x00\x00\x00\x0e"
    [fields] = messages_of(Schema("JSON", json.dumps(JSON), (), 1), {}).values()
    assert {each.name: each.start for each in fields if each.start is not None} == {"id": '""'}


STATE = {"type": "enum", "name": "shop.State", "symbols": ["NEW", "SENT"]}
NESTED = {
    "AVRO": (
        {
            "type": "record",
            "name": "shop.Order",
            "fields": [
                {"name": "state", "type": "State"},
                {
                    "name": "to",
                    "type": {
                        "type": "record",
                        "name": "Address",
                        "fields": [{"name": "town", "type": "string"}, {"name": "state", "type": "State"}],
                    },
                },
                {"name": "after", "type": ["null", "Order"]},
            ],
        },
        STATE,
    ),
    "JSON": (
        {
            "required": ["state", "to"],
            "properties": {"state": {"$ref": "state.json"}, "to": {"$ref": "#/$defs/to"}, "after": {"$ref": "#"}},
            "$defs": {
                "to": {
                    "required": ["town", "state"],
                    "properties": {
                        "town": {"oneOf": [{"type": "null", "title": "Not included"}, {"type": "string"}]},
                        "state": {"allOf": [{"$ref": "state.json"}]},
                    },
                }
            },
        },
        {"enum": ["NEW", "SENT"]},
    ),
    "PROTOBUF": (
        """syntax = "proto3"; package shop; import "state.json";
        message Order { State state = 1; Address to = 2; Order after = 3; }
        message Address { string town = 1; State state = 2; }""",
        'syntax = "proto3"; package shop; enum State { NEW = 0; SENT = 1; }',
    ),
}


@pytest.mark.parametrize("kind", NESTED)
def test_forms_have_the_fields_of_other_records_and_the_choices_of_other_schemas(kind: str) -> None:
    text, other = (each if isinstance(each, str) else json.dumps(each) for each in NESTED[kind])
    state, to, after = next(iter(messages_of(Schema(kind, text, (), 1), {"state.json": other}).values()))
    assert [(each.name, each.kind) for each in to.fields] == [("town", FieldKind.TEXT), ("state", FieldKind.CHOICE)]
    assert state.choices == to.fields[1].choices == ("NEW", "SENT")
    assert after.kind is FieldKind.JSON
    assert not after.fields, "it contains itself"
    assert to.start == (None if kind == "PROTOBUF" else '{"town":"","state":"NEW"}')
