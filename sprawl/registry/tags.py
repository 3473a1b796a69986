"""Tags within schemas, such as `PII`, by which rules find the fields to encrypt or to mask.

Each tag belongs to a record or to a field, which has a path: `shop.Order.email` in Avro, `object.email` in JSON Schema.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from sprawl.records.schemas.avro_schema import full_name, read_avro
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import COMPACT, exact_number, write_json

_TAGS: Final = "confluent:tags"
_RECORD: Final = "sr_record"
_FIELD: Final = "sr_field"
Place = tuple[str, str]
"""`sr_record` or `sr_field`, and the path."""


def tags_in(kind: str, text: str) -> dict[Place, list[str]]:
    """Returns the tags of each record and field that has some. Raises `SchemaError`."""
    return {place: part[_TAGS] for place, part in _places(kind, _read(kind, text)) if part.get(_TAGS)}


def with_tags(
    kind: str, text: str, added: Mapping[Place, Sequence[str]], removed: Mapping[Place, Sequence[str]] | None = None
) -> str:
    """Returns the schema with other tags. Raises `SchemaError`, also for a path that leads to nothing."""
    schema, gone = _read(kind, text), removed or {}
    parts = dict(reversed(list(_places(kind, schema))))
    for place in dict.fromkeys([*added, *gone]):
        part = parts.get(place)
        if part is None and kind == "AVRO":  # the namespace may be missing
            ending = f".{place[1]}"
            part = next(
                (candidate for at, candidate in parts.items() if at[0] == place[0] and at[1].endswith(ending)), None
            )
        if part is None:
            raise SchemaError(f"No matching path '{place[1]}' found in the schema")
        tags = dict.fromkeys([*part.get(_TAGS, []), *added.get(place, [])])
        part[_TAGS] = [tag for tag in tags if tag not in gone.get(place, [])]
        if not part[_TAGS]:
            del part[_TAGS]
    return write_json(schema, COMPACT)


def _read(kind: str, text: str) -> Any:
    match kind:
        case "AVRO":
            return read_avro(text)
        case "JSON":
            return json.loads(text, parse_float=exact_number)
    raise SchemaError(
        f"tags of {kind} schemas cannot be read or changed through this API: write them into the schema's source"
    )


def _places(kind: str, schema: Any) -> Iterator[tuple[Place, dict[str, Any]]]:
    """Yields the parts of a schema that may have tags."""
    yield from _avro(schema, "") if kind == "AVRO" else _json(schema, "")


def _avro(schema: Any, space: str) -> Iterator[tuple[Place, dict[str, Any]]]:
    if isinstance(schema, list):
        for part in schema:
            yield from _avro(part, space)
    elif isinstance(schema, dict) and "fields" in schema:
        name = full_name(schema["name"], schema.get("namespace", space))
        yield (_RECORD, name), schema
        for part in schema["fields"]:
            yield (_FIELD, f"{name}.{part['name']}"), part
            yield from _avro(part["type"], name.rpartition(".")[0])
    elif isinstance(schema, dict):
        yield from _avro(schema.get("items") or schema.get("values") or schema.get("type"), space)


def _json(schema: Any, scope: str) -> Iterator[tuple[Place, dict[str, Any]]]:
    """Finds objects, the items of arrays, and definitions. Alternatives such as `anyOf` have no paths of their own."""
    if not isinstance(schema, dict):
        return
    yield from _json(schema.get("items"), f"{scope}array.")
    yield from _json(schema.get("not"), f"{scope}not.")
    inside = f"{scope}object"
    if "properties" in schema:
        yield (_RECORD, inside), schema
    for name, part in (schema.get("properties") or {}).items():
        if isinstance(part, dict):
            yield (_FIELD, f"{inside}.{name}"), part
        yield from _json(part, f"{inside}.{name}.")
    for group in ("definitions", "$defs"):
        for name, part in (schema.get(group) or {}).items():
            yield from _json(part, f"{inside}.{group}.{name}.")
