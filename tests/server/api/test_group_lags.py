"""The lag of groups that have not committed an offset for each partition. Every way to see it says the same."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from sprawl.admin.session import Session, Target
from sprawl.operations.doctor.examination import examine
from sprawl.operations.groups import group_lags as group_lags_module
from sprawl.operations.groups.group_lags import group_lags
from sprawl_protocol.messages import (
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
)
from tests.server.api.asked import asked
from tests.server.api.group_members import ClassicMember, ConsumerMember, StreamsMember, lags

COMMITTED, ALL = 3, 7


@pytest.mark.parametrize("kind", [ClassicMember, ConsumerMember, StreamsMember])
async def test_records_of_a_partition_without_a_commit_are_unread(
    tmp_path: Path, kind: type[ClassicMember | ConsumerMember | StreamsMember]
) -> None:
    async with asked(
        tmp_path, group_initial_rebalance_delay_ms="0", group_streams_initial_rebalance_delay_ms="0"
    ) as api:
        await api.world.create("orders", partitions=2)
        for partition in (0, 1):
            await api.world.produce("orders", ALL, partition)
        await api.world.coordinated("billing")
        member = kind(api)
        await member.join()
        assert set((await lags(api)).values()) == {2 * ALL}, "nothing is committed"
        await member.leave()
        await api.world.commit("billing", "orders", COMMITTED)
        assert set((await lags(api)).values()) == {ALL - COMMITTED + ALL}, "a member read both partitions before"
        committed, new = await api.get("/v1/groups/billing/lag")
        assert (committed["committed_offset"], new["committed_offset"]) == (COMMITTED, None)


@pytest.mark.parametrize(("reset", "unread"), [("earliest", 2 * ALL), ("latest", 0)])
async def test_a_share_group_begins_where_its_setting_says(tmp_path: Path, reset: str, unread: int) -> None:
    async with asked(tmp_path, share_coordinator_state_topic_num_partitions="1") as api:
        await api.world.create("orders", partitions=2)
        for partition in (0, 1):
            await api.world.produce("orders", ALL, partition)
        await api.world.coordinated("billing")
        assert (await api.ask("PATCH", "/v1/groups/billing/configs", {"share.auto.offset.reset": reset}))[0] < 300
        join = ShareGroupHeartbeatRequest(
            group_id="billing", member_id="m" * 22, member_epoch=0, subscribed_topic_names=["orders"]
        )
        assert (await api.world.client.request(join, expect=ShareGroupHeartbeatResponse)).error_code == 0
        async with asyncio.timeout(30):  # until its states are made
            while len(await api.get("/v1/groups/billing/lag")) < 2:
                await asyncio.sleep(0.05)
        assert set((await lags(api)).values()) == {unread}


async def test_a_group_that_only_commits_chooses_its_partitions(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=2)
        for partition in (0, 1):
            await api.world.produce("orders", ALL, partition)
        await api.world.coordinated("billing")
        await api.world.commit("billing", "orders", COMMITTED)
        assert set((await lags(api)).values()) == {ALL - COMMITTED}


async def test_old_records_of_a_partition_without_a_commit_have_no_age(tmp_path: Path) -> None:
    """A group with `auto.offset.reset=latest` passes over them, so their age must not raise an alert."""
    async with asked(tmp_path, group_initial_rebalance_delay_ms="0") as api:
        await api.world.create("orders", partitions=2)
        await api.world.produce("orders", ALL, 1)
        await api.world.coordinated("billing")

        async def ages() -> list[float | None]:
            await api.world.watch.measure()
            return [each["lag_seconds"] for each in await api.get("/v1/groups/billing/lag")]

        member = ClassicMember(api)
        await member.join()
        await api.world.produce("orders", 1, 1)
        assert await ages() == [0, None], "a group without any commit may keep its offsets elsewhere"
        await member.leave()
        await api.world.commit("billing", "orders", 0)
        await member.join()
        assert await ages() == [0, None]
        assert (await api.get("/v1/lags"))[0]["seconds"] is None
        await api.world.produce("orders", 1, 1)
        await ages()
        first, second = await ages()
        assert first == 0
        assert second is not None and second >= 0, "nobody has read this record"


async def test_doctor_reports_the_empty_groups_that_it_omits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_lags_module, "MAX_EMPTY_GROUPS", 1)
    async with asked(tmp_path) as api:
        await api.world.create("orders", partitions=1)
        await api.world.produce("orders", ALL, 0)
        for group in ("console-consumer-1", "console-consumer-2", "shipping"):
            await api.world.coordinated(group)
            await api.world.commit(group, "orders", COMMITTED)
        session = Session(api.world.client, Target((), 60.0), api.world.runtime)

        assert [group.lag for group in await group_lags(session)] == [None, None, ALL - COMMITTED]
        (omitted,) = (finding for finding in await examine(session, None, (), 0) if finding.check == "lag")
        assert omitted.kind == "omitted-groups"
        assert "2 one-off groups" in omitted.cause

        (complete,) = (finding for finding in await examine(session, 1, (), 0) if finding.check == "lag")
        assert len(complete.subjects) == 3
