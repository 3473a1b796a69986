"""The worst group comes first, and its screen leads to its next record and its cures."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sprawl.admin.tui.views import groups
from sprawl.base.contract.cures import Cure, CuredPartition, CureOptions, CurePlan
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.groups import LagRow
from sprawl.base.contract.pauses import GroupPause, PauseOptions, PauseStatus
from sprawl.base.contract.verdicts import GroupMemberChange, MemberChangeKind, VerdictKind
from sprawl.operations.groups.group_lags import Read, lags_of
from sprawl.operations.groups.groups import GroupMembers, GroupPosition, GroupProgress
from tests.admin.tui.pilot import texts
from tests.node.alerts.staged import verdict_of


async def test_the_worst_group_comes_first():
    reads = [Read(name, "Stable", "classic", 1, "consumer", {("orders", 0): 2}, members=3) for name in "abcd"]
    access = AsyncMock()
    access.group_lags.return_value = lags_of(reads, {"orders": [0]}, {}, {("orders", 0): 9}, {})
    access.survey.groups.get.return_value = reads
    access.survey.verdicts.peek.return_value = [
        *(verdict_of(VerdictKind.WELL, group=name, level=Level.OK) for name in "bd"),
        verdict_of(VerdictKind.TOO_SLOW, group="c", behind_seconds=1000),
        verdict_of(VerdictKind.PAUSED, group="d", behind_seconds=2000),
    ]
    rows = (await groups.GroupsView().fetch(access)).rows
    assert [row.key for row in rows] == list("dcba")
    assert texts(rows[0])[:5] == ["d", "▲ paused", "3", "7", "orders"]


def test_idle_group_is_neutral():
    assert groups.verdict_cell(verdict_of(VerdictKind.IDLE, level=Level.OK)).text == "○ idle"


async def test_a_group_shows_its_last_member_its_next_record_and_its_cure(monkeypatch):
    cure = Cure("resume", "orders")
    crash = GroupMemberChange(MemberChangeKind.TIMED_OUT, 0, "app", "10.0.0.1")
    verdicts = [verdict_of(VerdictKind.LOST, cures=(cure,), last_departure=crash)]
    nobody = GroupMembers("classic", "consumer", "Empty", "", ())
    progress = GroupProgress(nobody, 1, {("orders", 0): GroupPosition(2, 10, 3)}, verdicts)
    monkeypatch.setattr(groups, "group_progress", AsyncMock(return_value=progress))
    access = AsyncMock(session=SimpleNamespace(now_ms=lambda: 120_000))
    access.get_optional.return_value = None
    access.get.side_effect = lambda path, **_: [LagRow("orders", 0, 2, 10, 3, 9.0, 0)] if path.endswith("lag") else []
    view = groups.GroupOffsetsView("billing")
    content = await view.fetch(access)
    (row,) = content.rows
    assert "2 minutes ago" in row.cells
    assert any(note.text.startswith("app@10.0.0.1 stopped sending heartbeats") for note in content.notes)
    assert "--from 7" in view.open(row).command

    resume = view.changes()[0]
    access.post.return_value = CurePlan("move", [], [], obstacle="stop its consumers")
    with pytest.raises(ValueError, match="stop its consumers"):
        await resume.plan(access, row, "")
    access.post.return_value = CurePlan("move", ["skipped: 5"], [CuredPartition("orders", 0, 2, 7)])
    plan = await resume.plan(access, row, "")
    assert plan.lines == ["move", "skipped: 5", "orders-0: 2 → 7"]
    assert access.post.call_args.args[1] == CureOptions("resume", "orders", plan=True)
    await plan.do(access)
    assert access.post.call_args.args == ("/v1/groups/billing/cures", CureOptions("resume", "orders"))


async def test_a_group_is_paused_with_its_length_and_reason_and_resumed():
    http = AsyncMock(return_value=PauseStatus("a/b", GroupPause("User:ada", "", 0, None), 3, [], 0))
    access = SimpleNamespace(session=SimpleNamespace(http=http, now_ms=lambda: 0))
    changes = {change.key: change for change in groups.GroupsView().changes()}
    row = SimpleNamespace(key="a/b")
    with pytest.raises(ValueError, match="not a positive duration"):
        await changes["P"].plan(access, row, "30")
    await (await changes["P"].plan(access, row, "1h30m no database")).do(access)
    assert http.call_args.args == ("POST", "/v1/groups/a%2Fb/pause", PauseOptions(5400, "no database"))
    await (await changes["R"].plan(access, row, "")).do(access)
    assert http.call_args.args == ("DELETE", "/v1/groups/a%2Fb/pause")
