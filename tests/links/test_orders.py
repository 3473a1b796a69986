"""Requests of operators about links."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from sprawl.links.orders import LinkOrders
from sprawl.quorum.image import ConfigKind, MetadataImage
from sprawl.runtime.real import RealRuntime


async def test_the_audit_has_who_changed_a_link() -> None:
    image = MetadataImage("here", configs={ConfigKind.LINK: {"old": {"bootstrap.servers": "kafka:9092"}}})
    acts: list[tuple[Any, str, list[str]]] = []

    async def commit(decide: Any) -> None:
        assert decide(SimpleNamespace(image=image)), "the request changes something"

    anything: Any = SimpleNamespace(
        image=image, proposed=image, commit=commit, authorize=lambda *_, **__: True, seal=lambda settings: settings
    )
    orders = LinkOrders(
        anything,
        anything,
        anything,
        RealRuntime(),
        lambda: None,
        anything,
        anything,
        anything,
        lambda *act: acts.append(act),
    )
    ann: Any = SimpleNamespace(principal="User:ann", client_host="10.0.0.1")
    await orders.do(ann, {"order": "list"})
    await orders.do(ann, {"order": "alter", "link_name": "old", "settings": {"paused": "true"}})
    await orders.do(ann, {"order": "delete", "link_name": "old"})
    assert acts == [(ann, "links-changed", ["old: alter"]), (ann, "links-changed", ["old: delete"])]
