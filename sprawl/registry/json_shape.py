"""Shapes of JSON Schemas: what each part of a schema says about a value, whichever keywords say it.

`{"type": "string", "enum": ["a"]}` has two shapes, of which all must fit. `{"type": ["null", "string"]}` has two, of
which one must fit. The comparison needs no more than that, for every draft from 4 to 2020-12.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import unquote, urldefrag

from sprawl.schemas.errors import SchemaError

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
"""Keywords that tell the type of a value where the schema does not name it."""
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
        """`others` finds documents by the names that references have for them."""
        self.root = root
        self._others = others
        self._shapes: dict[int, JsonShape] = {}
        """By the identity of the schema, so that schemas may contain themselves."""
        self._named = {name: each for each in _schemas_in(root) for name in _names_of(each)}
        draft = root.get("$schema", "") if isinstance(root, dict) else ""
        self.is_recent = isinstance(draft, str) and ("2019-09" in draft or "2020-12" in draft)
        """True for drafts with `unevaluatedProperties`."""

    def shape(self, schema: Any) -> JsonShape:
        """Raises `SchemaError`."""
        if isinstance(schema, bool):
            return ANY if schema else NONE
        if not isinstance(schema, dict):
            raise SchemaError(f"a schema is an object, true or false, not {schema!r:.80}")
        if id(schema) not in self._shapes:
            reference = schema.get("$ref")
            found = self._shape(schema) if reference is None else self._referred(reference, 0)
            self._shapes[id(schema)] = found
        return self._shapes[id(schema)]

    def check(self) -> None:
        """Looks at all parts of the schema. Raises `SchemaError`."""
        for each in _schemas_in(self.root):
            self.shape(each)

    def _shape(self, schema: Mapping[str, Any]) -> JsonShape:
        found = [JsonShape(each, schema, (), self) for each in ("enum", "const") if each in schema]
        for name in _COMBINED:
            if name in schema:
                parts = [self.shape(each) for each in _distinct(schema[name], name)]
                found.append(JsonShape(name, schema, parts, self))
        if "not" in schema:
            found.append(JsonShape("not", schema, [self.shape(schema["not"])], self))
        if "if" in schema:
            found.append(JsonShape("conditional", schema, (), self))
        found += self._typed(schema)
        if len(found) == 1:
            return found[0]
        return JsonShape("allOf" if found else "any", schema, found, self)

    def _typed(self, schema: Mapping[str, Any]) -> list[JsonShape]:
        named = schema.get("type")
        if named is None:
            kinds = [kind for kind, keywords in _OF_TYPE.items() if any(each in schema for each in keywords)]
            return [JsonShape(each, schema, (), self) for each in kinds]
        kinds = named if isinstance(named, list) else [named]
        for each in kinds:
            if each not in _TYPES:
                raise SchemaError(f"unknown type: [{each}]")
        parts = [JsonShape("number" if each == "integer" else each, schema, (), self) for each in kinds]
        return parts if len(parts) == 1 else [JsonShape("anyOf", schema, parts, self)]

    def _referred(self, reference: Any, depth: int) -> JsonShape:
        if not isinstance(reference, str) or depth > 100:
            raise SchemaError(f"$ref {reference!r:.80} leads to no schema")
        if reference.startswith(_META):
            return ANY  # the values are schemas themselves
        document, target = self._target(reference)
        further = target.get("$ref") if isinstance(target, dict) else None
        return document.shape(target) if further is None else document._referred(further, depth + 1)

    def _target(self, reference: str) -> tuple[JsonDocument, Any]:
        address, fragment = urldefrag(reference)
        if reference in self._named:
            return self, self._named[reference]
        document, found = self, self.root
        if address in self._named:
            found = self._named[address]
        elif address:
            other = self._others(address)
            if other is None:
                raise SchemaError(f"$ref {reference}: register the schema, and name it in `references` as {address}")
            document, found = other, other.root
        if fragment and not fragment.startswith("/"):
            if f"#{fragment}" not in document._named:
                raise SchemaError(f"$ref {reference} leads to no schema")
            return document, document._named[f"#{fragment}"]
        for step in fragment.split("/")[1:]:
            name = unquote(step).replace("~1", "/").replace("~0", "~")
            try:
                found = found[int(name)] if isinstance(found, list) else found[name]
            except (KeyError, IndexError, ValueError, TypeError):
                raise SchemaError(f"$ref {reference} leads to no schema") from None
        return document, found


def json_documents(root: Any, references: Mapping[str, Any]) -> JsonDocument:
    """Returns the document of a schema. `references` are schemas by the name that this one has for them."""
    others: dict[str, JsonDocument] = {}

    def find(name: str) -> JsonDocument | None:
        """A reference may name a schema by its `$id`, or relative to the one of the schema that refers to it."""
        names = [each for each in others if each == name or each.rpartition("/")[2] == name.rpartition("/")[2]]
        return others[min(names, key=lambda each: each != name)] if names else None

    for name, each in references.items():
        others[name] = JsonDocument(each, find)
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
        each = left.pop()
        if isinstance(each, bool):
            continue
        if not isinstance(each, dict):
            raise SchemaError(f"a schema is an object, true or false, not {each!r:.80}")
        for name, kind in _KINDS.items():
            if name in each and not isinstance(each[name], kind):
                raise SchemaError(f"{name} cannot be {each[name]!r:.80}")
        yield each
        left += [each[name] for name in (*_ONE, *_UNEVALUATED) if name in each]
        for name in (*_COMBINED, "prefixItems"):
            left += _distinct(each.get(name, []), name)
        items = each.get("items", [])
        left += items if isinstance(items, list) else [items]
        for name in _NAMED:
            left += each.get(name, {}).values()
        left += [one for one in each.get("dependencies", {}).values() if not isinstance(one, list)]


def _names_of(schema: Mapping[str, Any]) -> Iterator[str]:
    for name in ("$id", "id"):
        if isinstance(schema.get(name), str):
            yield schema[name]
            yield schema[name].removesuffix("#")
    if isinstance(schema.get("$anchor"), str):
        yield f"#{schema['$anchor']}"


def _distinct(schemas: Any, name: str) -> list[Any]:
    if not isinstance(schemas, list):
        raise SchemaError(f"{name} is a list of schemas, not {schemas!r:.80}")
    return [each for number, each in enumerate(schemas) if each not in schemas[:number]]
