"""docs/http-routes.md: every operation of the HTTP API, from the declarations beside their code."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl.operations.http.declarations import HttpRoutes
from sprawl.server.api.login_routes import LoginRoutes
from sprawl.server.http_operations import ROUTES

_INTRODUCTION: Final = """\
# All HTTP routes

<!-- Written by `make docs` from the declarations in sprawl/server/api/. Do not edit. -->

Every broker describes its HTTP routes at `/v1/openapi.json`, with the fields of requests and responses.
[The HTTP API](http-api.md) has examples, errors and limits.
"""


def page() -> str:
    return "\n".join([_INTRODUCTION, "| route | |", "| --- | --- |", *_rows(), ""])


def _rows() -> Iterator[str]:
    kinds: tuple[type[HttpRoutes], ...] = (*ROUTES, LoginRoutes)
    # Their declarations need none of the services that `__init__` takes.
    operations = [operation for kind in kinds for operation in kind.__new__(kind).operations()]
    for operation in sorted(operations, key=lambda operation: (operation.path, operation.method)):
        yield f"| `{operation.method} {operation.path}` | {operation.text} |"
