"""Normalizes a JSON Schema into shapes, which describe a value independently of the keywords used.

`{"type": "string", "enum": ["a"]}` has two shapes that must both match, and `{"type": ["null", "string"]}` has two of
which one must match. That is all that the compatibility check needs, for every draft from 4 to 2020-12.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import unquote, urldefrag

from sprawl.records.schemas.errors import SchemaError

_TYPES: Final = ("null", "boolean", "integer", "number", "string", "array", "object")
_OF_TYPE: Final = {
    "string": ("maxLength", "minLength", "pattern", "format"),
    "number": ("maximum", "minimum", "exclusiveMaximum", "exclusiveMinimum", "multipleOf"),
    "array": ("items", "additionalItems", "prefixItems", "maxItems", "minItems", "uniqueItems", "contains"),
    "object": (
        "properties",
        "required",
        "additionalProperties",
        "patternProperties",
        "propertyNames",
        "maxProperties",
        "minProperties",
        "dependencies",
        "dependentRequired",
        "dependentSchemas",
    ),
}
"""Keywords that imply a type if the schema does not specify one."""
_COMBINED: Final = ("allOf", "anyOf", "oneOf")
_META: Final = ("http://json-schema.org/", "https://json-schema.org/")


@dataclass(slots=True, eq=False)
class JsonShape:
    kind: str
    """A type (`integer` counts as `number`), `enum`, `const`, `not`, `conditional`, `allOf`, `anyOf`, `oneOf`; `any`
    for all values, and `none` for no value."""
    source: Mapping[str, Any] = field(default_factory=dict)
    """The schema with the keywords."""
    parts: Sequence[JsonShape] = ()
    """The schemas in `allOf`, `anyOf`, `oneOf` or `not`."""
    document: JsonDocument | None = None

    def part(self, schema: Any) -> JsonShape:
        """Returns the shape of a schema within this one. Raises `SchemaError`."""
        assert self.document is not None, "a shape with keywords has a document"
        return self.document.shape(schema)


ANY: Final = JsonShape("any")
NONE: Final = JsonShape("none")


class JsonDocument:
    """A schema with what its references lead to."""

    def __init__(self, root: Any, others: Callable[[str], JsonDocument | None]) -> None:
        """Indexes a document's named schemas. `others` looks up other documents by reference name."""
        self.root = root
        self._others = others
        self._shapes: dict[int, JsonShape] = {}
        """By the identity of the schema, so that schemas may contain themselves."""
        self._named = {name: schema for schema in _schemas_in(root) for name in _names_of(schema)}
        draft = root.get("$schema", "") if isinstance(root, dict) else ""
        self.is_recent = isinstance(draft, str) and ("2019-09" in draft or "2020-12" in draft)
        """True for drafts with `unevaluatedProperties`."""

    def shape(self, schema: Any) -> JsonShape:
        """Returns the cached shape of a schema, following `$ref`. Raises `SchemaError`."""
        if isinstance(schema, bool):
            return ANY if schema else NONE
        if not isinstance(schema, dict):
            raise SchemaError(f"a schema must be an object, true or false, not {schema!r:.80}")
        if id(schema) not in self._shapes:
            reference = schema.get("$ref")
            resolved = self._shape(schema) if reference is None else self._referred(reference, 0)
            self._shapes[id(schema)] = resolved
        return self._shapes[id(schema)]

    def check(self) -> None:
        """Validates all parts of the schema. Raises `SchemaError`."""
        for schema in _schemas_in(self.root):
            self.shape(schema)

    def _shape(self, schema: Mapping[str, Any]) -> JsonShape:
        shapes = [JsonShape(keyword, schema, (), self) for keyword in ("enum", "const") if keyword in schema]
        for name in _COMBINED:
            if name in schema:
                parts = [self.shape(part) for part in _distinct(schema[name], name)]
                shapes.append(JsonShape(name, schema, parts, self))
        if "not" in schema:
            shapes.append(JsonShape("not", schema, [self.shape(schema["not"])], self))
        if "if" in schema:
            shapes.append(JsonShape("conditional", schema, (), self))
        shapes += self._typed(schema)
        if len(shapes) == 1:
            return shapes[0]
        return JsonShape("allOf" if shapes else "any", schema, shapes, self)

    def _typed(self, schema: Mapping[str, Any]) -> list[JsonShape]:
        named = schema.get("type")
        if named is None:
            kinds = [kind for kind, keywords in _OF_TYPE.items() if any(keyword in schema for keyword in keywords)]
            return [JsonShape(kind, schema, (), self) for kind in kinds]
        kinds = named if isinstance(named, list) else [named]
        for each in kinds:
            if each not in _TYPES:
                raise SchemaError(f"unknown type: [{each}]")
        parts = [JsonShape("number" if kind == "integer" else kind, schema, (), self) for kind in kinds]
        return parts if len(parts) == 1 else [JsonShape("anyOf", schema, parts, self)]

    def _referred(self, reference: Any, depth: int) -> JsonShape:
        if not isinstance(reference, str) or depth > 100:
            raise SchemaError(f"$ref {reference!r:.80} does not resolve to a schema")
        if reference.startswith(_META):
            return ANY  # the values are schemas themselves
        document, target = self._target(reference)
        further = target.get("$ref") if isinstance(target, dict) else None
        return document.shape(target) if further is None else document._referred(further, depth + 1)

    def _target(self, reference: str) -> tuple[JsonDocument, Any]:
        address, fragment = urldefrag(reference)
        if reference in self._named:
            return self, self._named[reference]
        document, target = self, self.root
        if address in self._named:
            target = self._named[address]
        elif address:
            other = self._others(address)
            if other is None:
                raise SchemaError(
                    f"$ref {reference} is unresolved: register its schema, and list it in `references` as {address}"
                )
            document, target = other, other.root
        if fragment and not fragment.startswith("/"):
            if f"#{fragment}" not in document._named:
                raise SchemaError(f"$ref {reference} does not resolve to a schema")
            return document, document._named[f"#{fragment}"]
        for step in fragment.split("/")[1:]:
            name = unquote(step).replace("~1", "/").replace("~0", "~")
            try:
                target = target[int(name)] if isinstance(target, list) else target[name]
            except KeyError, IndexError, ValueError, TypeError:
                raise SchemaError(f"$ref {reference} does not resolve to a schema") from None
        return document, target


def json_documents(root: Any, references: Mapping[str, Any]) -> JsonDocument:
    """Returns the document of a schema. `references` are schemas by the name that this one has for them."""
    others: dict[str, JsonDocument] = {}

    def find(name: str) -> JsonDocument | None:
        """Finds a referenced document, also by its `$id` or relative to the `$id` of the referring schema."""
        names = [other for other in others if other == name or other.rpartition("/")[2] == name.rpartition("/")[2]]
        return others[min(names, key=lambda other: other != name)] if names else None

    for name, reference in references.items():
        others[name] = JsonDocument(reference, find)
    return JsonDocument(root, find)


_ONE: Final = ("not", "if", "then", "else", "contains", "propertyNames", "additionalProperties", "additionalItems")
_UNEVALUATED: Final = ("unevaluatedProperties", "unevaluatedItems")
_NAMED: Final = ("properties", "patternProperties", "definitions", "$defs", "dependentSchemas")
_KINDS: Final[Mapping[str, type | tuple[type, ...]]] = {
    **dict.fromkeys((*_NAMED, "dependencies", "dependentRequired"), dict),
    "enum": list,
    "required": (list, bool),
}
"""The type of each keyword's value. Draft 3 has `required: true`."""


def _schemas_in(root: Any) -> Iterator[dict[str, Any]]:
    """Yields a schema and all schemas within it. Raises `SchemaError`."""
    left = [root]
    while left:
        current = left.pop()
        if isinstance(current, bool):
            continue
        if not isinstance(current, dict):
            raise SchemaError(f"a schema must be an object, true or false, not {current!r:.80}")
        for name, kind in _KINDS.items():
            if name in current and not isinstance(current[name], kind):
                raise SchemaError(f"{name} cannot be {current[name]!r:.80}")
        yield current
        left += [current[name] for name in (*_ONE, *_UNEVALUATED) if name in current]
        for name in (*_COMBINED, "prefixItems"):
            left += _distinct(current.get(name, []), name)
        items = current.get("items", [])
        left += items if isinstance(items, list) else [items]
        for name in _NAMED:
            left += current.get(name, {}).values()
        left += [
            dependency for dependency in current.get("dependencies", {}).values() if not isinstance(dependency, list)
        ]


def _names_of(schema: Mapping[str, Any]) -> Iterator[str]:
    for name in ("$id", "id"):
        if isinstance(schema.get(name), str):
            yield schema[name]
            yield schema[name].removesuffix("#")
    if isinstance(schema.get("$anchor"), str):
        yield f"#{schema['$anchor']}"


def _distinct(schemas: Any, name: str) -> list[Any]:
    if not isinstance(schemas, list):
        raise SchemaError(f"{name} must be a list of schemas, not {schemas!r:.80}")
    return [schema for number, schema in enumerate(schemas) if schema not in schemas[:number]]
