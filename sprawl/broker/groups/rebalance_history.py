"""Keeps a group's last `KEPT` rebalances for operators: start, reason, duration, and members that joined or left.

No behavior depends on this history. A new coordinator adds the generations that it finds in the log, but without their
reason and duration, which the log does not store.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.groups import Rebalance, RebalanceMember, RebalanceOutcome
from sprawl.broker.groups.classic.roster import GroupMember
from sprawl.broker.groups.requests import Instant, StoredGroup, StoredMember

KEPT: Final = 16
NAMED: Final = 10
"""Limit of members listed by name per rebalance; the counts include all."""
_MAX_REASON_LENGTH: Final = 200


class RebalanceHistory:
    __slots__ = ("_members", "_rebalances", "_started_ms")

    def __init__(self) -> None:
        self._rebalances: list[Rebalance] = []
        self._members: dict[str, RebalanceMember] = {}
        """Members of the last generation. Static members are keyed by instance ID, because their member IDs change."""
        self._started_ms = 0.0
        """Monotonic time at which the latest rebalance started."""

    @property
    def past(self) -> Sequence[Rebalance]:
        return tuple(self._rebalances)

    def begins(self, generation: int, reason: str, now: Instant) -> None:
        self._end(RebalanceOutcome.INTERRUPTED, now)
        self._started_ms = now.monotonic_ms
        self._append(Rebalance(generation, now.wall_ms, reason=reason[:_MAX_REASON_LENGTH]))

    def formed(self, generation: int, members: Iterable[GroupMember | StoredMember]) -> None:
        """Records the members of the new generation."""
        assert self._is_open, "a generation without a rebalance"
        self._rebalances[-1] = self._with_member_changes(
            with_fields(self._rebalances[-1], generation=generation), members
        )

    def done(self, now: Instant) -> None:
        self._end(RebalanceOutcome.DONE, now)

    def logged(self, stored: StoredGroup) -> None:
        """Adds a generation from the log, ignoring the duplicates that rejoining static members cause."""
        if self._rebalances and stored.generation <= self._rebalances[-1].generation:
            return
        if not self._rebalances and stored.generation > 1:
            self._replace_members(stored.members)  # the log no longer shows which of them joined with it
        rebalance = Rebalance(stored.generation, stored.since_ms, outcome=RebalanceOutcome.DONE)
        self._append(self._with_member_changes(rebalance, stored.members))

    def _append(self, rebalance: Rebalance) -> None:
        """Uses a list, because an empty deque takes 0.7 KB and a broker may have 50,000 groups."""
        self._rebalances = [*self._rebalances[1 - KEPT :], rebalance]

    @property
    def _is_open(self) -> bool:
        return bool(self._rebalances) and self._rebalances[-1].outcome is RebalanceOutcome.UNDER_WAY

    def _end(self, outcome: RebalanceOutcome, now: Instant) -> None:
        if self._is_open:
            duration_ms = round(now.monotonic_ms - self._started_ms)
            self._rebalances[-1] = with_fields(self._rebalances[-1], outcome=outcome, took_ms=duration_ms)

    def _replace_members(self, members: Iterable[GroupMember | StoredMember]) -> dict[str, RebalanceMember]:
        self._members = {
            member.instance_id or member.member_id: RebalanceMember(
                member.member_id, member.client_id, member.client_host
            )
            for member in members
        }
        return self._members

    def _with_member_changes(self, rebalance: Rebalance, members: Iterable[GroupMember | StoredMember]) -> Rebalance:
        before, now = self._members, self._replace_members(members)
        joined = [member for name, member in now.items() if name not in before]
        left = [member for name, member in before.items() if name not in now]
        return with_fields(
            rebalance,
            members=len(now),
            joined=len(joined),
            left=len(left),
            who_joined=tuple(joined[:NAMED]),
            who_left=tuple(left[:NAMED]),
        )
