"""The balancer over HTTP, on a node that is alone: it has nothing to move, and says so."""

from __future__ import annotations

from pathlib import Path

from tests.server.api.asked import asked


async def test_the_balancer_is_asked_paused_and_resumed(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        state = await api.get("/v1/balancer")
        assert (state["mode"], state["paused"], state["plan"]) == ("leaders", False, None)
        status, planned = await api.ask("POST", "/v1/balancer/plan")
        assert (status, planned["plan"], [each["id"] for each in planned["nodes"]]) == (200, None, [1])
        for word, paused in (("pause", True), ("resume", False)):
            assert (await api.ask("POST", f"/v1/balancer/{word}"))[1]["paused"] is paused
        assert await api.get("/v1/balancer/history?limit=5") == []


async def test_topic_is_pinned_and_unpinned(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        assert (await api.ask("POST", "/v1/balancer/pins", {"topic": "orders", "pinned": True}))[0] == 404
        await api.ask("POST", "/v1/topics", {"name": "orders"})
        for pinned, topics in ((True, ["orders"]), (True, ["orders"]), (False, [])):
            status, state = await api.ask("POST", "/v1/balancer/pins", {"topic": "orders", "pinned": pinned})
            assert (status, state["pinned"]) == (200, topics)


async def test_unknown_balancer_plan_cannot_be_approved_or_undone(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        assert (await api.ask("POST", "/v1/balancer/approve", {"plan": "0815"}))[0] == 409
        assert (await api.ask("POST", "/v1/balancer/undo"))[0] == 409
