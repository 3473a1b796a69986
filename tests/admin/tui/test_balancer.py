"""The balancer's screen, from answers that have the shape its API promises."""

from __future__ import annotations

from typing import Any, cast

import pytest
from msgspec import convert, to_builtins

from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views.balancer import BalancerView
from sprawl.operations.errors import ClusterRefusedError
from tests.admin.tui.balancer_status import MOVED, SEEN


class Answers:
    """Stands in for `ClusterAccess` and records its calls."""

    def __init__(self, state: dict[str, Any], refused: str | None = None) -> None:
        self.state = state
        self.done = {"moves": [], "refused": refused}
        self.made = [{**MOVED, "id": "m0", "came": [0.72, 0.55]}]
        self.asked: list[tuple[str, Any]] = []

    async def get(self, path: str, answer: type) -> Any:
        return convert(self.made if "history" in path else self.state, answer)

    async def post(self, path: str, body: Any = None, *, answer: type) -> Any:
        self.asked.append((path, to_builtins(body)))
        return convert(self.done, answer)


def access(answers: Answers) -> ClusterAccess:
    return cast("ClusterAccess", answers)


async def test_balancer_view_lists_pending_moves_before_completed_ones() -> None:
    found = await BalancerView().fetch(access(Answers(SEEN)))
    assert [row.cells[0] for row in found.rows] == ["proposed", "moved"]
    assert [row.cells[6:8] for row in found.rows] == [("70% 60%", None), ("70% 60%", "72% 55%")]
    assert "1: 80% / -  2: 30% / -" in found.notes[1].text


async def test_a_plan_is_approved_by_its_id() -> None:
    approve = next(each for each in BalancerView().changes() if each.label == "approve")
    answers = Answers(SEEN)
    plan = await approve.plan(access(answers), Row("", ()), "")
    assert plan.lines == ["orders-3: node 1 would use 91%"]
    assert answers.asked == [], "a plan changes nothing"
    await plan.do(access(answers))
    assert answers.asked == [("/v1/balancer/approve", {"plan": "p1"})]


async def test_balancer_view_refuses_approve_and_undo_without_moves() -> None:
    approve = next(each for each in BalancerView().changes() if each.label == "approve")
    with pytest.raises(ClusterRefusedError, match="No plan is awaiting"):
        await approve.plan(access(Answers({**SEEN, "plan": None})), Row("", ()), "")
    undo = next(each for each in BalancerView().changes() if each.label == "undo")
    answers = Answers(SEEN)
    assert "orders-3 from broker 1 to 2" in (await undo.plan(access(answers), Row("", ()), "")).lines[0]
    answers.made = []
    with pytest.raises(ClusterRefusedError, match="no moves to revert"):
        await undo.plan(access(answers), Row("", ()), "")
    refusing = access(Answers(SEEN, refused="a replica is not in sync"))
    plan = await approve.plan(refusing, Row("", ()), "")
    with pytest.raises(ClusterRefusedError, match="a replica is not in sync"):
        await plan.do(refusing)
