"""The deadlines of a group's members."""

from __future__ import annotations

from sprawl.broker.groups.deadlines import Alarm, Deadlines, session_of


def test_members_are_late_in_the_order_of_their_deadlines() -> None:
    deadlines = Deadlines()
    for member_id, at in (("c", 3.0), ("a", 1.0), ("b", 2.0), ("later", 9.0)):
        deadlines.set(session_of(member_id), at)
    assert deadlines.take_due(5.0) == session_of("a")
    deadlines.set(session_of("b"), 7.0)
    assert deadlines.take_due(5.0) == session_of("c"), "b has sent a heartbeat meanwhile"
    assert deadlines.take_due(5.0) is None
    assert deadlines.take_expired_members(9.0, {"b"}) == ["b"]


def test_thousands_of_sessions_that_end_together_take_no_search_each() -> None:
    class Searched(Deadlines):
        searches = 0

        def earliest_due(self, now: float) -> Alarm | None:
            Searched.searches += 1
            return super().earliest_due(now)

    deadlines, members = Searched(), [str(number) for number in range(100)]
    for member_id in members:
        deadlines.set(session_of(member_id), 1.0)
    assert deadlines.take_expired_members(2.0, members) == members
    assert Searched.searches == 2
