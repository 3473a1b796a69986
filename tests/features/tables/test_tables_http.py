"""The catalog's HTTP port asks the authorizer for the right to read, as Fetch does."""

from __future__ import annotations

import base64
import json
import sys
from types import SimpleNamespace
from typing import Any, cast

import pytest

from sprawl.base.reporting.http import HttpRequest
from sprawl.base.security.access import ANONYMOUS, Operation, Principal, Resource, topic
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, StoredSettings
from sprawl.features.tables.catalog_http import TablesHttp
from sprawl.operations.http.problems import Problem
from sprawl.server.api.front import HttpFront


async def identify(_: HttpRequest) -> Principal:
    return ANONYMOUS


async def token(request: HttpRequest) -> str:
    if request.headers.get("authorization") != f"Basic {base64.b64encode(b'ann:a+b:c').decode()}":
        raise Problem(401, "wrong user name or password")
    return "token"


async def no_tables() -> None:
    return None


async def test_a_node_without_the_extra_for_tables_names_it(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("pyarrow", "sprawl.features.tables.rest_catalog"):
        monkeypatch.setitem(sys.modules, module, None)  # as if the extra were missing
    services: Any = SimpleNamespace(
        metadata=SimpleNamespace(old_rights=SimpleNamespace(apply_to=lambda caller: False)),
        feature=lambda _: SimpleNamespace(begun=no_tables),
    )
    page = await HttpFront(TablesHttp(lambda: services, identify, token), local=True).answer(
        HttpRequest("GET", "/iceberg/v1/config")
    )
    assert page.status == 503
    assert b"install './sprawl[tables]'" in page.body


async def test_hidden_tables_are_left_out_of_lists_without_a_denial_in_the_log() -> None:
    denied = []

    class OnlyOrders:
        def authorize(self, caller: Any, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
            allowed = (operation, resource) == (Operation.READ, topic("orders"))
            if not allowed and not quiet:
                denied.append(resource.name)
            return allowed

    async def tables() -> Any:
        return SimpleNamespace(table=None, catch_up=None, reader_settings=None)

    names = ("orders", "salaries", "plans")
    configs = {ConfigKind.TOPIC: {name: StoredSettings({"sprawl.table.mode": "auto"}) for name in names}}
    image = MetadataImage("id", topics=dict.fromkeys(names), configs=configs)
    clock = SimpleNamespace(agreed_ms=lambda: 5000)
    services: Any = SimpleNamespace(
        image=lambda: image,
        metadata=SimpleNamespace(authorizer=OnlyOrders(), old_rights=SimpleNamespace(apply_to=lambda caller: False)),
        feature=lambda _: SimpleNamespace(begun=tables),
        runtime=SimpleNamespace(clock=clock),
    )
    http = HttpFront(TablesHttp(lambda: services, identify, token), local=True)
    page = await http.answer(HttpRequest("GET", "/iceberg/v1/namespaces/topics/tables"))
    assert [each["name"] for each in json.loads(page.body)["identifiers"]] == ["orders"]
    assert denied == []
    page = await http.answer(HttpRequest("GET", "/iceberg/v1/namespaces/topics/tables/plans"))
    assert (page.status, denied) == (404, ["plans"])


@pytest.mark.parametrize(
    ("headers", "body", "expected"),
    [
        ({}, b"grant_type=client_credentials&client_id=ann&client_secret=a%2Bb%3Ac&scope=catalog", 200),
        ({"authorization": "Basic YW5uOmErYjpj"}, b"grant_type=client_credentials", 200),
        ({}, b"grant_type=client_credentials&client_id=ann&client_secret=wrong", 401),
        ({}, b"", 401),
    ],
    ids=["Trino", "DuckDB", "wrong password", "no password"],
)
async def test_engines_exchange_a_password_for_a_token(headers: dict[str, str], body: bytes, expected: int) -> None:
    http = HttpFront(TablesHttp(lambda: cast(Any, SimpleNamespace()), identify, token), local=True)
    page = await http.answer(HttpRequest("POST", "/iceberg/v1/oauth/tokens", headers=headers, body=body))
    assert page.status == expected
    found = json.loads(page.body)
    if expected == 200:
        assert found == {"access_token": "token", "token_type": "bearer"}
    else:
        assert found == {"error": "invalid_client", "error_description": "wrong user name or password"}
