"""Access that is wider or narrower than an administrator would think is refused or named."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

from sprawl.base.contract.schemas import RestRequest
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.operations.http.declarations import Caller
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import CreateDelegationTokenRequest, FetchPartition, FetchRequest, FetchTopic
from tests.server.api.asked import Asked, asked

WITH_ACLS = {"authorizer_class_name": "StandardAuthorizer", "super_users": "User:ANONYMOUS"}
DENY = {"resource_type": "topic", "pattern": "literal", "host": "*", "operation": "write", "permission": "deny"}
ADMIN = Caller(ANONYMOUS, "127.0.0.1")


async def test_names_that_would_match_nothing_are_refused(tmp_path: Path) -> None:
    grants: list[tuple[dict[str, Any], str]] = [
        ({"read": ["ord*"]}, "use ord as a prefixed name"),
        ({"write": ["orders", "a,b"]}, "specify each topic separately"),
        ({"read": ["orders "]}, "whitespace"),
        ({"read": ["orders"], "group": "g1,g2"}, "commas do not separate names"),
        ({"read": ["orders"], "group": "billing-*"}, "as a prefixed name"),
        ({"write": ["orders"], "principal": "User:ann "}, "write User:ann"),
        ({"write": ["orders"], "principal": "user:ann"}, "write User:ann"),
        ({"write": ["orders"], "principal": "User:svc-*"}, "the only pattern"),
        ({"write": ["orders"], "principal": "User:ann,bob"}, "treated as a single name"),
    ]
    denial = {**DENY, "resource": "orders", "principal": "User:ann"}
    denials = [{"resource": "ord*"}, {"resource": "*", "pattern": "prefixed"}, {"host": "10.0.*"}, {"host": "db.local"}]
    async with asked(tmp_path, **WITH_ACLS) as api:
        for grant, words in grants:
            status, problem = await api.ask("POST", "/v1/acls/grant", {"principal": "User:ann", **grant})
            assert status == 400
            assert words in problem["detail"]
        for change in denials:
            assert (await api.ask("POST", "/v1/acls", denial | change))[0] == 400
        assert await api.get("/v1/acls") == []
        of_certificate = {"principal": "User:CN=*.example.com,O=Example", "read": ["*"], "group": "a b"}
        assert (await api.ask("POST", "/v1/acls/grant", of_certificate))[0] == 201


async def test_changes_of_schema_rules_are_events(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        services = api.world.built[0]
        await api.register("orders-value", {"type": "string"})
        for method, path, body in (
            ("PUT", "/config/orders-value", {"compatibility": "NONE"}),
            ("PUT", "/config/orders-value", {"compatibility": "no such level"}),
            ("PUT", "/config", {"compatibility": "FULL"}),
            ("DELETE", "/config/orders-value", None),
            ("DELETE", "/subjects/orders-value/versions/1", None),
        ):
            request = RestRequest(method, path, body=json.dumps(body) if body else "")
            await services.registry.service.answer(ADMIN, request)
        while services.metadata.events.due:
            await asyncio.sleep(0.01)
        events = [event for event in await services.metadata.events.past(100) if event["kind"].startswith("schema")]
        assert [(event["kind"], event["subject"]) for event in events] == [
            ("schema-rules-changed", "orders-value: compatibility=NONE"),
            ("schema-rules-changed", "(all subjects): compatibility=FULL"),
            ("schema-rules-changed", "orders-value: config removed"),
            ("schemas-deleted", "orders-value, version 1"),
        ]
        assert {event["principal"] for event in events} == {"User:ANONYMOUS"}


async def ask_as_member(api: Asked, request: Request, version: int, *groups: str) -> Any:
    _, routes, listeners = api.world.built
    ann = Principal("User", "ann", groups=frozenset(groups))
    context = RequestContext(version, "app", "127.0.0.1", ann, listeners.name, 1)
    return await response_of(routes[request.API_KEY](context, request))


async def test_a_fetch_session_loses_the_rights_of_a_group_with_the_next_login(tmp_path: Path) -> None:
    async with asked(tmp_path, **WITH_ACLS) as api:
        assert (await api.ask("POST", "/v1/topics", {"name": "orders"}))[0] == 201
        await api.allow("Group:staff", "orders", "read")
        assert (await api.ask("POST", "/v1/topics/orders/records", {"records": [{"value": "first"}]}))[0] < 300
        at_end = FetchPartition(partition=0, fetch_offset=1, partition_max_bytes=1000)
        request = FetchRequest(session_epoch=0, topics=[FetchTopic(topic="orders", partitions=[at_end])])
        first = await ask_as_member(api, request, 12, "Group:staff")
        assert first.responses[0].partitions[0].error_code == ErrorCode.NONE
        second = await ask_as_member(api, FetchRequest(session_id=first.session_id, session_epoch=1), 12)
        assert second.responses[0].partitions[0].error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED


async def test_a_delegation_token_is_no_way_around_the_denial_of_a_group(tmp_path: Path) -> None:
    async with asked(tmp_path, **WITH_ACLS, delegation_token_secret_key="key") as api:
        denial = {**DENY, "resource": "orders", "principal": "Group:guests"}
        assert (await api.ask("POST", "/v1/acls", denial))[0] == 201
        request = CreateDelegationTokenRequest(max_lifetime_ms=-1)
        assert (await ask_as_member(api, request, 3, "Group:staff")).error_code == ErrorCode.NONE
        refusal = await ask_as_member(api, request, 3, "Group:staff", "Group:guests")
        assert refusal.error_code == ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED
