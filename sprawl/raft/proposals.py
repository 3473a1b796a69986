"""The leader's side of the metadata quorum: asking for votes, beginning an epoch, and writing proposals.

All proposals of one turn of the event loop, or made while the disk is busy, become one batch with one sync. The next
batch is written only when the previous one is durable here. So a power failure tears at most one batch, and no batch
follows it. An offset is given out once, and only to records in the log. If the disk refuses a batch, `proposed` drops
it and all later proposals.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.metadata.image import MetadataImage
from sprawl.metadata.records import Control, MetadataBatch, MetadataRecord, control_batch, data_batch
from sprawl.metadata.voters import KRAFT_VERSION, Address, ReplicaKey
from sprawl.raft import requests
from sprawl.raft.decisions import Announce, AskForVote, Lead
from sprawl.raft.history import MetadataHistory, image_after
from sprawl.raft.metadata_log import MetadataLog
from sprawl.raft.replica import QuorumReplica
from sprawl.runtime import Clock
from sprawl.wire.client import ClientError
from sprawl.wire.peers import PeerConnections
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    BeginQuorumEpochResponse,
    EndQuorumEpochResponse,
    KRaftVersionRecord,
    LeaderChangeMessage,
    Voter,
    VoteResponse,
)

_BATCH_RECORDS: Final = 20_000
"""A batch takes no further proposal once it holds so many records."""
log = logging.getLogger("sprawl.quorum.proposals")
PATIENCE: Final = 1.0
"""Seconds for an answer."""
_LANE: Final = "votes"


@dataclass(slots=True)
class _Proposal:
    """Either `records` or `controls`."""

    records: Sequence[MetadataRecord]
    controls: Sequence[Control]
    image: MetadataImage
    """Image after this proposal is committed."""
    committed: asyncio.Future[MetadataImage]


class Proposals:
    def __init__(
        self, log: MetadataLog, history: MetadataHistory, clock: Clock, unwritable: Callable[[ApiError], None]
    ) -> None:
        """`unwritable` is called soon after the log has refused a batch."""
        self._unwritable = unwritable
        self._log = log
        self._history = history
        self._clock = clock
        self._epoch = 0
        self.refusal: ApiError | None = ApiError(
            ErrorCode.NOT_CONTROLLER, "the metadata quorum has not started yet; try again"
        )
        """The error for new proposals; None while this replica leads. Earlier proposals continue."""
        self._unwritten: deque[_Proposal] = deque()
        self._uncommitted: deque[_Proposal] = deque()
        """Proposals that are in the log."""
        self._write_scheduled = False
        self.proposed = history.image
        """Image after all proposals are committed."""

    # -- leading ------------------------------------------------------------------------------------------------

    def open(self, epoch: int, controls: Sequence[Control]) -> asyncio.Future[MetadataImage]:
        """This replica leads `epoch`, which begins with `controls`. Raises `DeltaError`."""
        assert not self._unwritten and not self._uncommitted, "proposals of a former epoch have been closed"
        self._epoch = epoch
        self.refusal = None
        self.proposed = self._history.newest()
        begun = self.change_quorum(controls)
        self._write()
        return begun

    def close(self, refusal: ApiError) -> None:
        """No longer leading: only the next leader knows whether the proposals are committed."""
        self.refusal = refusal
        lost = [*self._uncommitted, *self._unwritten]
        self._uncommitted.clear()
        self._unwritten.clear()
        self.proposed = self._history.image
        for each in lost:
            _resolve(each.committed, refusal)

    # -- proposing ------------------------------------------------------------------------------------------------

    def propose(self, records: Sequence[MetadataRecord]) -> asyncio.Future[MetadataImage]:
        """See `MetadataQuorum.propose`."""
        if self.refusal is not None:
            raise self.refusal
        return self._enqueue(records, ()) if records else self.all_committed()

    def change_quorum(self, controls: Sequence[Control]) -> asyncio.Future[MetadataImage]:
        """Proposes control records of the quorum: a new leader or new voters. Raises as `propose`."""
        if self.refusal is not None:
            raise self.refusal
        return self._enqueue((), controls)

    def all_committed(self) -> asyncio.Future[MetadataImage]:
        last = next(reversed(self._unwritten or self._uncommitted), None)
        if last is not None:
            return asyncio.shield(last.committed)
        done: asyncio.Future[MetadataImage] = asyncio.get_running_loop().create_future()
        done.set_result(self._history.image)
        return done

    def _enqueue(self, records: Sequence[MetadataRecord], controls: Sequence[Control]) -> asyncio.Future[MetadataImage]:
        last = self.proposed.offset + len(records) + len(controls)
        self.proposed = image_after(self.proposed, records, controls, offset=last, epoch=self._epoch)
        committed: asyncio.Future[MetadataImage] = asyncio.get_running_loop().create_future()
        # The caller may have gone when the leadership ends. That is no error of its own.
        committed.add_done_callback(lambda done: done.cancelled() or done.exception())
        self._unwritten.append(_Proposal(records, controls, self.proposed, committed))
        self.write_soon()
        return asyncio.shield(committed)  # it is committed even if its proposer gives up

    # -- writing ----------------------------------------------------------------------------------------------------

    def write_soon(self) -> None:
        """Writes the next batch if the previous one is on stable storage."""
        if self._unwritten and not self._write_scheduled and self._log.durable_offset == self._log.end_offset:
            self._write_scheduled = True
            asyncio.get_running_loop().call_soon(self._write)

    def _write(self) -> None:
        """Writes all gathered proposals as one batch."""
        self._write_scheduled = False
        if not self._unwritten or self._log.durable_offset != self._log.end_offset:
            return
        batch, encoded, taken = self._next_batch()
        try:
            base = self._log.append(encoded, self._epoch)
        except ApiError as problem:
            self._unwritten.extendleft(reversed(taken))
            self.rejected(self._log.end_offset, problem)
            asyncio.get_running_loop().call_soon(self._unwritable, problem)
            return
        assert base == batch.base_offset, f"the metadata log is at {base}, its history at {batch.base_offset}"
        self._uncommitted += taken
        self._history.take(batch, taken[-1].image)

    def _next_batch(self) -> tuple[MetadataBatch, bytearray, list[_Proposal]]:
        first = self._unwritten.popleft()
        taken = [first]
        base, now_ms = self._history.end_offset, self._clock.wall_ms()
        if first.controls:
            batch = MetadataBatch(base, first.image.offset, self._epoch, now_ms, [], list(first.controls))
            return batch, control_batch(first.controls, base, self._epoch, now_ms), taken
        records = list(first.records)
        while self._unwritten and not self._unwritten[0].controls and len(records) < _BATCH_RECORDS:
            proposal = self._unwritten.popleft()
            taken.append(proposal)
            records += proposal.records
        batch = MetadataBatch(base, taken[-1].image.offset, self._epoch, now_ms, records, [])
        return batch, data_batch(records, base, self._epoch, now_ms), taken

    def rejected(self, first_offset: int, problem: ApiError) -> None:
        """Nothing from `first_offset` on is in the log, so nothing that was decided upon it is either.

        Its proposers may try again.
        """
        lost = [each for each in self._uncommitted if each.image.offset >= first_offset]
        for _ in lost:
            self._uncommitted.pop()
        lost += self._unwritten
        self._unwritten.clear()
        self._history.truncate(max(first_offset, self._history.image.offset + 1))
        self.proposed = self._history.newest()
        for each in lost:
            _resolve(each.committed, problem)

    # -- committing ---------------------------------------------------------------------------------------------------

    def committed(self, high_watermark: int) -> None:
        """Call it once the subscribers know the image."""
        while self._uncommitted and self._uncommitted[0].image.offset < high_watermark:
            proposal = self._uncommitted.popleft()
            _resolve(proposal.committed, proposal.image)
        self.write_soon()


def _resolve(future: asyncio.Future[MetadataImage], result: MetadataImage | ApiError) -> None:
    """Completes a future, unless its owner has cancelled it."""
    if future.done():
        return
    if isinstance(result, ApiError):
        future.set_exception(result)
    else:
        future.set_result(result)


class LeaderTerm:
    """This node's time as the leader of the metadata quorum: its first records, and its subscribers.

    A leader is in charge once the first records of its epoch are committed. Only then does its image hold all records
    that earlier leaders have committed."""

    def __init__(self, replica: QuorumReplica, proposals: Proposals, founding: Sequence[MetadataRecord]) -> None:
        """`founding` are records that a new cluster begins with."""
        self._founding = founding
        self._replica = replica
        self._proposals = proposals
        self.in_charge = False
        """True while this node is the active controller, and has committed everything that it found."""
        self._told: list[Callable[[bool], None]] = []

    def subscribe(self, callback: Callable[[bool], None]) -> None:
        """Called with True once this node is in charge, which may be now; with False when it is over."""
        self._told.append(callback)
        if self.in_charge:
            callback(True)

    def begin(self, lead: Lead) -> asyncio.Future[MetadataImage]:
        """The epoch's first records are on their way into the log. Done once they are committed."""
        log.info("this node leads the metadata quorum in epoch %d", lead.epoch)
        is_new, voters = self._replica.log.end_offset == 0, self._replica.history.voters
        controls: list[Control] = [
            # Kafka reads version 0 of this message and no other; the voters' directory ids stand in the voters record.
            LeaderChangeMessage(
                leader_id=self._replica.me.node_id,
                voters=[Voter(voter_id=each) for each in voters.ids],
                granting_voters=[Voter(voter_id=each) for each in lead.granted_by],
            )
        ]
        if not is_new:
            return self._proposals.open(lead.epoch, controls)
        self._proposals.open(
            lead.epoch, [*controls, KRaftVersionRecord(k_raft_version=KRAFT_VERSION), voters.to_record()]
        )
        return self._proposals.propose(self._founding)

    async def take_charge(self, begun: asyncio.Future[MetadataImage], epoch: int) -> bool:
        """Prepares the term once the epoch has `begun`. Returns False if the epoch ends before that."""
        try:
            await begun
        except ApiError as problem:
            reason = f"the epoch could not begin: {problem}"
            if self._leads(epoch):
                self._replica.decide(lambda raft, now: raft.resign(reason, now))
            return False
        if not self._leads(epoch):
            return False
        self.tell(True)
        return True

    def _leads(self, epoch: int) -> bool:
        return self._replica.leading and self._replica.raft.epoch == epoch

    def tell(self, in_charge: bool) -> None:
        self.in_charge = in_charge
        for tell in self._told:
            tell(in_charge)


class VoteRequests:
    """Sends requests to the other voters: for votes, for a new epoch, and for its end (KIP-595).

    Answers become events of the state machine, which also decides when to ask a silent voter again.
    """

    def __init__(
        self, replica: QuorumReplica, peers: PeerConnections, my_address: Callable[[], Address | None]
    ) -> None:
        self._replica = replica
        self._peers = peers
        self._my_address = my_address

    async def ask(self, asked: AskForVote) -> None:
        replica = self._replica
        request = requests.vote_request(replica.cluster_id, replica.me, asked)
        try:
            if not asked.pre_vote:
                await replica.until_stored()
            response = await self._peers.request(
                asked.voter.node_id, request, expect=VoteResponse, timeout=PATIENCE, lane=_LANE
            )
            answer = requests.vote_answer(response)
        except (ApiError, ClientError, ValueError) as problem:
            log.debug("metadata quorum: voter %s did not answer a vote request: %s", asked.voter, problem)
            return
        await replica.mended.wait()
        if answer is not None:
            replica.decide(lambda raft, now: raft.vote_answered(asked.voter, asked, answer, now))

    async def announce(self, to: Announce) -> None:
        replica = self._replica
        request = requests.begin_epoch_request(replica.cluster_id, replica.me, to, self._my_address())
        try:
            response = await self._peers.request(
                to.voter.node_id, request, expect=BeginQuorumEpochResponse, timeout=PATIENCE, lane=_LANE
            )
        except ClientError as problem:
            log.debug("metadata quorum: new leader not announced to %s: %s", to.voter, problem)
            return
        if response.topics and response.topics[0].partitions:
            known = response.topics[0].partitions[0]
            replica.decide(lambda raft, now: raft.epoch_seen(known.leader_epoch, known.leader_id, now))

    async def give_up(self, epoch: int, successors: Sequence[ReplicaKey]) -> None:
        """Announces the end of `epoch` to the successors. Their order says which one stands for election first."""
        request = requests.end_epoch_request(self._replica.cluster_id, self._replica.me, epoch, list(successors))
        told = (
            self._peers.request(key.node_id, request, expect=EndQuorumEpochResponse, timeout=PATIENCE, lane=_LANE)
            for key in successors
        )
        await asyncio.gather(*told, return_exceptions=True)
