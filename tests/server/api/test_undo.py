"""Protected topics stay, and a seek can be taken back."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.base.contract.topics import NewTopic
from sprawl.cluster.metadata.image import ConfigKind
from sprawl.operations.errors import NOT_FOUND, PARTIAL, ClusterRefusedError
from sprawl.operations.groups.groups import delete_groups
from sprawl.operations.groups.seeking import Aim, plan_seek, seek, targets, undo_seek
from sprawl.operations.offsets import LATEST
from sprawl.operations.topics.topics import create_topic, delete_topics, plan_delete, plan_purge, trim
from sprawl_protocol.errors import ErrorCode
from tests.server.api.admin_session import SessionWithApi
from tests.server.api.asked import asked


async def test_protected_topic_keeps_its_records(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        await create_topic(session, NewTopic("orders", settings={"sprawl.delete.protection": "TRUE"}))
        await api.world.produce("orders", 7)
        for attempt in (delete_topics(session, ["orders"]), trim(session, "orders", None, None, execute=True)):
            with pytest.raises(ClusterRefusedError, match=r"sprawl\.delete\.protection") as refusal:
                await attempt
            assert refusal.value.code is ErrorCode.POLICY_VIOLATION
        assert (await api.ask("DELETE", "/v1/topics/orders"))[0] == 422
        assert (await api.get("/v1/topics/orders/partitions"))[0]["oldest_offset"] == 0
        controller = api.world.built[0].metadata.controller
        await controller.set_config(ConfigKind.TOPIC, "orders", "sprawl.delete.protection", "false")
        await delete_topics(session, ["orders"])


async def test_plans_refuse_a_protected_topic(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        await create_topic(session, NewTopic("orders", settings={"sprawl.delete.protection": "TRUE"}))
        await api.world.produce("orders", 7)
        for plan in (plan_delete, plan_purge):
            with pytest.raises(ClusterRefusedError, match="protected from deletion"):
                await plan(session, ["orders"])
        with pytest.raises(ClusterRefusedError, match="protected from deletion"):
            await trim(session, "orders", None, None, execute=False)


async def test_partial_deletion_names_the_deleted_topics(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        await create_topic(session, NewTopic("orders", settings={"sprawl.delete.protection": "true"}))
        await create_topic(session, NewTopic("clicks"))
        with pytest.raises(ClusterRefusedError, match="deleted clicks, but not orders: POLICY_VIOLATION") as refusal:
            await delete_topics(session, ["clicks", "orders"])
        assert refusal.value.exit_code == PARTIAL


async def test_seek_is_undone_after_later_commits_and_a_restart(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        await api.world.create("orders", partitions=2)
        await api.world.produce("orders", 7)
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", 3)
        with pytest.raises(ClusterRefusedError, match="no seek to undo") as refusal:
            await undo_seek(session, "billing", execute=True)
        assert refusal.value.exit_code == NOT_FOUND
        assert (await api.ask("POST", "/v1/groups/billing/seek", {"to": "latest", "topic": "orders"}))[0] == 200
        await api.world.produce("orders", 2)
        await api.world.commit("billing", "orders", 9)
    async with asked(tmp_path) as api:
        session = SessionWithApi(api)
        await session.with_retries(lambda: session.offsets("billing"))
        plan = await undo_seek(session, "billing", execute=False)
        assert [(row.committed, row.target) for row in plan] == [(9, 3), (0, None)]
        assert await session.offsets("billing") == {("orders", 0): 9, ("orders", 1): 0}
        await undo_seek(session, "billing", execute=True)
        assert await session.offsets("billing") == {("orders", 0): 3}
        assert await api.get("/v1/groups/billing/seek") == [{"topic": "orders", "partition": 0, "offset": 9}]
        await seek(session, "billing", targets(await plan_seek(session, "billing", (), Aim(LATEST))))
        await delete_groups(session, ["billing"])
        assert await api.get("/v1/groups/billing/seek") == []
