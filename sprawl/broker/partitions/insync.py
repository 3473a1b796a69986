"""A leader's view of its followers, from which it computes the high watermark and the ISR.

The class takes fetches and `now` in seconds, and returns offsets and requested ISR changes, by these rules:

- An offset is committed once every in-sync replica has it. A fetch from an offset means that everything below is as
  durable as the topic requires.
- During an ISR change, the high watermark waits for the members of both sets, because the controller may have either
  (KIP-497).
- Nothing is committed while replicas outside the ISR are eligible leaders (KIP-966). The controller relies on that,
  regardless of the min.insync.replicas that this broker sees.
- A follower leaves the ISR if it lacks records that the leader already had `lag` seconds ago. It joins once it has
  everything below the high watermark, and everything from before this leader's epoch. A follower that has stopped
  fetching does not rejoin, although the high watermark may be waiting at its offset.
- The high watermark waits for a follower that is about to join, meaning one that has reached the log end as of its
  previous fetch. Under steady load it would otherwise always lag by a few records, and never join.
- A follower with a full disk sends `DISK_FULL_EPOCH` as its broker epoch. It never joins the ISR, and leaves
  immediately if it lacks records. A leader with a full disk also leaves, so that another replica leads. Both happen
  only while the remaining replicas satisfy min.insync.replicas.
- Any successor is one of the `candidates`. If all of them were following this leader at some time, no successor had
  acknowledged anything by then.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from math import inf
from typing import Final

NOT_FETCHED: Final = -1
DISK_FULL_EPOCH: Final = -1
"""The broker epoch that a follower sends while its disk is full. The controller admits no such broker to an ISR."""
JOIN_SECONDS: Final = 0.5
"""Maximum age of a follower's last fetch for it to count as about to join the ISR."""
_SAMPLE_SECONDS: Final = 0.5
_MAX_SAMPLES: Final = 128
"""Resolution and number of the earlier log ends that are kept for a lagging follower."""


@dataclass(slots=True)
class LatestFetch:
    """The latest fetch in a follower's session."""

    at: float
    """The arrival time, in seconds."""
    sent_after: float = -inf
    """Time of the previous response, which the follower had received when it sent this fetch."""


@dataclass(slots=True)
class FollowerState:
    end_offset: int = NOT_FETCHED
    """Offset of the follower's last fetch. Everything below is durable there."""
    start: int = 0
    """Start of the follower's log; 0 until it has reported one."""
    broker_epoch: int = DISK_FULL_EPOCH
    last_fetch: float = 0.0
    last_caught_up: float = 0.0
    last_fetch_leader_end: int = NOT_FETCHED
    """The leader's log end offset at the last fetch.

    A follower that reaches it was caught up at the time of that fetch.
    """
    nearly_caught_up: bool = False
    """True if the last fetch reached the leader's log end offset, either the current one or that of the fetch before.
    """
    unreached_ends: list[tuple[int, float]] = field(default_factory=list)
    """Earlier ends of the leader's log with their times, oldest first. Unlike Kafka, the leader appends a producer's
    pipelined requests before the first is acknowledged, so a healthy follower can stay several fetches behind."""
    caught_up_session: LatestFetch | None = None
    """The latest fetch in a caught-up follower's session, which counts even if it omits this partition.
    """
    followed_after: float = -inf
    """The latest time at which the follower is known to have followed this leader.

    It is updated only while requests wait for a proof of leadership.
    """

    @property
    def caught_up_at(self) -> float:
        return self.last_caught_up if self.caught_up_session is None else self.caught_up_session.at

    def end_caught_up(self, session: LatestFetch) -> None:
        """Records that the leader has new records for a follower that was caught up."""
        if self.caught_up_session is session:
            self.last_fetch = self.last_caught_up = session.at
            self.caught_up_session = None

    def fetched(self, offset: int, leader_end: int, now: float) -> None:
        self.caught_up_session = None
        self.nearly_caught_up = True
        if offset >= leader_end:
            self.last_caught_up = now
        elif 0 <= self.last_fetch_leader_end <= offset:
            self.last_caught_up = self.last_fetch
        else:
            self.nearly_caught_up = False
            self._track_lag(offset)

        if self.nearly_caught_up and self.unreached_ends:
            self.unreached_ends.clear()
        self.end_offset = offset
        self.last_fetch = now
        self.last_fetch_leader_end = leader_end

    def _track_lag(self, offset: int) -> None:
        ends = self.unreached_ends
        while ends and ends[0][0] <= offset:
            self.last_caught_up = max(self.last_caught_up, ends.pop(0)[1])
        if self.last_fetch_leader_end >= 0 and (not ends or self.last_fetch - ends[-1][1] >= _SAMPLE_SECONDS):
            ends.append((self.last_fetch_leader_end, self.last_fetch))
            if len(ends) > _MAX_SAMPLES:
                del ends[0]


class InSync:
    """One partition's ISR and follower states, during one leader epoch."""

    def __init__(self, me: int, replicas: Iterable[int], isr: Iterable[int], partition_epoch: int, now: float) -> None:
        self._node_id = me
        self.isr = tuple(isr)
        """ISR that the controller last sent."""
        self.partition_epoch = partition_epoch
        self.eligible: tuple[int, ...] = ()
        """The eligible leader replicas outside the ISR (KIP-966)."""
        self.pending: tuple[int, ...] | None = None
        """ISR that this leader has requested. The controller may or may not have accepted it."""
        self.joining: tuple[int, ...]
        """Followers that are about to join. The high watermark waits for them."""
        self.followers: dict[int, FollowerState] = {}
        self._lost: frozenset[int] = frozenset()
        self.assign(replicas, now)

    def assign(self, replicas: Iterable[int], now: float) -> None:
        """Sets the replicas. A new follower counts as caught up now."""
        self.joining = ()
        self.followers = {
            replica: self.followers.get(replica) or FollowerState(last_caught_up=now)
            for replica in replicas
            if replica != self._node_id
        }

    def lost(self, followers: Iterable[int]) -> None:
        """Discards the fetch state of followers that lost their data, or whose logs cannot be opened."""
        now_lost = frozenset(followers)
        for replica in now_lost - self._lost:
            if replica in self.followers:
                self.followers[replica].end_offset = NOT_FETCHED
        self._lost = now_lost

    # -- follower progress ----------------------------------------------------------------------------------------

    def fetched(
        self, follower: int, broker_epoch: int, offset: int, leader_end: int, now: float, start: int = 0
    ) -> None:
        state = self.followers[follower]
        state.broker_epoch = broker_epoch
        state.start = start
        state.fetched(offset, leader_end, now)

    def lowest_log_start(self, my_start: int) -> int:
        """Returns the lowest log start offset of all replicas."""
        return min([my_start, *(follower.start for follower in self.followers.values())])

    def low_watermark(self, my_start: int) -> int:
        """Returns the lowest log start offset of the replicas that may lead next."""
        members = self.candidates & self.followers.keys()
        return min([my_start, *(self.followers[member].start for member in members)])

    def committed(self, my_durable_offset: int) -> int:
        """Returns the lowest log end offset of the ISR, or 0 if a member has not fetched yet."""
        reached = my_durable_offset
        if not self.followers:  # fast path for unreplicated topics
            return reached

        members = self.isr
        if self.pending is not None or self.joining:
            members = (*members, *(self.pending or ()), *self.joining)
        for member in members:
            if member != self._node_id:
                state = self.followers.get(member)
                if state is None or state.end_offset < reached:
                    reached = 0 if state is None or state.end_offset < 0 else state.end_offset
        return reached

    @property
    def candidates(self) -> set[int]:
        """Returns the other replicas that the controller may elect."""
        return {*self.isr, *self.eligible, *(self.pending or ())} - {self._node_id}

    def is_confirmed_after(self, time: float) -> bool:
        """Returns True if all candidates have confirmed that they followed this leader after `time`."""
        for candidate in self.candidates:
            state = self.followers.get(candidate)
            if state is None or state.followed_after <= time:
                return False
        return True

    def has_silent_candidate(self, since: float) -> bool:
        """Returns True if a possible successor has not fetched since the given time."""
        for candidate in self.candidates:
            state = self.followers.get(candidate)
            if state is None or max(state.last_fetch, state.caught_up_at) < since:
                return True
        return False

    # -- changes ----------------------------------------------------------------------------------------------------

    def expect_joining(self, now: float, eligible: Callable[[int, int], bool]) -> bool:
        """Finds the followers that are about to join, and returns whether there are any.

        See `proposed_isr` for `eligible`.
        """
        self.joining = tuple(
            replica
            for replica, state in self.followers.items()
            if state.nearly_caught_up
            and now - state.last_fetch < JOIN_SECONDS
            and replica not in self.isr
            and replica not in self._lost
            and eligible(replica, state.broker_epoch)
        )
        return bool(self.joining)

    def proposed_isr(
        self,
        *,
        high_watermark: int,
        epoch_start: int,
        leader_end: int,
        lag: float,
        now: float,
        eligible: Callable[[int, int], bool],
    ) -> tuple[int, ...] | None:
        """Returns the ISR to request, or None if the current one is correct or a change is pending.

        `eligible` takes a broker and its fetch's broker epoch, and returns whether the controller would accept it.
        """
        if self.pending is not None:
            return None

        kept = [
            replica for replica in self.isr if replica == self._node_id or self._keeps_up(replica, leader_end, lag, now)
        ]
        minimum = max(high_watermark, epoch_start)
        joined = [
            replica
            for replica, state in self.followers.items()
            if replica not in self.isr
            and state.end_offset >= minimum
            and (now - state.last_fetch <= lag or self._keeps_up(replica, leader_end, lag, now))
            and eligible(replica, state.broker_epoch)
        ]

        proposed = (*kept, *joined)
        return proposed if set(proposed) != set(self.isr) else None

    def without_full_disks(self, *, leader_end: int, leader_is_full: bool, min_isr: int) -> tuple[int, ...] | None:
        """Returns the ISR without members whose full disks block the others, or None if it is unchanged.

        A full leader stays until the others have all its records, so that no acknowledged record is lost.
        """
        if self.pending is not None or self.eligible:
            return None

        rest = []
        for replica in self.isr:
            if replica == self._node_id:
                if not leader_is_full:
                    rest.append(replica)
                continue
            state = self.followers.get(replica)
            if state is None or state.end_offset == NOT_FETCHED:
                return None
            behind = state.end_offset < leader_end
            if state.broker_epoch == DISK_FULL_EPOCH and (behind or leader_is_full):
                continue
            if behind and leader_is_full:
                return None
            rest.append(replica)

        return tuple(rest) if max(min_isr, 1) <= len(rest) < len(self.isr) else None

    @property
    def is_caught_up(self) -> bool:
        """Returns True in the common case that all followers are in sync and fully caught up."""
        return self.is_complete and all(state.caught_up_session is not None for state in self.followers.values())

    @property
    def is_complete(self) -> bool:
        """Returns True if all replicas are in sync."""
        return len(self.isr) > len(self.followers)

    @property
    def is_resigning(self) -> bool:
        """True if the leader has asked the controller to elect another replica."""
        return self.pending is not None and self._node_id not in self.pending

    def _keeps_up(self, follower: int, leader_end: int, lag: float, now: float) -> bool:
        state = self.followers.get(follower)
        return state is not None and (state.end_offset >= leader_end or now - state.caught_up_at <= lag)

    def settle(self, isr: Iterable[int], partition_epoch: int) -> bool:
        """Applies the controller's ISR, unless its epoch is stale. Returns True if it was newer."""
        if partition_epoch < self.partition_epoch:
            return False
        if partition_epoch > self.partition_epoch:
            self.pending = None

        changed = (tuple(isr), partition_epoch) != (self.isr, self.partition_epoch)
        self.isr = tuple(isr)
        self.partition_epoch = partition_epoch
        return changed
