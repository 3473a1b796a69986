"""Builds a valid request from a JSON Schema, and variants of it in which exactly one field has an odd value."""

from __future__ import annotations

import json
import math
import random
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final
from uuid import UUID

from sprawl_protocol.text import MAX_TEXT_BYTES

Schema = Mapping[str, Any]
"""A JSON Schema, with the additional types `bytes` and `uuid` for Kafka's messages."""
Values = Mapping[str, Any]
"""Valid values by the end of a field's dotted name: `name` matches every such field, `topics.name` fewer."""

OMITTED: Final = object()
"""A value that leaves its field out of the valid request."""
NULL: Final = object()
"""A value that makes an array null."""


class SchemaStep(Enum):
    """A step from a schema to one of its parts. Properties are strings, and the alternatives of `oneOf` integers."""

    ITEM = "[]"
    MAP_KEY = "<key>"
    MAP_VALUE = "<value>"
    EMBEDDED_JSON = "<json>"


Path = tuple[str | int | SchemaStep, ...]


@dataclass(frozen=True, slots=True)
class OddValue:
    name: str
    replace: Callable[[Any], Any]
    """Returns the odd value for a valid one. Odd text starts with the valid text, so that unique names stay unique."""
    is_essential: bool = False
    """True if even a sampled run sends it to every field."""


def _constant(value: object, name: str = "", *, is_essential: bool = False) -> OddValue:
    return OddValue(name or str(value), lambda _: value, is_essential)


INVALID_UNICODE: Final = OddValue("invalid Unicode", lambda text: f"{text}\udcff", is_essential=True)
"""JSON has it as the escape of a lone surrogate. URLs, headers and Kafka's strings have the byte 0xFF."""
TOO_LONG: Final = OddValue("32,768 bytes", lambda text: str(text).ljust(MAX_TEXT_BYTES + 1, "x"))
TOO_LONG_WHEN_REPLACED: Final = OddValue("11,000 invalid bytes", lambda text: str(text) + "\udcff" * 11_000)
_TEXTS: Final = (
    INVALID_UNICODE,
    TOO_LONG,
    OddValue("32,767 bytes", lambda text: str(text).ljust(MAX_TEXT_BYTES, "9"), is_essential=True),
    OddValue("NUL", lambda text: f"{text}\0", is_essential=True),
    OddValue("special characters", lambda text: f"{text} ²é😀\u202e\n\"'\\ud83d%s{{/../([*"),
    OddValue("5,000 digits", lambda text: "".join(filter(str.isdigit, str(text))).rjust(5000, "9")),
    _constant("", "empty"),
)
_INTEGERS: Final = (-1, 0, 2**31 - 1, 2**31)
_NUMBERS: Final = (math.nan, math.inf, -math.inf, 1.7e308, 5e-324, -1.0, 0.0)
_BYTES: Final = (_constant(b"", "empty"), _constant(b"\xff" * 40, "40 x 0xFF"), _constant(bytes(70_000), "70,000 x 0"))
_ARRAYS: Final = (_constant([], "empty"), OddValue("duplicate items", lambda items: items * 2))


@dataclass(frozen=True, slots=True)
class FieldVariant:
    path: Path
    odd_value: OddValue

    @property
    def field(self) -> str:
        steps = (step.value if isinstance(step, SchemaStep) else step for step in self.path)
        return ".".join(step for step in steps if isinstance(step, str))

    def __str__(self) -> str:
        return f"{self.field} = {self.odd_value.name}"


def variants_of(schema: Schema, rng: random.Random, path: Path = ()) -> Iterator[FieldVariant]:
    """Yields every odd value for every field, including the optional ones."""
    for odd_value in _odd_values(schema, rng):
        yield FieldVariant(path, odd_value)
    parts: dict[str | int | SchemaStep, Schema] = {
        **schema.get("properties", {}),
        **dict(enumerate(schema.get("oneOf", ()))),
    }
    if "items" in schema:
        parts[SchemaStep.ITEM] = schema["items"]
    if "contentSchema" in schema:
        parts[SchemaStep.EMBEDDED_JSON] = schema["contentSchema"]
    if _is_map(schema):
        parts |= {SchemaStep.MAP_KEY: {"type": "string"}, SchemaStep.MAP_VALUE: schema["additionalProperties"]}
    for step, part in parts.items():
        yield from variants_of(part, rng, (*path, step))


def _odd_values(schema: Schema, rng: random.Random) -> Iterator[OddValue]:
    if "null" in _types(schema)[1:]:
        yield _constant(None, "null")
    match _types(schema)[0]:
        case "string":
            yield from _TEXTS
            if schema.get("format") == "kafka":
                yield TOO_LONG_WHEN_REPLACED
        case "integer":
            yield from _odd_integers(schema, rng)
        case "number":
            yield from (_constant(number, is_essential=not math.isfinite(number)) for number in _NUMBERS)
        case "boolean":
            yield OddValue("negated", lambda valid: not valid)
        case "bytes":
            yield from _BYTES
        case "uuid":
            yield from (_constant(UUID(int=0)), _constant(UUID(int=rng.getrandbits(128)), "unknown"))
        case "array":
            yield from _ARRAYS
        case "any":
            yield from (*_TEXTS, _constant(math.nan), _constant(2**64))


def _odd_integers(schema: Schema, rng: random.Random) -> Iterator[OddValue]:
    """Yields the limits of the field, usual extremes, and one seeded value of any magnitude."""
    low, high = schema.get("minimum", -(2**63)), schema.get("maximum", 2**63 - 1)
    seeded = min(rng.getrandbits(rng.randrange(high.bit_length()) + 1) | 1 << high.bit_length() // 2, high)
    within = {low, high, seeded, *(value for value in _INTEGERS if low <= value <= high)}
    for value in sorted(within if schema.get("format") == "kafka" else within | {low - 1, high + 1}):
        yield _constant(value, is_essential=value in (low, high))


def build_request(schema: Schema, values: Values, variant: FieldVariant | None = None) -> Any:
    """Returns the valid request, or a variant. An optional field is present if it has a value or is to be varied."""
    return _RequestBuilder(values, variant).build(schema, (), None if variant is None else variant.path)


@dataclass(frozen=True, slots=True)
class _RequestBuilder:
    values: Values
    variant: FieldVariant | None

    def build(self, schema: Schema, names: tuple[str, ...], remaining: Path | None) -> Any:
        """`remaining` leads from `schema` to the varied field. It is None if that field is elsewhere."""
        if remaining is None:
            return self._valid(schema, names, None)
        assert self.variant is not None
        return (
            self._valid(schema, names, remaining)
            if remaining
            else self.variant.odd_value.replace(self._valid(schema, names, ()))
        )

    def _valid(self, schema: Schema, names: tuple[str, ...], remaining: Path | None) -> Any:
        def rest_after(step: object) -> Path | None:
            return remaining[1:] if remaining and remaining[0] == step else None

        if "oneOf" in schema:
            choice = remaining[0] if remaining else 0
            return self.build(schema["oneOf"][choice], names, rest_after(choice))
        if "properties" in schema:
            return {
                name: self.build(part, (*names, name), rest_after(name))
                for name, part in schema["properties"].items()
                if rest_after(name) is not None or self._is_present(schema, (*names, name))
            }
        if "contentSchema" in schema:
            return json.dumps(self.build(schema["contentSchema"], names, rest_after(SchemaStep.EMBEDDED_JSON)))
        value = self._value(schema, names)
        if "items" in schema:
            if value is NULL and remaining is None:
                return None
            is_left_empty = value == [] and remaining is None
            return [] if is_left_empty else [self.build(schema["items"], names, rest_after(SchemaStep.ITEM))]
        if _is_map(schema):
            assert isinstance(value, dict), f"examples.py needs a value for the map {'.'.join(names)}"
            key, item = next(iter(value.items()))
            if self.variant is not None and remaining:
                replace = self.variant.odd_value.replace
                key, item = (replace(key), item) if remaining[0] is SchemaStep.MAP_KEY else (key, replace(item))
            return {**dict(list(value.items())[1:]), key: item}
        return _plain_value(schema) if value in (None, OMITTED, NULL, []) else value

    def _is_present(self, parent: Schema, names: tuple[str, ...]) -> bool:
        value = self._value(parent["properties"][names[-1]], names)
        return value is not OMITTED and (value is not None or names[-1] in parent.get("required", ()))

    def _value(self, schema: Schema, names: tuple[str, ...]) -> Any:
        """Returns the value with the longest matching name, or None. Text only matches fields that can hold text."""
        suffixes = (".".join(names[start:]) for start in range(len(names)))
        value = next((self.values[suffix] for suffix in suffixes if suffix in self.values), None)
        holds_text = _types(schema.get("items", schema))[0] in ("string", "any", "alternatives")
        return None if isinstance(value, str) and not holds_text else value


def _plain_value(schema: Schema) -> Any:
    if schema.get("default") is not None:
        return schema["default"]
    if "enum" in schema:
        return schema["enum"][0]
    plain = {"integer": max(schema.get("minimum", 0), 0), "number": 1e6, "boolean": False, "bytes": b"x"}
    return plain.get(_types(schema)[0], UUID(int=0) if _types(schema)[0] == "uuid" else "x")


def _types(schema: Schema) -> list[str]:
    declared = schema.get("type", "alternatives" if "oneOf" in schema else "any")
    return [declared] if isinstance(declared, str) else declared


def _is_map(schema: Schema) -> bool:
    return isinstance(schema.get("additionalProperties"), dict)
