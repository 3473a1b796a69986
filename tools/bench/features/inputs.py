"""Generates the records of the benchmark, with their schemas in Avro, Protobuf and JSON Schema."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple


class ColumnType(NamedTuple):
    avro: Any
    protobuf: str
    json_schema: Any


_LONG: Final = ColumnType("long", "int64", {"type": "integer"})
_DOUBLE: Final = ColumnType("double", "double", {"type": "number"})
_TEXT: Final = ColumnType("string", "string", {"type": "string"})
_OPTIONAL: Final = ColumnType(["null", "string"], "optional string", {"type": ["string", "null"]})
_TIME: Final = ColumnType(
    {"type": "long", "logicalType": "timestamp-millis"}, "google.protobuf.Timestamp", {"type": "string"}
)
_MAP: Final = ColumnType(
    {"type": "map", "values": "string"}, "map<string, string>", {"additionalProperties": {"type": "string"}}
)
_LIST: Final = ColumnType({"type": "array", "items": "long"}, "repeated int64", {"items": {"type": "integer"}})
_NARROW: Final = {"id": _LONG, "seen": _TIME, "site": _TEXT, "amount": _DOUBLE, "tags": _MAP, "hops": _LIST}
SHAPES: Final = {
    "narrow": _NARROW,
    "wide": _NARROW | {f"f{number}": (_LONG, _OPTIONAL, _DOUBLE, _TEXT, _TIME)[number % 5] for number in range(34)},
}
_WORDS: Final = ("north", "Zürich", "harbor 7", "大阪", "depot", "São Luís")
_START: Final = datetime(2026, 1, 1, tzinfo=UTC)


def rows(shape: str, count: int, *, drifting: bool = False) -> Iterator[dict[str, Any]]:
    """With `drifting`, one row in 250 has a value of another type, a missing field or an extra one."""
    pick = random.Random(1)
    makers = {
        "int64": lambda: pick.randrange(10**6),
        "double": lambda: pick.randrange(10**6) / 100,
        "string": lambda: pick.choice(_WORDS),
        "optional string": lambda: pick.choice((None, *_WORDS)),
        "google.protobuf.Timestamp": lambda: _START + timedelta(milliseconds=pick.randrange(10**10)),
        "map<string, string>": lambda: {name: pick.choice(_WORDS) for name in pick.sample("abcdef", 2)},
        "repeated int64": lambda: [pick.randrange(1000) for _ in range(pick.randrange(4))],
    }
    for number in range(count):
        row: dict[str, Any] = {name: makers[kind.protobuf]() for name, kind in SHAPES[shape].items()}
        if drifting and number % 250 == 249:
            row |= pick.choice(({"amount": "unknown"}, {"hops": 3}, {"id": 0.5}, {"retry": {"count": 2}}))
            del row["seen"]
        yield row


def json_line(row: dict[str, Any]) -> str:
    return json.dumps(row, ensure_ascii=False, separators=(",", ":"), default=datetime.isoformat) + "\n"


def avro_schema(shape: str) -> dict[str, Any]:
    fields = [{"name": name, "type": kind.avro} for name, kind in SHAPES[shape].items()]
    return {"type": "record", "name": "Event", "fields": fields}


def registered_schemas(shape: str) -> dict[str, dict[str, str]]:
    """Returns the body that registers the schema, by format."""
    columns = SHAPES[shape].items()
    fields = " ".join(f"{kind.protobuf} {name} = {number};" for number, (name, kind) in enumerate(columns, 1))
    protobuf = f'syntax = "proto3"; import "google/protobuf/timestamp.proto"; message Event {{ {fields} }}'
    json_schema = {"type": "object", "properties": {name: kind.json_schema for name, kind in columns}}
    return {
        "avro": {"schema": json.dumps(avro_schema(shape))},
        "protobuf": {"schemaType": "PROTOBUF", "schema": protobuf},
        "json-schema": {"schemaType": "JSON", "schema": json.dumps(json_schema)},
    }
