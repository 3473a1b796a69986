"""The commands for hotspots, tiers and gossip, on a real cluster and with an invented answer."""

from __future__ import annotations

import json
import time
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner
from msgspec import convert, structs

from sprawl.admin import cli
from sprawl.admin.tui.listing import Listing
from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views.hotspots import HotspotsPanel, HotspotsView
from sprawl.base.contract.gossip import GossipFinding
from sprawl.base.contract.hotspots import ClusterHotspots, LoadRise
from sprawl.intelligence import hotspot_commands as hotspots
from sprawl.intelligence.hotspots.hotspot_texts import hotspot_line
from sprawl.operations.cluster.gossip import joined_findings
from sprawl.operations.cluster.hotspots import hotspot_cells
from sprawl.testing import Cluster
from tools.console.pretended_cluster import PretendedCluster

ANSWER = convert(PretendedCluster().answers["/v1/hotspots"](), ClusterHotspots)


def admin(*words: str) -> str:
    result = CliRunner().invoke(cli.app, words)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_wording_of_a_hotspot_with_its_chart_and_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hotspots, "ask", lambda *_, **__: ANSWER)
    lines = [" ".join(line.split()) for line in admin("hotspots", "-b", "127.0.0.1:1", "-o", "table").splitlines()]
    assert lines[2] == "orders.placed-1 now 4 MB/s - tenant-42 90% shop-7 96% writes -"
    assert "forecast: like yesterday at this time, according to LightGBM (trained on this cluster)" in lines
    assert "producers: shop-7 (User:shop at 10.0.4.7) 96%" in lines
    assert "predicted |▂▃▆▇▇▆" in lines
    assert lines[-1].startswith("record: 7 predicted, 5 missed, 4 false alarms, 1 open since 2026-06-19")
    assert ANSWER.summary.startswith("clicks.placed-3 is predicted to be hot in about 10 min (85% probability): from 2")


def test_hotspot_whose_traffic_has_ended_states_both_periods() -> None:
    rise = LoadRise(at=300_000, chance=None, reason=None, usual=26e3, peak=26e3)
    ended = structs.replace(ANSWER.hotspots[1], rise=rise, traffic=0.0, topic_share=None)
    periods = "26 KB/s in+out in the five minutes from 00:05 UTC, and 0 B/s in the last reported minute"
    assert f"was hot: {periods}" in hotspot_line(ended, 0)
    assert hotspot_cells(ended)["hot"] == "recently"
    ongoing = structs.replace(ended, traffic=26e3)
    assert "is hot now: 26 KB/s in+out;" in hotspot_line(ongoing, 0)


async def test_screen_has_a_heat_map_that_continues_into_the_forecast() -> None:
    content = await HotspotsView().fetch(ClusterAccess(AsyncMock(http=AsyncMock(return_value=ANSWER))))
    sale, keyed, *calm = content.rows
    assert "".join(span.text for span in sale.cells[1].draw(19)) == "▂▂▂▂▂▂▂▃▂▂▂▂│▃▃▇▇▇▆"
    assert {"tenant-42 90%", "shop-7 96%", "writes"} <= set(keyed.cells[2:])
    assert [len(row.cells) for row in calm] == [len(HotspotsView.columns)] * 3


@pytest.mark.parametrize("room", [44, 56, 76])
async def test_narrow_overview_pane_keeps_the_rate(room: int) -> None:
    content = await HotspotsPanel().fetch(ClusterAccess(AsyncMock(http=AsyncMock(return_value=ANSWER))))
    listing = Listing(HotspotsPanel.columns)
    listing.update(content.rows)
    assert listing.widths(room)[2] >= len(content.rows[1].cells[2].text) > 0


def test_young_node_says_why_it_has_no_forecast_and_where_its_bytes_are() -> None:
    with Cluster(1, {"sprawl.forecast.enable": "true", "sprawl.forecast.note": "a test"}, console=True) as cluster:
        cluster.create_topic("orders")
        where = ("-b", cluster.bootstrap_servers, "-o", "json")
        answer = json.loads(admin("hotspots", *where))
        assert "up to 12 minutes of traffic" in answer["summary"]
        assert (answer["at"], answer["hotspots"], answer["record"], answer["note"]) == (None, [], None, "a test")
        admin("topic", "produce", "orders", "--value", "x" * 1000, *where)
        (row,) = json.loads(admin("tier", "usage", *where))
        assert 1000 < row["memory_bytes"] == row["disk_bytes"] < 1200
        assert row["bucket_bytes"] == 0
        assert json.loads(admin("broker", "gossip", *where)) == []


def test_finding_of_several_nodes_is_listed_once() -> None:
    findings = [
        GossipFinding(30, 3, "suspected", [1], "7.0"),
        GossipFinding(20, 3, "suspected", [2], "7.0"),
        GossipFinding(90, 3, "suspected", [2], "7.1"),
    ]
    assert joined_findings(findings) == [GossipFinding(20, 3, "suspected", [2, 1], "7.0"), findings[2]]


def test_tiered_topic_shows_its_bytes_in_the_bucket() -> None:
    with Cluster(1, {"remote.log.storage.system.enable": "true"}, console=True) as cluster:
        where = ("-b", cluster.bootstrap_servers, "-o", "json")
        admin("topic", "create", "orders", "--set", "remote.storage.enable=true", "--set", "segment.ms=1", *where)
        deadline = time.monotonic() + 60
        while not (row := json.loads(admin("tier", "usage", *where))[0])["bucket_bytes"]:
            assert time.monotonic() < deadline, "no segment has reached the bucket"
            admin("topic", "produce", "orders", "--value", "x" * 1000, *where)
        assert 1000 < row["bucket_bytes"] <= row["disk_bytes"]
        assert row["cache_bytes"] == 0
