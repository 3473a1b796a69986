"""Checks the regular expressions of JSON schemas by RE2.

The library `jsonschema` uses Python's `re`. There `^(a+)+$` takes minutes for forty letters, and no thread can run
meanwhile.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from fractions import Fraction
from typing import Any

from jsonschema import exceptions, validators

from sprawl.config.definitions import compile_pattern
from sprawl.schemas.errors import SchemaError


def with_re2(kind: Any) -> Any:
    """Returns a class of validators like `kind`. Its schemas must come from `without_dialects`."""
    others = kind.VALIDATORS["additionalProperties"]

    def additional(validator: Any, allowed: Any, value: Any, schema: Any) -> Iterator[Any]:
        patterns = schema.get("patternProperties")
        if patterns and isinstance(value, dict):
            matching = {name for each in patterns for name in _matching(each, value)}
            value = {name: each for name, each in value.items() if name not in matching}
            schema = {name: each for name, each in schema.items() if name != "patternProperties"}
        yield from others(validator, allowed, value, schema) or ()

    checks = {"pattern": _pattern, "patternProperties": _pattern_properties, "additionalProperties": additional}
    return validators.extend(kind, {**checks, "multipleOf": _multiple_of})


def without_dialects(text: str) -> Any:
    """Reads a schema. The library would take a validator of its own for each part that has `$schema`."""
    return json.loads(text, object_hook=_without_dialect)


def _without_dialect(found: dict[str, Any]) -> dict[str, Any]:
    if isinstance(found.get("$schema"), str):
        del found["$schema"]
    if "unevaluatedProperties" in found and "patternProperties" in found:
        raise SchemaError("unevaluatedProperties beside patternProperties cannot be checked: use additionalProperties")
    return found


def _multiple_of(validator: Any, step: float, value: Any, schema: Any) -> Iterator[Any]:
    """Computes with the written digits. The library's binary floats would refuse 19.99 for steps of 0.01."""
    if validator.is_type(value, "number") and (abs(value) == math.inf or Fraction(str(value)) % Fraction(str(step))):
        yield exceptions.ValidationError(f"{value!r} is not a multiple of {step}")


def _pattern(validator: Any, pattern: str, value: Any, schema: Any) -> Iterator[Any]:
    if isinstance(value, str) and not _matching(pattern, [value]):
        yield exceptions.ValidationError(f"{value!r} does not match {pattern!r}")


def _pattern_properties(validator: Any, patterns: Any, value: Any, schema: Any) -> Iterator[Any]:
    if isinstance(value, dict):
        for pattern, part in patterns.items():
            for name in _matching(pattern, value):
                yield from validator.descend(value[name], part, path=name, schema_path=pattern)


def _matching(pattern: str, texts: Any) -> list[str]:
    try:
        compiled = compile_pattern(pattern)
    except ValueError as problem:
        raise SchemaError(f"the pattern {pattern!r} cannot be checked: {problem}") from None
    return [each for each in texts if compiled.search(each) is not None]
