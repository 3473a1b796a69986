"""Requests of operators about links."""

from __future__ import annotations

import pytest

from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.link_calls import (
    ALTER_LINK,
    CREATE_LINK,
    DELETE_LINK,
    DESCRIBE_LINK,
    FAILOVER,
    AlterLinkOrder,
    HomeOrder,
    LinkQuery,
    NewLinkOrder,
)
from sprawl.base.security.access import Principal
from sprawl.cluster.calls.node_calls import CallUser
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.node.collectors.watched import watched


async def test_the_audit_has_who_changed_a_link(tmp_path, monkeypatch) -> None:
    ann, acts = CallUser(Principal("User", "ann")), []
    async with watched(tmp_path) as world:
        metadata = world.built[0].metadata
        monkeypatch.setattr(metadata.audit, "done", lambda user, *act: acts.append((user.principal, *act)))
        settings = {"bootstrap.servers": f"127.0.0.1:{world.node.addresses[0][2]}", "paused": "true"}
        ask = metadata.calls.ask_controller
        await ask(CREATE_LINK, NewLinkOrder("old", settings), ann)
        await ask(DESCRIBE_LINK, LinkQuery("old"), ann)
        await ask(FAILOVER, HomeOrder("old", [], plan=True), ann)
        for plan in (True, False):
            await ask(ALTER_LINK, AlterLinkOrder("old", {"bytes.per.second": "5000000"}, plan), ann)
        await ask(DELETE_LINK, LinkQuery("old"), ann)
        with pytest.raises(ApiError) as refusal:
            await ask(NodeCall[NoQuery, None]("links", variant=("order", "of a later release")), NoQuery(), ann)
    assert acts == [(ann.principal, "links-changed", [f"old: {order}"]) for order in ("create", "alter", "delete")]
    assert refusal.value.code is ErrorCode.INVALID_REQUEST
