"""The balancer proposes moves, remembers them, takes them back, and judges them when their time has come."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.base.config.balance import BalancerMode
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.balancer.balancer import Balancer, Proposal
from sprawl.intelligence.balancer.move_history import MOVED, BalancerMove, MoveHistory, describe_outcome
from sprawl.intelligence.balancer.moves import HoldReason
from tests.cluster.controller.placed import at, placed
from tests.intelligence.balancer_inputs import events
from tests.intelligence.surveys import of, outlook

MINUTE = 60_000
ALL_ON_1 = placed(*[at([1, 2, 3], 1, [1, 2, 3])] * 4)
BUSY = [0.4, 0.3, 0.3, 0.3]


def proposed(balancer: Balancer, image: MetadataImage = ALL_ON_1, now_ms: int = 0) -> Proposal:
    return balancer.poll(now_ms, of(image, outlook(BUSY)))


def test_a_proposal_names_nodes_and_stays_the_same_while_nothing_changes() -> None:
    balancer = Balancer(300, MoveHistory())
    first = proposed(balancer)
    assert {(each.source, each.before) for each in first.moves} == {(1, (1, 2, 3))}
    assert all(each.after[0] == each.target for each in first.moves)
    assert "broker 1 is at 130% load" in first.moves[0].reason
    assert proposed(balancer, now_ms=300_000).id == first.id, "nothing was made of it"


def test_next_controller_does_not_move_recently_moved_partitions() -> None:
    balancer = Balancer(300, MoveHistory())
    for each in proposed(balancer).moves:
        balancer.move_history.add(each)
    moved = {each.partition for each in balancer.move_history}
    later = Balancer(300, MoveHistory([*events(balancer.move_history), {"kind": MOVED, "move": 5}, {}]))
    assert list(later.move_history) == list(balancer.move_history)
    again = proposed(later, now_ms=5 * MINUTE)
    assert again.moves
    assert not moved & {each.partition for each in again.moves}


def test_the_last_plan_is_taken_back_once_the_last_move_first() -> None:
    balancer = Balancer(300, MoveHistory())
    made = proposed(balancer).moves
    for each in made:
        balancer.move_history.add(each)
    back = balancer.reverting_moves(MINUTE)
    assert [(each.undoes, each.after) for each in back] == [(each.id, each.before) for each in reversed(made)]
    for each in back:
        balancer.move_history.add(each)
    assert balancer.reverting_moves(2 * MINUTE) == []


def test_when_its_time_has_come_a_move_is_judged_by_what_its_nodes_use() -> None:
    balancer = Balancer(300, MoveHistory())
    made: BalancerMove = proposed(balancer).moves[0]
    balancer.move_history.add(made)
    survey = of(placed(at([2, 1, 3], 2, [1, 2, 3]), *[at([1, 2, 3], 1, [1, 2, 3])] * 3), outlook(BUSY))
    assert not list(balancer.outcomes(made.due_ms - 1, survey))
    ((judged, used),) = balancer.outcomes(made.due_ms, survey)
    assert judged.id == made.id
    assert used == (pytest.approx(1.0), pytest.approx(0.625))
    assert "measured load: broker 1 100%, broker 2 62%" in describe_outcome(judged, used)
    assert not list(balancer.outcomes(made.due_ms, survey)), "once"
    assert list(MoveHistory(events(balancer.move_history))) == list(balancer.move_history)


def test_nothing_is_proposed_while_a_node_is_emptied() -> None:
    balancer = Balancer(300, MoveHistory())
    survey = replace(of(ALL_ON_1, outlook(BUSY)), settled=False)
    assert (balancer.poll(0, survey).moves, balancer.poll(0, survey).held) == ((), HoldReason.NODES)


@pytest.mark.parametrize("mode", [BalancerMode.LEADERS, BalancerMode.AUTO])
def test_revert_suspends_automatic_moves_from_its_broker_also_after_a_failover(mode: BalancerMode) -> None:
    balancer = Balancer(300, MoveHistory())
    survey = of(placed(*[at([1, 2, 3], 1, [1, 2, 3])] * 12), outlook([0.1] * 12))
    for move in balancer.poll(0, survey, mode).moves:
        balancer.move_history.add(move)
    for move in balancer.reverting_moves(MINUTE):
        balancer.move_history.add(move)
    successor = Balancer(300, MoveHistory(events(balancer.move_history)))
    suspended = successor.poll(16 * MINUTE - 1, survey, mode)
    assert suspended.moves, "an operator can still approve moves"
    assert not suspended.is_automatic
    other_broker = of(placed(*[at([2, 1, 3], 2, [1, 2, 3])] * 12), outlook([0.1] * 12))
    for resumed in (successor.poll(2 * MINUTE, other_broker, mode), successor.poll(16 * MINUTE, survey, mode)):
        assert resumed.moves
        assert resumed.is_automatic


AFTER_RESTART_OF_3 = placed(
    *[at([1, 2, 3], 1, [1, 2, 3]), at([2, 3, 1], 2, [1, 2, 3])] * 4,
    *[at([3, 1, 2], 1, [1, 2, 3]), at([3, 2, 1], 2, [1, 2, 3])] * 2,
)


@pytest.mark.parametrize(
    ("mode", "load", "elects"),
    [(BalancerMode.LEADERS, 0.15, True), (BalancerMode.LEADERS, 0.01, False), (BalancerMode.ADVISE, 0.15, False)],
)
def test_nothing_is_reordered_before_preferred_leaders_return(mode: BalancerMode, load: float, elects: bool) -> None:
    proposal = Balancer(300, MoveHistory()).poll(0, of(AFTER_RESTART_OF_3, outlook([load] * 12)), mode)
    assert proposal.moves == ()
    assert (proposal.held, proposal.elects_preferred_leaders) == (HoldReason.PREFERRED_LEADERS, elects)
