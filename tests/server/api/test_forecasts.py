"""Forecasts over HTTP, on a node that has just started: nothing is known, and nothing is made up."""

from __future__ import annotations

from pathlib import Path

from tests.server.api.asked import RESTRICTED, asked
from tests.server.api.group_members import deny


async def test_forecast_api_is_empty_before_first_load_report(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        told = await api.get("/v1/forecast?limit=5")
        assert "no load data yet" in told.pop("why")
        assert told == {"at": None, "foreseen_by": None, "minutes": [], "errors": {}, "partitions": []}
        assert (await api.ask("GET", "/v1/forecast?limit=0"))[0] == 400


async def test_hotspots_and_gossip_need_the_right_to_describe_the_cluster(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        paths = ("/v1/hotspots", "/v1/gossip")
        assert [(await api.ask("GET", path))[0] for path in paths] == [200, 200]
        await deny(api, "cluster", "kafka-cluster", "describe")
        assert [(await api.ask("GET", path))[0] for path in paths] == [403, 403]
