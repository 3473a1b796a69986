"""Generates the API's OpenAPI document from the declared operations."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from sprawl.api.declarations import HttpOperation, path_parameter
from sprawl.api.problems import CONTENT_TYPE
from sprawl.api.shapes import array, integer, obj, text

PROBLEM = {
    **obj(
        {"type": text(format="uri"), "title": text(), "status": integer(), "detail": text(), "instance": text()},
        {
            "error": text("Kafka's name of the error."),
            "refused": array(
                obj({"receipt": text(), "error": text(), "detail": text()}), "Receipts that do not count."
            ),
        },
    ),
    "description": "RFC 9457 problem details.",
}
_ALWAYS = {
    400: "Invalid request.",
    403: "The caller lacks the permission.",
    500: "Internal error; see the log of the node.",
    503: "Not available now; try again.",
    504: "No result in time; the request may have been carried out.",
}
_SPECIAL = {
    401: "A login is needed, or the password is wrong.",
    404: "Not found.",
    409: "Conflict with the present state.",
    413: "Too large.",
    416: "Offset out of range.",
    422: "Refused by a policy.",
    429: "A quota or a limit is used up; try again after `Retry-After`.",
    501: "Not supported, or switched off by a setting.",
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
            "description": "Administration, producing and consuming over HTTP. Every node answers for the cluster.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {"schemas": {"Problem": PROBLEM}},
    }


def _operation(operation: HttpOperation) -> dict[str, Any]:
    declared: dict[str, Any] = {
        "operationId": operation.id,
        "summary": operation.text,
        "tags": [operation.path.split("/")[2]],
        "responses": {str(operation.status if operation.answer else 204): _done(operation)},
    }
    for status, words in {**_ALWAYS, **{problem: _SPECIAL[problem] for problem in operation.problems}}.items():
        schema = {"$ref": "#/components/schemas/Problem"}
        declared["responses"][str(status)] = {"description": words, "content": {CONTENT_TYPE: {"schema": schema}}}
    parameters = [
        {"name": name, "in": "path", "required": True, "schema": path_parameter(name)}
        for name in re.findall(r"{(\w+)}", operation.path)
    ]
    for parameter in operation.query:
        with_default = (
            parameter.schema if parameter.default is None else {**parameter.schema, "default": parameter.default}
        )
        parameters.append(
            {"name": parameter.name, "in": "query", "description": parameter.text, "schema": with_default}
        )
    if parameters:
        declared["parameters"] = parameters
    if operation.body is not None:
        declared["requestBody"] = {"required": True, "content": {"application/json": {"schema": operation.body}}}
    return declared


def _done(operation: HttpOperation) -> dict[str, Any]:
    if operation.answer is None:
        return {"description": "Done."}
    return {"description": "Done.", "content": {"application/json": {"schema": operation.answer}}}
