"""Records in Avro and Protobuf, schemas in the registry, sources of Protobuf schemas, and filters of records."""

from __future__ import annotations

import json
from random import Random
from typing import Any, Final

from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.json_schema_patterns import pattern_matcher
from sprawl.records.schemas.protobuf import ProtobufCodec
from sprawl.records.schemas.record_filter import FilterError, RecordFilter
from sprawl.registry.formats import parse_schema
from tools.fuzz.verdicts import FuzzTarget

_TREE: Final = {
    "type": "record",
    "name": "Tree",
    "fields": [
        {"name": "made", "type": {"type": "long", "logicalType": "timestamp-micros"}},
        {"name": "sum", "type": {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 3}},
        {"name": "what", "type": ["null", "string", "double", {"type": "enum", "name": "E", "symbols": ["A", "B"]}]},
        {"name": "names", "type": {"type": "map", "values": "string"}},
        {"name": "nothing", "type": {"type": "array", "items": "null"}},
        {"name": "below", "type": {"type": "array", "items": "Tree"}},
    ],
}
_TREE_OF_JSON: Final = {
    "type": "object",
    "properties": {"below": {"type": "array", "items": {"$ref": "#"}}, "name": {"type": ["null", "string"]}},
    "required": ["name"],
    "additionalProperties": {"anyOf": [{"enum": [1, "a"]}, {"$ref": "#/definitions/word"}]},
    "definitions": {"word": {"type": "string", "maxLength": 5, "pattern": "^a"}},
}
_PROTO: Final = """syntax = "proto3"; package acme; import "google/protobuf/any.proto";
message Tree { map<string, Tree> below = 1; repeated int64 many = 2; google.protobuf.Any any = 3;
  oneof one { string name = 4 [json_name = "n"]; bytes data = 5; } enum E { A = 0; } optional E e = 6; }"""
_AVRO_CODEC: Final = AvroCodec(json.dumps(_TREE), [])
_PROTO_CODEC: Final = ProtobufCodec(_PROTO, {})


def _read_avro(data: bytes) -> None:
    """Checks that a value which was read can be written, and is then read as the same value."""
    value, _ = _AVRO_CODEC.decode(Framed(1, data))
    text = json.dumps(value, allow_nan=False)
    written = _AVRO_CODEC.encode(json.loads(text), "")[1]
    assert json.dumps(_AVRO_CODEC.decode(Framed(1, written))[0]) == text


def _sample_avro(rng: Random) -> bytes:
    return _AVRO_CODEC.encode(_tree(rng, 3), "")[1]


def _tree(rng: Random, depth: int) -> dict[str, Any]:
    return {
        "made": rng.randrange(-(2**50), 2**50),
        "sum": f"{rng.randrange(10**6)}.{rng.randrange(1000):03}",
        "what": rng.choice((None, {"string": "ü"}, {"double": rng.random()}, {"E": "B"})),
        "names": {str(number): "x" * number for number in range(rng.randrange(3))},
        "nothing": [None] * rng.randrange(3),
        "below": [_tree(rng, depth - 1) for _ in range(rng.randrange(depth + 1))] if depth else [],
    }


def _read_protobuf(data: bytes) -> None:
    value, _ = _PROTO_CODEC.decode(Framed(1, data))
    json.dumps(value)


def _sample_protobuf(rng: Random) -> bytes:
    below = {str(number): {"name": "x"} for number in range(rng.randrange(3))}
    return b"".join(_PROTO_CODEC.encode({"below": below, "many": [rng.randrange(2**40)], "e": "A"}, ""))


def _read_source(data: bytes) -> None:
    ProtobufCodec(data.decode(errors="replace"), {})


def _read_registered(data: bytes) -> None:
    """Checks that a schema reads its own records, whatever the registry makes of it."""
    kind, _, text = data.decode(errors="replace").partition(" ")
    parsed = parse_schema(kind, text, {}, new=True)
    again = parse_schema(kind, parsed.text, {})
    assert again.equals(parsed) and not again.problems_reading(parsed), parsed.text
    parse_schema(kind, parsed.normalized(), {})


def _sample_registered(rng: Random) -> bytes:
    return rng.choice((f"AVRO {json.dumps(_TREE)}", f"JSON {json.dumps(_TREE_OF_JSON)}", f"PROTOBUF {_PROTO}")).encode()


def _read_pattern(data: bytes) -> None:
    pattern_matcher(data.decode(errors="replace"))("Zoë 19.99")


def _sample_pattern(rng: Random) -> bytes:
    parts = (r"(?!^[-+.]*$)", r"[\w-.]+", r"\p{L}", r"(?<a>\d{1,4})\k<a>", r"\u{1F600}", r"\u0041", r"\Qa\E", "[^]$")
    return "".join(rng.sample(parts, 3)).encode()


class _FilteredFields:
    def field(self, name: str) -> Any:
        return {"a": ["b", 1, {"c": None}]} if name in ("value", "headers") else 7


def _read_filter(data: bytes) -> None:
    RecordFilter.parse(data.decode(errors="replace")).matches(_FilteredFields())


def _sample_filter(rng: Random) -> bytes:
    path = rng.choice(("value.a", "value.a[2].c", 'headers["a"]', "offset", "timestamp", "!(key"))
    right = rng.choice(('"2026-01-31T12:00"', "-1.5e3", "null", "'b'", "value.a"))
    test = f"{path} {rng.choice(('==', '!=', '<', '>=', 'contains'))} {right}{')' if '(' in path else ''}"
    return f"{test} {rng.choice(('&&', '||'))} value.a == 1".encode()


TARGETS: Final = (
    FuzzTarget("record-filters", _read_filter, (FilterError,), _sample_filter),
    FuzzTarget("avro-records", _read_avro, (SchemaError,), _sample_avro),
    FuzzTarget("protobuf-records", _read_protobuf, (SchemaError,), _sample_protobuf),
    FuzzTarget("registered-schemas", _read_registered, (SchemaError,), _sample_registered),
    FuzzTarget("json-schema-patterns", _read_pattern, (SchemaError,), _sample_pattern),
    FuzzTarget("protobuf-sources", _read_source, (SchemaError,), lambda rng: _PROTO.encode()),
)
