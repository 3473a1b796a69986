"""The HTTP API lists the permissions of its caller, and grants those of an application in one step."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from msgspec import to_builtins

from sprawl.base.security.access import Principal
from sprawl.operations.http.declarations import ApiCall, Caller
from tests.server.api.asked import RESTRICTED, Asked, asked

CLOSED = {**RESTRICTED, "allow_everyone_if_no_acl_found": "false", "super_users": "User:admin;User:ANONYMOUS"}


async def rights(api: Asked, user: str, topic: str = "orders") -> dict[str, Any]:
    """Returns what the API tells this user."""
    (operation,) = (each for each in api.operations if each.path == "/v1/rights")
    call = ApiCall(Caller(Principal("User", user), "127.0.0.1"))
    return to_builtins(await operation.do(call, topic=topic, group="billing"))


async def test_one_grant_is_enough_to_read_as_a_group(tmp_path: Path) -> None:
    async with asked(tmp_path, **CLOSED) as api:
        assert (await rights(api, "ada"))["topic"] == []
        grant = {"principal": "User:ada", "read": ["orders"], "group": "billing"}
        status, added = await api.ask("POST", "/v1/acls/grant", grant)
        assert (status, [(each["resource_type"], each["operation"]) for each in added]) == (
            201,
            [("topic", "read"), ("group", "read")],
        )
        found = await rights(api, "ada")
        assert (found["topic"], found["group"]) == (["read", "describe"], ["read", "describe"])
        assert (found["cluster"], found["create_topics"], found["write_topics"]) == ([], False, False)
        assert not found["sees_all_topics"], "an empty list does not mean that there are none"
        assert (await api.ask("POST", "/v1/acls/grant", {"principal": "User:ada", "group": "billing"}))[0] == 400


async def test_a_new_user_may_write_at_once(tmp_path: Path) -> None:
    async with asked(tmp_path, **CLOSED) as api:
        user = {"name": "shop", "password": "hush", "mechanism": "SCRAM-SHA-512", "new": True}
        wrong = {**user, "grant": {"group": "billing"}}
        assert (await api.ask("POST", "/v1/users", wrong))[0] == 400
        assert await api.get("/v1/users") == [], "nothing is done by half"
        assert (await api.ask("POST", "/v1/users", {**user, "grant": {"write": ["logs."], "prefixed": True}}))[0] == 204
        assert (await rights(api, "shop", "logs.web"))["topic"] == ["write", "describe"]


async def test_a_super_user_sees_and_may_do_all(tmp_path: Path) -> None:
    async with asked(tmp_path, **CLOSED) as api:
        found = await rights(api, "admin")
        assert found["sees_all_topics"] and found["sees_all_groups"] and found["create_topics"]
        assert "delete" in found["topic"] and "alter" in found["cluster"]


async def test_incidents_need_no_right_to_read_events(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        events = api.world.built[0].metadata.events
        events.record("other", "node 1", "creates the topic")
        while events.due:
            await asyncio.sleep(0.01)
        await api.allow("User:admin", "__sprawl_events", "read")  # and so nobody else may
        assert (await api.ask("GET", "/v1/events"))[0] == 403
        assert (await api.ask("GET", "/v1/incidents?checks=quick"))[0] == 200


async def test_a_topic_has_its_settings_only_for_a_caller_who_may_read_them(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.ask("POST", "/v1/topics", {"name": "orders", "configs": {"retention.ms": "5000"}})
        assert (await api.get("/v1/topics/orders"))["settings"] == {"retention.ms": "5000"}
        await api.allow("User:ANONYMOUS", "orders", "describe")
        assert (await api.get("/v1/topics/orders")).keys().isdisjoint({"settings", "retention_ms"})
