"""Generates the API's OpenAPI document from the declared operations."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Annotated, Any

from sprawl.base.contract.problems import ProblemDetails
from sprawl.operations.http.declarations import HttpOperation
from sprawl.operations.http.json_types import JsonType, json_type
from sprawl.operations.http.problems import CONTENT_TYPE

_PROBLEM = Annotated[ProblemDetails, "RFC 9457 problem details."]
_LIMITS = {
    "string": ("minLength", "maxLength"),
    "array": ("minItems", "maxItems"),
    "object": ("minProperties", "maxProperties"),
}
_ALWAYS = {
    400: "Invalid request.",
    403: "The caller lacks the permission.",
    500: "Internal error; check the broker's log.",
    503: "Temporarily unavailable; retry later.",
    504: "The request timed out, but may have been applied.",
}
_SPECIAL = {
    401: "Authentication is required, or the credentials are invalid.",
    404: "Not found.",
    409: "The request conflicts with the current state.",
    413: "Too large.",
    416: "Offset out of range.",
    422: "Rejected by a policy.",
    429: "A quota or limit is exceeded; retry after `Retry-After`.",
    501: "Not supported, or disabled by a setting.",
}


def document(operations: Iterable[HttpOperation], version: str) -> dict[str, Any]:
    paths: dict[str, dict[str, Any]] = {}
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _operation(operation)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Sprawl",
            "version": version,
            "description": (
                "Administration, producing and consuming over HTTP. Any broker serves requests for the whole cluster."
            ),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {"schemas": {"Problem": _schema(json_type(_PROBLEM))}},
    }


def _operation(operation: HttpOperation) -> dict[str, Any]:
    types = operation.types
    declared: dict[str, Any] = {
        "operationId": operation.id,
        "summary": operation.text,
        "tags": [operation.path.split("/")[2]],
        "responses": {str(operation.status if operation.types.answer else 204): _done(operation)},
    }
    problems = operation.problems if operation.long is None else (*operation.problems, 429)
    for status, words in {**_ALWAYS, **{problem: _SPECIAL[problem] for problem in problems}}.items():
        schema = {"$ref": "#/components/schemas/Problem"}
        declared["responses"][str(status)] = {"description": words, "content": {CONTENT_TYPE: {"schema": schema}}}
    parameters = [
        {"name": name, "in": "path", "required": True, "schema": _schema(kind)} for name, kind in types.path.items()
    ]
    parameters += [_parameter(name, kind, types.defaults[name]) for name, kind in types.query.items()]
    if types.body is not None:
        content = {"application/json": {"schema": _schema(types.body, in_request=True)}}
        declared["requestBody"] = {"required": True, "content": content}
    if parameters:
        declared["parameters"] = parameters
    return declared


def _done(operation: HttpOperation) -> dict[str, Any]:
    if operation.types.answer is None:
        return {"description": "Done."}
    return {
        "description": "Done.",
        "content": {"application/json": {"schema": _schema(operation.types.answer)}},
    }


def _parameter(name: str, kind: JsonType, default: object) -> dict[str, Any]:
    schema = _schema(replace(kind, description="", kinds=kind.kinds[:1]))  # a URL has no null
    if isinstance(default, bool):
        schema = {"type": "string", "enum": ["true", "false"], "default": str(default).lower()}
    elif default is not None:
        schema["default"] = default
    return {"name": name, "in": "query", "description": kind.description, "schema": schema}


def _schema(kind: JsonType, *, in_request: bool = False) -> dict[str, Any]:
    """Returns the JSON Schema of a type."""
    spec = kind.spec
    inner = partial(_schema, in_request=in_request)
    keywords = {
        "type": kind.kinds[0] if len(kind.kinds) == 1 else list(kind.kinds),
        "description": kind.description,
        "enum": [*spec.choices, None] if spec.choices and "null" in kind.kinds else list(spec.choices),
        "pattern": spec.pattern,
        "format": spec.format,
        "oneOf": [inner(choice) | {"title": choice.title} for choice in kind.alternatives],
    }
    schema: dict[str, Any] = {keyword: value for keyword, value in keywords.items() if value}
    names = next((_LIMITS[name] for name in kind.kinds if name in _LIMITS), ("minimum", "maximum"))
    schema |= {
        name: limit for name, limit in zip(names, (spec.minimum, spec.maximum), strict=True) if limit is not None
    }
    if kind.items is not None:
        schema["items" if "array" in kind.kinds else "additionalProperties"] = inner(kind.items)
    if kind.fields is not None:
        schema["properties"] = {name: inner(field.type) for name, field in kind.fields.items()}
        schema["required"] = [
            name for name, field in kind.fields.items() if not (field.has_default if in_request else field.is_omittable)
        ]
        schema["additionalProperties"] = kind.spec.is_open
    return schema
