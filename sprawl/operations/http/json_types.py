"""Derives the JSON type of a value from its annotation, and validates and parses requests by that type.

The broker that receives a request validates it, so the response does not depend on which broker would execute it.

msgspec could parse requests too, but its errors list neither the allowed values nor the available fields. It also lacks
unions of untagged objects, which record keys and values need.
"""

from __future__ import annotations

import dataclasses
import enum
import math
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, TypeAliasType, get_args, get_origin, get_type_hints
from uuid import UUID

from msgspec import UNSET, Struct, UnsetType, structs

from sprawl.base.contract.fields import INT64, Spec
from sprawl.operations.http.problems import Problem
from sprawl_protocol.text import MAX_TEXT_BYTES, InvalidFieldError, check_text

_KINDS: Final[Mapping[type, str]] = {
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
    NoneType: "null",
}
_ANY_VALUE: Final = Spec()
_QUOTED_CHARACTERS: Final = 40


@dataclass(frozen=True, slots=True)
class JsonField:
    attribute: str
    type: JsonType
    has_default: bool
    """True: a request may lack the field."""
    is_omittable: bool
    """True: a response may lack the field."""


@dataclass(frozen=True, slots=True)
class JsonType:
    kinds: tuple[str, ...] = ()
    """Names of types in JSON Schema. Empty: any value, or one of the `alternatives`."""
    description: str = ""
    spec: Spec = _ANY_VALUE
    items: JsonType | None = None
    """Type of a list's items, or of a mapping's values."""
    fields: Mapping[str, JsonField] | None = None
    """Fields of a struct, by their names in JSON."""
    alternatives: tuple[JsonType, ...] = ()
    build: Callable[..., object] = lambda value: value

    @property
    def title(self) -> str:
        """Names the type as one of several alternatives."""
        names = ", ".join(f'"{name}": ...' for name in self.fields or ())
        return _in_words(self.kinds) + (f" {{{names}}}" if names else "")


def json_type(annotation: Any, outer: tuple[type, ...] = ()) -> JsonType:
    """Returns the JSON type for an annotation. `outer` are the structs that contain the value."""
    origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if isinstance(origin, TypeAliasType):
        return json_type(origin.__value__[arguments] if arguments else origin.__value__, outer)
    if origin is Annotated:
        annotated = json_type(arguments[0], outer)
        for note in arguments[1:]:
            annotated = (
                replace(annotated, spec=note) if isinstance(note, Spec) else replace(annotated, description=note)
            )
        return annotated
    if origin is UnionType:
        return _union([json_type(member, outer) for member in arguments if member is not UnsetType])
    if origin in (Any, object):
        return JsonType()
    if origin is Literal:
        return JsonType(("string",), spec=Spec(choices=arguments))
    if origin is UUID:
        return JsonType(("string",), spec=Spec(format="uuid"), build=UUID)
    if issubclass(origin, enum.StrEnum):
        return JsonType(("string",), spec=Spec(choices=tuple(map(str, origin))), build=origin)
    if issubclass(origin, Struct) or dataclasses.is_dataclass(origin):
        return JsonType(("object",)) if origin in outer else _struct_type(origin, outer)
    if issubclass(origin, Mapping):
        return JsonType(("object",), items=json_type(arguments[1], outer))
    if arguments:
        members = dict.fromkeys(member for member in arguments if member is not ...)
        items = _union([json_type(member, outer) for member in members])
        return JsonType(("array",), items=items, build=origin if origin in (tuple, set, frozenset) else list)
    return JsonType((_KINDS[origin],), build=origin)


def _union(members: list[JsonType]) -> JsonType:
    values = [member for member in members if member.kinds != ("null",)]
    kinds = tuple(kind for member in members for kind in member.kinds)
    if len(values) == 1:
        return replace(values[0], kinds=kinds) if values[0].kinds else values[0]
    return JsonType(alternatives=tuple(members)) if {"object", "array"} & set(kinds) else JsonType(kinds)


@cache
def _struct_type(struct: type, outer: tuple[type, ...]) -> JsonType:
    annotations = get_type_hints(struct, include_extras=True)
    fields = {
        name: JsonField(attribute, json_type(annotations[attribute], (*outer, struct)), has_default, is_omittable)
        for name, attribute, has_default, is_omittable in _declared_fields(struct)
    }
    return JsonType(("object",), fields=fields, build=struct)


def _declared_fields(struct: Any) -> Iterator[tuple[str, str, bool, bool]]:
    if issubclass(struct, Struct):
        for field in structs.fields(struct):
            omits_default = struct.__struct_config__.omit_defaults and not field.required
            yield field.encode_name, field.name, not field.required, field.default is UNSET or omits_default
    else:
        for plain in dataclasses.fields(struct):
            yield plain.name, plain.name, plain.default is not plain.default_factory, plain.default is UNSET


def read_json(expected: JsonType, value: object, position: str = "the body") -> object:
    """Converts parsed JSON to the expected type. Raises a `Problem` or an `InvalidFieldError` that names the field."""
    if expected.alternatives:
        return _read_alternative(expected.alternatives, value, position)
    if not expected.kinds:  # the user's own JSON, which may have a million numbers
        return value
    if not _has_kind(expected, value):
        raise Problem(400, f"{position} must be {_in_words(expected.kinds)}")
    if value is None:
        return None
    if expected.spec is not _ANY_VALUE:
        _check_spec(expected.spec, value, position)
    _check_encodable(expected, value, position)
    if isinstance(value, dict) and expected.fields is not None:
        return expected.build(**_read_fields(expected.fields, value, position))
    if isinstance(value, dict) and expected.items is not None:
        return {name: read_json(expected.items, item, f"{position}.{name}") for name, item in value.items()}
    if isinstance(value, list) and expected.items is not None:
        return expected.build(read_json(expected.items, item, f"{position}[{at}]") for at, item in enumerate(value))
    try:
        return expected.build(value)
    except (ValueError, OverflowError) as problem:
        raise Problem(400, f"{position} is invalid: {problem}") from None


def _read_alternative(alternatives: tuple[JsonType, ...], value: object, position: str) -> object:
    """Reads by the first alternative that fits. Most misfits are skipped first, because errors are expensive."""
    for alternative in alternatives:
        if alternative.kinds and not _has_kind(alternative, value):
            continue
        if alternative.fields is not None and isinstance(value, dict) and not value.keys() <= alternative.fields.keys():
            continue
        with suppress(Problem):
            return read_json(alternative, value, position)
    raise Problem(400, f"{position} must be {' or '.join(choice.title for choice in alternatives)}")


def _has_kind(expected: JsonType, value: object) -> bool:
    kind = _KINDS.get(type(value)) or next(name for base, name in _KINDS.items() if isinstance(value, base))
    return kind in expected.kinds or (kind == "integer" and "number" in expected.kinds)


def read_parameter(expected: JsonType, text: str, position: str) -> object:
    """Converts a parameter of the path or the query to the expected type. Raises as `read_json` does."""
    if "boolean" in expected.kinds:
        _check_spec(Spec(choices=("true", "false")), text, position)
        return text == "true"
    if "integer" not in expected.kinds:
        return read_json(expected, text, position)
    if not re.fullmatch(r"-?[0-9]{1,19}", text):
        raise Problem(400, f"{position} must be a whole number")
    return read_json(expected, int(text), position)


def _read_fields(fields: Mapping[str, JsonField], values: Mapping[str, object], position: str) -> dict[str, object]:
    for name, field in fields.items():
        if name not in values and not field.has_default:
            raise Problem(400, f"{position} must have {name!r}")
    attributes = {}
    for name, value in values.items():
        if name not in fields:
            raise Problem(400, f"{position} has the unknown field {name!r}; available: {', '.join(fields)}")
        attributes[fields[name].attribute] = read_json(fields[name].type, value, f"{position}.{name}")
    return attributes


def _check_spec(spec: Spec, value: object, position: str) -> None:
    if spec.choices and value not in spec.choices:
        raise Problem(400, f"{position} must be one of {', '.join(spec.choices)}")
    if spec.pattern and not re.search(spec.pattern, str(value)):
        raise Problem(400, f"{position} must match {spec.pattern}")
    if isinstance(value, (int, float)):
        size, unit = value, ""
    elif isinstance(value, (str, list)):
        size, unit = len(value), " characters" if isinstance(value, str) else " items"
    else:
        return
    if spec.minimum is not None and size < spec.minimum:
        raise Problem(400, f"{position} must be at least {spec.minimum}{unit}")
    if spec.maximum is not None and size > spec.maximum:
        raise Problem(400, f"{position} must be at most {spec.maximum}{unit}")


def _check_encodable(expected: JsonType, value: object, position: str) -> None:
    """Applies the limits that all fields share, including the keys of maps. Raises `InvalidFieldError`."""
    if isinstance(value, str) and not expected.spec.is_record_data:
        check_text(value, position, None if expected.spec.is_long else MAX_TEXT_BYTES)
    elif isinstance(value, dict):
        for name in value:
            if expected.fields is None or name not in expected.fields:
                check_text(name, f"the key {name[:_QUOTED_CHARACTERS]!r} of {position}")
    elif isinstance(value, float) and not math.isfinite(value):
        raise InvalidFieldError(f"{position} must be a finite number")
    elif isinstance(value, int) and "number" not in expected.kinds and not -INT64 - 1 <= value <= INT64:
        raise InvalidFieldError(f"{position} must be between {-INT64 - 1} and {INT64}")


def _in_words(kinds: tuple[str, ...]) -> str:
    return " or ".join(kind if kind == "null" else f"{'an' if kind[0] in 'aio' else 'a'} {kind}" for kind in kinds)
