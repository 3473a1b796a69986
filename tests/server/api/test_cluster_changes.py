"""Changes of the cluster that commands offer, too: features, stopped brokers, numbers of replicas."""

from __future__ import annotations

from pathlib import Path

from tests.server.api.asked import asked


async def test_each_change_can_be_planned_and_says_why_it_is_refused(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        features = {each["name"]: each for each in await api.get("/v1/features")}
        name, feature = next(iter(features.items()))
        assert feature["lowest"] <= feature["level"] <= feature["highest"]
        assert await api.ask("POST", "/v1/features", {"plan": True}) == (200, [])
        assert (await api.ask("POST", "/v1/features", {"levels": {"nonsense": 1}}))[0] == 404
        changed = {"name": name, "level": feature["level"], "target": 0}
        assert await api.ask("POST", "/v1/features", {"levels": {name: 0}, "plan": True}) == (200, [changed])

        replicas = "/v1/topics/orders/replicas"
        assert await api.ask("POST", replicas, {"count": 1}) == (200, [])
        status, problem = await api.ask("POST", replicas, {"count": 3})
        assert (status, problem["detail"]) == (
            409,
            "replication factor 3 is larger than the number of active brokers (1)",
        )

        [broker] = await api.get("/v1/brokers")
        status, problem = await api.ask("POST", f"/v1/brokers/{broker['id']}/unregister", {})
        assert (status, "is still active" in problem["detail"]) == (409, True)
        assert (await api.ask("POST", "/v1/brokers/77/unregister", {}))[0] == 404
