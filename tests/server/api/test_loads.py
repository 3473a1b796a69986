"""HTTP API, doctor, metrics and screens show the same load, and name the nodes that they know nothing about."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec import convert

from sprawl.admin.tui.views.loads import ClientLoadView, LoadView
from sprawl.base.contract.alerts import ALERTS
from sprawl.base.contract.calls import NodeAnswers
from sprawl.base.contract.diagnosis import (
    Level,
)
from sprawl.base.contract.loads import LOAD, LoadRow, NodeLoad, WaitCause, WaitingRequest
from sprawl.base.reporting.node_load import LoopUse
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.http.asking import CallerQueries
from tests.operations.incident_facts import facts
from tests.server.api.asked import asked

SHOP = SimpleNamespace(client_id="shop", principal="User:app", client_host="10.0.0.5", connection_id=1)


async def test_an_overloaded_node_names_its_costliest_client(tmp_path, monkeypatch):
    monkeypatch.setattr("sprawl.node.alerts.load.BUSY_SECONDS", 0.0)
    async with asked(tmp_path) as api:
        world = api.world
        await world.create("orders")
        await world.produce("orders", 1)
        world.loop_use = LoopUse(busy=0.97, cores=0.1, longest_lag=0.2, usual_lag=0.1)
        world.built[0].producer_traffic.produced(SHOP, 900_000, 1_800_000, 180_000_000)
        partition = world.built[0].records.partitions.find("orders", 0)
        partition.appends += 900_000
        partition.bytes_in += 180_000_000
        await world.watch.measure()

        [load] = await api.get("/v1/load")
        assert (load["unknown"], load["busy"], load["loop_lag_ms"], load["commit_p99_ms"]) == (None, 0.97, 200, None)
        assert (load["full"], load["within_ms"]) == (2, 100)
        assert load["wait_ms"] >= 100
        assert load["highest_records_per_second"] == pytest.approx(load["records_per_second"] / 2, rel=0.01)
        assert load["produce_p99_ms"] >= load["produce_p50_ms"] > 0
        client = load["clients"][0]
        assert (client["client_id"], client["batch_bytes"], client["batch_records"]) == ("shop", 200, 2)

        [alert] = await api.get("/v1/alerts?of=cluster")
        assert all(name in alert["text"] for name in ("linger.ms", "'shop'"))
        [finding] = [finding for finding in await api.get("/v1/doctor") if finding["level"] == "warning"]
        assert (finding["check"], finding["message"], finding["step"]) == ("load", alert["cause"], alert["step"])
        assert all(cause["step"] in alert["text"] for cause in load["attribution"]["causes"])
        assert load["attribution"]["partitions"][0]["topic"] == "orders"

        metrics = world.values()
        assert metrics["kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent"] == pytest.approx(0.03)
        assert metrics["sprawl_node_full_ratio"] == 2
        assert metrics['sprawl_producer_batch_bytes{user="User:app",client_id="shop"}'] == 200

        access = SimpleNamespace(session=SimpleNamespace(loads=AsyncMock(return_value=[convert(load, LoadRow)])))
        [row] = (await LoadView().fetch(access)).rows
        assert (row.cells[1].label, row.cells[2], *row.cells[-2:]) == ("200%", 97, "shop", 200)
        assert (await ClientLoadView().fetch(access)).rows[0].cells[1:4] == ("shop", "User:app", "10.0.0.5")


async def test_a_busy_node_with_room_raises_no_alert_and_tells_the_balancer(tmp_path, monkeypatch):
    monkeypatch.setattr("sprawl.node.alerts.load.BUSY_SECONDS", 0.0)
    async with asked(tmp_path) as api:
        api.world.loop_use = LoopUse(busy=0.97, cores=0.97, longest_lag=0.0, usual_lag=0.0)
        for _ in range(20_000):
            api.world.built[0].producer_traffic.produced(SHOP, 2, 2, 200)
        await api.world.watch.measure()
        [load] = await api.get("/v1/load")
        assert load["full"] == api.world.built[0].used_capacity.fullness < 0.5
        assert await api.get("/v1/alerts?of=cluster") == []


async def test_a_node_that_has_just_started_is_not_called_overloaded(tmp_path):
    async with asked(tmp_path) as api:
        api.world.loop_use = LoopUse(busy=1.0, cores=0.06)
        await api.world.watch.measure()
        [load] = await api.get("/v1/load")
        assert (load["full"], load["busy"]) == (None, None)


async def test_an_idle_node_tells_no_wait_and_no_highest_rate(tmp_path):
    async with asked(tmp_path) as api:
        api.world.loop_use = LoopUse(busy=0.009, cores=0.009, longest_lag=0.0, usual_lag=0.0)
        await api.world.watch.measure()
        [load] = await api.get("/v1/load")
        assert (load["full"], load["wait_ms"], load["highest_records_per_second"]) == (0.01, None, None)
        assert "sprawl_produce_wait_seconds" not in api.world.values()


async def test_an_ended_alert_tells_its_duration_instead_of_its_complaint(tmp_path, monkeypatch):
    monkeypatch.setattr("sprawl.node.alerts.load.BUSY_SECONDS", 0.0)
    async with asked(tmp_path) as api:
        for busy in (0.97, 0.1):
            api.world.loop_use = LoopUse(busy=busy, cores=busy, longest_lag=0.2, usual_lag=0.1)
            await api.world.watch.measure()
        while api.world.built[0].metadata.events.due:
            await asyncio.sleep(0.01)
        history = await api.get("/v1/alerts/history")
        started, ended = (change["text"] for change in history if change["name"] == "SprawlNodeOverloaded")
        assert "97%" in started
        assert ended.startswith("ended after ")
        assert sum("97%" in event["reason"] for event in await api.get("/v1/events")) == 1


class MixedCluster:
    """Node 1 reports its load, and 2 and 3 respond only to other calls. Node 4 hangs, and 5 is dead."""

    runtime = SimpleNamespace(clock=SimpleNamespace(wall_ms=lambda: 0))

    def active_nodes(self):
        return [1, 2, 3, 4]

    def registered_nodes(self):
        return [1, 2, 3, 4, 5]

    def silences(self):
        return ()

    async def silent(self):
        return {4}

    @property
    def calls(self):
        return self

    async def ask(self, call, query, caller, nodes=(1, 2, 3, 4)):
        known = {ALERTS: {1: [], 2: [], 3: []}, LOAD: {1: NodeLoad()}}[call]
        answers = {node: known[node] for node in nodes if node in known}
        return NodeAnswers(answers, [node for node in nodes if node not in known])


async def test_a_node_whose_alerts_are_missing_is_named():
    cluster = CallerQueries(MixedCluster(), None)
    assert await cluster.alerts() == []
    assert cluster.missed == {4}


async def test_an_unknown_load_is_not_zero_and_not_well():
    _, earlier, _, hanging, _ = await CallerQueries(MixedCluster(), None).loads()
    assert (earlier.busy, earlier.batches_per_second, hanging.unknown) == (None, None, "does not respond")
    [finding] = [finding for finding in diagnose(replace(facts((), {}), loads=[earlier])) if finding.check == "load"]
    assert (finding.level, finding.title) == (Level.UNKNOWN, "broker 2")


async def test_a_dead_node_is_listed_without_figures():
    *_, dead = await CallerQueries(MixedCluster(), None).loads()
    assert (dead.node, dead.unknown, dead.busy) == (5, "is not active", None)

    async def loads():
        return [dead]

    [row] = (await LoadView().fetch(SimpleNamespace(session=SimpleNamespace(loads=loads)))).rows
    assert row.cells[:2] == ("5", None)
    assert diagnose(replace(facts((), {}), loads=[dead])) == diagnose(facts((), {})), "the check of brokers names it"


@pytest.mark.parametrize("reason", WaitCause)
async def test_stalled_request_fails_the_doctor(tmp_path, reason):
    async with asked(tmp_path) as api:
        services = api.world.built[0]
        stalled = WaitingRequest(seconds=25, waits_for=reason, api="Produce", client_id="shop", host="10.0.0.5")
        for _ in range(2):
            services.listeners.waits.record_scan("OUTSIDE", [stalled], services.runtime.clock.monotonic())
        await api.world.watch.measure()

        [load] = await api.get("/v1/load")
        assert convert(load["oldest_request"], WaitingRequest) == stalled
        [finding] = [finding for finding in await api.get("/v1/doctor") if finding["level"] == "critical"]
        assert finding["kind"] == "SprawlRequestStalled"
        assert api.world.values()[f'sprawl_oldest_request_seconds{{waits_for="{reason}"}}'] == 25
