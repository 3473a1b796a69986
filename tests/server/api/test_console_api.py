"""The web console's requests to the HTTP API: traffic, lag, pages of topics, and access control."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.node.collectors import watch
from tests.server.api.asked import asked


async def test_traffic_and_lag_over_time(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", 0)
        now, history = api.world.runtime.clock.wall_ms(), api.world.built[0].monitoring.history
        for ago in range(6, -1, -1):
            history.record_traffic(now - 60_000 * ago, {"orders": (60_000.0 * (6 - ago), 0.0, 0.0)})
        traffic = await api.get("/v1/traffic?minutes=60")
        assert (len(traffic["points"]), traffic["missing"]) == (60, [])
        assert (traffic["points"][0]["bytes_in"], traffic["points"][-1]["bytes_in"]) == (None, 1000.0)
        assert (await api.get("/v1/traffic?topic=orders"))["points"][-1]["bytes_in"] == 1000.0
        await api.world.produce("orders", 7)
        await api.world.watch.measure()
        [lag] = await api.get("/v1/lags")
        assert (lag["group"], lag["records"]) == ("billing", 7)
        assert [each["records"] for each in await api.get("/v1/groups/billing/lag/history")] == [7]


async def test_topics_and_partitions_come_in_pages(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        for name in ("a.orders", "b.mails", "c.Orders"):
            await api.world.create(name, partitions=3)

        async def names(query: str) -> list[str]:
            return [each["name"] for each in await api.get(f"/v1/topics?{query}")]

        assert await names("search=ORDERS") == ["a.orders", "c.Orders"]
        assert await names("after=a.orders&limit=1") == ["b.mails"]
        assert await names("only=unhealthy") == []
        page = await api.get("/v1/topics/b.mails/partitions?first=1&limit=1")
        assert [(each["id"], each["next_offset"]) for each in page] == [(1, 0)]
        assert await api.get("/v1/topics/b.mails/partitions?first=3") == []


async def test_changes_must_not_come_from_pages_of_other_sites(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        for headers in (
            {"sec_fetch_site": "cross-site"},
            {"sec_fetch_site": "same-site", "origin": "http://localhost:8080"},
            {"origin": "http://localhost:8080"},
            {"origin": "null"},
        ):
            assert (await api.ask("POST", "/v1/balancer/pause", **headers))[0] == 403, headers
        for headers in ({}, {"sec_fetch_site": "same-origin"}, {"origin": "http://localhost:9644"}):
            assert (await api.ask("POST", "/v1/balancer/resume", **headers))[0] == 200, headers


async def test_entries_of_the_access_control_list(tmp_path: Path) -> None:
    entry = {
        "resource_type": "topic",
        "resource": "orders.",
        "pattern": "prefixed",
        "principal": "User:ann",
        "host": "*",
        "operation": "describe-configs",
        "permission": "allow",
    }
    settings = {"authorizer_class_name": "StandardAuthorizer", "super_users": "User:ANONYMOUS"}
    async with asked(tmp_path, **settings) as api:
        assert await api.ask("POST", "/v1/acls", entry) == (201, entry)
        assert await api.get("/v1/acls") == [entry]
        assert (await api.ask("POST", "/v1/acls/delete", {**entry, "host": "10.0.0.1"}))[0] == 404
        assert await api.ask("POST", "/v1/acls/delete", entry) == (204, None)
        assert await api.get("/v1/acls") == []


async def test_settings_of_a_group_and_no_authorizer(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        assert (await api.ask("GET", "/v1/acls"))[0] == 501
        assert await api.ask("PATCH", "/v1/groups/mails/configs", {"share.auto.offset.reset": "earliest"}) == (
            204,
            None,
        )
        configs = {each["name"]: each for each in await api.get("/v1/groups/mails/configs")}
        assert configs["share.auto.offset.reset"]["value"] == "earliest"
        assert configs["share.auto.offset.reset"]["source"] == "group"


async def test_a_user_with_rights_is_not_created_without_an_authorizer(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        grant = {"read": ["orders"], "group": "billing"}
        user = {"name": "ada", "password": "secret", "new": True, "grant": grant}
        assert (await api.ask("POST", "/v1/users", user))[0] == 501
        assert await api.get("/v1/users") == []
        assert (await api.ask("POST", "/v1/acls/grant", {"principal": "User:ada", **grant}))[0] == 501


async def test_a_missing_dead_letter_topic_is_rejected(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        settings = {"errors.deadletterqueue.topic.name": "dlq.missing"}
        plan = {"action": "configure-group", "name": "mailer", "settings": settings}
        assert (await api.ask("POST", "/v1/plans", plan))[0] == 409
        assert (await api.ask("PATCH", "/v1/groups/mailer/configs", settings))[0] == 409


@pytest.mark.parametrize(
    ("resource", "setting"),
    [("topics/orders", "retention.ms"), ("brokers/1", "log.retention.ms"), ("cluster", "log.retention.ms")],
)
async def test_a_shorter_retention_deletes_records_only_with_a_confirmation(
    tmp_path: Path, resource: str, setting: str
) -> None:
    async with asked(tmp_path) as api:

        async def retention() -> str:
            [row] = [row for row in await api.get("/v1/topics/orders/configs") if row["name"] == "retention.ms"]
            return str(row["value"])

        path = f"/v1/{resource}/configs"
        await api.world.create("orders")
        assert (await api.ask("PATCH", path, {setting: "7200000"}))[0] == 204, "there is no record to delete"
        await api.world.produce("orders", 7)
        status, problem = await api.ask("PATCH", path, {setting: "3"})
        assert (status, await retention()) == (409, "7200000")
        assert "7 records of orders" in problem["detail"]
        assert (await api.ask("PATCH", path, {setting: "3", "min.insync.replicas": "many"}))[0] == 400
        assert (await api.ask("PATCH", f"{path}?delete_records=true", {setting: "3"}))[0] == 204
        assert await retention() == "3"


async def test_a_diagnosis_follows_an_offset_reset_before_the_next_poll(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch, "POLL_SECONDS", 3600.0)
    monkeypatch.setattr(watch, "_ON_DEMAND_SECONDS", 60.0)
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await api.world.produce("orders", 7)
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", 0)
        await api.world.watch.measure()
        [before] = await api.get("/v1/verdicts?group=billing")
        assert before["behind_seconds"] > 0
        api.world.watch.start()
        try:
            assert (await api.ask("POST", "/v1/groups/billing/seek", {"to": "latest"}))[0] == 200
            [after] = await api.get("/v1/verdicts?group=billing")
            assert (after["behind_seconds"], (await api.get("/v1/lags"))[0]["records"]) == (0, 0)
        finally:
            await api.world.watch.stop()
