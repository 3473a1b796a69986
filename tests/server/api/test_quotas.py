"""Quotas, their use, and users are shown and changed over HTTP."""

from __future__ import annotations

from pathlib import Path

from sprawl.cluster.controller.security_changes import QuotaKey
from tests.server.api.asked import asked


async def test_quotas_are_set_and_their_use_is_shown(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        change = {"entity": {"user": "shop"}, "limits": {"producer_byte_rate": 1000}}
        assert (await api.ask("POST", "/v1/quotas", change))[0] == 204
        [quota] = await api.get("/v1/quotas")
        assert (quota["name"], quota["producer_byte_rate"], quota["consumer_byte_rate"]) == ("user=shop", 1000, None)
        assert await api.get("/v1/quotas/use") == []
        services = api.world.built[0]
        services.quotas.client_quotas.charge(
            QuotaKey.PRODUCED_BYTES, "shop", "app", 50_000, services.runtime.clock.monotonic()
        )
        [use] = await api.get("/v1/quotas/use")
        assert (use["user"], use["limit"], use["client_id"]) == ("shop", 1000, None)
        assert use["used"] >= 4000
        assert use["throttled_for"] > 0


async def test_users_are_created_and_deleted(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        ann = {"name": "ann", "password": "secret", "mechanism": "SCRAM-SHA-256", "new": True}
        for body, status in ((ann | {"new": False}, 404), (ann, 204), (ann, 409), (ann | {"new": False}, 204)):
            assert (await api.ask("POST", "/v1/users", body))[0] == status
        assert [each["name"] for each in await api.get("/v1/users")] == ["ann"]
        assert [(await api.ask("DELETE", "/v1/users/ann"))[0] for _ in range(2)] == [204, 404]
        assert await api.get("/v1/users") == []
