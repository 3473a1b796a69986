"""A share group is shown as other groups are, with its deliveries, and leads to its dead letters."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from msgspec import convert

from sprawl.admin.tui.cells import seconds_cell
from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views import groups
from sprawl.admin.tui.views.groups import GroupOffsetsView
from sprawl.base.contract.groups import LagRow
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.groups.groups import SHARE, GroupMembers, GroupPosition, GroupProgress, MemberDescription

MEMBERS = tuple(MemberDescription(name, None, name, "/10.0.0.1", {"mails": [0]}) for name in "ab")
FOUND = GroupProgress(
    GroupMembers(SHARE, SHARE, "Stable", "", MEMBERS),
    coordinator=1,
    positions={("mails", 0): GroupPosition(offset=7, end=12, lag=5)},
)
TOLD = {
    "/v1/groups/mails/lag": [LagRow("mails", 0, 7, 12, 5, lag_seconds=2.5)],
    "/v1/groups/mails/deliveries": [
        {
            "topic": "mails",
            "partition": 0,
            "locked": 3,
            "oldest_lock_seconds": 4.0,
            "deliveries": [{"count": 1, "records": 2}, {"count": 3, "records": 1}],
        }
    ],
}


def access(told: dict[str, Any]) -> ClusterAccess:
    async def get(path: str, *, answer: type, broker: int | None = None) -> Any:
        if path not in told:
            raise ClusterRefusedError("no broker serves HTTP")
        return convert(told[path], answer)

    return cast(
        "ClusterAccess",
        SimpleNamespace(session=SimpleNamespace(now_ms=int), get=get, get_optional=AsyncMock(return_value=None)),
    )


@pytest.fixture
def settings(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, Any]]:
    """Returns the recorded settings of the group."""
    found: list[dict[str, Any]] = []

    async def describe(*_: Any, **__: Any) -> Any:
        return FOUND

    async def configs(*_: Any, **__: Any) -> list[dict[str, Any]]:
        if not found:
            raise ClusterRefusedError("an old broker")
        return found

    monkeypatch.setattr(groups, "group_progress", describe)
    monkeypatch.setattr(groups, "describe_settings", configs)
    return found


async def test_deliveries_and_dead_letters_are_shown(settings: list[dict[str, Any]]) -> None:
    settings.append(SimpleNamespace(name="errors.deadletterqueue.topic.name", value="dlq.mails"))
    view = GroupOffsetsView("mails", share=True)
    found = await view.fetch(access(TOLD))
    assert found.rows[0].cells == (
        "mails",
        "0",
        7,
        12,
        5,
        seconds_cell(2.5),
        None,
        "2 x 1, 1 x 3",
        "4 s",
        "2 members",
    )
    assert [note.text for note in found.notes] == [
        "Stable, 2 members, coordinator 1",
        "5 records, 2 s",
        "3 records are acquired, the oldest for 4 s; unacknowledged: 2 x 1, 1 x 3",
        "dlq.mails",
    ]
    (turn,) = view.jumps()
    assert turn.to(None, "").title == "Dead letters in dlq.mails"


@pytest.mark.usefixtures("settings")
async def test_share_group_view_names_settings_for_missing_columns() -> None:
    view = GroupOffsetsView("mails", share=True)
    found = await view.fetch(access({}))
    assert found.rows[0].cells == ("mails", "0", 7, 12, 5, None, None, None, None, "2 members")
    assert "delay unknown" in found.notes[1].text
    assert "errors.deadletterqueue.topic.name is not set" in found.notes[-1].text
    (turn,) = view.jumps()
    with pytest.raises(ValueError, match="is not set"):
        turn.to(None, "")
