"""Values of records that become rows of a table: read one by one and thousands at once, with the same result."""

from __future__ import annotations

import json
from random import Random
from typing import Any, Final

import pyarrow as pa

from sprawl.features.tables.conversion import KnownSchema, TableMode
from sprawl.features.tables.converter.key_columns import ColumnIdentities
from sprawl.features.tables.converter.record_columns import RecordColumns
from sprawl.features.tables.converter.values import FEW_VALUES, ValueColumns
from sprawl.features.tables.table_columns import NEW_TABLE
from sprawl.records.reading.key_identities import KeyIdentities
from sprawl.records.schemas.connect import read_envelope
from sprawl.records.schemas.errors import SchemaError
from tools.cdc.model import EventFormat, SourceTable
from tools.fuzz.verdicts import FuzzTarget

_USUAL: Final = b'{"id":1,"name":"Ada","amount":1.5,"on":true,"tags":["a"],"who":{"age":3},"none":null}'
_AVRO: Final = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "made", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}},
        {"name": "names", "type": {"type": "array", "items": ["null", "string"]}},
    ],
}


def _read_json(data: bytes) -> None:
    """The value must not change its neighbours, and must become the same row either way."""
    rows = []
    for times in (1, FEW_VALUES):
        columns = ValueColumns(TableMode.AUTO, has_registry=False)
        schema = columns.convert(RecordColumns(values=[_USUAL]), NEW_TABLE).schema
        found = columns.convert(RecordColumns(values=[_USUAL, data, _USUAL] * times), schema)
        rows.append(([_plain(each) for each in found.rows.to_pylist()[:3]], found.plain.get(1)))
    assert rows[0][0][0] == rows[0][0][2]
    assert repr(rows[0]) == repr(rows[1])  # NaN is not equal to itself
    if rows[0][1] is not None:
        raise SchemaError("no object, so that the value stays as it is")


def _plain(row: dict[str, Any] | None) -> dict[str, Any]:
    return {name: value for name, value in (row or {}).items() if value is not None}


def _read_avro(data: bytes) -> None:
    columns = ValueColumns(TableMode.AUTO, has_registry=True)
    columns.schemas.know(KnownSchema("1", "AVRO", json.dumps(_AVRO)))
    found = columns.convert(RecordColumns(values=[b"\0\0\0\0\1" + data]), NEW_TABLE)
    assert len(found.rows) == 1
    if found.invalid:
        raise SchemaError(found.invalid[0])


def _json_sample(rng: Random) -> bytes:
    values: tuple[Any, ...] = (None, True, 5, -0.5, 1 << 70, "x\u00e9\n", [], [1, "x"], {"a": {"b": []}}, {"": 1})
    names = ("id", "name", "amount", "on", "tags", "who", "none", "new", "ID", "kafka", "a.b")
    return json.dumps(
        {name: rng.choice(values) for name in rng.sample(names, 4)}, ensure_ascii=rng.random() < 0.5
    ).encode()


def _avro_sample(rng: Random) -> bytes:
    return bytes((rng.randrange(128), 4, 1, rng.randrange(256), 20, rng.randrange(128), 2, 2, 2, 120, 0))


def _read_connect_json(data: bytes) -> None:
    """As a key, the data must have the same identity alone and in a column."""
    identities = ColumnIdentities().of(pa.array([data]), pa.nulls(1, pa.binary()))
    assert identities.to_pylist() == [KeyIdentities({}).of_key(data)]
    envelope = read_envelope(data)
    if envelope is None:
        raise SchemaError("it is not an envelope")
    envelope.type.decode(envelope.payload)


def _connect_sample(rng: Random) -> bytes:
    [record] = SourceTable(rng, EventFormat.JSON).change()
    return rng.choice([record.key, record.value]) or b""


TARGETS: Final = (
    FuzzTarget("connect-json", _read_connect_json, (SchemaError,), _connect_sample),
    FuzzTarget("table-json-values", _read_json, (SchemaError,), _json_sample),
    FuzzTarget("table-avro-values", _read_avro, (SchemaError,), _avro_sample),
)
