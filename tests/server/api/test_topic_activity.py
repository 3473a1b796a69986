"""Topics are listed with their size and traffic, sorted, for callers who may see them."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

from sprawl.server.api.topic_activity import TopicActivity, TopicSums
from tests.server.api.asked import RESTRICTED, asked


async def test_topics_are_sorted_by_what_they_hold(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        for name, records in (("orders", 3), ("clicks", 5), ("empty", 0)):
            await api.world.create(name, partitions=2)
            given = [{"value": "x" * 100, "timestamp": 1000 + at} for at in range(records)]
            if given:
                await api.ask("POST", f"/v1/topics/{name}/records", {"records": given})
        found = await api.get("/v1/topic-activity?only=own&sort=records&order=down")
        assert [(each["name"], each["records"], each["newest"]) for each in found] == [
            ("clicks", 5, 1004),
            ("orders", 3, 1002),
            ("empty", 0, None),
        ]
        assert found[0]["bytes"] > found[1]["bytes"] > found[2]["bytes"] == 0
        [second] = await api.get("/v1/topic-activity?only=own&first=1&limit=1&search=E")
        assert second["name"] == "orders"


async def test_clients_of_a_topic_are_named(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        await api.world.produce("orders", 1)
        found = await api.get("/v1/topics/orders/clients")
        [writer] = found["writers"]
        assert (writer["principal"], writer["host"]) == ("User:ANONYMOUS", "127.0.0.1")
        assert writer["latest"] > 0
        assert found["groups"] == []
        assert (await api.ask("GET", "/v1/topics/nothing/clients"))[0] == 404


async def test_topics_are_marked_by_their_settings(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        for name, configs in {
            "orders": {"retention.ms": "60000", "retention.bytes": "5000000", "sprawl.delete.protection": "true"},
            "all-orders": {"cleanup.policy": "compact", "confluent.value.schema.validation": "true"},
            "orders.later": {"sprawl.deliver.to": "orders"},
        }.items():
            assert (await api.ask("POST", "/v1/topics", {"name": name, "configs": configs}))[0] == 201
        assert {row["name"]: row["marks"] for row in await api.get("/v1/topic-activity?only=own")} == {
            "all-orders": ["compacted", "validated"],
            "orders": ["protected"],
            "orders.later": ["delayed"],
        }
        [orders] = await api.get("/v1/topic-activity?name=orders")
        assert (orders["name"], orders["retention_ms"], orders["retention_bytes"]) == ("orders", 60_000, 5_000_000)
        assert (await api.get("/v1/topics/all-orders"))["retention_ms"] == -1, "compaction deletes nothing by age"


async def test_marks_need_the_right_to_see_settings(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.world.create("orders")
        await api.allow("User:ANONYMOUS", "orders", "describe")
        [row] = await api.get("/v1/topic-activity?name=orders")
        assert not {"marks", "retention_ms"} & {*row, *await api.get("/v1/topics/orders")}


async def test_the_topic_of_the_registry_is_internal(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.ask("POST", "/v1/topics", {"name": "_schemas", "configs": {"cleanup.policy": "compact"}})
        assert (await api.get("/v1/topics/_schemas"))["internal"]
        assert await api.get("/v1/topic-activity?only=own") == []
        cluster = await api.get("/v1/cluster")
        assert cluster["topics"] == cluster["internal_topics"]


def test_a_topic_without_all_its_leaders_has_no_partial_sums() -> None:
    known = TopicActivity({"t": TopicSums("t", bytes=5)}, {})
    topic = SimpleNamespace(name="t", partitions=[SimpleNamespace(leader=1), SimpleNamespace(leader=-1)])
    health = SimpleNamespace(topic=topic, leaderless=1)
    assert (known.of(health), known.tiers_of(health)) == (None, None)
