"""The commands for hotspots, tiers and gossip, on a real cluster and with an invented answer."""

from __future__ import annotations

import json
import time

import pytest
from msgspec import convert
from typer.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.commands import hotspots
from sprawl.admin.tui.views.pulse import hotspot_notes
from sprawl.contract.gossip import GossipFinding
from sprawl.contract.hotspots import ClusterHotspots
from sprawl.operations.gossip import joined_findings
from sprawl.testing import Cluster
from tools.console.pretended_cluster import PretendedCluster

ANSWER = convert(PretendedCluster().answers["/v1/hotspots"](), ClusterHotspots)


def admin(*words: str) -> str:
    result = CliRunner().invoke(cli.app, words)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_wording_of_a_hotspot_with_its_chart_and_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hotspots, "ask", lambda *_, **__: ANSWER)
    line, _, _, actual, _, expected, _, _, record = admin("hotspots", "-b", "127.0.0.1:1", "-o", "table").splitlines()
    assert line == (
        "clicks.placed-3 gets hot in about 10 min (85% sure): from 2.0 MB/s to 9.1 MB/s, as yesterday at this time, "
        "by LightGBM (trained on this cluster); node 1's load will be 91%; proposed: move the leader of "
        "clicks.placed-3 from node 1 to 4 (`sprawl-admin balancer apply`)"
    )
    assert actual.endswith("▂|")
    assert expected.endswith(" |▂▆▇")
    assert record.startswith("record: 7 foreseen, 5 missed, 4 false, 1 open since 2026-06-19")
    assert [note.text for note in hotspot_notes(ANSWER)] == [line, record.removeprefix("record: ")]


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
