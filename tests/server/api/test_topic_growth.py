"""`topic grow` notes the wanted number of replicas, also before there are machines for them."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.base.contract.topics import GROW_TOPICS, GrowthOrder
from sprawl.base.security.access import Principal
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.cluster.controller.wanted_replicas import all_wanted
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.server.api.acls import restrict
from tests.server.api.asked import RESTRICTED, asked

GROWTH = "/v1/topic-growth"


async def test_only_a_valid_order_is_noted(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.ask("POST", "/v1/topics", {"name": "orders", "partitions": 2, "replicas": 1})
        await api.world.coordinated("billing")
        rows = [{"name": "orders", "partitions": 2, "replicas": 1, "wanted": 3}]
        assert await api.ask("POST", GROWTH, {"plan": True}) == (200, rows)
        assert (await api.ask("POST", GROWTH, {"topics": ["orders", "unknown"]}))[0] == 404
        assert "is internal" in str(await api.ask("POST", GROWTH, {"topics": ["__consumer_offsets"]}))
        assert not any(all_wanted(api.world.node.image))
        assert await api.ask("POST", GROWTH, {}) == (200, rows)
        assert [wanted.count for wanted in all_wanted(api.world.node.image)] == [3]


async def test_order_needs_the_right_to_alter_the_cluster(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await restrict(api, {})
        stranger = CallUser(Principal("User", "stranger"))
        with pytest.raises(ApiError) as refusal:
            await api.world.built[0].metadata.calls.ask_controller(GROW_TOPICS, GrowthOrder(plan=True), stranger)
        assert refusal.value.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
