"""A source table in memory that emits Debezium's change events in each of Connect's formats."""

from __future__ import annotations

import io
import json
from base64 import b64encode
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from enum import StrEnum
from random import Random
from typing import Any, Final

import fastavro

from sprawl.features.tables.conversion import KnownSchema

_KEYS: Final = 25


class EventFormat(StrEnum):
    JSON = "json"
    FLATTENED = "flattened"
    AVRO = "avro"


@dataclass(frozen=True, slots=True)
class SourceRecord:
    key: bytes | None
    value: bytes | None
    timestamp: int


def connect_struct(name: str, /, **fields: str | dict[str, Any]) -> dict[str, Any]:
    """Returns a schema of Connect's JSON converter."""
    types = {field: {"type": kind} if isinstance(kind, str) else kind for field, kind in fields.items()}
    described = [{**kind, "optional": True, "field": field} for field, kind in types.items()]
    return {"type": "struct", "fields": described, "optional": False, "name": name}


def connect_decimal(scale: int) -> dict[str, Any]:
    parameters = {"scale": str(scale), "connect.decimal.precision": "12"}
    return {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": parameters}


def envelope(schema: dict[str, Any] | None, payload: Any) -> bytes:
    document = {"schema": schema, "payload": payload}
    return json.dumps(document, separators=(",", ":"), default=lambda data: b64encode(data).decode()).encode()


def avro_schema(schema: dict[str, Any], *, optional: bool = True) -> dict[str, Any]:
    """Converts a schema as Connect's Avro converters do."""
    named = {f"connect.{name}": schema[name] for name in ("name", "parameters") if name in schema}
    if schema["type"] != "struct":
        return {"type": {"int32": "int", "int64": "long"}.get(schema["type"], schema["type"]), **named}
    fields = [{"name": field["field"], "type": avro_schema(field)} for field in schema["fields"]]
    if optional:
        fields = [{**field, "type": ["null", field["type"]], "default": None} for field in fields]
    return {"type": "record", "name": schema["name"], "fields": fields, **named}


class AvroSerializer:
    def __init__(self) -> None:
        self.schemas: dict[str, KnownSchema] = {}
        """The registry's contents, by ID."""
        self._ids: dict[str, int] = {}

    def encode(self, schema: dict[str, Any], value: Any) -> bytes:
        text = json.dumps(schema)
        schema_id = self._ids.setdefault(text, len(self._ids) + 1)
        self.schemas[str(schema_id)] = KnownSchema(str(schema_id), "AVRO", text)
        output = io.BytesIO()
        fastavro.schemaless_writer(output, schema, value)
        return schema_id.to_bytes(5) + output.getvalue()


class SourceTable:
    def __init__(self, rng: Random, event_format: EventFormat) -> None:
        self.rows: dict[int, dict[str, Any]] = {}
        self.avro = AvroSerializer()
        self._rng = rng
        self._format = event_format
        self._key_type = "int32"
        self._scale = 2
        self._now_ms = 1_700_000_000_000

    def widen(self) -> None:
        """Changes the key to `bigint`, and gives the decimals another digit."""
        self._key_type = "int64"
        self._scale += 1

    def snapshot(self) -> list[SourceRecord]:
        return [self._event("r", key) for key in self.rows]

    def truncate(self) -> list[SourceRecord]:
        if self._format is EventFormat.FLATTENED:  # Debezium's transformation drops truncate events
            return [record for key in list(self.rows) for record in self._delete(key)]
        self.rows.clear()
        return [self._event("t", None)]

    def change(self) -> list[SourceRecord]:
        """Inserts, updates or deletes a random row, or changes its primary key."""
        rng = self._rng
        key = rng.randrange(_KEYS)
        records = []
        if key in self.rows and rng.random() < 0.5:
            records = self._delete(key)
            key = rng.randrange(_KEYS)
            if key in self.rows:
                return records
        operation = "u" if key in self.rows else "c"
        born = date(1970, 1, 1) + timedelta(rng.randrange(-9000, 9000))
        self.rows[key] = {"id": key, "balance": Decimal(rng.randrange(-9999, 9999)).scaleb(-self._scale), "born": born}
        return [*records, self._event(operation, key)]

    def _delete(self, key: int) -> list[SourceRecord]:
        event = self._event("d", key)
        del self.rows[key]
        return [event, SourceRecord(event.key, None, event.timestamp)] if self._rng.random() < 0.5 else [event]

    def _event(self, operation: str, key: int | None) -> SourceRecord:
        self._now_ms += 1
        born = {"type": "int32", "name": "io.debezium.time.Date"}
        columns: dict[str, Any] = {"id": self._key_type, "balance": connect_decimal(self._scale), "born": born}
        row = {} if key is None else self._encoded_row(self.rows[key])
        if self._format is EventFormat.FLATTENED:
            schema = connect_struct("t.Value", **columns, __deleted="string")
            value = {**row, "__deleted": str(operation == "d").lower()}
        else:
            schema = connect_struct(
                "t.Envelope", after=connect_struct("t.Value", **columns), op="string", ts_ms="int64"
            )
            value = {"after": row if operation in "cru" else None, "op": operation, "ts_ms": self._now_ms}
        encoded_key = self._encode(connect_struct("t.Key", id=self._key_type), {"id": key or 0}, optional=False)
        return SourceRecord(None if key is None else encoded_key, self._encode(schema, value), self._now_ms)

    def _encoded_row(self, row: dict[str, Any]) -> dict[str, Any]:
        balance = int(row["balance"].scaleb(self._scale)).to_bytes(4, signed=True)
        return {"id": row["id"], "balance": balance, "born": (row["born"] - date(1970, 1, 1)).days}

    def _encode(self, schema: dict[str, Any], value: dict[str, Any], *, optional: bool = True) -> bytes:
        if self._format is EventFormat.AVRO:
            return self.avro.encode(avro_schema(schema, optional=optional), value)
        return envelope(schema, value)
