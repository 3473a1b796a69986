"""The history of rebalances has a bound, for any number of them and of members."""

from __future__ import annotations

from types import SimpleNamespace

from sprawl.base.contract.groups import RebalanceOutcome
from sprawl.broker.groups.rebalance_history import KEPT, NAMED, RebalanceHistory
from sprawl.broker.groups.requests import Instant


def test_the_oldest_are_forgotten_and_of_many_members_a_few_are_named() -> None:
    rebalance_history = RebalanceHistory()
    for generation in range(1, 2 * KEPT):
        names = [f"{generation}-{number}" for number in range(50)]
        members = [SimpleNamespace(member_id=name, instance_id=None, client_id="c", client_host="h") for name in names]
        rebalance_history.begins(generation, "reason " * 1000, Instant(generation * 10.0, generation))
        rebalance_history.formed(generation, members)
        rebalance_history.done(Instant(generation * 10.0 + 7, generation))
    assert [each.generation for each in rebalance_history.past] == list(range(KEPT, 2 * KEPT))
    last = rebalance_history.past[-1]
    assert (last.outcome, last.took_ms, last.joined, last.left) == (RebalanceOutcome.DONE, 7, 50, 50)
    assert len(last.who_joined) == len(last.who_left) == NAMED
    assert len(last.reason) <= 200
