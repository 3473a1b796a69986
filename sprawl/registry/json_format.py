"""JSON Schemas in the registry, and whether every value that is valid under one is valid under another.

Results, reason codes and paths match those of Confluent's registry. The check is strict about open content models: a
property that was not declared before may have had any value, unless the older schema forbids additional properties.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from operator import gt, lt
from typing import Any, Final

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import COMPACT, exact_number, with_sorted_keys, write_json
from sprawl.records.schemas.json_schema_patterns import pattern_matcher
from sprawl.registry.json_shape import ANY, NONE, JsonShape, json_documents
from sprawl.registry.parsed_schema import ParsedSchema

_UPPER: Final = {
    "string": ("maxLength",),
    "number": ("maximum", "exclusiveMaximum"),
    "object": ("maxProperties",),
    "array": ("maxItems", "maxContains"),
}
_LOWER: Final = {
    "string": ("minLength",),
    "number": ("minimum", "exclusiveMinimum"),
    "object": ("minProperties",),
    "array": ("minItems", "minContains"),
}
_LENIENT: Final = frozenset(
    (
        "ADDITIONAL_PROPERTIES_NARROWED",
        "ADDITIONAL_PROPERTIES_REMOVED",
        "UNEVALUATED_PROPERTIES_NARROWED",
        "UNEVALUATED_PROPERTIES_REMOVED",
        "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
        "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
        "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    )
)
"""Differences that the compatibility policy `LENIENT` allows."""
_CHOICES: Final = ("anyOf", "oneOf")
_COMBINED: Final = ("allOf", *_CHOICES)
Path = tuple[str, ...]
Difference = tuple[str, Path]
Pair = tuple[JsonShape, JsonShape]


def json_incompatibilities(reader: JsonShape, writer: JsonShape, allowed: frozenset[str] = frozenset()) -> list[str]:
    """Describes why `reader` cannot read the data of `writer`. Raises `SchemaError`.

    The differences in `allowed` are ignored. In each message, the first `%s` stands for the reader's schema, and the
    second for the writer's.
    """
    wrong: set[Pair] = set()
    while True:
        comparison = _JsonComparison(wrong, allowed)
        differences = comparison.differences(reader, writer)
        if not comparison.assumed or comparison.wrong <= wrong:
            return [_told(kind, path) for kind, path in differences]
        wrong = comparison.wrong


class _JsonComparison:
    """Compares two schemas, which may be recursive.

    A pair that is already being compared is assumed to be compatible, unless an earlier pass found otherwise. The
    caller repeats the comparison until it finds no new incompatible pairs.
    """

    def __init__(self, known_wrong: set[Pair], allowed: frozenset[str]) -> None:
        self._allowed = allowed
        self._known_wrong = known_wrong
        self._found: dict[Pair, list[Difference] | None] = {}
        """None while a pair is being compared."""
        self.assumed = False
        """True if a pair counted as compatible while it was being compared."""

    @property
    def wrong(self) -> set[Pair]:
        return {pair for pair, differences in self._found.items() if differences}

    def differences(self, new: JsonShape, old: JsonShape) -> list[Difference]:
        """Returns the pair's incompatibilities, with paths relative to the pair."""
        if (new, old) not in self._found:
            self._found[new, old] = None
            self._found[new, old] = [
                difference for difference in self._compare(new, old) if difference[0] not in self._allowed
            ]
        known = self._found[new, old]
        if known is None:
            self.assumed = True
            return [("TYPE_CHANGED", ())] if (new, old) in self._known_wrong else []
        return known

    def _within(self, path: Path, new: JsonShape, old: JsonShape) -> Iterator[Difference]:
        for kind, further in self.differences(new, old):
            yield kind, path + further

    def _compare(self, new: JsonShape, old: JsonShape) -> Iterator[Difference]:
        if new.kind in _COMBINED and old.kind in _COMBINED:
            yield from self._combined(new, old)
        elif self._is_part(new, old):
            return
        elif new.kind != old.kind:
            as_bytes = all(shape.source.get("connect.type") == "bytes" for shape in (new, old))
            if new.kind != "any" and old.kind != "none" and not as_bytes:
                yield "TYPE_CHANGED", ()
        elif new.kind == "not":
            if self.differences(old.parts[0], new.parts[0]):
                yield "NOT_TYPE_EXTENDED", ("not",)
        else:
            yield from self._limits(new, old)
            match new.kind:
                case "enum" | "const":
                    yield from _values(new.kind, new.source, old.source)
                case "object":
                    yield from self._object(new, old)
                case "array":
                    yield from self._array(new, old)

    def _is_part(self, new: JsonShape, old: JsonShape) -> bool:
        """Returns True if one schema is a union or an intersection that includes the other."""
        if new.kind in _COMBINED and (len(new.parts) == 1 or new.kind in _CHOICES):
            return self._one(new.parts, [old])
        return old.kind in _COMBINED and (len(old.parts) == 1 or old.kind == "allOf") and self._one([new], old.parts)

    def _one(self, new: Sequence[JsonShape], old: Sequence[JsonShape]) -> bool:
        """Returns True if one of the pairs is compatible."""
        return any(not self.differences(shape, other) for shape in new for other in old)

    def _combined(self, new: JsonShape, old: JsonShape) -> Iterator[Difference]:
        single, was_single = len(new.parts) == 1, len(old.parts) == 1
        widened = new.kind == "anyOf" or (was_single and (single or new.kind == "oneOf"))
        if new.kind != old.kind and not widened and not (single and old.kind == "allOf"):
            yield "COMBINED_TYPE_CHANGED", ()
            return
        if len(new.parts) > len(old.parts) and new.kind == "allOf":
            yield "PRODUCT_TYPE_EXTENDED", ()
        elif len(new.parts) < len(old.parts) and old.kind in _CHOICES:
            yield "SUM_TYPE_NARROWED", ()
        fitting = [[at for at, each in enumerate(new.parts) if not self.differences(each, part)] for part in old.parts]
        if _max_pairs(fitting) < min(len(new.parts), len(old.parts)):
            yield "COMBINED_TYPE_SUBSCHEMAS_CHANGED", ()

    def _limits(self, new: JsonShape, old: JsonShape) -> Iterator[Difference]:
        for limits, is_worse, worse in ((_UPPER, lt, "DECREASED"), (_LOWER, gt, "INCREASED")):
            for name in limits.get(new.kind, ()):
                limit, before = _number(new.source.get(name)), _number(old.source.get(name))
                if limit is not None and before is None:
                    yield f"{_constant(name)}_ADDED", (name,)
                elif limit is not None and before is not None and is_worse(limit, before):
                    yield f"{_constant(name)}_{worse}", (name,)
        if new.kind == "string" and "pattern" in new.source and new.source["pattern"] != old.source.get("pattern"):
            yield f"PATTERN_{'CHANGED' if 'pattern' in old.source else 'ADDED'}", ("pattern",)
        if new.kind == "number":
            if new.source.get("type") == "integer" != old.source.get("type"):
                yield "TYPE_NARROWED", ()
            yield from _multiples(_number(new.source.get("multipleOf")), _number(old.source.get("multipleOf")))

    # -- objects ------------------------------------------------------------------------------------------------------

    def _object(self, new: JsonShape, old: JsonShape) -> Iterator[Difference]:
        properties, before = new.source.get("properties") or {}, old.source.get("properties") or {}
        required, was_required = _required(new), _required(old)
        for name in [name for name in properties if name in before]:
            if name in required and name not in was_required and not _has_default(properties[name]):
                yield "REQUIRED_ATTRIBUTE_ADDED", ("required", name)
        for name in sorted({**properties, **before}):
            path = ("properties", name)
            if name not in properties:
                yield from self._removed(path, old.part(before[name]), _further_property(new, name), "PROPERTY")
            elif name not in before:
                schema = new.part(properties[name])
                need = "REQUIRED_" if name in required and not _has_default(properties[name]) else "OPTIONAL_"
                yield from self._added(path, schema, _further_property(old, name), "PROPERTY", need)
            else:
                yield from self._within(path, new.part(properties[name]), old.part(before[name]))
        yield from self._dependencies(new, old)
        yield from self._further(new, old, "additionalProperties")
        yield from self._unevaluated(new, old, "unevaluatedProperties")

    def _added(
        self, path: Path, schema: JsonShape, former: JsonShape, what: str, need: str = ""
    ) -> Iterator[Difference]:
        """Checks an added property or item against `former`, the old schema's rule for undeclared ones."""
        if former.kind == "any":
            if schema.kind != "any":
                yield f"{need}{what}_ADDED_TO_OPEN_CONTENT_MODEL", path
            return
        if former.kind != "none":
            yield from self._covered(path, schema, former, f"{what}_ADDED")
        if need == "REQUIRED_":
            yield "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", path

    def _covered(self, path: Path, new: JsonShape, old: JsonShape, change: str) -> Iterator[Difference]:
        """Compares a declared property or item with the other schema's rule for undeclared ones."""
        differences = list(self._within(path, new, old))
        yield from differences
        if differences:
            yield f"{change}_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", path

    def _removed(self, path: Path, schema: JsonShape, present: JsonShape, what: str) -> Iterator[Difference]:
        """Checks a removed property or item against `present`, the new schema's rule for undeclared ones."""
        if present.kind == "none":
            if schema.kind != "none":
                yield f"{what}_REMOVED_FROM_CLOSED_CONTENT_MODEL", path
        elif present.kind != "any":
            yield from self._covered(path, present, schema, f"{what}_REMOVED")

    def _dependencies(self, new: JsonShape, old: JsonShape) -> Iterator[Difference]:
        present, former = _dependencies(new.source), _dependencies(old.source)
        for name, needed in present.items():
            path, before = ("dependencies", name), former.get(name)
            if not isinstance(needed, list):
                if before is None or isinstance(before, list):
                    yield "DEPENDENCY_SCHEMA_ADDED", path
                else:
                    yield from self._within(path, new.part(needed), old.part(before))
            elif not isinstance(before, list):
                yield "DEPENDENCY_ARRAY_ADDED", path
            elif not set(needed) <= set(before):
                yield f"DEPENDENCY_ARRAY_{'EXTENDED' if set(before) < set(needed) else 'CHANGED'}", path

    def _further(self, new: JsonShape, old: JsonShape, name: str) -> Iterator[Difference]:
        """Compares the rules for additional properties or items."""
        present, former = _further_schema(new, name), _further_schema(old, name)
        if former is False or present is True:
            return
        if present is False:
            yield f"{_constant(name)}_REMOVED", (name,)
        elif former is True:
            yield f"{_constant(name)}_NARROWED", (name,)
        else:
            yield from self._within((name,), new.part(present), old.part(former))

    def _unevaluated(self, new: JsonShape, old: JsonShape, name: str) -> Iterator[Difference]:
        present, former = _unevaluated_schema(new, name), _unevaluated_schema(old, name)
        if present is None or (former is not None and former.kind == "none"):
            return
        if present.kind == "none":
            yield f"{_constant(name)}_REMOVED", (name,)
        elif former is None or (former.kind == "any" != present.kind):
            yield f"{_constant(name)}_NARROWED", (name,)
        elif present.kind != "any":
            yield from self._within((name,), present, former)

    # -- arrays -------------------------------------------------------------------------------------------------------

    def _array(self, new: JsonShape, old: JsonShape) -> Iterator[Difference]:
        (items, item_shape), (former_items, former) = _items(new), _items(old)
        if item_shape is not None and former is None:
            yield "SCHEMA_ADDED", ("items",)
        elif item_shape is not None and former is not None:
            yield from self._within(("items",), new.part(item_shape), old.part(former))
        for at in range(max(len(items), len(former_items))):
            path = ("items", str(at))
            if at >= len(items):
                yield from self._removed(path, old.part(former_items[at]), _further_item(new), "ITEM")
            elif at < len(former_items):
                yield from self._within(path, new.part(items[at]), old.part(former_items[at]))
            else:
                yield from self._added(path, new.part(items[at]), _further_item(old), "ITEM")
        yield from self._further(new, old, "additionalItems")
        yield from self._unevaluated(new, old, "unevaluatedItems")
        if new.source.get("uniqueItems") and not old.source.get("uniqueItems"):
            yield "UNIQUE_ITEMS_ADDED", ("uniqueItems",)


def _values(kind: str, new: Mapping[str, Any], old: Mapping[str, Any]) -> Iterator[Difference]:
    if kind == "const":
        if new["const"] != old["const"]:
            yield "ENUM_ARRAY_CHANGED", ("const",)
    elif any(value not in new["enum"] for value in old["enum"]):
        narrowed = all(value in old["enum"] for value in new["enum"])
        yield f"ENUM_ARRAY_{'NARROWED' if narrowed else 'CHANGED'}", ("enum",)


def _multiples(new: Decimal | None, old: Decimal | None) -> Iterator[Difference]:
    if new is None or new == old or new == 0:
        return
    if old is None:
        yield "MULTIPLE_OF_ADDED", ("multipleOf",)
    elif old % new != 0:
        yield f"MULTIPLE_OF_{'EXPANDED' if old != 0 and new % old == 0 else 'CHANGED'}", ("multipleOf",)


def _number(value: Any) -> Decimal | None:
    """Returns a numeric limit. Draft 4's `exclusiveMaximum: true` is not a limit by itself."""
    return None if isinstance(value, bool) or not isinstance(value, int | float) else Decimal(str(value))


def _required(shape: JsonShape) -> Sequence[str]:
    required = shape.source.get("required")
    return required if isinstance(required, list) else ()


def _has_default(schema: Any) -> bool:
    return isinstance(schema, dict) and "default" in schema


def _dependencies(source: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name: value
        for keyword in ("dependencies", "dependentRequired", "dependentSchemas")
        for name, value in (source.get(keyword) or {}).items()
    }


def _further_schema(shape: JsonShape, name: str) -> Any:
    """Returns what `additionalProperties` or `additionalItems` says: a schema, True or False."""
    if name == "additionalItems" and "prefixItems" in shape.source:
        return shape.source.get("items", True)
    return shape.source.get(name, True)


def _unevaluated_schema(shape: JsonShape, name: str) -> JsonShape | None:
    recent = shape.document is not None and shape.document.is_recent
    return shape.part(shape.source[name]) if recent and name in shape.source else None


def _further_property(shape: JsonShape, name: str) -> JsonShape:
    """Returns the shape of a property that the schema does not name."""
    patterns = shape.source.get("patternProperties") or {}
    for pattern, schema in patterns.items():
        if _matches(pattern, name):
            return shape.part(schema)
    further = _further_schema(shape, "additionalProperties")
    if further is True:
        unevaluated = _unevaluated_schema(shape, "unevaluatedProperties")
        if unevaluated is not None:
            return unevaluated
        return NONE if patterns else ANY
    return shape.part(further)


def _further_item(shape: JsonShape) -> JsonShape:
    further = _further_schema(shape, "additionalItems")
    unevaluated = _unevaluated_schema(shape, "unevaluatedItems")
    return unevaluated if further is True and unevaluated is not None else shape.part(further)


def _items(shape: JsonShape) -> tuple[Sequence[Any], Any]:
    """Returns the schemas of the first items, and the one of all items."""
    if "prefixItems" in shape.source:
        return shape.source["prefixItems"], None
    items = shape.source.get("items")
    return (items, None) if isinstance(items, list) else ((), items)


def _matches(pattern: str, name: str) -> bool:
    try:
        return pattern_matcher(pattern)(name)
    except SchemaError:
        return False


def _max_pairs(fitting: Sequence[Sequence[int]]) -> int:
    """Returns the size of a maximum bipartite matching (Kuhn's algorithm)."""
    pairs: dict[int, int] = {}

    def place(one: int, tried: set[int]) -> bool:
        for partner in fitting[one]:
            if partner not in tried:
                tried.add(partner)
                if partner not in pairs or place(pairs[partner], tried):
                    pairs[partner] = one
                    return True
        return False

    return sum(place(index, set()) for index in range(len(fitting)))


def _constant(name: str) -> str:
    """Converts a keyword such as `maxLength` to `MAX_LENGTH`."""
    return re.sub("([A-Z])", r"_\1", name).upper()


_TOLD: Final = (
    (
        "_NOT_COVERED_BY",
        "is not covered by the additional properties or items of the {new} schema, but is allowed by the {old} schema",
    ),
    ("ADDED_TO_OPEN", "is restricted by the {new} schema, while the {old} schema allows any value"),
    ("ADDED_TO_UNOPEN", "is required by the {new} schema, but missing in the {old} schema"),
    ("REMOVED_FROM_CLOSED", "is not allowed by the {new} schema, but is allowed by the {old} schema"),
    ("_ADDED", "is restricted by the {new} schema, but not by the {old} schema"),
    ("_REMOVED", "is forbidden by the {new} schema, but not by the {old} schema"),
    ("_INCREASED", "is greater in the {new} schema than in the {old} schema"),
    ("_DECREASED", "is less in the {new} schema than in the {old} schema"),
    ("_NARROWED", "allows fewer values in the {new} schema than in the {old} schema"),
    ("_EXTENDED", "is stricter in the {new} schema than in the {old} schema"),
    ("", "differs between the {new} schema and the {old} schema"),
)
"""Describes a difference at a path, by a part of the difference's name."""


def _told(kind: str, path: Path) -> str:
    text = next(text for part, text in _TOLD if part in kind).format(new="%s", old="%s")
    return f"{{errorType:'{kind}', description:'The value at path '#/{'/'.join(path)}' {text}'}}"


class ParsedJsonSchema(ParsedSchema):
    def __init__(self, text: str, references: Mapping[str, str], *, new: bool) -> None:
        """Parses a JSON Schema. Raises `SchemaError`."""
        self._schema = _read(text)
        self.text = write_json(self._schema, COMPACT)
        self._document = json_documents(
            self._schema, {name: _read(reference) for name, reference in references.items()}
        )
        if new:
            self._document.check()
            _check_usable(text)

    def normalized(self) -> str:
        return write_json(with_sorted_keys(self._schema), COMPACT)

    def equals(self, other: ParsedSchema) -> bool:
        """Compares two schemas, ignoring the order of keywords."""
        return isinstance(other, ParsedJsonSchema) and self._schema == other._schema

    def fields(self) -> Iterable[str]:
        return self._schema.get("properties") or () if isinstance(self._schema, dict) else ()

    def problems_reading(self, writer: ParsedSchema, *, lenient: bool = False) -> list[str]:
        assert isinstance(writer, ParsedJsonSchema), "only schemas of one format are compared"
        new, old = self._document, writer._document
        return json_incompatibilities(new.shape(new.root), old.shape(old.root), _LENIENT if lenient else frozenset())


def _check_usable(text: str) -> None:
    """Rejects a schema that would make a topic reject every record. Raises `SchemaError`."""
    try:
        from sprawl.records.schemas.json_schema_validators import json_validator
    except ImportError:  # without the extra, this node checks no records
        return
    json_validator(text, {})


def _read(text: str) -> Any:
    try:
        return json.loads(text, parse_float=exact_number)
    except ValueError as problem:
        raise SchemaError(f"it is not valid JSON: {problem}") from None
    except RecursionError:
        raise SchemaError("it is nested too deeply") from None
