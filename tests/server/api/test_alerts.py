"""Alerts are listed, silenced and remembered in the same way by HTTP API, commands and screens."""

from __future__ import annotations

import asyncio
from pathlib import Path

from sprawl.base.reporting.alerts import AlertState
from tests.node.alerts.staged import alert_of
from tests.server.api.asked import Asked, asked

DISK = alert_of("SprawlDiskNearlyFull")


async def silenced(api: Asked, name: str = DISK.kind, minutes: int = 60, subject: str = "") -> tuple[int, object]:
    """Returns the status of the answer, and whether the alert is silenced afterwards."""
    body = {"name": name, "minutes": minutes, **({"subject": subject} if subject else {})}
    status, _ = await api.ask("POST", "/v1/alerts/silence", body)
    (alert,) = await api.get("/v1/alerts?of=cluster")
    return status, alert["silenced_until"] is not None


async def test_an_alert_is_silenced_for_some_time(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        api.world.built[0].diagnosis.alerts = [AlertState(DISK, 0.0)]
        (alert,) = await api.get("/v1/alerts")
        assert (alert["name"], alert["silenced_until"]) == (DISK.kind, None)
        assert "alerts" in {each["check"] for each in await api.get("/v1/doctor") if each["level"] == "warning"}
        assert await silenced(api, subject="another, node") == (200, False)
        assert await silenced(api, subject="node") == (200, True)
        assert "alerts" not in {each["check"] for each in await api.get("/v1/doctor?checks=quick") if each["remedy"]}
        assert await silenced(api, subject="node", minutes=0) == (200, False)
        assert await silenced(api, subject="node", minutes=0) == (404, False), "it was not silenced"
        assert await silenced(api) == (200, True), "all subjects"
        assert await silenced(api, "SprawlNothing") == (404, True)


async def test_the_history_has_starts_and_ends_of_alerts(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        assert await api.get("/v1/alerts/history") == []
        services = api.world.built[0]
        services.metadata.events.record("alert", "node 1", DISK.text, alert=DISK.kind, severity="warning")
        services.metadata.events.record("other", "node 1", "unknown alert")
        services.metadata.events.record("alert-over", "node 1", DISK.text, alert=DISK.kind, severity="warning")
        while services.metadata.events.due:
            await asyncio.sleep(0.01)
        found = await api.get("/v1/alerts/history")
        assert [(each["name"], each["state"]) for each in found] == [(DISK.kind, "firing"), (DISK.kind, "resolved")]
        assert [each["text"] for each in found] == [DISK.text, "ended"], "as version 0.2.0 has recorded it"
        assert [each["state"] for each in await api.get("/v1/alerts/history?limit=1")] == ["resolved"]
        services.metadata.events.record("alert-over", "node 1", "", alert=DISK.kind, severity="warning", seconds=720)
        while services.metadata.events.due:
            await asyncio.sleep(0.01)
        assert (await api.get("/v1/alerts/history"))[-1]["text"] == "ended after 12 minutes"


async def test_a_silence_is_listed_without_its_alert_until_it_is_ended(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        order = {"name": DISK.kind, "subject": "a, b@c"}
        await api.ask("POST", "/v1/alerts/silence", {**order, "minutes": 5})
        (silence,) = await api.get("/v1/alerts/silences")
        await api.ask(
            "POST", "/v1/alerts/silence", {"name": silence["name"], "subject": silence["subject"], "minutes": 0}
        )
        assert await api.get("/v1/alerts/silences") == []
