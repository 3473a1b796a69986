"""Finds all parts of a JSON Schema that describe the same value."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import unquote, urldefrag, urljoin

JsonSchemaPart = tuple[dict[str, Any], Any]
"""A schema, and the document that its `#/...` refers to."""


def parts_of(schema: Any, root: Any, others: Mapping[str, Any]) -> Iterator[JsonSchemaPart]:
    """Yields the schema itself, those that it refers to or combines, and its only choice besides null.

    `root`: the document of `schema`. `others`: documents by name.
    """
    left, seen = [(schema, root)], set()
    while left:
        part, root = left.pop(0)
        if not isinstance(part, dict) or id(part) in seen:
            continue
        seen.add(id(part))
        yield part, root
        if "$ref" in part:
            left.append(_referred(part["$ref"], root, others))
        choices = part.get("oneOf") or part.get("anyOf") or ()
        choices = [choice for choice in choices if not isinstance(choice, dict) or choice.get("type") != "null"]
        left += [(each, root) for each in (*part.get("allOf", ()), *(choices if len(choices) == 1 else ()))]


def _referred(reference: str, root: Any, others: Mapping[str, Any]) -> tuple[Any, Any]:
    """Resolves a `$ref` to a schema and its document. A reference that only validators can resolve allows any value."""
    name, pointer = urldefrag(reference)
    own = root.get("$id", "") if isinstance(root, dict) else ""
    if name and urljoin(own, name) != urldefrag(own).url:
        root = others.get(name, True)
    found: Any = root if pointer[:1] in ("", "/") else True
    try:
        for part in unquote(pointer).split("/")[1:]:
            found = found[int(part) if isinstance(found, list) else part.replace("~1", "/").replace("~0", "~")]
    except LookupError, TypeError, ValueError:
        return True, root
    return found, root
