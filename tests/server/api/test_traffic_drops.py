"""A single node reports a drop of traffic at the level that the topic asks for."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.intelligence.feature import IntelligenceFeature
from sprawl.intelligence.traffic_drops import TrafficDropWatch
from tests.server.api.asked import RESTRICTED, Asked, asked
from tests.server.api.group_members import deny


async def play(api: Asked, watch: TrafficDropWatch, first_minute: int, minutes: str) -> None:
    """Each `x` is a minute with records."""
    for minute, sign in enumerate(minutes, first_minute):
        if sign == "x":
            await api.world.produce("orders", 20)
        await watch.measure(minute)


@pytest.mark.parametrize(
    ("level", "kinds"), [("advice", ["traffic-dropped"]), ("warning", ["SprawlTrafficDropped"]), ("off", [])]
)
async def test_a_topic_chooses_the_level(tmp_path: Path, level: str, kinds: list[str]) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.world.create("orders")
        await api.ask("PATCH", "/v1/topics/orders/configs", {"sprawl.traffic.drop.level": level})
        await play(api, api.world.built[0].feature(IntelligenceFeature).traffic_drops, 1, "xxxx...")
        await api.world.watch.measure()
        findings = [row for row in await api.get("/v1/doctor?checks=quick") if row["subject"] == "orders"]
        assert [(row["kind"], row["level"]) for row in findings] == [(kind, level) for kind in kinds]
        assert len(await api.get("/v1/traffic-drops")) == len(kinds)
        await deny(api, "topic", "orders", "describe")
        assert await api.get("/v1/traffic-drops") == []


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_a_known_pause_survives_a_restart_unless_the_file_is_damaged(tmp_path: Path, is_damaged: bool) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await play(api, api.world.built[0].feature(IntelligenceFeature).traffic_drops, 53, "xxxx...x")
        file = Path(api.world.built[0].config.data_dir) / "usual-traffic.v1"
        if is_damaged:
            file.write_bytes(file.read_bytes().replace(b"slot", b"slnt", 1))
        restarted = TrafficDropWatch(api.world.built[0])
        await restarted.load()
        await play(api, restarted, 70, "xxxx...")
        assert bool(restarted.current) is is_damaged
