"""Random events against a share partition with a queue, and against a model with one list for each key.

Of each key, only the first unfinished record may be with a member, or with `batch`, the first ones with one member. The
state is stored as by the share coordinator, so that a new leader can go on from it at any time.
"""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from sprawl.broker.share.record_states import (
    AcknowledgeType,
    KeyOrderMode,
)
from tests.broker.share.keyed_world import END, KeyedWorld

offsets = st.integers(0, END - 1)
members = st.sampled_from(("m1", "m2"))
kinds = st.sampled_from((AcknowledgeType.ACCEPT,) * 4 + (AcknowledgeType.RELEASE,) * 2 + tuple(AcknowledgeType)[3:])
fetch = st.tuples(st.just("fetch"), members, st.integers(1, 12))
events = st.lists(
    st.one_of(
        fetch,
        fetch,
        st.tuples(st.just("acknowledge"), members, st.lists(st.tuples(offsets, kinds), min_size=1, max_size=4)),
        st.tuples(st.just("acknowledge first"), members, kinds),
        st.tuples(st.just("acknowledge all"), members, kinds),
        st.tuples(st.just("store"), st.sampled_from((True, True, True, False)), st.none()),
        st.tuples(st.just("wait"), st.integers(1, 25), st.none()),
        st.tuples(st.just("leave"), members, st.booleans()),
        st.tuples(st.just("delete"), offsets, st.none()),
        st.tuples(st.just("compact"), offsets, st.none()),
        st.tuples(st.just("new leader"), st.none(), st.none()),
        st.tuples(st.just("new settings"), st.sampled_from(list(KeyOrderMode)), st.booleans()),
    ),
    max_size=50,
)


@pytest.mark.parametrize("pauses", [False, True])
@pytest.mark.parametrize("order", [KeyOrderMode.STRICT, KeyOrderMode.BATCH])
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(happened=events)
def test_keys_keep_their_order(order: KeyOrderMode, pauses: bool, happened: list[tuple[str, Any, Any]]) -> None:
    world = KeyedWorld(order, pauses=pauses)
    for event in happened:
        world.happen(*event)
        world.check()


def test_a_compacted_record_that_a_member_had_before_the_queue_began_ends() -> None:
    world = KeyedWorld(KeyOrderMode.STRICT, pauses=False)
    world.fetch("m1", 3)
    world.happen("compact", 1, None)
    world.happen("new settings", KeyOrderMode.BATCH, False)
    world.happen("leave", "m1", True)
    world.fetch("m2", 3)
