"""Parses a schema in any of the three formats, and checks it against older versions by its compatibility level.

Each format's module is imported when the first schema of that format is parsed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Final

from sprawl.records.schemas.errors import SchemaError, needs_extra
from sprawl.registry.parsed_schema import ParsedSchema
from sprawl.registry.stored_records import RegisteredSchema

FORMATS: Final = ("JSON", "PROTOBUF", "AVRO")
LEVELS: Final = (
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
)
_SHOWN: Final = 10 * 1024
"""Longest text of an older schema that a response contains."""
_KEPT: Final = {4_000: 1000, 16_000: 250, 64_000: 60, 1_000_000: 4}
"""Cache capacities by maximum schema length. A parsed schema takes up to 20 bytes per character, so each cache up to 80
MB."""


def parse_schema(kind: str, text: str, references: Mapping[str, str], *, new: bool = False) -> ParsedSchema:
    """Parses a schema, with caching. Raises `SchemaError`.

    `references` maps reference names to schemas, in dependency order. `new` enables stricter checks, which already
    registered schemas may fail.
    """
    kept = next((_CACHES[longest] for longest in _KEPT if len(text) <= longest), _parsed)
    return kept(kind, text, tuple(references.items()), new)


def _parsed(kind: str, text: str, references: tuple[tuple[str, str], ...], new: bool) -> ParsedSchema:
    match kind:
        case "AVRO":
            from sprawl.registry.avro_format import ParsedAvro

            return ParsedAvro(text, dict(references), new=new)
        case "JSON":
            from sprawl.registry.json_format import ParsedJsonSchema

            return ParsedJsonSchema(text, dict(references), new=new)
        case "PROTOBUF":
            with needs_extra("Protobuf"):
                from sprawl.registry.protobuf_format import ParsedProtobuf
            return ParsedProtobuf(text, dict(references), new=new)
    raise SchemaError(f"Invalid schema type {kind}")


_CACHES: Final = {longest: lru_cache(count)(_parsed) for longest, count in _KEPT.items()}


def compatibility_problems(
    level: str,
    kind: str,
    new: ParsedSchema,
    older: Sequence[RegisteredSchema],
    parse: Callable[[RegisteredSchema], ParsedSchema],
    *,
    lenient: bool,
) -> list[str]:
    """Returns a new schema's incompatibilities. `older` begins with the oldest version. Raises `SchemaError`."""
    direction = level.removesuffix("_TRANSITIVE")
    if direction == "NONE":
        return []
    for former in reversed(older if level != direction else older[-1:]):
        if former.kind != kind:
            return ["Incompatible because of different schema type"]
        old = parse(former)
        problems: list[str] = []
        if direction in ("FORWARD", "FULL"):
            problems += _named(old.problems_reading(new, lenient=lenient), "old", "new")
        if direction in ("BACKWARD", "FULL"):
            problems += _named(new.problems_reading(old, lenient=lenient), "new", "old")
        if problems:
            shown = old.text if len(old.text) <= _SHOWN else f"<truncated> {old.text[:_SHOWN]}..."
            return [*problems, f"{{oldSchemaVersion: {former.version}}}", f"{{oldSchema: '{shown}'}}"]
    return []


def _named(problems: list[str], reader: str, writer: str) -> list[str]:
    return [problem.replace("%s", reader, 1).replace("%s", writer, 1) for problem in problems]
