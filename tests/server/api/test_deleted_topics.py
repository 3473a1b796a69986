"""A deleted topic comes back whole, or the answer says why not."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from sprawl.base.contract.topics import NewTopic
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.operations.groups.groups import share_offsets
from sprawl.operations.groups.seeking import seek
from sprawl.operations.topics.topics import create_topic, plan_purge, purge_topics, undo_notes
from tests.server.api.acls import restrict
from tests.server.api.admin_session import SessionWithApi
from tests.server.api.asked import RESTRICTED, asked
from tools.harness.waiting import eventually

DELETED = "/v1/deleted-topics"


async def undelete(api, topic, **body):
    return await api.ask("POST", f"{DELETED}/{topic}/undelete", body)


async def next_offsets(api, topic):
    return [row["next_offset"] for row in await api.get(f"/v1/topics/{topic}/partitions")]


def kept_directories(tmp_path):
    return list((tmp_path / "data").glob("*-kept-delete"))


@pytest.mark.parametrize("name", ["orders", "x" * 249])
async def test_topic_comes_back_after_a_restart_with_records_settings_and_offsets(tmp_path: Path, name) -> None:
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        await create_topic(session, NewTopic(name, 2, settings={"retention.ms": "-1"}))
        await api.world.produce(name, 7)
        await api.world.produce(name, 2, partition=1)
        await api.world.coordinated("billing")
        await api.world.commit("billing", name, 3)
        await api.world.delete(name)
        assert (await api.ask("GET", f"/v1/topics/{name}"))[0] == 404
        assert await session.offsets("billing") == {}
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        (row,) = await api.get(DELETED)
        assert (row["name"], row["partitions"], row["problem"]) == (name, 2, "")
        assert row["disk_bytes"] > 0
        assert 0 < row["left_ms"] <= 86_400_000
        assert (await undelete(api, name, plan=True))[0] == 200
        assert (await api.ask("GET", f"/v1/topics/{name}"))[0] == 404
        status, topic = await undelete(api, name)
        assert (status, topic["id"], topic["warnings"]) == (200, row["id"], [])
        assert await next_offsets(api, name) == [7, 2]
        assert api.world.built[0].image().config(ConfigKind.TOPIC, name) == {"retention.ms": "-1"}
        assert await session.with_retries(lambda: session.offsets("billing")) == {(name, 0): 3}
        assert await api.get(DELETED) == []
        await api.world.produce(name, 1)
        assert await next_offsets(api, name) == [8, 2]


async def test_topic_comes_back_beside_a_new_one_of_its_name(tmp_path: Path) -> None:
    async with asked(tmp_path, share_coordinator_state_topic_num_partitions="1") as api:
        session = SessionWithApi(api)
        await api.world.coordinated("billing")
        await api.world.create("orders")
        await api.world.produce("orders", 7)
        await api.world.commit("billing", "orders", 5)
        start = {("orders", 0): 4}
        await session.with_retries(lambda: seek(session, "mails", start, share=True))
        await api.world.delete("orders")
        await api.world.create("orders")
        await api.world.produce("orders", 2)
        assert await session.offsets("billing") == {}
        await api.world.commit("billing", "orders", 1)
        assert (await undelete(api, "orders"))[0] == 409
        assert (await undelete(api, "orders", name="__transaction_state"))[0] == 400
        assert (await undelete(api, "orders", name="../up"))[0] == 400
        assert (await undelete(api, "orders", name="orders-old"))[0] == 200
        assert (await next_offsets(api, "orders"), await next_offsets(api, "orders-old")) == ([2], [7])
        assert await session.offsets("billing") == {("orders", 0): 1, ("orders-old", 0): 5}
        starts = (await share_offsets(session, await session.coordinator("mails"), ["mails"]))["mails"]
        assert {part: start.start_offset for part, start in starts.items()} == {("orders-old", 0): 4}


async def test_purge_of_a_live_topic_spares_earlier_ones_of_its_name(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        for count in (1, 2, 3):
            await api.world.create("orders")
            await api.world.produce("orders", count)
            if count < 3:
                await api.world.delete("orders")
        await purge_topics(session, await plan_purge(session, ["orders"]))
        _, first = await api.get(DELETED)
        status, problem = await undelete(api, "orders")
        assert (status, "by its ID" in problem["detail"]) == (400, True)
        assert (await undelete(api, first["id"], name="first"))[0] == 200
        assert await next_offsets(api, "first") == [1]
        await purge_topics(session, await plan_purge(session, ["orders"]))
        assert (await undelete(api, "orders"))[0] == 404
        await eventually(lambda: asyncio.to_thread(lambda: not kept_directories(tmp_path)))


async def test_topic_is_given_up_when_its_time_is_over(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await api.world.delete("orders")
        assert kept_directories(tmp_path)
        controller = api.world.built[0].metadata.controller
        await controller.set_config(ConfigKind.BROKER, "", "sprawl.deleted.topic.retention.ms", "0")
        await eventually(lambda: asyncio.to_thread(lambda: not kept_directories(tmp_path)))
        await api.world.create("other")
        await api.world.delete("other")
        assert await api.get(DELETED) == []


async def test_delay_topic_is_refused_by_name(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await create_topic(SessionWithApi(api), NewTopic("later", settings={"sprawl.deliver.to": "orders"}))
        await api.world.delete("later")
        status, problem = await undelete(api, "later")
        assert (status, problem["detail"]) == (
            422,
            "Topic 'later' cannot be undeleted: deleted delay topics are not retained.",
        )
        assert not kept_directories(tmp_path)


async def test_undeleting_takes_rights_on_both_names(tmp_path: Path) -> None:
    async with asked(tmp_path, sprawl_masked_fields="orders:value.card", **RESTRICTED) as api:
        await api.world.create("orders")
        await api.world.delete("orders")
        rule = {"resource_type": "cluster", "resource": "kafka-cluster", "pattern": "literal", "host": "*"}
        rule |= {"permission": "allow", "principal": "User:ANONYMOUS", "operation": "alter"}
        assert (await api.ask("POST", "/v1/acls", rule))[0] == 201
        await api.allow("User:other", "orders", "read")
        await api.allow("User:other", "copy", "create")
        assert await api.get(DELETED) == []
        assert (await undelete(api, "orders", name="copy"))[0] == 404
        for name, right in (("orders", "describe"), ("orders", "read"), ("copy", "create")):
            await api.allow("User:ANONYMOUS", name, right)
            assert (await undelete(api, "orders", name="copy"))[0] == 403
        assert (await api.ask("DELETE", f"{DELETED}/orders"))[0] == 403
        for name, right in (("orders", "delete"), ("copy", "write")):
            await api.allow("User:ANONYMOUS", name, right)
            assert (await undelete(api, "orders", name="copy"))[0] == 403
        await api.allow("User:ANONYMOUS", "orders", "alter")
        status, problem = await undelete(api, "orders", name="copy")
        assert status == 422
        assert "the mask of value.card would no longer apply" in problem["detail"]
        status, topic = await undelete(api, "orders", name="copy", drop_protection=True)
        assert (status, topic["warnings"]) == (200, ["the mask of value.card would no longer apply"])


async def test_offsets_survive_a_coordinator_that_missed_the_deletion(tmp_path: Path, monkeypatch) -> None:
    async def miss(*_) -> None:
        pass

    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        monkeypatch.setattr(api.world.built[0].groups.service.coordinator, "forget_topics", miss)
        await api.world.coordinated("billing")
        await api.world.create("orders")
        await api.world.commit("billing", "orders", 5)
        await api.world.commit("audit", "orders", 6)
        assert await session.offsets("audit") == {("orders", 0): 6}  # the coordinator remembers that it has looked
        await api.world.delete("orders")
        await api.world.create("orders")
        await api.world.commit("billing", "orders", 1)
        assert (await undelete(api, "orders", name="old"))[0] == 200
        assert await session.offsets("billing") == {("orders", 0): 1, ("old", 0): 5}
        assert await session.offsets("audit") == {("old", 0): 6}


@pytest.mark.parametrize(
    ("masks", "former", "new", "missing"),
    [
        ("", ["read"], ["all"], ("orders", "delete")),
        ("", ["read", "delete"], ["create"], ("mine", "write")),
        ("*:value.pin", ["read", "delete"], ["all"], ("orders", "alter")),
    ],
    ids=["a reader takes the topic", "a creator plants records", "the owner of the new name sees no mask"],
)
async def test_another_name_takes_the_rights_of_a_move(tmp_path: Path, masks, former, new, missing) -> None:
    async with asked(tmp_path, sprawl_masked_fields=masks, **RESTRICTED) as api:
        await api.world.create("orders")
        await api.world.delete("orders")
        await restrict(api, {"orders": former, "mine": new})
        assert (await undelete(api, "orders", name="mine"))[0] == 403
        await api.allow("User:ANONYMOUS", *missing)
        assert (await undelete(api, "orders", name="mine"))[0] == 200


async def test_swap_takes_the_right_to_delete_the_newer_topic(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await api.world.create("orders")
        await api.world.delete("orders")
        await api.world.create("orders")
        await restrict(api, {"orders": ["read", "create", "write"]})
        assert (await undelete(api, "orders", replace=True))[0] == 403
        await api.allow("User:ANONYMOUS", "orders", "delete")
        assert (await undelete(api, "orders", replace=True))[0] == 200


async def test_swap_keeps_the_records_and_offsets_of_both_topics(tmp_path: Path) -> None:
    async with asked(tmp_path, auto_create_topics_enable="true") as api:
        session = SessionWithApi(api)
        await api.world.coordinated("billing")
        await create_topic(session, NewTopic("orders", 2))
        await api.world.produce("orders", 7)
        await api.world.commit("billing", "orders", 5)
        await api.world.delete("orders")
        newer = await create_topic(session, NewTopic("orders"))
        await api.world.produce("orders", 2)
        await api.world.commit("billing", "orders", 1)
        assert (await undelete(api, "orders"))[0] == 409
        assert (await undelete(api, "orders", plan=True, replace=True))[1]["replaced"] == str(newer.id)
        assert await next_offsets(api, "orders") == [2]
        status, topic = await undelete(api, "orders", replace=True)
        assert (status, str(newer.id) in topic["warnings"][0]) == (200, True)
        assert (await undelete(api, "orders"))[0] == 409, "a repeated command does not swap back"
        assert await next_offsets(api, "orders") == [7, 0]
        assert await session.offsets("billing") == {("orders", 0): 5}
        assert (await undelete(api, str(newer.id), name="meanwhile"))[0] == 200
        assert await next_offsets(api, "meanwhile") == [2]
        assert await session.offsets("billing") == {("orders", 0): 5, ("meanwhile", 0): 1}


@pytest.mark.parametrize(
    ("settings", "status"),
    [({"retention.ms": "5000"}, 200), ({"sprawl.delete.protection": "true"}, 422), ({"sprawl.deliver.to": "t"}, 422)],
    ids=["plain", "protected", "not kept"],
)
async def test_topic_with_settings_is_swapped_only_on_request_and_if_it_can_return(tmp_path, settings, status) -> None:
    async with asked(tmp_path, auto_create_topics_enable="true") as api:
        await api.world.create("t")
        await api.world.create("orders")
        await api.world.delete("orders")
        await create_topic(SessionWithApi(api), NewTopic("orders", settings=settings))
        assert (await undelete(api, "orders"))[0] == 409
        assert (await undelete(api, "orders", replace=True))[0] == status


async def test_deletion_tells_its_undo_or_that_it_is_final(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        await api.world.create("orders")
        await create_topic(session, NewTopic("later", settings={"sprawl.deliver.to": "orders"}))
        assert await undo_notes(session, ["orders", "later"]) == [
            "`sprawl-admin topic undelete orders --yes` undoes the deletion, for up to 24 h",
            "the deletion of later is permanent: deleted delay topics are not retained",
        ]
        controller = api.world.built[0].metadata.controller
        await controller.set_config(ConfigKind.BROKER, "", "sprawl.deleted.topic.retention.ms", "0")
        assert "is permanent" in (await undo_notes(session, ["orders"]))[0]
