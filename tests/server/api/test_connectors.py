"""Connectors are shown without their secrets, and changed by Kafka Connect's own API."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

from sprawl.features.connect.feature import ConnectFeature
from tests.server.api.asked import asked
from tests.server.api.connect_worker import CONFIG, PLAIN, SECRETS, connect


async def test_connectors_are_listed_restarted_and_changed(tmp_path: Path) -> None:
    with connect() as (url, changes):
        async with asked(tmp_path, sprawl_connect_url=url) as api:
            [found] = await api.get("/v1/connectors")
            assert (found["type"], found["state"], found["tasks"][0]["trace"]) == ("sink", "RUNNING", "refused")
            assert found["config"] == {**PLAIN, **dict.fromkeys(SECRETS, "(hidden)")}
            one = "/v1/connectors/to%20search"
            assert (await api.ask("POST", one, {"action": "restart"}))[0] == 204
            changed = {**found["config"], "topics": "orders,mails"}
            assert (await api.ask("PUT", f"{one}/config", changed))[0] == 204
            assert changes == [
                ("POST", "/connectors/to%20search/restart?includeTasks=true", None),
                ("PUT", "/connectors/to%20search/config", {**CONFIG, "topics": "orders,mails"}),
            ]
            status, problem = await api.ask("POST", "/v1/connectors/x", {"action": "pause"})
            assert (status, problem["detail"]) == (404, "Kafka Connect: Connector x not found")


async def test_a_node_without_connect_says_what_to_set(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        status, problem = await api.ask("GET", "/v1/connectors")
        assert status == 501
        assert "sprawl.connect.url" in problem["detail"]


async def test_failed_task_is_reported_without_its_message_even_if_connect_stops(tmp_path: Path) -> None:
    with ExitStack() as worker:
        url, _ = worker.enter_context(connect())
        async with asked(tmp_path, sprawl_connect_url=url) as api:
            feature = api.world.built[0].feature(ConnectFeature)
            for is_unreachable in (False, True):
                await feature.poll()
                assert feature.failures == {"to search": ["task 0 failed with PSQLException"]}
                assert bool(feature.problem) is is_unreachable
                worker.close()
