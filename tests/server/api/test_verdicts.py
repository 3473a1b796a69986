"""Verdicts reach the API and the doctor, as far as the caller may see them. Lag counts only what can be read."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock

import msgspec
import pytest
from msgspec.structs import replace

from sprawl.admin.session import Session, Target
from sprawl.admin.tui import survey
from sprawl.base.contract.diagnosis import (
    Level,
    Subject,
)
from sprawl.base.contract.groups import COMMIT_TIMES, LAG_SECONDS, OneGroup
from sprawl.base.contract.verdicts import Verdict, VerdictCause, VerdictKind
from sprawl.base.reporting.alerts import AlertState
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext
from sprawl.operations.groups.group_lags import group_lags
from tests.node.alerts.staged import alert_of, verdict_of
from tests.server.api.asked import RESTRICTED, asked
from tests.server.api.group_members import ClassicMember, ConsumerMember, StreamsMember, behind, deny, lags

HOT = verdict_of(VerdictKind.HOT_KEY, cause="one key", key="tenant-7")
HELD = replace(HOT, kind=VerdictKind.OPEN_TRANSACTION, key=None, transactional_id="etl", command="txn describe etl")
HELD = replace(HELD, causes=(VerdictCause(HELD.kind, "waits", command=HELD.command),))


async def test_the_doctor_shows_a_verdict_once_with_its_command(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        diagnosis = api.world.built[0].diagnosis
        diagnosis.verdicts = [HELD, replace(HOT, group="well", level=Level.OK)]
        diagnosis.alerts = [AlertState(alert_of("SprawlConsumerStuck", Subject.group("billing", "orders")), 0.0)]
        for checks in ("all", "quick"):
            findings = await api.get(f"/v1/doctor?checks={checks}")
            (finding,) = (row for row in findings if row["level"] == "warning" and row["check"] != "disk")
            assert (finding["check"], finding["subject"], finding["command"]) == ("lag", "billing", HELD.command)
            assert finding["message"].endswith("The transactional ID is etl")


@pytest.mark.parametrize(
    ("denied", "shown"),
    [
        (("topic", "other", "read"), ["tenant-7", "etl"]),
        (("topic", "orders", "read"), ["etl"]),
        (("transactional-id", "etl", "describe"), ["tenant-7"]),
        (("topic", "orders", "describe"), []),
        (("group", "billing", "describe"), []),
    ],
)
async def test_keys_and_transactional_ids_need_their_rights(tmp_path: Path, denied: tuple, shown: list[str]) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        api.world.built[0].diagnosis.verdicts = [HOT, HELD]
        await deny(api, *denied)
        answer = str(await api.get("/v1/verdicts"))
        assert [secret for secret in ("tenant-7", "etl") if secret in answer] == shown


async def test_a_masked_key_is_hidden(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED, sprawl_masked_fields="orders:key") as api:
        api.world.built[0].diagnosis.verdicts = [HOT]
        await deny(api, "topic", "orders", "alter")
        (verdict,) = await api.get("/v1/verdicts")
        assert (verdict["key"], verdict["message"]) == (None, "one key")


async def test_deleted_records_are_no_lag(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await behind(api, 2)
        api.world.built[0].records.partitions.find("orders", 0).delete_records(7)
        assert set((await lags(api)).values()) == {3}


async def test_transaction_markers_are_no_lag(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(survey, "WAIT_LIMIT_SECONDS", 60.0)
    async with asked(tmp_path) as api:
        await behind(api, 10)
        partition = api.world.built[0].records.partitions.find("orders", 0)
        await partition.append_marker(7, 0, 0, commit=True, transaction_version=0).wait()
        await api.world.watch.measure()
        (measured,) = await api.get("/v1/lags")
        (row,) = await api.get("/v1/groups/billing/lag")
        assert (measured["records"], measured["seconds"], row["lag"], row["next_offset"]) == (0, 0, 0, 11)
        session = Session(api.world.client, Target((), 60.0), api.world.runtime)
        verdicts = msgspec.convert(await api.get("/v1/verdicts"), list[Verdict])
        monkeypatch.setattr(session, "verdicts", AsyncMock(return_value=verdicts))
        listed = [*await group_lags(session), *await survey.Survey().group_lags(session)]
        assert [group.lag for group in listed] == [0, 0]
        await api.world.produce("orders", 2)
        assert [row["lag"] for row in await api.get("/v1/groups/billing/lag")] == [2]


@pytest.mark.parametrize("kind", [ClassicMember, ConsumerMember, StreamsMember])
async def test_a_group_is_rebalanced_and_a_member_removed(tmp_path: Path, kind: type[ClassicMember]) -> None:
    async with asked(tmp_path, group_initial_rebalance_delay_ms="0") as api:
        await behind(api, 2)
        path, coordinator = "/v1/groups/billing/rebalances", api.world.built[0].groups.service.coordinator

        def progress() -> object:
            group = coordinator.any_group("billing")
            return group.status if kind is ClassicMember else group.state.epoch

        assert (await api.ask("POST", path, {}))[0] == 409
        await kind(api).join()
        before = progress()
        _, (member,) = await api.ask("POST", path, {"plan": True})
        assert (await api.ask("POST", path, {"member": "nobody"}))[0] == 404
        assert progress() == before
        assert await api.ask("POST", path, {}) == (200, [member])
        assert progress() != before
        assert await api.ask("POST", path, {"member": member["id"]}) == (200, [member])
        assert (await api.get("/v1/groups/billing"))["members"] == []


async def test_a_rebalance_needs_the_right_to_read_the_group(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await behind(api, 2)
        await ConsumerMember(api).join()
        await deny(api, "group", "billing", "read")
        assert (await api.ask("POST", "/v1/groups/billing/rebalances", {}))[0] == 403


async def test_commit_times_and_member_changes_are_told_to_those_who_may_describe_the_group(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        before = api.world.runtime.clock.wall_ms()
        await behind(api, 2)
        await ConsumerMember(api).join()
        await api.world.watch.measure()
        (row,) = await api.get("/v1/groups/billing/lag")
        assert before <= row["committed_at"] <= api.world.runtime.clock.wall_ms()
        assert [change["kind"] for change in await api.get("/v1/groups/billing/member-changes")] == ["joined"]
        assert [verdict["members"] for verdict in await api.get("/v1/verdicts")] == [1]
        await deny(api, "group", "billing", "describe")
        assert (await api.ask("GET", "/v1/groups/billing/member-changes"))[0] == 403


async def test_a_group_tells_nothing_about_a_topic_that_the_user_may_not_describe(tmp_path: Path) -> None:
    async with asked(tmp_path, **RESTRICTED) as api:
        await behind(api, 2)
        await api.world.watch.measure()
        calls = api.world.built[0].metadata.calls
        user = RequestContext(0, "", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1)

        async def row_counts() -> list[int]:
            return [
                len((await calls.ask(call, OneGroup("billing"), user)).rows()) for call in (COMMIT_TIMES, LAG_SECONDS)
            ]

        assert await row_counts() == [1, 1]
        await deny(api, "topic", "orders", "describe")
        assert await row_counts() == [0, 0]
