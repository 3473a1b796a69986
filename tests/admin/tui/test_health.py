"""The health state is the worst thing known, and stale data is marked as such."""

from __future__ import annotations

import asyncio
import json
from time import monotonic
from unittest.mock import AsyncMock
from uuid import UUID

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.tui.cells import BLANK
from sprawl.admin.tui.health import ClusterHealth, alert_levels, fetch_health, partition_state, replication_health
from sprawl.admin.tui.pane import LiveView
from sprawl.admin.tui.survey import BrokerLiveness, CachedQuery, Survey
from sprawl.admin.tui.view import ClusterAccess, ViewContent
from sprawl.admin.tui.views.overview import LagPanel
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.groups import TotalLag
from sprawl.base.contract.loads import ClusterBackup
from sprawl.operations.layout import Placed
from sprawl.testing import Cluster
from sprawl_protocol.messages import DescribeClusterBroker
from tests.admin.tui.pilot import screens, texts
from tests.node.alerts.staged import alert_of

ORDERS = Placed("orders", UUID(int=1), 0, 1, 0, (1, 2), (1, 2))


@pytest.mark.parametrize(
    ("listed", "fenced", "silent", "problem", "online"),
    [
        ((1, 2, 3), (3,), (), "Broker 3 is offline", "2/3"),  # it has no replicas
        ((1, 2, 3), (), (2,), "Broker 2 is not responding", "2/3"),
        ((1, 2, 3), (3,), (3,), "Broker 3 is offline", "2/3"),
        ((1,), (), (), "Broker 2 is offline", "1/2"),  # older Kafka versions do not list fenced brokers
    ],
)
def test_wording_of_unavailable_brokers(listed, fenced, silent, problem, online) -> None:
    brokers = [DescribeClusterBroker(broker_id=node, is_fenced=node in fenced) for node in listed]
    problems, facts = replication_health([ORDERS], BrokerLiveness(brokers, 1, silent))
    assert [text for level, text in problems if level is Level.CRITICAL] == [problem]
    assert facts[0].text == f"{online} brokers"


@pytest.mark.parametrize(("silent", "state"), [((3,), "ok"), ((2,), "under-replicated"), ((1,), "unavailable")])
def test_partition_with_a_silent_replica_is_not_ok(silent, state) -> None:
    assert partition_state(ORDERS, silent) == state


def access_with(responses: dict[str, object], silent: tuple[int, ...] = ()) -> ClusterAccess:
    """Returns a healthy cluster without alerts, whose survey has these responses by name."""
    survey = Survey()
    brokers = [DescribeClusterBroker(broker_id=node) for node in (1, 2)]
    defaults = {"brokers": (1, brokers), "layout": [ORDERS], "silent": silent, "routes": None}
    empty = {name: [] for name in ("alerts", "verdicts", "voters", "group_names")}
    for name, response in (defaults | empty | responses).items():
        setattr(survey, name, CachedQuery(AsyncMock(return_value=response)))
    return ClusterAccess(AsyncMock(), survey)


@pytest.mark.parametrize(("age", "level"), [(3.0, Level.OK), (None, Level.UNKNOWN)])
async def test_backup_of_unknown_age_rules_out_green(age, level) -> None:
    assert (await fetch_health(access_with({"backup": ClusterBackup(True, age)}))).level is level


@pytest.mark.parametrize(
    ("lags", "silent", "title"),
    [
        ([], (), "no groups"),
        ([], (2,), "? unavailable"),
        ([TotalLag("billing", 537, 1.0, 1)], (), "1 group, billing lags by ≥ 537"),
        ([TotalLag("billing", 0, 0.0, 1)], (), "1 group, lag partly unknown"),
        ([TotalLag("billing", 0, 0.0)], (2,), "1 group, lag partly unknown, incomplete"),
    ],
)
async def test_lag_title_reports_what_is_missing(lags, silent, title) -> None:
    assert (await LagPanel().fetch(access_with({"lags": lags}, silent))).summary.text == title


def test_reopened_view_shows_the_age_of_its_content() -> None:
    live = LiveView(LagPanel(), ViewContent(created=monotonic() - 35))
    assert live.summary.text.startswith("? stale: 3")
    live.update(ViewContent())
    assert not live.is_stale


@pytest.mark.parametrize(("silenced_until", "level"), [(None, Level.CRITICAL), (1, Level.WARNING)])
def test_critical_alert_rules_out_green_even_if_silenced(silenced_until, level) -> None:
    alerts = [alert_of("SprawlDiskFull", silenced_until=silenced_until)]
    assert ClusterHealth((), (), BLANK, alert_levels(alerts)).level is level


@pytest.mark.long
async def test_offline_broker_and_lost_quorum_show_on_all_screens() -> None:
    async with Cluster(3, in_memory=True, console=True) as cluster:
        cluster.create_topic("orders", partitions=3)
        async with screens(cluster.bootstrap_servers, (120, 36), first="brokers") as hands:
            await hands.shows("3/3 brokers", "alive 2/2", "controller", "voter", "actual / fair share")
            cluster.node(3).kill()
            await hands.shows("✖ Critical", "2/3 brokers", "✖ offline", "dead 2/2")
            await hands.press("1")
            await hands.shows("✖  Broker 3 is offline")
            await hands.press("enter")
            await hands.until(lambda: hands.keys and hands.keys[0].startswith("brokers"), "Enter opens the doctor")
            await hands.shows("Fix", "tart broker 3")

            # The bootstrap list begins with broker 1, so the TUI's own connection survives.
            cluster.node(2).kill()
            await hands.press("1")
            await hands.shows("✖  Metadata quorum has no majority", "1/3 brokers", "1 of 3 online, no controller")
            await hands.shows("Consumer lag ─ ? unavailable", "no response from broker 2")
            await hands.until(lambda: " unavailable" in hands.lines[0], "the header counts unavailable partitions")
            assert "no alerts" not in hands.lines[0]
            await hands.until(lambda: "No records are being produced" not in hands.text, "unknown rates are not zero")
            await hands.press("4")
            await hands.shows("leaders unknown without a quorum", "✖ silent")
            assert not any(row.source.controller for row in hands.screen.listing.shown)
            await hands.say("partitions")
            await hands.shows("✖ unavailable")
            rows = map(texts, hands.screen.listing.shown)
            assert {cells[-1] for cells in rows if cells[2] == "2"} == {"✖ unavailable"}

        words = "broker", "list", "-b", cluster.bootstrap_servers, "-o", "json"
        result = await asyncio.to_thread(CliRunner().invoke, cli.app, words)
        assert result.exit_code == 0, result.output
        brokers = [(row["state"], row["controller"], bool(row["version"])) for row in json.loads(result.stdout)]
        assert brokers == [("active", False, True), ("silent", False, False), ("fenced", False, False)]
        assert "no response from broker 2" in result.stderr


@pytest.mark.long
async def test_rows_stay_with_their_age_while_the_cluster_is_unreachable() -> None:
    with Cluster(1, in_memory=True) as cluster:
        cluster.create_topic("orders")
        async with screens(cluster.bootstrap_servers, first="topics") as hands:
            await hands.shows("● Healthy", "orders")
            cluster.node(1).kill()
            await hands.shows("✖ Unreachable", "? stale:", " s old", "no broker could be reached", "orders")
            assert hands.app.frame.panes[0].table.rich_style.dim
            cluster.node(1).start()
            await hands.until(lambda: "● Healthy" in hands.text and "stale" not in hands.text, "it reconnects")
