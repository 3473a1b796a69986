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

- An epoch has one leader. A replica votes once per epoch, and stores its vote (`Persist`) before it responds.
- A leader has all committed records, because voters vote only for logs that are at least as up to date as their own
  (Raft, 5.4.1).
- Only records of the leader's own epoch are committed by counting replicas. Older ones are committed with them (Raft,
  5.4.2).
- An offset counts for a replica once it is on that replica's stable storage.
- A replica that lost its log counts as absent until it has caught up with its leader, because some records that it
  acknowledged may be committed and exist only on the leader's disk (`QuorumState.log_lost`).

For stability, pre-votes (KIP-996) keep a partitioned replica from disrupting the others, and check-quorum deposes a
partitioned leader. Timeouts grow while some replicas are slow (`RaftTimeoutScaler`). A replica with a slow disk
(`has_slow_disk`) stands for election only after several seconds without a leader, when the others appear unable to
lead.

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
    FetchDecision,
    FetchOutcome,
    Follow,
    Lead,
    Persist,
    StopLeading,
    VoteDecision,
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
    """The minimum time between elections. Jitter extends each wait by up to the same amount."""
    fetch: float = 1.0
    """How long a follower waits for a response before it considers the leader failed."""

    def fetch_wait(self, *, voter: bool) -> float:
        """Returns the seconds for which a leader may long-poll a fetch.

        Observers wait longer, because they never stand for election and make up most of a large cluster.
        """
        return (0.4 if voter else 0.6) * self.fetch

    @property
    def check_quorum(self) -> float:
        """The seconds for which a leader continues without fetches from a majority."""
        return 1.5 * self.fetch


class RaftTimeoutScaler:
    """Extends a replica's timeouts while its peers respond late because their hosts are overloaded.

    An election does not make a host faster, and delays all metadata changes. After a silence ends, the replica
    tolerates 1.5 times that duration for a minute, up to three times the normal timeout.
    """

    def __init__(self, normal_timeout: float) -> None:
        self._normal_timeout = normal_timeout
        self._longest_silence = 0.0
        self._recorded_at = 0.0

    def record_response_gap(self, seconds: float, now: float) -> None:
        """Records how long a peer was unresponsive. Long gaps are ignored, because the peer was partitioned or down."""
        if seconds <= 3 * self._normal_timeout and (seconds >= self._longest_silence or self._has_expired(now)):
            self._longest_silence = seconds
            self._recorded_at = now

    def factor(self, now: float) -> float:
        return 1.0 if self._has_expired(now) else min(max(1.0, 1.5 * self._longest_silence / self._normal_timeout), 3.0)

    def _has_expired(self, now: float) -> bool:
        return now - self._recorded_at > 60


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
        """Starts from the persisted `state`. A former leader does not resume its epoch.

        `jitter` returns a random number from 0 to 1.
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
        self.has_slow_disk = False
        """True while this replica's disk is far slower than those of the others."""

        self._leader_seen_at = now
        """Time at which this replica last heard from a leader, or was the leader."""
        self._log = log
        self._voters = voters
        """Returns the newest voters in the log, committed or not."""
        self._timeouts = timeouts
        self._jitter = jitter
        self._votes: dict[ReplicaKey, bool] = {}
        self._has_fetched = False
        """True if this follower has received a fetch response from the leader in this epoch."""
        self._last_leader_response = (-1, 0.0)
        """The epoch and time of the latest response from a leader. It is kept after that leader times out."""
        self._slow_leader = RaftTimeoutScaler(timeouts.fetch)
        self._slow_followers = RaftTimeoutScaler(timeouts.fetch)
        self._must_campaign = False
        """True if this replica has denied its vote to a candidate with a shorter log.

        That candidate may be unable to win, so this replica must stand for election, even if it is not a voter
        according to its own log.
        """
        self._effects: list[Effect] = []

        if state.leader_id not in (NOBODY, me.node_id):
            self._become_follower(state.epoch, state.leader_id, now)
        elif self._is_sole_voter and not state.log_lost:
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
    def _is_sole_voter(self) -> bool:
        return self._voters().keys == {self.me}

    def take_effects(self) -> list[Effect]:
        effects = self._effects
        self._effects = []
        return effects

    # -- time ---------------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        if now < self.deadline:
            return
        match self.role:
            case Role.LEADER:
                self._check_quorum(now)
            case _ if not (self.is_voter or self._must_campaign):
                self._become_unattached(self.epoch, now)  # look for the leader elsewhere
            case _ if self._abstains(now):
                self._become_unattached(self.epoch, now)
            case Role.UNATTACHED | Role.FOLLOWER | Role.PROSPECTIVE | Role.CANDIDATE:
                self._become_prospective(now)

    def _abstains(self, now: float) -> bool:
        return (
            self.has_slow_disk
            and not self._is_sole_voter
            and now - self._leader_seen_at < _ABSTAIN_TIMEOUTS * self._timeouts.fetch
        )

    def has_leader_lease(self, now: float) -> bool:
        """Returns False if the followers have been silent for their timeout, and may have elected a successor."""
        return self._majority_fetched_since(now - self._timeouts.fetch)

    def _majority_fetched_since(self, since: float) -> bool:
        voters = self._voters()
        return len(voters) - len(self.fetching.silent_voters(voters, since)) >= voters.majority

    def _check_quorum(self, now: float) -> None:
        """Steps down if a majority has stopped fetching, because a successor may already be leading."""
        voters = self._voters()
        limit = self._timeouts.check_quorum * self._slow_followers.factor(now)
        if not self._majority_fetched_since(now - limit):
            self._stop_leading(f"no fetch requests were received from a majority of the voters for {limit:.1f} s", now)
            return

        self._leader_seen_at = now
        silent = self.fetching.silent_voters(voters, now - self._timeouts.fetch / 2)
        self._effects += [Announce(key, self.epoch) for key in silent]
        self.deadline = now + self._timeouts.fetch / 4

    # -- votes --------------------------------------------------------------------------------------------------

    def vote_requested(
        self, candidate: ReplicaKey, epoch: int, last_epoch: int, end_offset: int, *, pre_vote: bool, now: float
    ) -> VoteDecision:
        if epoch < self.epoch:
            return self._vote_decision(ErrorCode.FENCED_LEADER_EPOCH, False)
        if epoch > self.epoch:
            self._become_unattached(epoch, now)
        if self.state.log_lost:
            return self._vote_decision(ErrorCode.NONE, False)  # the candidate may lack what this log had

        up_to_date = (last_epoch, end_offset) >= (self._log.last_epoch, self._log.end_offset)
        self._must_campaign = self._must_campaign or not up_to_date
        if pre_vote:
            if up_to_date and self.role is Role.PROSPECTIVE and candidate.node_id < self.me.node_id:
                # Followers lose their leader at the same time, and would split the vote if both went on.
                self._become_unattached(self.epoch, now)
            # A voter with a live leader rejects the pre-vote.
            has_live_leader = self.role is Role.LEADER or (self.role is Role.FOLLOWER and self._has_fetched)
            return self._vote_decision(ErrorCode.NONE, up_to_date and not has_live_leader)

        voted = self.state.voted_id != NOBODY
        repeated = voted and self._voted_for() == candidate
        can_vote = not voted and self.leader_id == NOBODY
        if not (repeated or (can_vote and up_to_date)):
            return self._vote_decision(ErrorCode.NONE, False)

        if not repeated:
            self._persist(self.state.voting_for(candidate.node_id, text_of(candidate.directory_id), epoch))
            self.deadline = now + self._election_timeout(now)
        return self._vote_decision(ErrorCode.NONE, True)

    def _vote_decision(self, error: ErrorCode, granted: bool) -> VoteDecision:
        return VoteDecision(error, granted, self.epoch, self.leader_id)

    def _voted_for(self) -> ReplicaKey:
        return ReplicaKey(self.state.voted_id, uuid_of(self.state.voted_directory_id))

    def on_vote_response(self, voter: ReplicaKey, request: AskForVote, answer: VoteDecision, now: float) -> None:
        self.epoch_seen(answer.epoch, answer.leader_id, now)
        expected = Role.PROSPECTIVE if request.pre_vote else Role.CANDIDATE
        if self.role is not expected or self.epoch != request.epoch or voter not in self._voters():
            return

        self._votes[voter] = answer.granted and answer.error is ErrorCode.NONE
        self._tally_votes(now)

    def _tally_votes(self, now: float) -> None:
        voters = self._voters()
        granted = sum(self._votes.get(key, False) for key in voters.keys)
        rejected = sum(not self._votes.get(key, True) for key in voters.keys)

        if granted >= voters.majority:
            if self.role is Role.PROSPECTIVE:
                self._become_candidate(now)
            else:
                self._become_leader(now)
        elif len(voters) - rejected < voters.majority:
            self._become_unattached(self.epoch, now)

    # -- messages from the leader -----------------------------------------------------------------------------------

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
        """Handles EndQuorumEpoch.

        The first preferred successor stands for election immediately, and the others in turn.
        """
        if epoch < self.epoch:
            return ErrorCode.FENCED_LEADER_EPOCH

        self.epoch_seen(epoch, leader_id, now)
        if self.role is Role.FOLLOWER and self.is_voter:
            rank = successors.index(self.me) if self.me in successors else len(successors)
            self._become_unattached(self.epoch, now)
            self.deadline = now + rank * self._timeouts.election
        return ErrorCode.NONE

    def leader_responded(
        self, leader_id: int, epoch: int, high_watermark: int, now: float, *, caught_up: bool = False
    ) -> None:
        """Handles the leader's fetch response.

        `caught_up` is True if this replica has fsynced all the leader's records.
        """
        if self.role is Role.FOLLOWER and (leader_id, epoch) == (self.leader_id, self.epoch):
            heard_epoch, heard_at = self._last_leader_response
            if heard_epoch == epoch:
                self._slow_leader.record_response_gap(now - heard_at, now)

            self._last_leader_response = (epoch, now)
            self._leader_seen_at = now
            self._has_fetched = True
            self._must_campaign = False
            self.deadline = now + self._fetch_timeout(now)

            if caught_up and self.state.log_lost:
                self._persist(replace(self.state, log_lost=False))
            self._commit(min(high_watermark, self._log.end_offset))

    # -- leading --------------------------------------------------------------------------------------------------

    def fetch_requested(
        self, replica: ReplicaKey, epoch: int, offset: int, last_epoch: int, now: float
    ) -> FetchDecision:
        """Handles a fetch, which acknowledges that all records below `offset` are durable on the replica.

        `last_epoch` is the epoch of the last of those records.
        """
        if epoch < self.epoch:
            return FetchDecision(FetchOutcome.REFUSED, ErrorCode.FENCED_LEADER_EPOCH)
        if epoch > self.epoch:
            return FetchDecision(FetchOutcome.REFUSED, ErrorCode.UNKNOWN_LEADER_EPOCH)
        if self.role is not Role.LEADER:
            return FetchDecision(FetchOutcome.REFUSED, ErrorCode.NOT_LEADER_OR_FOLLOWER)

        if replica in self._voters() and replica in self.fetching.progress:
            self._slow_followers.record_response_gap(now - self.fetching.progress[replica].last_fetch, now)
        progress = self.fetching.record_fetch(replica, now)

        if offset < self._log.start_offset:
            return FetchDecision(FetchOutcome.SNAPSHOT)
        local_epoch, end = self._log.end_of_epoch(last_epoch)
        if offset > 0 and (local_epoch != last_epoch or end < offset):
            if local_epoch < 0:
                return FetchDecision(FetchOutcome.SNAPSHOT)
            return FetchDecision(FetchOutcome.DIVERGED, diverging_epoch=local_epoch, diverging_end=end)

        progress.end_offset = max(progress.end_offset, offset)
        if offset >= self._log.end_offset:
            progress.last_caught_up = now
        self.advance()
        return FetchDecision(FetchOutcome.READ)

    def advance(self) -> None:
        """Advances the high watermark to the offset that a majority has, after any replica's log has grown."""
        if self.role is not Role.LEADER:
            return
        majority_end = self.fetching.majority_offset(self._voters(), self._log.durable_offset)
        if majority_end > self.epoch_start:
            self._commit(majority_end)

    def _commit(self, offset: int) -> None:
        if offset > self.high_watermark:
            self.high_watermark = offset
            self._effects.append(CommittedUpTo(offset))

    def check_process_pause(self, seconds: float, now: float) -> None:
        """Makes a leader step down after it was paused for as long as its followers' timeout.

        Requests in its socket buffers may predate a successor's election, so they prove nothing.
        """
        if self.role is not Role.LEADER or seconds <= self._timeouts.fetch or len(self._voters()) == 1:
            return
        if seconds > self._timeouts.fetch * self._slow_followers.factor(now):
            self.resign(f"the process was paused for {seconds:.1f} s", now)
        self._slow_followers.record_response_gap(seconds, now)

    def resign(self, reason: str, now: float) -> None:
        """Steps down voluntarily, because this broker is stopping, is no longer a voter, or cannot write its log.

        It stands for election again only after each successor has had its turn.
        """
        if self.role is Role.LEADER:
            self._stop_leading(reason, now)
            self.deadline += len(self._voters().keys - {self.me}) * self._timeouts.election

    def successors(self) -> list[ReplicaKey]:
        """Returns the other voters, longest log first."""
        return self.fetching.successors(self._voters())

    # -- transitions ------------------------------------------------------------------------------------------------

    def _become_unattached(self, epoch: int, now: float) -> None:
        self._step_down(f"another voter has started epoch {epoch}")
        if epoch > self.epoch or self.leader_id != NOBODY:
            state = self.state if epoch == self.epoch else replace(self.state, voted_id=NOBODY, voted_directory_id="")
            self._persist(replace(state, epoch=epoch, leader_id=NOBODY))

        self.role = Role.UNATTACHED
        self.deadline = now + self._election_timeout(now)
        self._effects.append(Follow(NOBODY, epoch))

    def _become_follower(self, epoch: int, leader_id: int, now: float) -> None:
        self._step_down(f"broker {leader_id} leads epoch {epoch}")
        state = self.state if epoch == self.epoch else replace(self.state, voted_id=NOBODY, voted_directory_id="")
        self._persist(replace(state, epoch=epoch, leader_id=leader_id))

        self.role = Role.FOLLOWER
        self._has_fetched = False
        self.deadline = now + self._fetch_timeout(now)
        self._effects.append(Follow(leader_id, epoch))

    def _become_prospective(self, now: float) -> None:
        """Starts a pre-vote, which checks whether the others would vote without disrupting them."""
        if self.state.log_lost:
            self._become_unattached(self.epoch, now)
            return
        if self._is_sole_voter:
            self._become_candidate(now)
            return
        if not self._log.writable:
            self._become_unattached(self.epoch, now)  # as a leader it could not even begin its epoch
            return

        if self.leader_id != NOBODY:
            self._persist(replace(self.state, leader_id=NOBODY))
        self.role = Role.PROSPECTIVE
        self._effects.append(Follow(NOBODY, self.epoch))
        self._campaign(now, pre_vote=True)

    def _become_candidate(self, now: float) -> None:
        assert not self.state.log_lost, "it would lead without what is committed"
        self.role = Role.CANDIDATE
        self._persist(self.state.voting_for(self.me.node_id, text_of(self.me.directory_id), self.epoch + 1))
        self._campaign(now, pre_vote=False)

    def _campaign(self, now: float, *, pre_vote: bool) -> None:
        self.deadline = now + self._election_timeout(now)
        self._votes = {self.me: True}
        for voter in sorted(self._voters().keys - {self.me}):
            request = AskForVote(voter, self.epoch, self._log.last_epoch, self._log.end_offset, pre_vote=pre_vote)
            self._effects.append(request)
        self._tally_votes(now)

    def _become_leader(self, now: float) -> None:
        self._persist(self.state.led_by(self.me.node_id, self.epoch))
        self.role = Role.LEADER
        self._must_campaign = False
        self.epoch_start = self._log.end_offset

        others = sorted(self._voters().keys - {self.me})
        self.fetching = QuorumFetching(self.me, others, now)
        self.deadline = now + self._timeouts.fetch / 4

        granted = tuple(sorted(key.node_id for key, granted in self._votes.items() if granted))
        self._effects.append(Lead(self.epoch, granted))
        self._effects += [Announce(key, self.epoch) for key in others]

    def _stop_leading(self, reason: str, now: float) -> None:
        self._step_down(reason)
        self._become_unattached(self.epoch, now)

    def _step_down(self, reason: str) -> None:
        if self.role is Role.LEADER:
            self.role = Role.UNATTACHED
            self.fetching = QuorumFetching(self.me)
            self.epoch_start = -1
            self._effects.append(StopLeading(self.epoch, reason))

    def _persist(self, state: QuorumState) -> None:
        if state != self.state:
            self.state = state
            self._effects.append(Persist(state))

    def _fetch_timeout(self, now: float) -> float:
        return self._timeouts.fetch * self._slow_leader.factor(now)

    def _election_timeout(self, now: float) -> float:
        factor = max(self._slow_leader.factor(now), self._slow_followers.factor(now))
        return self._timeouts.election * factor * (1 + self._jitter())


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
        """Starts tracking. `others` count as having just fetched everything, which gives them one timeout to start."""
        self._me = me
        self.progress = {key: FetchProgress(last_fetch=now, last_caught_up=now) for key in others}

    def record_fetch(self, replica: ReplicaKey, now: float) -> FetchProgress:
        progress = self.progress.setdefault(replica, FetchProgress())
        progress.last_fetch = now
        return progress

    def silent_voters(self, voters: Voters, since: float) -> list[ReplicaKey]:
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

    def majority_offset(self, voters: Voters, my_durable_offset: int) -> int:
        """Returns the highest end offset that a majority of the voters has stored durably."""
        offsets = sorted((self._durable_offset_of(key, my_durable_offset) for key in voters.keys), reverse=True)
        return offsets[voters.majority - 1] if offsets else _NOT_FETCHED

    def _durable_offset_of(self, key: ReplicaKey, my_durable_offset: int) -> int:
        if key == self._me:
            return my_durable_offset
        progress = self.progress.get(key)
        return _NOT_FETCHED if progress is None else progress.end_offset

    def successors(self, voters: Voters) -> list[ReplicaKey]:
        """Returns the other voters, longest log first."""
        return sorted(voters.keys - {self._me}, key=lambda key: (-self._durable_offset_of(key, _NOT_FETCHED), key))
