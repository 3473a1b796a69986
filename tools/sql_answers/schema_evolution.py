"""Generates versions of a schema by compatible steps, records of each, and what the newest version sees of them.

The judges are fastavro, `protobuf` and `json`: none of Sprawl's own code reads the records here.
"""

from __future__ import annotations

import base64
import io
import json
import random
from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from math import isclose
from typing import Any, Final, Protocol

import fastavro
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

_WORDS: Final = ("tea", "Zürich", "", "12", "東京", "a b")


class EvolvingSchema(Protocol):
    kind: str

    def step(self) -> None:
        """Changes the schema so that it can read the records of all earlier versions."""

    def text(self) -> str: ...

    def names(self) -> list[str]:
        """Returns the fields of the present version."""

    def record(self) -> bytes:
        """Returns a random value of the present version, without the schema's id."""

    def judge(self, data: bytes, writer: str) -> dict[str, Any]:
        """Returns a value of the version with the text `writer` as the present version sees it."""


class EvolvingAvro:
    kind = "AVRO"
    _DEFAULTS: Final = {
        "int": 7,
        "long": 0,
        "float": 0.5,
        "double": 2.25,
        "string": "none",
        "bytes": "z",
        "boolean": True,
    }
    _PROMOTIONS: Final = {
        "int": ("long", "float", "double"),
        "long": ("float", "double"),
        "float": ("double",),
        "string": ("bytes",),
        "bytes": ("string",),
    }

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._numbers = iter(range(10**6))
        self._schema = {"type": "record", "name": "Order", "fields": [self._field(2) for _ in range(5)]}

    def _field(self, depth: int) -> dict[str, Any]:
        kind, default = self._type(depth)
        return {"name": f"f{next(self._numbers)}", "type": kind, "default": default}

    def _type(self, depth: int) -> tuple[Any, Any]:
        """Returns a type and a default for it."""
        name = f"T{next(self._numbers)}"
        match self._rng.randrange(9) if depth else -1:
            case 0:
                fields = [self._field(depth - 1) for _ in range(2)]
                return {"type": "record", "name": name, "fields": fields}, {
                    part["name"]: part["default"] for part in fields
                }
            case 1:
                return {"type": "array", "items": self._type(depth - 1)[0]}, []
            case 2:
                return {"type": "map", "values": self._type(0)[0]}, {}
            case 3:
                return {"type": "enum", "name": name, "symbols": ["OTHER", "A", "B", "C"], "default": "OTHER"}, "OTHER"
            case 4:
                return ["null", self._type(0)[0]], None
        return self._rng.choice(list(self._DEFAULTS.items()))

    def _records(self, schema: Any) -> Iterator[dict[str, Any]]:
        if isinstance(schema, dict) and schema["type"] == "record":
            yield schema
            for part in schema["fields"]:
                yield from self._records(part["type"])
        elif isinstance(schema, dict) and schema["type"] == "array":
            yield from self._records(schema["items"])

    def step(self) -> None:
        rng = self._rng
        fields = rng.choice(list(self._records(self._schema)))["fields"]
        part = rng.choice(fields)
        match rng.randrange(8):
            case 0:
                fields.insert(rng.randrange(len(fields)), self._field(1))
            case 1 if len(fields) > 1:
                fields.remove(part)
            case 2:
                part["aliases"] = [*part.get("aliases", ()), part["name"]]
                part["name"] = f"f{next(self._numbers)}"
            case 3 if part["type"] in ("int", "long", "double", "boolean"):
                part["type"] = [part["type"], rng.choice(("null", "string"))]
            case 4 if part["type"] in ("int", "long"):
                part["default"] += 1
            case _:
                part["type"] = self._changed(part["type"])
        self._complete_defaults(self._schema)

    def _changed(self, kind: Any) -> Any:
        match kind:
            case str():
                return self._rng.choice(self._PROMOTIONS.get(kind, (kind,)))
            case ["null", inner]:
                return ["null", self._changed(inner)]
            case {"type": "array"}:
                return {**kind, "items": self._changed(kind["items"])}
            case {"type": "map"}:
                return {**kind, "values": self._changed(kind["values"])}
            case {"type": "enum"}:
                return {**kind, "symbols": ["OTHER", *self._rng.sample("ABCD", 2)]}
        return kind

    def _complete_defaults(self, record: dict[str, Any]) -> None:
        for outer in reversed(list(self._records(record))):
            for part in outer["fields"]:
                if isinstance(part["type"], dict) and part["type"]["type"] == "record":
                    part["default"] = {inner["name"]: inner["default"] for inner in part["type"]["fields"]}

    def _value(self, kind: Any) -> Any:
        rng = self._rng
        match kind:
            case list():
                return self._value(rng.choice(kind))
            case {"type": "record"}:
                return {part["name"]: self._value(part["type"]) for part in kind["fields"]}
            case {"type": "array"}:
                return [self._value(kind["items"]) for _ in range(rng.randrange(3))]
            case {"type": "map"}:
                return {f"k{at}": self._value(kind["values"]) for at in range(rng.randrange(3))}
            case {"type": "enum"}:
                return rng.choice(kind["symbols"])
        return {
            "null": None,
            "boolean": rng.random() < 0.5,
            "int": rng.choice((0, -3, rng.randrange(1 << 31))),
            "long": rng.choice((0, 12, rng.randrange(1 << 62))),
            "float": rng.random(),
            "double": rng.random() * 1000,
            "string": rng.choice(_WORDS),
            "bytes": rng.choice(_WORDS).encode(),
        }[kind]

    def text(self) -> str:
        return json.dumps(self._schema)

    def names(self) -> list[str]:
        return [part["name"] for part in self._schema["fields"]]

    def record(self) -> bytes:
        data = io.BytesIO()
        fastavro.schemaless_writer(data, deepcopy(self._schema), self._value(self._schema))
        return data.getvalue()

    def judge(self, data: bytes, writer: str) -> dict[str, Any]:
        return fastavro.schemaless_reader(io.BytesIO(data), json.loads(writer), deepcopy(self._schema))


@dataclass
class ProtoField:
    name: str
    number: int
    type: str
    label: str = ""
    has_changed_presence: bool = False
    """A table cannot tell 0 from no value once a version without `optional` has read the field."""


@dataclass
class ProtoModel:
    messages: dict[str, list[ProtoField]] = field(default_factory=dict)
    symbols: list[str] = field(default_factory=lambda: ["NEW", "PAID"])


class EvolvingProtobuf:
    kind = "PROTOBUF"
    _GROUPS: Final = (
        ("int32", "int64", "uint32", "uint64", "bool"),
        ("sint32", "sint64"),
        ("fixed32", "sfixed32"),
        ("fixed64", "sfixed64"),
        ("string", "bytes"),
        ("double",),
        ("State",),
    )

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._numbers = iter(range(1, 10**4))
        self._model = ProtoModel(
            {"Order": [self._field() for _ in range(5)], "Part": [self._field() for _ in range(2)]}
        )
        for label in ("", "repeated"):
            number = next(self._numbers)
            self._model.messages["Order"].append(ProtoField(f"f{number}", number, "Part", label))

    def _field(self) -> ProtoField:
        number = next(self._numbers)
        kind = self._rng.choice(self._rng.choice([*self._GROUPS, self._GROUPS[0]]))
        return ProtoField(f"f{number}", number, kind, self._rng.choice(("", "", "optional", "repeated")))

    def step(self) -> None:
        rng = self._rng
        fields = self._model.messages[rng.choice(("Order", "Order", "Part"))]
        part = rng.choice(fields)
        match rng.randrange(8):
            case 0:
                fields.append(self._field())
            case 1 if len(fields) > 1:
                fields.remove(part)
            case 2:
                part.name = f"f{next(self._numbers)}"
            case 3:
                self._model.symbols[rng.randrange(len(self._model.symbols))] = f"S{next(self._numbers)}"
            case 4 if part.type in ("string", "bytes"):
                part.label = "" if part.label == "repeated" else "repeated"
            case 4 if part.label != "repeated" and not part.has_changed_presence:
                part.label = "" if part.label else "optional"
                part.has_changed_presence = True
            case _:
                part.type = rng.choice(next((group for group in self._GROUPS if part.type in group), (part.type,)))

    def text(self) -> str:
        lines = ['syntax = "proto3";']
        for name, fields in self._model.messages.items():
            lines += [
                f"message {name} {{",
                *(f"{part.label} {part.type} {part.name} = {part.number};" for part in fields),
                "}",
            ]
        symbols = " ".join(f"{symbol} = {number};" for number, symbol in enumerate(self._model.symbols))
        return "\n".join([*lines, f"enum State {{ {symbols} }}"])

    def names(self) -> list[str]:
        return [part.name for part in self._model.messages["Order"]]

    def _order(self) -> Any:
        """Returns the class that `protoc` would write."""
        file = FileDescriptorProto(name="order.proto", syntax="proto3")
        state = file.enum_type.add(name="State")
        for number, symbol in enumerate(self._model.symbols):
            state.value.add(name=symbol, number=number)
        for name, fields in self._model.messages.items():
            message = file.message_type.add(name=name)
            for part in fields:
                added = message.field.add(
                    name=part.name, number=part.number, label=3 if part.label == "repeated" else 1
                )
                if part.type[0].isupper():
                    added.type_name = f".{part.type}"
                added.type = getattr(
                    FieldDescriptorProto,
                    f"TYPE_{ {'Part': 'MESSAGE', 'State': 'ENUM'}.get(part.type, part.type.upper()) }",
                )
                if part.label == "optional":
                    added.proto3_optional = True
                    added.oneof_index = len(message.oneof_decl)
                    message.oneof_decl.add(name=f"_{part.name}")
        pool = descriptor_pool.DescriptorPool()
        pool.Add(file)
        return message_factory.GetMessageClass(pool.FindMessageTypeByName("Order"))

    def _value(self, kind: str) -> Any:
        rng = self._rng
        if kind in self._model.messages:
            return {
                part.name: [self._value(part.type) for _ in range(2)]
                if part.label == "repeated"
                else self._value(part.type)
                for part in self._model.messages[kind]
                if rng.random() < 0.8
            }
        if kind[-2:].isdecimal():
            bits = int(kind[-2:])
            minimum = 0 if kind.startswith(("uint", "fixed")) else -(1 << bits - 1)
            return rng.choice((0, 1, 12, rng.randrange(minimum, minimum + (1 << bits))))
        word = rng.choice(_WORDS)
        return {
            "bool": rng.random() < 0.5,
            "double": rng.random(),
            "State": rng.randrange(2),
            "string": word,
            "bytes": word.encode(),
        }[kind]

    def record(self) -> bytes:
        return b"\0" + bytes(self._order()(**self._value("Order")).SerializeToString())

    def judge(self, data: bytes, writer: str) -> dict[str, Any]:
        return self._fields(self._order().FromString(data[1:]))

    def _fields(self, message: Any) -> dict[str, Any]:
        fields = {}
        for part in message.DESCRIPTOR.fields:
            value = getattr(message, part.name)
            items = list(value) if part.is_repeated else [value]
            if part.message_type:
                items = list(map(self._fields, items))
            elif part.enum_type:
                items = [self._model.symbols[number] for number in items]
            is_absent = part.has_presence and not message.HasField(part.name)
            fields[part.name] = None if is_absent else items if part.is_repeated else items[0]
        return fields


class EvolvingJsonSchema:
    kind = "JSON"

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._numbers = iter(range(10**6))
        self._schema = self._object(1)

    def _object(self, depth: int) -> dict[str, Any]:
        properties = {f"f{next(self._numbers)}": self._type(depth) for _ in range(4)}
        return {"type": "object", "properties": properties, "additionalProperties": False}

    def _type(self, depth: int) -> dict[str, Any]:
        match self._rng.randrange(6) if depth else -1:
            case 0:
                return self._object(depth - 1)
            case 1:
                return {"type": "array", "items": self._type(0)}
        return {"type": self._rng.choice(("integer", "integer", "number", "string", "boolean"))}

    def step(self) -> None:
        properties = self._schema["properties"]
        part = self._rng.choice(list(properties.values()))
        if "properties" in part:
            properties = part["properties"]
            part = self._rng.choice(list(properties.values()))
        part = part.get("items", part)
        if part["type"] == "integer":
            part["type"] = "number"
        elif part["type"] in ("number", "string", "boolean") and self._rng.random() < 0.5:
            part["type"] = [part["type"], "null"]
        else:
            properties[f"f{next(self._numbers)}"] = self._type(0)

    def _value(self, schema: dict[str, Any]) -> Any:
        rng = self._rng
        kind = rng.choice(schema["type"]) if isinstance(schema["type"], list) else schema["type"]
        if kind == "object":
            return {name: self._value(part) for name, part in schema["properties"].items() if rng.random() < 0.8}
        if kind == "array":
            return [self._value(schema["items"]) for _ in range(rng.randrange(3))]
        values = {"integer": rng.randrange(1000), "number": rng.random(), "string": rng.choice(_WORDS), "boolean": True}
        return values.get(kind)

    def text(self) -> str:
        return json.dumps(self._schema)

    def names(self) -> list[str]:
        return list(self._schema["properties"])

    def record(self) -> bytes:
        return json.dumps(self._value(self._schema)).encode()

    def judge(self, data: bytes, writer: str) -> dict[str, Any]:
        return {name: json.loads(data).get(name) for name in self.names()}


FORMATS: Final[Mapping[str, Callable[[random.Random], EvolvingSchema]]] = {
    "avro": EvolvingAvro,
    "protobuf": EvolvingProtobuf,
    "json-schema": EvolvingJsonSchema,
}


def is_same(cell: Any, judged: Any) -> bool:
    """Compares a cell of an answer with the judge's value. The cell may have further fields, which were removed."""
    if isinstance(judged, dict):
        return isinstance(cell, dict) and all(is_same(cell.get(name), part) for name, part in judged.items())
    if isinstance(judged, list):
        return isinstance(cell, list) and len(cell) == len(judged) and all(map(is_same, cell, judged, strict=False))
    if isinstance(cell, dict) and "base64" in cell:
        return bool(base64.b64decode(cell["base64"]) == judged)
    if isinstance(cell, dict):  # a union
        branches = [value for value in cell.values() if value is not None]
        return len(branches) == 1 and is_same(branches[0], judged)
    if isinstance(judged, bytes):
        return bool(cell == judged.decode())
    if judged is None or isinstance(judged, (bool, str)):
        return type(cell) is type(judged) and cell == judged
    if cell is None or isinstance(cell, bool):
        return False
    if isinstance(judged, float) or isinstance(cell, float):
        return isclose(float(cell), judged, rel_tol=1e-6)  # fastavro does not round to the 32 bits of a float
    return int(cell) == int(judged)
