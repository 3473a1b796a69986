"""The group state transitions, and their diagram in the manual."""

from __future__ import annotations

import re
from pathlib import Path

from sprawl.broker.groups.classic.rebalance import CAN_REBALANCE, TRANSITIONS, GroupState

DOCS = Path(__file__).parents[3] / "docs" / "inside" / "groups.md"


def test_documented_group_states_match_transitions() -> None:
    drawn = {
        (GroupState(source), GroupState(target))
        for source, target in re.findall(r"^ +(\w+) --> (\w+)", DOCS.read_text(), re.MULTILINE)
    }
    assert drawn == {(source, target) for source, targets in TRANSITIONS.items() for target in targets}


def test_every_state_is_in_the_table_and_nothing_follows_dead() -> None:
    assert set(TRANSITIONS) == set(GroupState)
    assert TRANSITIONS[GroupState.DEAD] == frozenset()


def test_rebalancing_group_starts_no_second_rebalance() -> None:
    assert {GroupState.EMPTY, GroupState.COMPLETING_REBALANCE, GroupState.STABLE} == CAN_REBALANCE
