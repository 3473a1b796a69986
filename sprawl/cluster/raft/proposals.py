"""The candidate's and leader's side of the quorum: requesting votes, starting an epoch, and writing proposals.

All proposals from one event loop iteration, or made while the disk is busy, form one batch with one fsync. The next
batch is written only once the previous one is durable locally, so a power failure tears at most the last batch. An
offset is assigned once, and only to records in the log. If the disk rejects a batch, it and all later proposals are
dropped from `proposed`.

A proposal is encoded before it changes `proposed`, so an unencodable record fails only its own request. After any other
write failure, all pending proposals fail and the leader resigns. The next leader starts from the log.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from sprawl.base.runtime import Clock
from sprawl.base.runtime.tasks import shielded
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import (
    Control,
    EncodedRecord,
    MetadataBatch,
    MetadataRecord,
    encode,
    encode_control,
    encoded_batch,
)
from sprawl.cluster.metadata.voters import KRAFT_VERSION, Address, ReplicaKey
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.decisions import Announce, AskForVote, Lead
from sprawl.cluster.raft.history import MetadataHistory, image_after
from sprawl.cluster.raft.metadata_log import MetadataLog
from sprawl.cluster.raft.replica import QuorumReplica
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    BeginQuorumEpochResponse,
    EndQuorumEpochResponse,
    KRaftVersionRecord,
    LeaderChangeMessage,
    Voter,
    VoteResponse,
    VotersRecord,
)
from sprawl_protocol.unencodable import UnencodableError

_MAX_BATCH_RECORDS: Final = 20_000
"""A batch is closed once it has this many records."""
_MAX_PROPOSAL_BYTES: Final = 16 * 1024 * 1024
"""Limit of one proposal, and the size at which a batch is closed. Followers must fetch a batch in one response."""
log = logging.getLogger(__name__)
REQUEST_TIMEOUT_SECONDS: Final = 1.0
"""How long to wait for another voter's response."""
_CHANNEL: Final = "votes"


@dataclass(slots=True)
class _Proposal:
    """An atomic change that awaits its commit. It has either `records` or `controls`, never both."""

    records: Sequence[MetadataRecord]
    controls: Sequence[Control]
    encoded: Sequence[EncodedRecord]
    image: MetadataImage
    """Image after this proposal is committed."""
    committed: asyncio.Future[MetadataImage]


class ProposalOwner(Protocol):
    """Handles failed writes. Its methods are called in the next iteration of the event loop."""

    def append_rejected(self, error: ApiError) -> None:
        """The log has rejected a batch, for example because the disk is full."""

    def append_failed(self, error: ApiError) -> None:
        """A write has raised an unexpected exception, and the proposals are closed."""


class Proposals:
    """The leader's queue of metadata changes, from their proposal until their commit."""

    def __init__(self, log: MetadataLog, history: MetadataHistory, clock: Clock, owner: ProposalOwner) -> None:
        self._owner = owner
        self._log = log
        self._history = history
        self._clock = clock
        self._epoch = 0
        self.rejection: ApiError | None = ApiError(
            ErrorCode.NOT_CONTROLLER, "the metadata quorum has not started yet; try again"
        )
        """The error for new proposals; None while this replica leads. Earlier proposals continue."""

        self._unwritten: deque[_Proposal] = deque()
        self._uncommitted: deque[_Proposal] = deque()
        """Proposals that are in the log."""
        self._write_scheduled = False
        self._proposed_at: dict[asyncio.Future[MetadataImage], float] = {}
        """Monotonic time of each open proposal, oldest first. It is kept apart from the queues, so that it also
        reveals a proposal that a bug has dropped from them."""
        self.proposed = history.image
        """Image after all proposals are committed."""

    @property
    def commit_delay(self) -> float:
        """The age in seconds of the oldest pending proposal, or 0 if there is none."""
        oldest = next(iter(self._proposed_at.values()), None)
        return 0.0 if oldest is None else self._clock.monotonic() - oldest

    @property
    def has_unwritten_voters(self) -> bool:
        """True if a change of the voters is queued, and therefore not visible in the log yet."""
        return any(isinstance(control, VotersRecord) for proposal in self._unwritten for control in proposal.controls)

    # -- leading ------------------------------------------------------------------------------------------------

    def open(self, epoch: int, controls: Sequence[Control]) -> asyncio.Future[MetadataImage]:
        """Starts accepting proposals as the leader of `epoch`, which begins with `controls`. Raises `DeltaError`."""
        assert not self._unwritten and not self._uncommitted, "proposals of a former epoch have been closed"
        self._epoch = epoch
        self.rejection = None
        self.proposed = self._history.newest()

        first_commit = self.change_quorum(controls)
        self._write()
        return first_commit

    def close(self, rejection: ApiError) -> None:
        """Fails pending proposals after losing leadership.

        Only the next leader can tell whether they were committed.
        """
        self.rejection = rejection
        failed = [*self._uncommitted, *self._unwritten]
        self._uncommitted.clear()
        self._unwritten.clear()
        self.proposed = self._history.image

        for proposal in failed:
            _resolve(proposal.committed, rejection)

    # -- proposing ------------------------------------------------------------------------------------------------

    def propose(self, records: Sequence[MetadataRecord]) -> asyncio.Future[MetadataImage]:
        """Queues records for an atomic commit. See `MetadataQuorum.propose`."""
        if self.rejection is not None:
            raise self.rejection
        return self._enqueue(records, ()) if records else self.all_committed()

    def change_quorum(self, controls: Sequence[Control]) -> asyncio.Future[MetadataImage]:
        """Proposes the quorum's control records, for a new leader or new voters."""
        assert self.rejection is None, "the caller has checked that this replica leads"
        return self._enqueue((), controls)

    def all_committed(self) -> asyncio.Future[MetadataImage]:
        """Returns a future that completes once all proposals so far are committed."""
        last = next(reversed(self._unwritten or self._uncommitted), None)
        if last is not None:
            return shielded(last.committed)
        done: asyncio.Future[MetadataImage] = asyncio.get_running_loop().create_future()
        done.set_result(self._history.image)
        return done

    def _enqueue(self, records: Sequence[MetadataRecord], controls: Sequence[Control]) -> asyncio.Future[MetadataImage]:
        encoded = encode_proposal(records, controls)
        last_offset = self.proposed.offset + len(records) + len(controls)
        self.proposed = image_after(self.proposed, records, controls, offset=last_offset, epoch=self._epoch)

        committed: asyncio.Future[MetadataImage] = asyncio.get_running_loop().create_future()
        self._proposed_at[committed] = self._clock.monotonic()
        committed.add_done_callback(self._on_resolved)
        self._unwritten.append(_Proposal(records, controls, encoded, self.proposed, committed))
        self.write_soon()
        return shielded(committed)  # it is committed even if its proposer gives up

    def _on_resolved(self, committed: asyncio.Future[MetadataImage]) -> None:
        del self._proposed_at[committed]
        if not committed.cancelled():
            committed.exception()  # the proposer may have left before the leadership ended, which is not an error

    # -- writing ----------------------------------------------------------------------------------------------------

    def write_soon(self) -> None:
        """Writes the next batch if the previous one is on stable storage."""
        if self._unwritten and not self._write_scheduled and self._log.durable_offset == self._log.end_offset:
            self._write_scheduled = True
            asyncio.get_running_loop().call_soon(self._write)

    def _write(self) -> None:
        """Writes all queued proposals as one batch."""
        self._write_scheduled = False
        if not self._unwritten or self._log.durable_offset != self._log.end_offset:
            return

        try:
            self._append(self._next_batch())
        except ApiError as error:
            self.rejected(self._log.end_offset, error)
            asyncio.get_running_loop().call_soon(self._owner.append_rejected, error)
        except Exception as bug:
            log.exception("metadata log: a write failed unexpectedly, so the controller resigns; please report this")
            message = f"the controller failed to write a change ({bug!r}): check whether it took effect, then retry"
            failure = ApiError(ErrorCode.KAFKA_STORAGE_ERROR, message)
            self.close(failure)
            asyncio.get_running_loop().call_soon(self._owner.append_failed, failure)

    def _next_batch(self) -> list[_Proposal]:
        """Returns the first unwritten proposals without dequeuing them. Control records get their own batch."""
        proposals: list[_Proposal] = []
        count = 0
        size = 0
        for proposal in self._unwritten:
            is_full = count >= _MAX_BATCH_RECORDS or size >= _MAX_PROPOSAL_BYTES
            if proposals and (proposals[0].controls or proposal.controls or is_full):
                break
            proposals.append(proposal)
            count += len(proposal.encoded)
            size += _size_of(proposal.encoded)
        return proposals

    def _append(self, proposals: Sequence[_Proposal]) -> None:
        """Appends the proposals as one batch. Raises `ApiError` if nothing was appended."""
        base_offset = self._history.end_offset
        now_ms = self._clock.wall_ms()
        image = proposals[-1].image
        encoded = [record for proposal in proposals for record in proposal.encoded]
        assert base_offset == self._log.end_offset == image.offset + 1 - len(encoded), (
            "log, history and proposals agree"
        )

        records = [record for proposal in proposals for record in proposal.records]
        batch = MetadataBatch(base_offset, image.offset, self._epoch, now_ms, records, list(proposals[0].controls))
        try:
            self._log.append(encoded_batch(encoded, base_offset, self._epoch, now_ms, control=not records), self._epoch)
        finally:
            if self._log.end_offset > batch.last_offset:  # an unexpected exception may follow the append
                self._history.take(batch, image)
                self._uncommitted += [self._unwritten.popleft() for _ in proposals]

    def rejected(self, first_offset: int, error: ApiError) -> None:
        """Fails the proposals from `first_offset` onward, and all that built on them. Their proposers may retry."""
        failed = [proposal for proposal in self._uncommitted if proposal.image.offset >= first_offset]
        for _ in failed:
            self._uncommitted.pop()
        failed += self._unwritten
        self._unwritten.clear()

        self._history.truncate(max(first_offset, self._history.image.offset + 1))
        self.proposed = self._history.newest()
        for proposal in failed:
            _resolve(proposal.committed, error)

    # -- committing ---------------------------------------------------------------------------------------------------

    def committed(self, high_watermark: int) -> None:
        """Completes the committed proposals. Call it after the subscribers have received the image."""
        while self._uncommitted and self._uncommitted[0].image.offset < high_watermark:
            proposal = self._uncommitted.popleft()
            _resolve(proposal.committed, proposal.image)
        self.write_soon()


def encode_proposal(records: Sequence[MetadataRecord], controls: Sequence[Control] = ()) -> list[EncodedRecord]:
    """Encodes a proposal's records, and checks their total size. Raises `UnencodableError`."""
    encoded = [*((None, encode(record)) for record in records), *map(encode_control, controls)]
    if (size := _size_of(encoded)) > _MAX_PROPOSAL_BYTES:
        raise UnencodableError(f"it has {size:,} bytes, and the limit is {_MAX_PROPOSAL_BYTES:,}; split the request")
    return encoded


def _size_of(encoded: Sequence[EncodedRecord]) -> int:
    return sum(len(value) for _, value in encoded)


def _resolve(future: asyncio.Future[MetadataImage], result: MetadataImage | ApiError) -> None:
    """Completes a future, unless its owner has cancelled it."""
    if future.done():
        return
    if isinstance(result, ApiError):
        future.set_exception(result)
    else:
        future.set_result(result)


class LeaderTerm:
    """This broker's term as the quorum leader: its first records, and its subscribers.

    A leader is the *active controller* once the first records of its epoch are committed, because only then does its
    image include everything that earlier leaders committed.
    """

    def __init__(self, replica: QuorumReplica, proposals: Proposals, initial_records: Sequence[MetadataRecord]) -> None:
        """Creates the term. `initial_records` are proposed only in a new cluster."""
        self._initial_records = initial_records
        self._replica = replica
        self._proposals = proposals
        self.is_active_controller = False
        """True while this broker is the active controller and has committed the log that it inherited."""
        self._subscribers: list[Callable[[bool], None]] = []

    def subscribe(self, callback: Callable[[bool], None]) -> None:
        """Calls back with True once this broker is the active controller, possibly now, and False when that ends."""
        self._subscribers.append(callback)
        if self.is_active_controller:
            callback(True)

    def begin(self, lead: Lead) -> asyncio.Future[MetadataImage]:
        """Starts appending the epoch's first records, and completes once they are committed."""
        log.info("the broker is now the leader of the metadata quorum in epoch %d", lead.epoch)
        is_new = self._replica.log.end_offset == 0
        voters = self._replica.history.voters
        controls: list[Control] = [
            # Kafka reads only version 0 of this message. The voters' directory IDs are in the voters record.
            LeaderChangeMessage(
                leader_id=self._replica.me.node_id,
                voters=[Voter(voter_id=node_id) for node_id in voters.ids],
                granting_voters=[Voter(voter_id=node_id) for node_id in lead.granted_by],
            )
        ]
        if not is_new:
            return self._proposals.open(lead.epoch, controls)

        bootstrap_controls = [*controls, KRaftVersionRecord(k_raft_version=KRAFT_VERSION), voters.to_record()]
        self._proposals.open(lead.epoch, bootstrap_controls)
        return self._proposals.propose(self._initial_records)

    async def activate(self, first_commit: asyncio.Future[MetadataImage], epoch: int) -> bool:
        """Waits for the epoch's first commit, and notifies the subscribers. Returns False if the epoch ends first."""
        try:
            await first_commit
        except ApiError as error:
            reason = f"the epoch could not begin: {error}"
            if self._leads(epoch):
                self._replica.decide(lambda raft, now: raft.resign(reason, now))
            return False

        if not self._leads(epoch):
            return False
        self.notify(True)
        return True

    def _leads(self, epoch: int) -> bool:
        return self._replica.leading and self._replica.raft.epoch == epoch

    def notify(self, is_active_controller: bool) -> None:
        self.is_active_controller = is_active_controller
        for subscriber in self._subscribers:
            subscriber(is_active_controller)


class VoteRequests:
    """Sends Vote, BeginQuorumEpoch and EndQuorumEpoch requests to the other voters (KIP-595).

    Responses become events for the state machine, which also decides when to retry an unresponsive voter.
    """

    def __init__(
        self, replica: QuorumReplica, peers: PeerConnections, my_address: Callable[[], Address | None]
    ) -> None:
        self._replica = replica
        self._peers = peers
        self._my_address = my_address

    async def request_vote(self, vote: AskForVote) -> None:
        replica = self._replica
        request = requests.vote_request(replica.cluster_id, replica.me, vote)
        try:
            if not vote.pre_vote:
                await replica.until_stored()
            response = await self._peers.request(
                vote.voter.node_id, request, expect=VoteResponse, timeout=REQUEST_TIMEOUT_SECONDS, channel=_CHANNEL
            )
            answer = requests.vote_decision(response)
        except (ApiError, ClientError, ValueError) as error:
            log.debug("metadata quorum: voter %s did not respond to a vote request: %s", vote.voter, error)
            return

        await replica.log_ready.wait()
        if answer is not None:
            replica.decide(lambda raft, now: raft.on_vote_response(vote.voter, vote, answer, now))

    async def announce(self, announcement: Announce) -> None:
        replica = self._replica
        request = requests.begin_epoch_request(replica.cluster_id, replica.me, announcement, self._my_address())
        try:
            response = await self._peers.request(
                announcement.voter.node_id,
                request,
                expect=BeginQuorumEpochResponse,
                timeout=REQUEST_TIMEOUT_SECONDS,
                channel=_CHANNEL,
            )
        except ClientError as error:
            log.debug("metadata quorum: cannot announce the new leader to %s: %s", announcement.voter, error)
            return

        if response.topics and response.topics[0].partitions:
            partition = response.topics[0].partitions[0]
            replica.decide(lambda raft, now: raft.epoch_seen(partition.leader_epoch, partition.leader_id, now))

    async def end_epoch(self, epoch: int, successors: Sequence[ReplicaKey]) -> None:
        """Announces the end of `epoch` to the successors, whose order determines who stands for election first."""
        request = requests.end_epoch_request(self._replica.cluster_id, self._replica.me, epoch, list(successors))
        pending = (
            self._peers.request(
                key.node_id, request, expect=EndQuorumEpochResponse, timeout=REQUEST_TIMEOUT_SECONDS, channel=_CHANNEL
            )
            for key in successors
        )
        await asyncio.gather(*pending, return_exceptions=True)
