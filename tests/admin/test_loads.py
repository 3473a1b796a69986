"""`partition load` and `balancer plan`, from answers that have the shape their API promises."""

from __future__ import annotations

import json
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec import convert

from sprawl.admin import cli
from sprawl.base.contract.balancer import BalancerState, ClusterForecast
from sprawl.intelligence import balancer_commands as balancer
from sprawl.intelligence import partition_commands

HOT = {
    "topic": "orders",
    "partition": 3,
    "now": 1000,
    "bytes_in": 400.0,
    "bytes_out": 600.0,
    "requests_in": 4.0,
    "requests_out": 7.5,
    "lag": None,
    "cpu": 0.125,
    "median": [1500, 2000, 4000],
    "upper": [2000, 9000, 3000],
}


def test_partition_load_shows_busiest_partitions_and_unknown_lag_as_null(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    answer = {"at": 1, "why": None, "foreseen_by": "model", "minutes": [5, 15, 30], "errors": {}, "partitions": [HOT]}
    monkeypatch.setattr(partition_commands, "ask", lambda *_, **__: convert(answer, ClusterForecast))
    result = CliRunner().invoke(cli.app, ["partition", "load", "-o", "json"])
    (row,) = json.loads(result.stdout)
    assert (row["id"], row["bytes_out"], row["lag"], row["soon"]) == ("orders-3", 600.0, None, 9000)


def test_a_cluster_that_knows_nothing_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    answer = {"at": None, "why": "too early", "foreseen_by": None, "minutes": [], "errors": {}, "partitions": []}
    monkeypatch.setattr(partition_commands, "ask", lambda *_, **__: convert(answer, ClusterForecast))
    result = CliRunner().invoke(cli.app, ["partition", "load", "-o", "json"])
    assert (json.loads(result.stdout), result.stderr) == ([], "too early\n")


def test_balancer_plan_names_reason_for_no_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    answer: dict[str, Any] = {
        "mode": "advise",
        "paused": False,
        "controller": 1,
        "looked_at": 1,
        "foreseen_by": "now",
        "held": "partitions are under-replicated",
        "worst": 0.5,
        "nodes": [],
        "plan": None,
        "size": None,
    }
    monkeypatch.setattr(balancer, "ask", lambda *_, **__: convert(answer, BalancerState))
    result = CliRunner().invoke(cli.app, ["balancer", "plan", "-o", "table"])
    assert (result.stdout, result.stderr) == ("", "No moves planned: partitions are under-replicated\n")
    assert json.loads(CliRunner().invoke(cli.app, ["balancer", "plan", "-o", "json"]).stdout)["moves"] == []
    answer |= {"held": "", "worst": None}
    assert "have not reported their load yet" in CliRunner().invoke(cli.app, ["balancer", "plan"]).stderr
