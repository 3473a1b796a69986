"""Another schema registry behind the node: users see and change only the subjects of their topics."""

from __future__ import annotations

import json
from typing import Any

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import ANONYMOUS, AllowAll, Operation, Requester, Resource
from sprawl.registry.subject_access import RegistryCaller
from sprawl.server.outside_registry import OutsideRegistry
from tests.records.schemas.loopback_registry import loopback_registry

SCHEMA = {"schema": '"string"'}
ANSWERS: dict[str, Any] = {
    "/subjects": ["orders-value", "salaries-value"],
    "/schemas": [{"subject": each, **SCHEMA} for each in ("orders-value", "salaries-value")],
    "/subjects/orders-value/versions/1": SCHEMA,
    "/subjects/salaries-value/versions/1": SCHEMA,
    "/schemas/ids/1": SCHEMA,
    "/schemas/ids/1/versions": [{"subject": "orders-value", "version": 1}],
    "/schemas/ids/1/versions?subject=:.pay:": [{"subject": ":.pay:salaries-value", "version": 1}],
    "/schemas/ids/2": SCHEMA,
    "/associations/resources/-/orders?associationType=value": [{"subject": "purchases"}],
    "/schemas/ids/2/versions": [{"subject": "salaries-value", "version": 1}],
}


class ReadsOrders(AllowAll):
    def __init__(self, may: Operation = Operation.DESCRIBE) -> None:
        self._operations = (Operation.DESCRIBE, may)

    def authorize(self, requester: Requester, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
        return resource.name == "orders" and operation in self._operations


async def test_users_see_the_schemas_of_their_topics_only() -> None:
    with loopback_registry(ANSWERS, "Basic YWxpY2U6czNjcmV0") as url:
        registry = OutsideRegistry(
            url.replace("://", "://alice:s3cret@"), RealRuntime(), ReadsOrders(), lambda *_: None
        )

        async def ask(method: str, target: str) -> tuple[int, Any]:
            path, _, query = target.partition("?")
            caller, request = RegistryCaller(ANONYMOUS, "127.0.0.1"), RestRequest(method, path, query=query)
            answer = await registry.answer(caller, request)
            return answer.status, json.loads(answer.body)

        assert await ask("GET", "/subjects") == (200, ["orders-value"])
        assert await ask("GET", "/schemas?latestOnly=true") == (200, [{"subject": "orders-value", **SCHEMA}])
        assert await ask("GET", "/subjects/orders-value/versions/1") == (200, SCHEMA)
        assert await ask("GET", "/schemas/ids/1") == (200, SCHEMA)
        assert (await ask("GET", "/schemas/ids/3"))[1]["error_code"] == 40403
        associations = "/associations/resources/-/orders?associationType="
        assert await ask("GET", f"{associations}value") == (200, [{"subject": "purchases"}])
        assert await ask("GET", f"{associations}key") == (200, [])
        for method, target in (
            ("GET", "/associations/resources/-/salaries"),
            ("GET", "/subjects/salaries-value/versions/1"),
            ("GET", "/schemas/ids/2"),
            ("GET", "/schemas/ids/1?subject=:.pay:"),
            ("POST", "/subjects/orders-value/versions"),
            ("POST", "/subjects/orders-value/versions/1/tags"),
            ("DELETE", "/subjects/orders-value"),
            ("PUT", "/config"),
        ):
            status, told = await ask(method, target)
            assert (status, told["error_code"]) == (403, 40301), target


async def test_requests_that_the_other_registry_may_read_differently_are_not_passed_on() -> None:
    registry = OutsideRegistry(
        "http://127.0.0.1:1", RealRuntime(), ReadsOrders(may=Operation.ALTER_CONFIGS), lambda *_: None
    )
    for method, path, status in (
        ("POST", "/subjects/orders-value/versions/", 404),
        ("POST", "/subjects/orders-value/versions;a=b", 404),
        ("GET", "/subjects/orders-value/../salaries-value/versions/1", 404),
        ("PUT", "/config/orders-value", 403),
    ):
        request = RestRequest(method, path, body='{"alias": "salaries-value"}')
        answer = await registry.answer(RegistryCaller(ANONYMOUS, "127.0.0.1"), request)
        assert answer.status == status, path


async def test_a_registry_without_an_answer_is_named() -> None:
    registry = OutsideRegistry("http://ann:secret@127.0.0.1:1", RealRuntime(), AllowAll(), lambda *_: None)
    request = RestRequest("GET", "/subjects")
    answer = await registry.answer(RegistryCaller(ANONYMOUS, "127.0.0.1"), request)
    assert answer.status == 500
    assert "http://127.0.0.1:1 cannot be reached" in answer.body
