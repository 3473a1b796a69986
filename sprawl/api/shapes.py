"""Schemas of JSON values, and their check: the subset of JSON Schema that the API's OpenAPI document uses."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from sprawl.api.problems import Problem

Schema = Mapping[str, Any]

_TYPES: Final[Mapping[str, tuple[type, ...]]] = {
    "object": (dict,),
    "array": (list,),
    "string": (str,),
    "integer": (int,),
    "number": (int, float),
    "boolean": (bool,),
    "null": (type(None),),
}


def validate(schema: Schema, value: Any, position: str = "the body") -> None:
    """Raises a `Problem` that names the invalid place."""
    if "oneOf" in schema:
        if not any(_fits(choice, value) for choice in schema["oneOf"]):
            raise _wrong(
                position, f"must be {' or '.join(choice.get('title', 'something else') for choice in schema['oneOf'])}"
            )
        return
    kind = schema.get("type")
    if kind is not None:
        kinds = [kind] if isinstance(kind, str) else list(kind)
        if not any(_is(kind, value) for kind in kinds):
            raise _wrong(position, f"must be {' or '.join(map(_with_article, kinds))}")
    if "enum" in schema and value not in schema["enum"]:
        raise _wrong(position, f"must be one of {', '.join(map(str, schema['enum']))}")
    if _is("number", value):
        _must_be_within(schema, value, position, "minimum", "maximum", "")
    elif isinstance(value, str):
        _must_be_within(schema, len(value), position, "minLength", "maxLength", " characters")
    elif isinstance(value, list):
        _must_be_within(schema, len(value), position, "minItems", "maxItems", " items")
        if "items" in schema:  # others may have a million numbers
            for at, item in enumerate(value):
                validate(schema["items"], item, f"{position}[{at}]")
    elif isinstance(value, dict):
        _must_have_fields(schema, value, position)


def _with_article(kind: str) -> str:
    if kind == "null":
        return kind
    return f"an {kind}" if kind[0] in "aio" else f"a {kind}"


def _must_have_fields(schema: Schema, value: dict[str, Any], position: str) -> None:
    properties = schema.get("properties", {})
    for name in schema.get("required", ()):
        if name not in value:
            raise _wrong(position, f"must have {name!r}")
    others = schema.get("additionalProperties", True)
    for name, field_value in value.items():
        inner = properties.get(name, others)
        if inner is False:
            raise _wrong(position, f"has the unknown field {name!r}; available: {', '.join(properties)}")
        if inner is not True:
            validate(inner, field_value, f"{position}.{name}")


def _must_be_within(schema: Schema, size: float, position: str, least: str, most: str, unit: str) -> None:
    if size < schema.get(least, size):
        raise _wrong(position, f"must be at least {schema[least]}{unit}")
    if size > schema.get(most, size):
        raise _wrong(position, f"must be at most {schema[most]}{unit}")


def _fits(schema: Schema, value: Any) -> bool:
    try:
        validate(schema, value)
    except Problem:
        return False
    return True


def _is(kind: str, value: Any) -> bool:
    return isinstance(value, _TYPES[kind]) and (kind == "boolean" or not isinstance(value, bool))


def _wrong(position: str, what: str) -> Problem:
    return Problem(400, f"{position} {what}")


INT16: Final = 2**15 - 1
INT32: Final = 2**31 - 1
INT64: Final = 2**63 - 1
"""The largest numbers that Kafka's requests have room for."""


def obj(required: Mapping[str, Schema], optional: Mapping[str, Schema] | None = None) -> Schema:
    """Returns the schema of an object with exactly these fields."""
    return {
        "type": "object",
        "properties": {**required, **(optional or {})},
        "required": list(required),
        "additionalProperties": False,
    }


def plain(kind: str | list[str], description: str = "", **limits: Any) -> Schema:
    return {"type": kind, **({"description": description} if description else {}), **limits}


text = partial(plain, "string")
integer = partial(plain, "integer")
number = partial(plain, "number")
boolean = partial(plain, "boolean")


def nullable(kind: str, description: str = "") -> Schema:
    return plain([kind, "null"], description)


def mapping(values: Schema, description: str = "", **limits: int) -> Schema:
    """Returns the schema of an object whose fields may have any names."""
    return plain("object", description, additionalProperties=values, **limits)


settings = partial(mapping, nullable("string"))


def array(items: Schema, description: str = "", **limits: int) -> Schema:
    return plain("array", description, items=items, **limits)
