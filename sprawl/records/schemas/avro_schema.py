"""Parses Avro schemas, and writes them in the canonical form of Avro's Java library, which registries compare.

`AvroNode` is a type with all of its attributes. A named type is one node, however often the schema refers to it. The
registry compares nodes, and `avro.py` builds codecs from them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Final

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import COMPACT, exact_number, with_sorted_keys, write_json

PRIMITIVES: Final = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_COMMENT: Final = re.compile(r'"(?:[^"\\]|\\.)*"|//[^\n]*|/\*.*?\*/', re.DOTALL)
"""Matches comments, and also strings, which may contain comment markers."""
_OWN: Final = frozenset(("aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "type", "values"))
_OWN_OF_FIELD: Final = frozenset(("aliases", "default", "doc", "name", "order", "type"))
"""Attributes that Avro defines. Others are kept as they are."""
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")
"""Defaults of numbers that JSON cannot write in another way."""
_SHOWN: Final = 200
"""Number of characters of an invalid schema that an error quotes."""
PART: Final = {"array": "items", "map": "values"}


@dataclass(slots=True, eq=False)
class AvroNode:
    kind: str
    """A primitive type, `record`, `enum`, `fixed`, `array`, `map` or `union`."""
    name: str = ""
    """Full name of a record, enum or fixed type."""
    doc: str | None = None
    aliases: list[str] = field(default_factory=list)
    """Full names."""
    extra: dict[str, Any] = field(default_factory=dict)
    """Further attributes, such as `logicalType`."""
    parts: list[AvroNode] = field(default_factory=list)
    """The items of an array, the values of a map, the branches of a union."""
    fields: list[AvroNodeField] = field(default_factory=list)
    symbols: list[str] = field(default_factory=list)
    default: str | None = None
    """The enum symbol that replaces symbols which the reader does not know."""
    size: int = 0

    @property
    def short_name(self) -> str:
        return self.name.rpartition(".")[2]


@dataclass(frozen=True, slots=True, eq=False)
class AvroNodeField:
    name: str
    type: AvroNode
    doc: str | None
    default: Sequence[Any]
    """The default, if there is one."""
    order: str
    aliases: Sequence[str]
    extra: Mapping[str, Any]


class AvroChecks(IntEnum):
    """How strictly a schema is parsed. Each level includes the checks of the lower ones."""

    DECODABLE = 0
    """For a schema that existing records use, which may come from a more lenient registry."""
    REGISTERED = 1
    """Also rejects duplicate types, fields, symbols and union branches."""
    NEW = 2
    """Also rejects invalid names and defaults."""


def full_name(name: str, space: str | None) -> str:
    return name if "." in name or not space else f"{space}.{name}"


def read_avro(text: str) -> Any:
    """Returns the JSON of a schema.

    A bare name such as `string` is also a schema. Comments are left out, as in Java. Raises `SchemaError`.
    """
    if _NAME.fullmatch(text.strip()) and text.strip() not in ("true", "false"):
        return text.strip()
    try:
        return json.loads(_COMMENT.sub(_without_comment, text) if "/" in text else text, parse_float=exact_number)
    except ValueError as problem:
        raise SchemaError(f"it is not valid JSON: {problem}") from None


def _without_comment(matched: re.Match[str]) -> str:
    """Removes a comment, but preserves strings, and line numbers for error messages."""
    return matched[0] if matched[0][0] == '"' else " " + "\n" * matched[0].count("\n")


def write_avro(node: AvroNode, known: frozenset[str]) -> str:
    """Returns the schema in one line. Types in `known` are only named."""
    return write_json(_written(node, "", set(known)), COMPACT)


def normalized_avro(node: AvroNode, known: frozenset[str]) -> str:
    """Returns the schema in normalized form: full names, and attributes in a fixed order."""
    return write_json(_normalized(node, set(known)), COMPACT)


class AvroParser:
    """Parses a schema after its references, and remembers the named types of all of them."""

    def __init__(self, checks: AvroChecks) -> None:
        self.named: dict[str, AvroNode] = {}
        self._checks = checks

    def parse(self, text: str, references: Iterable[str] = ()) -> tuple[AvroNode, frozenset[str]]:
        """Returns the type, and the names that the references define. Raises `SchemaError`.

        `references` must be in dependency order.
        """
        try:
            for reference in references:
                self.node(read_avro(reference), "")
            known = frozenset(self.named)
            return self.node(read_avro(text), ""), known
        except SchemaError:  # a ValueError whose message already has the cause
            raise
        except (KeyError, TypeError, AttributeError, ValueError) as problem:
            raise SchemaError(f"its Avro schema is invalid: {problem!r}") from None
        except RecursionError:
            raise SchemaError("its Avro schema is nested too deeply") from None

    def _reject_if_registering(self, problem: str) -> None:
        if self._checks >= AvroChecks.REGISTERED:
            raise SchemaError(problem)

    def node(self, schema: Any, space: str) -> AvroNode:
        """Parses one type of a schema. `space` is the enclosing namespace."""
        if isinstance(schema, str):
            return AvroNode(schema) if schema in PRIMITIVES else self._known(schema, space)
        if isinstance(schema, list):
            return self._union(schema, space)
        kind = _attribute(schema, "type")
        if not isinstance(kind, str):
            return self.node(kind, space)
        if kind == "error":
            kind = "record"
        own = _OWN | {"default"} if kind == "enum" else _OWN
        extra = {name: value for name, value in schema.items() if name not in own}
        match kind:
            case "array" | "map":
                return AvroNode(kind, extra=extra, parts=[self.node(_attribute(schema, PART[kind]), space)])
            case "record" | "enum" | "fixed":
                return self._define(AvroNode(kind, doc=schema.get("doc"), extra=extra), schema, space)
            case _ if kind in PRIMITIVES:
                return AvroNode(kind, extra=extra)
        return self._known(kind, space)

    def _union(self, branches: list[Any], space: str) -> AvroNode:
        parts = [self.node(branch, space) for branch in branches]
        names = [part.name or part.kind for part in parts]
        if "union" in names:
            self._reject_if_registering("Nested union: a union may not contain another one directly")
        if len(set(names)) < len(names):
            self._reject_if_registering(f"Duplicate in union: {next(name for name in names if names.count(name) > 1)}")
        return AvroNode("union", parts=parts)

    def _known(self, name: str, space: str) -> AvroNode:
        node = self.named.get(full_name(name, space)) or self.named.get(name)
        if node is None:
            raise SchemaError(f"Undefined schema: {full_name(name, space)}")
        return node

    def _define(self, node: AvroNode, schema: Mapping[str, Any], space: str) -> AvroNode:
        node.name = self._checked(
            full_name(str(_attribute(schema, "name")), schema.get("namespace", space)), dotted=True
        )
        inside = node.name.rpartition(".")[0]
        node.aliases = [full_name(alias, inside) for alias in schema.get("aliases") or ()]
        if node.name in self.named:
            self._reject_if_registering(f"Can't redefine: {node.name}")
        self.named[node.name] = node
        if node.kind == "fixed":
            node.size = int(_attribute(schema, "size"))
        elif node.kind == "enum":
            node.symbols = [self._checked(symbol) for symbol in _attribute(schema, "symbols")]
            node.default = schema.get("default")
            if len(set(node.symbols)) < len(node.symbols):
                self._reject_if_registering(f"Duplicate enum symbol in {node.name}")
            if node.default is not None and node.default not in node.symbols:
                self._reject_if_registering(
                    f"The Enum Default: {node.default} is not in the enum symbol set: {node.symbols}"
                )
        else:
            names = set()
            for field_schema in _attribute(schema, "fields"):
                made = self._field(field_schema, inside)
                if made.name in names:
                    self._reject_if_registering(f"Duplicate field {made.name} in record {node.name}")
                names.add(made.name)
                node.fields.append(made)
        return node

    def _checked(self, name: Any, *, dotted: bool = False) -> str:
        if not isinstance(name, str) or not name:
            raise SchemaError("No name in schema")
        if self._checks is AvroChecks.NEW and not all(
            _NAME.fullmatch(part) for part in (name.split(".") if dotted else [name])
        ):
            raise SchemaError(f"Illegal character in: {name}")
        return name

    def _field(self, field_schema: Mapping[str, Any], space: str) -> AvroNodeField:
        name = self._checked(_attribute(field_schema, "name"))
        node = self.node(_attribute(field_schema, "type"), space)
        default = [field_schema["default"]] if "default" in field_schema else []
        if self._checks is AvroChecks.NEW and default and not _fits(node, default[0]):
            raise SchemaError(f"Invalid default for field {name}: {write_json(default[0])} not a {node.kind}")
        extra = {key: value for key, value in field_schema.items() if key not in _OWN_OF_FIELD}
        order = str(field_schema.get("order", "ascending")).lower()
        return AvroNodeField(
            name, node, field_schema.get("doc"), default, order, field_schema.get("aliases") or (), extra
        )


def _attribute(schema: Mapping[str, Any], name: str) -> Any:
    if name not in schema:
        raise SchemaError(f"No {name} in schema: {write_json(schema)[:_SHOWN]}")
    return schema[name]


def _fits(node: AvroNode, value: Any) -> bool:
    """Returns True if a field of the type may have the default."""
    match node.kind:
        case "null":
            return value is None
        case "boolean":
            return isinstance(value, bool)
        case "int" | "long":
            bits = 31 if node.kind == "int" else 63
            return isinstance(value, int) and not isinstance(value, bool) and -(1 << bits) <= value < 1 << bits
        case "float" | "double":
            return value in _NOT_FINITE or (isinstance(value, int | float) and not isinstance(value, bool))
        case "array":
            return isinstance(value, list) and all(_fits(node.parts[0], item) for item in value)
        case "map":
            return isinstance(value, dict) and all(_fits(node.parts[0], item) for item in value.values())
        case "union":
            return any(_fits(part, value) for part in node.parts)
        case "record":
            return isinstance(value, dict) and all(
                _fits(field.type, value[field.name]) if field.name in value else bool(field.default)
                for field in node.fields
            )
    return isinstance(value, str)


def _written(node: AvroNode, space: str, done: set[str]) -> Any:
    """Returns a type as JSON. `done` has the named types that have already been written."""
    match node.kind:
        case "union":
            return [_written(part, space, done) for part in node.parts]
        case "array" | "map":
            return {"type": node.kind, PART[node.kind]: _written(node.parts[0], space, done), **node.extra}
        case "record" | "enum" | "fixed":
            return _written_definition(node, space, done)
    return {"type": node.kind, **node.extra} if node.extra else node.kind


def _written_definition(node: AvroNode, space: str, done: set[str]) -> Any:
    inside = node.name.rpartition(".")[0]
    if node.name in done:
        return node.short_name if inside == space else node.name
    done.add(node.name)
    written: dict[str, Any] = {"type": node.kind, "name": node.short_name}
    if inside != space:
        written["namespace"] = inside
    if node.doc is not None:
        written["doc"] = node.doc
    if node.kind == "record":
        written["fields"] = [_written_field(field, inside, done) for field in node.fields]
    elif node.kind == "enum":
        written["symbols"] = node.symbols
        if node.default is not None:
            written["default"] = node.default
    else:
        written["size"] = node.size
    written |= node.extra
    if node.aliases:
        written["aliases"] = [_relative(alias, inside) for alias in node.aliases]
    return written


def _relative(name: str, space: str) -> str:
    return name.rpartition(".")[2] if name.rpartition(".")[0] == space else name


def _written_field(avro_field: AvroNodeField, space: str, done: set[str]) -> dict[str, Any]:
    written: dict[str, Any] = {"name": avro_field.name, "type": _written(avro_field.type, space, done)}
    if avro_field.doc is not None:
        written["doc"] = avro_field.doc
    if avro_field.default:
        written["default"] = avro_field.default[0]
    if avro_field.order != "ascending":
        written["order"] = avro_field.order
    if avro_field.aliases:
        written["aliases"] = list(avro_field.aliases)
    return written | dict(avro_field.extra)


def _normalized(node: AvroNode, done: set[str]) -> Any:
    extra = _sorted(node.extra)
    match node.kind:
        case "union":
            return [_normalized(part, done) for part in node.parts]
        case "array" | "map":
            return {"type": node.kind, PART[node.kind]: _normalized(node.parts[0], done), **extra}
        case "record" | "enum" | "fixed" if node.name in done:
            return node.name
        case "record" | "enum" | "fixed":
            done.add(node.name)
            normalized: dict[str, Any] = {"name": node.name, "type": node.kind}
            match node.kind:
                case "record":
                    normalized["fields"] = [_normalized_field(field, done) for field in node.fields]
                case "enum":
                    normalized["symbols"] = node.symbols
                case _:
                    normalized["size"] = node.size
            details = {"doc": node.doc, "aliases": sorted(node.aliases), "default": node.default}
            return normalized | {name: value for name, value in details.items() if value} | extra
    return {"type": node.kind, **extra} if extra else node.kind


def _normalized_field(avro_field: AvroNodeField, done: set[str]) -> dict[str, Any]:
    normalized: dict[str, Any] = {
        "name": avro_field.name,
        "type": _normalized(avro_field.type, done),
        "order": avro_field.order,
    }
    if avro_field.doc is not None:
        normalized["doc"] = avro_field.doc
    if avro_field.aliases:
        normalized["aliases"] = sorted(avro_field.aliases)
    if avro_field.default:
        normalized["default"] = avro_field.default[0]
    return normalized | _sorted(avro_field.extra)


def _sorted(extra: Mapping[str, Any]) -> dict[str, Any]:
    """Puts the logical type in front, as Avro's Java library does."""
    return {name: with_sorted_keys(extra[name]) for name in sorted(extra, key=lambda key: (key != "logicalType", key))}
