"""KIP-595's pull-based Raft as a pure state machine, which elects the quorum's leader and commits records.

Everything that changes a replica's role, epoch or vote is in this file. Events and `now` (monotonic seconds) arrive as
method calls, and `take_effects` returns the ordered effects. There is no I/O: `RaftLog` describes the replica's log,
and `replica.py` executes the effects.

    UNATTACHED ---- timeout ----> PROSPECTIVE -- majority of pre-votes --> CANDIDATE -- majority of votes --> LEADER
        ^  ^                        |     ^                                   |                                 |
        |  +------ rejected --------+     +----------- timeout, rejected -----+                                 |
        |                                 |                                                                     |
        |                              timeout                                                                  |
        +-- no leader known --> FOLLOWER -+            <-------- a higher epoch, from anywhere -----------------+
                                                                 or no majority has fetched: UNATTACHED

Safety:

- An epoch has one leader. A replica votes once per epoch, and persists its vote (`Keep`) before it responds.
- A leader has all committed records, because voters vote only for logs that are at least as up to date as their own
  (Raft, 5.4.1).
- Only records of the leader's own epoch are committed by counting replicas. Older ones are committed with them (Raft,
  5.4.2).
- An offset counts for a replica once it is on that replica's stable storage.
- A replica that lost its log counts as absent until it has caught up with its leader, because some records that it
  acknowledged may be committed and exist only on the leader's disk (`QuorumState.log_lost`).

For stability, pre-votes (KIP-996) keep a partitioned replica from disrupting the others, and check-quorum deposes a
partitioned leader. Timeouts grow while some replicas are slow (`Slowness`). A replica with a slow disk (`spares_disk`)
stands for election only after several seconds without a leader, when the others appear unable to lead.

Voters change one at a time. Each replica uses the latest voters record in its own log, whether committed or not
(KIP-853). Replicas may therefore briefly disagree on the voters, and may need one that is not a voter according to its
own log (Raft thesis, 4.2.2). Such a replica responds to vote requests, and stands for election if its log is longer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final, Protocol

from sprawl.cluster.metadata.voters import NOBODY, QuorumState, ReplicaKey, Voters
from sprawl.cluster.raft.decisions import (
    Announce,
    AskForVote,
    CommittedUpTo,
    Effect,
    FetchAnswer,
    FetchVerdict,
    Follow,
    Keep,
    Lead,
    StopLeading,
    VoteAnswer,
)
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.identifiers import text_of, uuid_of

_NOT_FETCHED: Final = -1
_ABSTAIN_TIMEOUTS: Final = 5
"""Fetch timeouts without a leader, after which a replica with a slow disk stands for election."""


class Role(Enum):
    UNATTACHED = "unattached"
    FOLLOWER = "follower"
    PROSPECTIVE = "prospective"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class RaftTimeouts:
    """Raft's timeouts, in seconds."""

    election: float = 0.5
    """Least seconds between elections. Each wait is longer by a random part of up to the same length."""
    fetch: float = 1.0
    """Seconds for which a follower accepts a silent leader."""

    def fetch_wait(self, *, voter: bool) -> float:
        """Returns the seconds for which a leader may long-poll a fetch.

        Observers wait longer, because they never stand for election and make up most of a large cluster.
        """
        return (0.4 if voter else 0.6) * self.fetch

    @property
    def check_quorum(self) -> float:
        """The seconds for which a leader continues without fetches from a majority."""
        return 1.5 * self.fetch


class Slowness:
    """Extends a replica's timeouts while its peers respond late because their hosts are overloaded.

    An election does not make a host faster, and delays all metadata changes. After a silence ends, the replica
    tolerates 1.5 times that duration for a minute, up to three times the normal timeout.
    """

    def __init__(self, usual: float) -> None:
        self._usual = usual
        self._longest = self._recorded = 0.0

    def silence_ended(self, seconds: float, now: float) -> None:
        """Records a silence, but ignores long ones, which mean that the peer was partitioned or down."""
        if seconds <= 3 * self._usual and (seconds >= self._longest or self._over(now)):
            self._longest, self._recorded = seconds, now

    def factor(self, now: float) -> float:
        return 1.0 if self._over(now) else min(max(1.0, 1.5 * self._longest / self._usual), 3.0)

    def _over(self, now: float) -> bool:
        return now - self._recorded > 60


class Raft:
    def __init__(
        self,
        me: ReplicaKey,
        state: QuorumState,
        log: RaftLog,
        voters: Callable[[], Voters],
        timeouts: RaftTimeouts,
        jitter: Callable[[], float],
        now: float,
    ) -> None:
        """`state` is the persisted state.

        A former leader does not resume its epoch. `jitter` is random, from 0 to 1.
        """
        self.me = me
        self.state = state
        self.role = Role.UNATTACHED
        self.high_watermark = 0
        self.epoch_start = -1
        """Offset of the first record in the epoch that this replica leads."""
        self.fetching = QuorumFetching(me)
        """Progress of all replicas, while this one leads."""
        self.deadline = 0.0
        """Time of the next call to `tick`."""
        self.spares_disk = False
        """True while this replica's disk is far slower than those of the others."""
        self._led_at = now
        """Time at which this replica last heard from a leader, or was the leader."""
        self._log = log
        self._voters = voters
        """Returns the newest voters in the log, committed or not."""
        self._timeouts = timeouts
        self._jitter = jitter
        self._grants: dict[ReplicaKey, bool] = {}
        self._heard = False
        """True if this follower has had an answer from the leader in this epoch."""
        self._last_heard = (-1, 0.0)
        """Epoch and time of the latest answer from a leader. Stays when this replica gives the leader up."""
        self._slow_leader, self._slow_followers = Slowness(timeouts.fetch), Slowness(timeouts.fetch)
        self._needed = False
        """True if this replica refused its vote to a candidate with a shorter log.

        The candidate may be unable to win. So this replica must stand for election, even if its log names other
        voters."""
        self._effects: list[Effect] = []
        if state.leader_id not in (NOBODY, me.node_id):
            self._become_follower(state.epoch, state.leader_id, now)
        elif self._alone and not state.log_lost:
            self._become_candidate(now)
        else:
            self._become_unattached(state.epoch, now)

    @property
    def epoch(self) -> int:
        return self.state.epoch

    @property
    def leader_id(self) -> int:
        return self.state.leader_id

    @property
    def is_voter(self) -> bool:
        return self.me in self._voters()

    @property
    def _alone(self) -> bool:
        return self._voters().keys == {self.me}

    def take_effects(self) -> list[Effect]:
        effects, self._effects = self._effects, []
        return effects

    # -- time ---------------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        if now < self.deadline:
            return
        match self.role:
            case Role.LEADER:
                self._check_quorum(now)
            case _ if not (self.is_voter or self._needed):
                self._become_unattached(self.epoch, now)  # look for the leader elsewhere
            case _ if self._abstains(now):
                self._become_unattached(self.epoch, now)
            case Role.UNATTACHED | Role.FOLLOWER | Role.PROSPECTIVE | Role.CANDIDATE:
                self._become_prospective(now)

    def _abstains(self, now: float) -> bool:
        return self.spares_disk and not self._alone and now - self._led_at < _ABSTAIN_TIMEOUTS * self._timeouts.fetch

    def has_leader_lease(self, now: float) -> bool:
        """Returns False if the followers have been silent for their timeout, and may have elected a successor."""
        return self._hears_majority(now - self._timeouts.fetch)

    def _hears_majority(self, since: float) -> bool:
        voters = self._voters()
        return len(voters) - len(self.fetching.silent(voters, since)) >= voters.majority

    def _check_quorum(self, now: float) -> None:
        """Steps down if a majority has stopped fetching, because a successor may already be leading."""
        voters, limit = self._voters(), self._timeouts.check_quorum * self._slow_followers.factor(now)
        if not self._hears_majority(now - limit):
            self._stop_leading(f"no fetch requests were received from a majority of the voters for {limit:.1f} s", now)
            return
        self._led_at = now
        silent = self.fetching.silent(voters, now - self._timeouts.fetch / 2)
        self._effects += [Announce(key, self.epoch) for key in silent]
        self.deadline = now + self._timeouts.fetch / 4

    # -- votes --------------------------------------------------------------------------------------------------

    def vote_requested(
        self, candidate: ReplicaKey, epoch: int, last_epoch: int, end_offset: int, *, pre_vote: bool, now: float
    ) -> VoteAnswer:
        if epoch < self.epoch:
            return self._vote(ErrorCode.FENCED_LEADER_EPOCH, False)
        if epoch > self.epoch:
            self._become_unattached(epoch, now)
        if self.state.log_lost:
            return self._vote(ErrorCode.NONE, False)  # the candidate may lack what this log had
        up_to_date = (last_epoch, end_offset) >= (self._log.last_epoch, self._log.end_offset)
        self._needed = self._needed or not up_to_date
        if pre_vote:
            # A voter that hears from a leader refuses, because it needs no other. Its state stays as it is.
            content = self.role is Role.LEADER or (self.role is Role.FOLLOWER and self._heard)
            return self._vote(ErrorCode.NONE, up_to_date and not content)
        voted = self.state.voted_id != NOBODY
        repeated = voted and self._voted_for() == candidate
        free = not voted and self.leader_id == NOBODY
        if not (repeated or (free and up_to_date)):
            return self._vote(ErrorCode.NONE, False)
        if not repeated:
            self._keep(self.state.voting_for(candidate.node_id, text_of(candidate.directory_id), epoch))
            self.deadline = now + self._election_timeout(now)
        return self._vote(ErrorCode.NONE, True)

    def _vote(self, error: ErrorCode, granted: bool) -> VoteAnswer:
        return VoteAnswer(error, granted, self.epoch, self.leader_id)

    def _voted_for(self) -> ReplicaKey:
        return ReplicaKey(self.state.voted_id, uuid_of(self.state.voted_directory_id))

    def vote_answered(self, voter: ReplicaKey, asked: AskForVote, answer: VoteAnswer, now: float) -> None:
        self.epoch_seen(answer.epoch, answer.leader_id, now)
        expected = Role.PROSPECTIVE if asked.pre_vote else Role.CANDIDATE
        if self.role is not expected or self.epoch != asked.epoch or voter not in self._voters():
            return
        self._grants[voter] = answer.granted and answer.error is ErrorCode.NONE
        self._count(now)

    def _count(self, now: float) -> None:
        voters = self._voters()
        granted = sum(self._grants.get(key, False) for key in voters.keys)
        refused = sum(not self._grants.get(key, True) for key in voters.keys)
        if granted >= voters.majority:
            if self.role is Role.PROSPECTIVE:
                self._become_candidate(now)
            else:
                self._become_leader(now)
        elif len(voters) - refused < voters.majority:
            self._become_unattached(self.epoch, now)

    # -- the leader's word ----------------------------------------------------------------------------------------

    def epoch_seen(self, epoch: int, leader_id: int, now: float) -> None:
        """Handles another replica's report that it is in `epoch`, with `leader_id` as the leader.

        A candidate has already timed out on that leader, so only a later epoch or the leader's own announcement
        (`epoch_begun`) makes it follow again. Otherwise replicas could point each other at a dead leader forever.
        """
        if epoch < self.epoch or leader_id == self.me.node_id:
            return
        if leader_id != NOBODY and (epoch > self.epoch or self.role is Role.UNATTACHED):
            self._become_follower(epoch, leader_id, now)
        elif epoch > self.epoch:
            self._become_unattached(epoch, now)

    def epoch_begun(self, leader_id: int, epoch: int, now: float) -> ErrorCode:
        """Handles BeginQuorumEpoch, in which `leader_id` announces its leadership."""
        if epoch < self.epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if (leader_id, epoch) != (self.leader_id, self.epoch) and leader_id != self.me.node_id:
            self._become_follower(epoch, leader_id, now)
        return ErrorCode.NONE

    def epoch_ended(self, leader_id: int, epoch: int, successors: list[ReplicaKey], now: float) -> ErrorCode:
        """Handles EndQuorumEpoch. The first preferred successor stands for election immediately, and the others in
        turn."""
        if epoch < self.epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        self.epoch_seen(epoch, leader_id, now)
        if self.role is Role.FOLLOWER and self.is_voter:
            place = successors.index(self.me) if self.me in successors else len(successors)
            self._become_unattached(self.epoch, now)
            self.deadline = now + place * self._timeouts.election
        return ErrorCode.NONE

    def leader_heard(
        self, leader_id: int, epoch: int, high_watermark: int, now: float, *, caught_up: bool = False
    ) -> None:
        """Handles the leader's fetch response. `caught_up` is True if this replica has fsynced all the leader's
        records."""
        if self.role is Role.FOLLOWER and (leader_id, epoch) == (self.leader_id, self.epoch):
            heard_epoch, heard_at = self._last_heard
            if heard_epoch == epoch:
                self._slow_leader.silence_ended(now - heard_at, now)
            self._last_heard = (epoch, now)
            self._led_at = now
            self._heard = True
            self._needed = False
            self.deadline = now + self._fetch_timeout(now)
            if caught_up and self.state.log_lost:
                self._keep(replace(self.state, log_lost=False))
            self._commit(min(high_watermark, self._log.end_offset))

    # -- leading --------------------------------------------------------------------------------------------------

    def fetch_requested(self, replica: ReplicaKey, epoch: int, offset: int, last_epoch: int, now: float) -> FetchAnswer:
        """Handles a fetch from `offset`, below which the replica has everything durably, ending in `last_epoch`."""
        if epoch < self.epoch:
            return FetchAnswer(FetchVerdict.REFUSED, ErrorCode.FENCED_LEADER_EPOCH)
        if epoch > self.epoch:
            return FetchAnswer(FetchVerdict.REFUSED, ErrorCode.UNKNOWN_LEADER_EPOCH)
        if self.role is not Role.LEADER:
            return FetchAnswer(FetchVerdict.REFUSED, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if replica in self._voters() and replica in self.fetching.progress:
            self._slow_followers.silence_ended(now - self.fetching.progress[replica].last_fetch, now)
        progress = self.fetching.asked(replica, now)
        if offset < self._log.start_offset:
            return FetchAnswer(FetchVerdict.SNAPSHOT)
        found, end = self._log.end_of_epoch(last_epoch)
        if offset > 0 and (found != last_epoch or end < offset):
            if found < 0:
                return FetchAnswer(FetchVerdict.SNAPSHOT)
            return FetchAnswer(FetchVerdict.DIVERGED, diverging_epoch=found, diverging_end=end)
        progress.end_offset = max(progress.end_offset, offset)
        if offset >= self._log.end_offset:
            progress.last_caught_up = now
        self.advance()
        return FetchAnswer(FetchVerdict.READ)

    def advance(self) -> None:
        """Advances the high watermark to the offset that a majority has, after any replica's log has grown."""
        if self.role is not Role.LEADER:
            return
        reached = self.fetching.held_by_majority(self._voters(), self._log.durable_offset)
        if reached > self.epoch_start:
            self._commit(reached)

    def _commit(self, offset: int) -> None:
        if offset > self.high_watermark:
            self.high_watermark = offset
            self._effects.append(CommittedUpTo(offset))

    def slept(self, seconds: float, now: float) -> None:
        """Makes a leader step down after it was paused for as long as its followers' timeout.

        Requests in its socket buffers may predate a successor's election, so they prove nothing.
        """
        if self.role is not Role.LEADER or seconds <= self._timeouts.fetch or len(self._voters()) == 1:
            return
        if seconds > self._timeouts.fetch * self._slow_followers.factor(now):
            self.resign(f"the process was paused for {seconds:.1f} s", now)
        self._slow_followers.silence_ended(seconds, now)

    def resign(self, reason: str, now: float) -> None:
        """Steps down voluntarily, because this broker is stopping, is no longer a voter, or cannot write to its
        disk.
        """
        if self.role is Role.LEADER:
            self._stop_leading(reason, now)

    def successors(self) -> list[ReplicaKey]:
        """Returns the other voters, longest log first."""
        return self.fetching.successors(self._voters())

    # -- transitions ------------------------------------------------------------------------------------------------

    def _become_unattached(self, epoch: int, now: float) -> None:
        self._leave_lead(f"another voter has started epoch {epoch}")
        if epoch > self.epoch or self.leader_id != NOBODY:
            voted = self.state if epoch == self.epoch else replace(self.state, voted_id=NOBODY, voted_directory_id="")
            self._keep(replace(voted, epoch=epoch, leader_id=NOBODY))
        self.role = Role.UNATTACHED
        self.deadline = now + self._election_timeout(now)
        self._effects.append(Follow(NOBODY, epoch))

    def _become_follower(self, epoch: int, leader_id: int, now: float) -> None:
        self._leave_lead(f"broker {leader_id} leads epoch {epoch}")
        voted = self.state if epoch == self.epoch else replace(self.state, voted_id=NOBODY, voted_directory_id="")
        self._keep(replace(voted, epoch=epoch, leader_id=leader_id))
        self.role = Role.FOLLOWER
        self._heard = False
        self.deadline = now + self._fetch_timeout(now)
        self._effects.append(Follow(leader_id, epoch))

    def _become_prospective(self, now: float) -> None:
        """Starts a pre-vote, which checks whether the others would vote without disrupting them."""
        if self.state.log_lost:
            self._become_unattached(self.epoch, now)
            return
        if self._alone:
            self._become_candidate(now)
            return
        if not self._log.writable:
            self._become_unattached(self.epoch, now)  # as a leader it could not even begin its epoch
            return
        if self.leader_id != NOBODY:
            self._keep(replace(self.state, leader_id=NOBODY))
        self.role = Role.PROSPECTIVE
        self._effects.append(Follow(NOBODY, self.epoch))
        self._stand(now, pre_vote=True)

    def _become_candidate(self, now: float) -> None:
        assert not self.state.log_lost, "it would lead without what is committed"
        self.role = Role.CANDIDATE
        self._keep(self.state.voting_for(self.me.node_id, text_of(self.me.directory_id), self.epoch + 1))
        self._stand(now, pre_vote=False)

    def _stand(self, now: float, *, pre_vote: bool) -> None:
        self.deadline = now + self._election_timeout(now)
        self._grants = {self.me: True}
        for voter in sorted(self._voters().keys - {self.me}):
            self._effects.append(
                AskForVote(voter, self.epoch, self._log.last_epoch, self._log.end_offset, pre_vote=pre_vote)
            )
        self._count(now)

    def _become_leader(self, now: float) -> None:
        self._keep(self.state.led_by(self.me.node_id, self.epoch))
        self.role = Role.LEADER
        self._needed = False
        self.epoch_start = self._log.end_offset
        others = sorted(self._voters().keys - {self.me})
        self.fetching = QuorumFetching(self.me, others, now)
        self.deadline = now + self._timeouts.fetch / 4
        granted = tuple(sorted(key.node_id for key, granted in self._grants.items() if granted))
        self._effects.append(Lead(self.epoch, granted))
        self._effects += [Announce(key, self.epoch) for key in others]

    def _stop_leading(self, reason: str, now: float) -> None:
        self._leave_lead(reason)
        self._become_unattached(self.epoch, now)

    def _leave_lead(self, reason: str) -> None:
        if self.role is Role.LEADER:
            self.role = Role.UNATTACHED
            self.fetching = QuorumFetching(self.me)
            self.epoch_start = -1
            self._effects.append(StopLeading(self.epoch, reason))

    def _keep(self, state: QuorumState) -> None:
        if state != self.state:
            self.state = state
            self._effects.append(Keep(state))

    def _fetch_timeout(self, now: float) -> float:
        return self._timeouts.fetch * self._slow_leader.factor(now)

    def _election_timeout(self, now: float) -> float:
        slow = max(self._slow_leader.factor(now), self._slow_followers.factor(now))
        return self._timeouts.election * slow * (1 + self._jitter())


class RaftLog(Protocol):
    """The part of the replica's log that `Raft` uses, which `MetadataLog` implements. End offsets are exclusive."""

    @property
    def end_offset(self) -> int: ...
    @property
    def durable_offset(self) -> int: ...
    @property
    def start_offset(self) -> int: ...
    @property
    def last_epoch(self) -> int:
        """Returns the epoch of the last batch or of the preceding snapshot, or 0 if there is neither."""

    @property
    def writable(self) -> bool:
        """True unless the disk is known to be rejecting new records."""

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """Returns the largest epoch in the log that is not above `epoch`, and its end offset.

        It returns (-1, -1) if that epoch is within a snapshot, and (`epoch`, 0) if the log has nothing that old.
        """


@dataclass(slots=True)
class FetchProgress:
    end_offset: int = _NOT_FETCHED
    """The replica has synced all records below this offset. -1 until the replica fetches from this leader."""
    last_fetch: float = 0.0
    last_caught_up: float = 0.0


class QuorumFetching:
    """The leader's view of the fetching replicas: the majority's offset, and which are silent or furthest ahead."""

    def __init__(self, me: ReplicaKey, others: Iterable[ReplicaKey] = (), now: float = 0.0) -> None:
        """`others` count as having just fetched everything, which gives them one timeout to start."""
        self._me = me
        self.progress = {key: FetchProgress(last_fetch=now, last_caught_up=now) for key in others}

    def asked(self, replica: ReplicaKey, now: float) -> FetchProgress:
        progress = self.progress.setdefault(replica, FetchProgress())
        progress.last_fetch = now
        return progress

    def silent(self, voters: Voters, since: float) -> list[ReplicaKey]:
        """Returns the other voters that have not fetched since the given time."""
        return sorted(
            key
            for key in voters.keys - {self._me}
            if key not in self.progress or self.progress[key].last_fetch <= since
        )

    def has_caught_up(self, key: ReplicaKey, since: float) -> bool:
        """Returns True if a replica had all records at some time after `since`."""
        progress = self.progress.get(key)
        return progress is not None and progress.end_offset >= 0 and progress.last_caught_up >= since

    def held_by_majority(self, voters: Voters, my_durable_offset: int) -> int:
        held = sorted((self._held_by(key, my_durable_offset) for key in voters.keys), reverse=True)
        return held[voters.majority - 1] if held else _NOT_FETCHED

    def _held_by(self, key: ReplicaKey, my_durable_offset: int) -> int:
        if key == self._me:
            return my_durable_offset
        progress = self.progress.get(key)
        return _NOT_FETCHED if progress is None else progress.end_offset

    def successors(self, voters: Voters) -> list[ReplicaKey]:
        """Returns the other voters, longest log first."""
        return sorted(voters.keys - {self._me}, key=lambda key: (-self._held_by(key, _NOT_FETCHED), key))
