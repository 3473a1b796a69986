"""Builds `jsonschema` validators for real-world schemas.

Keywords are overridden where the library would reject valid values, accept invalid ones, or take minutes.
"""

from __future__ import annotations

import json
import math
from collections.abc import Hashable, Iterator, Mapping
from fractions import Fraction
from functools import cache, partial
from typing import Any, Final

from jsonschema import FormatChecker, validators
from jsonschema.exceptions import ValidationError
from referencing import Registry, Resource
from referencing.exceptions import NoSuchResource
from referencing.jsonschema import specification_with

from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.json_schema_formats import has_format
from sprawl.records.schemas.json_schema_patterns import pattern_matcher

_DRAFTS: Final[Mapping[str, Any]] = {
    "draft-07": validators.Draft7Validator,
    "2020-12": validators.Draft202012Validator,
    "2019-09": validators.Draft201909Validator,
    "draft-06": validators.Draft6Validator,
    "draft-04": validators.Draft4Validator,
    "draft-03": validators.Draft3Validator,
}
"""Validators by a substring of `$schema`, in the order in which they are tried."""
_RECENT_DRAFTS: Final = (validators.Draft202012Validator, validators.Draft201909Validator)
_RECENT_KEYWORDS: Final = (
    "$defs",
    "prefixItems",
    "unevaluatedProperties",
    "unevaluatedItems",
    "dependentRequired",
    "dependentSchemas",
    "minContains",
    "maxContains",
)
_DRAFT_7: Final = validators.Draft7Validator.VALIDATORS
_INCLUSIVE: Final = {"exclusiveMinimum": "minimum", "exclusiveMaximum": "maximum"}
_ANNOTATIONS: Final = frozenset({"title", "description", "examples", "$comment", "deprecated", "readOnly", "writeOnly"})
_PATTERNS_ONLY: Final = FormatChecker(())
_PATTERNS_ONLY.checks("regex", SchemaError)(lambda text: not isinstance(text, str) or bool(pattern_matcher(text)))


def json_validator(text: str, references: Mapping[str, str]) -> Any:
    """Builds a validator for a schema. `references` maps `$ref` names to schemas. Raises `SchemaError`."""
    draft = _fitting_draft(text)
    others = {name: _resource(reference, _likely_draft(reference)) for name, reference in references.items()}

    def referred(address: str) -> Resource[Any]:
        """Finds a reference as the registry does: by its name, or the last part of it. Fetches nothing."""
        names = [name for name in others if name.rpartition("/")[2] == address.rpartition("/")[2]]
        if not names:
            raise NoSuchResource(ref=address)  # type: ignore[call-arg]
        return others[max(names, key=lambda name: (address.endswith(name.lstrip("./")), len(name)))]

    known: Registry[Any] = Registry(retrieve=referred).with_resources(others.items())  # type: ignore[call-arg]
    may_be_older = any(_named_draft(source) not in _RECENT_DRAFTS for source in (text, *references.values()))
    return _extended(draft, may_be_older)(_resource(text, draft).contents, registry=known)


def _resource(text: str, draft: Any) -> Resource[Any]:
    specification = specification_with(draft.ID_OF(draft.META_SCHEMA))
    return specification.create_resource(json.loads(text, object_hook=_without_dialect))


def _fitting_draft(text: str) -> Any:
    """Returns the first draft that can read a schema. Raises `SchemaError`."""
    try:
        schema = json.loads(text, object_hook=_without_dialect)
        mistakes = []
        likely = _likely_draft(text)
        for draft in dict.fromkeys((likely, *(_RECENT_DRAFTS if likely in _RECENT_DRAFTS else ()), *_DRAFTS.values())):
            checker = draft(draft.META_SCHEMA, format_checker=_PATTERNS_ONLY)
            mistake = next(filter(_matters, checker.iter_errors(schema)), None)
            if mistake is None:
                return draft
            mistakes.append(_cause(mistake))
            if mistakes[-1].cause is not None:  # an invalid pattern, which older drafts would merely overlook
                break
    except (ValueError, RecursionError) as problem:
        raise SchemaError(f"the JSON schema cannot be used: {problem}") from None
    place = "/".join(map(str, mistakes[0].absolute_path))
    raise SchemaError(f"the JSON schema cannot be used: #/{place}: {mistakes[0].cause or mistakes[0].message}")


def _named_draft(text: str) -> Any:
    """Returns the draft that `$schema` declares, or None."""
    schema = json.loads(text)
    named = str(schema.get("$schema", "")) if isinstance(schema, dict) else ""
    return next((draft for name, draft in _DRAFTS.items() if name in named), None)


def _likely_draft(text: str) -> Any:
    """Returns the declared draft, or guesses it from the keywords, because Pydantic uses the newest undeclared."""
    usual = "2020-12" if any(f'"{keyword}"' in text for keyword in _RECENT_KEYWORDS) else "draft-07"
    return _named_draft(text) or _DRAFTS[usual]


def _cause(mistake: ValidationError) -> ValidationError:
    """Returns the innermost reason why a subschema matches none of the forms that a draft allows."""
    reasons = map(_cause, filter(_matters, mistake.context or ()))
    return max(reasons, key=lambda reason: len(reason.absolute_path), default=mistake)


def _matters(mistake: ValidationError) -> bool:
    """Returns False for a schema error that does not affect validation, such as a duplicate in `required`."""
    if mistake.absolute_path and mistake.absolute_path[-1] in _ANNOTATIONS:
        return False
    if mistake.context:
        broken_forms = {reason.relative_schema_path[0] for reason in mistake.context if _matters(reason)}
        return len(broken_forms) == len({reason.relative_schema_path[0] for reason in mistake.context})
    return mistake.validator not in ("uniqueItems", "minItems", "pattern", "dependencies")


def _without_dialect(part: dict[str, Any]) -> dict[str, Any]:
    """Removes `$schema`, because the library would use its stock validator for each subschema that has it."""
    if isinstance(part.get("$schema"), str):
        del part["$schema"]
    return part


@cache
def _extended(draft: Any, may_be_older: bool) -> Any:
    """Returns the draft's validator class with Sprawl's keyword implementations.

    `may_be_older` also enables the keywords of draft 7, for a schema or reference that declares no recent draft.
    """
    library_additional = draft.VALIDATORS["additionalProperties"]

    def check_rest(validator: Any, allowed: Any, value: Any, taken: set[str]) -> Iterator[ValidationError]:
        rest = {name: member for name, member in value.items() if name not in taken}
        yield from library_additional(validator, allowed, rest, {})

    def additional(validator: Any, allowed: Any, value: Any, schema: Any) -> Iterator[ValidationError]:
        if isinstance(value, dict):
            yield from check_rest(validator, allowed, value, _named_properties(value, schema))

    def unevaluated(validator: Any, allowed: Any, value: Any, schema: Any) -> Iterator[ValidationError]:
        if isinstance(value, dict):
            others = {keyword: part for keyword, part in schema.items() if keyword != "unevaluatedProperties"}
            yield from check_rest(validator, allowed, value, _evaluated_properties(validator, value, others))

    keywords: dict[str, Any] = {
        "additionalProperties": additional,
        "format": _format,
        "multipleOf": _multiple_of,
        "pattern": _pattern,
        "patternProperties": _pattern_properties,
        "unevaluatedProperties": unevaluated,
        "uniqueItems": _unique_items,
    }
    keywords |= {name: partial(_exclusive, name, draft.VALIDATORS.get(name)) for name in _INCLUSIVE}
    checks: dict[str, Any] = {name: check for name, check in keywords.items() if name in draft.VALIDATORS}
    if may_be_older and draft in _RECENT_DRAFTS:
        checks["dependencies"] = _DRAFT_7["dependencies"]
        checks["items"] = partial(_items, draft.VALIDATORS["items"])
        checks["additionalItems"] = _additional_items
    return validators.extend(draft, checks)


def _exclusive(name: str, check: Any, validator: Any, bound: Any, value: Any, schema: Any) -> Iterator[ValidationError]:
    """Checks an exclusive bound. It also accepts draft 4's booleans, because older drafts do not inspect `$defs`."""
    if isinstance(bound, bool):
        bound = schema.get(_INCLUSIVE[name]) if bound else None
    if bound is not None:
        yield from check(validator, bound, value, schema)


def _items(check: Any, validator: Any, items: Any, value: Any, schema: Any) -> Iterator[ValidationError]:
    yield from (_DRAFT_7["items"] if isinstance(items, list) else check)(validator, items, value, schema)


def _additional_items(validator: Any, allowed: Any, value: Any, schema: Any) -> Iterator[ValidationError]:
    if isinstance(schema.get("items"), list):
        yield from _DRAFT_7["additionalItems"](validator, allowed, value, schema)


def _named_properties(value: Mapping[str, Any], schema: Any) -> set[str]:
    names = set(value).intersection(schema.get("properties", ()))
    for pattern in schema.get("patternProperties", ()):
        names.update(filter(pattern_matcher(pattern), value))
    return names


def _evaluated_properties(validator: Any, value: Mapping[str, Any], schema: Any) -> set[str]:
    """Returns the property names that the schema and its matching subschemas evaluate."""
    if not isinstance(schema, dict):
        return set()
    if "additionalProperties" in schema or "unevaluatedProperties" in schema:
        return set(value)
    names = _named_properties(value, schema)
    for keyword in schema.keys() & {"$ref", "$dynamicRef", "$recursiveRef"}:
        target_validator, target = _follow_reference(validator, schema[keyword])
        names |= _evaluated_properties(target_validator, value, target)
    parts = [part for keyword in ("allOf", "anyOf", "oneOf") for part in schema.get(keyword, ())]
    for keyword in schema.keys() & validator.VALIDATORS.keys() & {"dependentSchemas", "dependencies"}:
        parts += [part for name, part in schema[keyword].items() if name in value and not isinstance(part, list)]
    if "if" in schema:
        branch = "then" if validator.evolve(schema=schema["if"]).is_valid(value) else "else"
        parts += [schema["if"], schema.get(branch, True)]
    for part in parts:
        if validator.evolve(schema=part).is_valid(value):
            names |= _evaluated_properties(validator, value, part)
    return names


def _follow_reference(validator: Any, reference: str) -> tuple[Any, Any]:
    """Returns a validator with the base URI of a reference's target, and the target schema.

    This uses internals of jsonschema, which gives custom keywords no public access to the current base URI and dynamic
    scope. Its own `unevaluatedProperties` is no alternative, because it matches patterns with `re`, without a timeout.
    pyproject.toml therefore has an upper bound on jsonschema.
    """
    target = validator._resolver.lookup(reference)  # noqa: SLF001
    return validator.evolve(_resolver=target.resolver), target.contents


def _format(validator: Any, name: str, value: Any, schema: Any) -> Iterator[ValidationError]:
    if isinstance(value, str) and not has_format(value, name):
        yield ValidationError(f"{value!r} does not have the format {name}")


def _multiple_of(validator: Any, step: float, value: Any, schema: Any) -> Iterator[ValidationError]:
    """Checks `multipleOf` with the decimal digits. The library's binary floats would reject 19.99 for steps of 0.01."""
    if validator.is_type(value, "number") and (abs(value) == math.inf or Fraction(str(value)) % Fraction(str(step))):
        yield ValidationError(f"{value!r} is not a multiple of {step}")


def _pattern(validator: Any, pattern: str, value: Any, schema: Any) -> Iterator[ValidationError]:
    if isinstance(value, str) and not pattern_matcher(pattern)(value):
        yield ValidationError(f"{value!r} does not match {pattern!r}")


def _pattern_properties(validator: Any, patterns: Any, value: Any, schema: Any) -> Iterator[ValidationError]:
    if isinstance(value, dict):
        for pattern, part in patterns.items():
            matching = dict.fromkeys(filter(pattern_matcher(pattern), value), part)
            yield from _DRAFT_7["properties"](validator, matching, value, schema)


def _unique_items(validator: Any, must_differ: bool, value: Any, schema: Any) -> Iterator[ValidationError]:
    """Checks `uniqueItems`, replacing the library's quadratic comparison of objects."""
    if must_differ and isinstance(value, list) and len(set(map(_hashable, value))) < len(value):
        yield ValidationError("it has duplicate items")


def _hashable(value: Any) -> Hashable:
    if isinstance(value, dict):
        return frozenset((name, _hashable(member)) for name, member in value.items())
    if isinstance(value, list):
        return tuple(map(_hashable, value))
    return (bool, value) if isinstance(value, bool) else value
