"""Requests as clients and proxies spell them, answered without a node."""

from __future__ import annotations

import asyncio
import gzip
import json
from collections.abc import Callable
from typing import Any, Literal

import pytest
from msgspec import Struct, structs

from sprawl.base.reporting.http import HttpRequest
from sprawl.base.security.access import Principal
from sprawl.base.wire.client import ClientError, NotConnectedError, TimedOutError
from sprawl.operations.http.declarations import ApiCall, HttpOperation
from sprawl.operations.http.problems import Problem
from sprawl.records.schemas.exact_json import write_json
from sprawl.server.api.front import HttpFront
from sprawl.server.api.service import ApiService


class NewThing(Struct):
    name: str
    data: object = None


async def describe(call: ApiCall, thing: str, kind: Literal["all", "own"] = "all") -> object:
    return {"path": {"thing": thing}, "query": {"kind": kind}}


async def create(call: ApiCall, body: NewThing) -> object:
    return {"json": write_json(structs.asdict(body)), "bytes": len(body.name.encode())}


async def asked(
    method: str, path: str, query: str = "", body: bytes = b"", *, local: bool = False, **headers: str
) -> tuple[int, dict[str, Any]]:
    service = ApiService("1")
    service.set_operations(
        [
            HttpOperation("GET", "/v1/things/{thing}", "describe", "", describe),
            HttpOperation("POST", "/v1/things", "create", "", create),
        ]
    )
    given = {"content-type": "application/json", **{name.replace("_", "-"): value for name, value in headers.items()}}
    page = await HttpFront(service, local=local).answer(HttpRequest(method, path, query, given, body))
    return page.status, json.loads(page.body)


async def test_a_slash_at_the_end_is_no_part_of_a_name() -> None:
    assert (await asked("GET", "/v1/things/a%2Fb/"))[1]["path"] == {"thing": "a/b"}
    assert (await asked("POST", "/v1/things/", body=b'{"name": "x"}'))[0] == 200
    assert (await asked("GET", "/v1/openapi.json/"))[0] == 200
    assert (await asked("GET", "/v1/"))[0] == 404


async def test_names_that_are_steps_in_a_path_are_encoded_twice() -> None:
    for encoded, name in (("%252E", "."), ("%252E%252E", ".."), ("a%252E", "a%2E")):
        assert (await asked("GET", f"/v1/things/{encoded}"))[1]["path"] == {"thing": name}


async def test_a_thread_reads_a_large_body() -> None:
    """2 MiB of JSON would hold all clients for 0.2 s."""
    in_thread: list[int] = []

    async def run(work: Callable[[], Any]) -> Any:
        in_thread.append(1)
        return work()

    service = ApiService("1", in_thread=run)
    things = HttpOperation("POST", "/v1/things", "create", "", create)
    service.set_operations([things])
    for size in (10, 20_000):
        body = json.dumps({"name": "x" * size}).encode()
        given = {"content-type": "application/json"}
        page = await HttpFront(service, local=False).answer(HttpRequest("POST", "/v1/things", "", given, body))
        assert json.loads(page.body)["bytes"] == size
    assert len(in_thread) == 1


async def test_numbers_in_a_body_keep_all_digits() -> None:
    body = '{"name": "x", "data": 12345678901234567.891}'
    assert (await asked("POST", "/v1/things", body=body.encode()))[1]["json"] == body


async def test_a_name_in_another_encoding_is_refused() -> None:
    assert (await asked("GET", "/v1/things/gr%C3%BCn"))[1]["path"] == {"thing": "grün"}
    for path, query in (("/v1/things/gr%FCn", ""), ("/v1/things/a", "kind=%FC")):
        status, problem = await asked("GET", path, query)
        assert (status, "not UTF-8" in problem["detail"]) == (400, True)


async def test_other_tasks_run_while_a_long_list_is_encoded() -> None:
    async def all_things(_: ApiCall) -> Any:
        return list(range(10_000))

    async def tick() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    turns = 0
    service = ApiService("1")
    service.set_operations([HttpOperation("GET", "/v1/things", "list", "", all_things)])
    async with asyncio.TaskGroup() as tasks:
        ticking = tasks.create_task(tick())
        page = await HttpFront(service, local=False).answer(HttpRequest("GET", "/v1/things"))
        ticking.cancel()
    assert json.loads(page.body) == list(range(10_000))
    assert turns > 20


async def test_a_client_of_this_machine_may_leave_out_the_host() -> None:
    assert (await asked("GET", "/v1/things/a", local=True))[0] == 200
    assert (await asked("GET", "/v1/things/a", local=True, host="evil.example", connection="keep-alive"))[0] == 421


async def test_a_parameter_has_one_of_its_values() -> None:
    assert (await asked("GET", "/v1/things/a", "kind=own"))[1]["query"] == {"kind": "own"}
    status, problem = await asked("GET", "/v1/things/a", "kind=owm")
    assert (status, problem["detail"]) == (400, "the parameter kind must be one of all, own")


@pytest.mark.parametrize(
    ("body", "coding", "status", "words"),
    [
        (b'{"name": "x"}', "identity", 200, ""),
        (gzip.compress(b'{"name": "x"}'), "gzip", 415, "must not be compressed (gzip)"),
        (rb'{"name": "\ud83d"}', "identity", 400, "an unpaired surrogate"),
    ],
    ids=["plain", "gzip", "surrogate"],
)
async def test_a_body_that_cannot_be_read_is_refused_with_the_cause(
    body: bytes, coding: str, status: int, words: str
) -> None:
    found, answer = await asked("POST", "/v1/things", body=body, content_encoding=coding)
    assert (found, words in answer.get("detail", "")) == (status, True)


@pytest.mark.parametrize(("problem", "status"), [(NotConnectedError("refused"), 503), (TimedOutError("10 s"), 504)])
async def test_the_status_tells_if_a_silent_node_may_have_acted(problem: ClientError, status: int) -> None:
    async def ask(_: ApiCall) -> None:
        raise problem

    service = ApiService("1")
    service.set_operations([HttpOperation("GET", "/v1/node", "describe", "", ask)])
    page = await HttpFront(service, local=False).answer(HttpRequest("GET", "/v1/node"))
    assert page.status == status


async def test_a_long_poll_gives_nothing_to_a_user_that_was_deleted_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    users = [Principal("User", "ann")]

    async def identify(request: HttpRequest) -> Principal:
        if not users:
            raise Problem(401, "wrong user name or password")
        return users[0]

    async def receive(call: ApiCall) -> object:
        users.clear()
        return ["record"]

    monkeypatch.setattr("sprawl.server.api.service._LOGIN_SECONDS", -1)
    service = ApiService("1", identify=identify)
    service.set_operations([HttpOperation("GET", "/v1/records", "receive", "", receive)])
    assert (await HttpFront(service, local=False).answer(HttpRequest("GET", "/v1/records"))).status == 401
