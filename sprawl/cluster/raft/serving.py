"""Serves other replicas' requests: votes, the start and end of epochs, fetches and snapshots.

Only authenticated brokers may send them. A fetch without new records long-polls, up to its own limit. Responses include
uncommitted records. `describe` reports the leader's view of the replicas.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.runtime import Clock
from sprawl.base.wire.dispatch import Later
from sprawl.cluster.metadata.addresses import AddressBook
from sprawl.cluster.metadata.records import UnreadableRecordError
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId
from sprawl.cluster.metadata.voters import NOBODY, Address, ReplicaKey, Voters
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.decisions import FetchDecision, FetchOutcome, VoteDecision
from sprawl.cluster.raft.idle_fetch import IdleFetch
from sprawl.cluster.raft.raft import Raft
from sprawl.cluster.raft.replica import QuorumReplica
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    BeginQuorumEpochRequest,
    BeginQuorumEpochResponse,
    EndQuorumEpochRequest,
    EndQuorumEpochResponse,
    EpochEndOffset,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchSnapshotId,
    FetchSnapshotRequest,
    FetchSnapshotResponse,
    PartitionData,
    PartitionSnapshot,
    TopicSnapshot,
    VoteRequest,
    VoteResponse,
)
from sprawl_protocol.messages import SnapshotId as WireSnapshotId
from sprawl_protocol.primitives import NO_ID

_MAX_FETCH_BYTES: Final = 16 * 1024 * 1024
_MAX_WAIT_SECONDS: Final = 5.0
_OBSERVER_EXPIRY_SECONDS: Final = 300.0
"""An observer that has not fetched for this long is omitted from DescribeQuorum."""


class QuorumService:
    def __init__(
        self,
        replica: QuorumReplica,
        addresses: AddressBook,
        my_address: Callable[[], Address | None],
        check_files: Callable[[], None],
    ) -> None:
        """`check_files` is called when the log or a snapshot cannot be read."""
        self._check_files = check_files
        self._replica = replica
        self._addresses = addresses
        self._my_address = my_address
        self._waiters: dict[Callable[[], None], None] = {}
        """Callbacks of waiting fetches."""

    def wake_fetches(self) -> None:
        """Wakes waiting fetches, because the log has grown, more is committed, or the leader has changed."""
        for wake in list(self._waiters):
            wake()

    async def vote(self, request: VoteRequest) -> VoteResponse:
        replica = await self._until_ready(request.cluster_id)
        partition = requests.vote_partition(request)
        if not self._is_addressed_to_me(request.voter_id, partition.voter_directory_id):
            raft = replica.raft
            return requests.vote_response(VoteDecision(ErrorCode.INVALID_VOTER_KEY, False, raft.epoch, raft.leader_id))

        candidate = ReplicaKey(partition.replica_id, partition.replica_directory_id)
        answer = replica.decide(
            lambda raft, now: raft.vote_requested(
                candidate,
                partition.replica_epoch,
                partition.last_offset_epoch,
                partition.last_offset,
                pre_vote=partition.pre_vote,
                now=now,
            )
        )

        if answer.granted and not partition.pre_vote:
            await replica.until_stored()
        return requests.vote_response(answer)

    def _is_addressed_to_me(self, node_id: int, directory_id: UUID) -> bool:
        """Returns True if the request is for this voter, and not for its predecessor whose disk was lost.

        The predecessor may already have voted. Old request versions do not specify a directory.
        """
        me = self._replica.me
        return node_id in (NOBODY, me.node_id) and directory_id in (NO_ID, me.directory_id)

    async def begin_epoch(self, request: BeginQuorumEpochRequest) -> BeginQuorumEpochResponse:
        replica = await self._until_ready(request.cluster_id)
        partition = requests.begin_epoch_partition(request)
        for endpoint in request.leader_endpoints[:1]:
            # The leader reports its own address. The image may have an outdated one until the leader's records arrive.
            self._addresses.mark_verified(partition.leader_id, Address(endpoint.host, endpoint.port))

        error = replica.decide(lambda raft, now: raft.epoch_begun(partition.leader_id, partition.leader_epoch, now))
        if error is ErrorCode.NONE and not self._is_addressed_to_me(request.voter_id, partition.voter_directory_id):
            error = ErrorCode.INVALID_VOTER_KEY  # the leader is accepted nevertheless, as in Kafka
        return requests.begin_epoch_response(error, replica.raft.leader_id, replica.raft.epoch)

    async def end_epoch(self, request: EndQuorumEpochRequest) -> EndQuorumEpochResponse:
        replica = await self._until_ready(request.cluster_id)
        partition = requests.end_epoch_partition(request)
        successors = [
            ReplicaKey(candidate.candidate_id, candidate.candidate_directory_id)
            for candidate in partition.preferred_candidates
        ]
        error = replica.decide(
            lambda raft, now: raft.epoch_ended(partition.leader_id, partition.leader_epoch, successors, now)
        )
        return requests.end_epoch_response(error, replica.raft.leader_id, replica.raft.epoch)

    async def _until_ready(self, cluster_id: str | None) -> QuorumReplica:
        requests.check_cluster(self._replica.cluster_id, cluster_id)
        if not self._replica.started:
            raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, "This broker is still starting.")
        await self._replica.log_ready.wait()
        return self._replica

    # -- fetching ---------------------------------------------------------------------------------------------------

    def fetch(self, request: FetchRequest) -> Awaitable[FetchResponse] | Later:
        """Serves a fetch, waiting for changes up to the request's limit. Raises `ApiError`."""
        seconds = min(max(request.max_wait_ms, 0) / 1000, _MAX_WAIT_SECONDS)
        fetch = partial(self._fetch, request, self._replica.clock.monotonic() + seconds)
        data = self._empty_response_if_idle(request) if seconds else None
        return fetch() if data is None else IdleFetch(self._waiters, seconds, partial(self._response, data), fetch)

    def _empty_response_if_idle(self, request: FetchRequest) -> PartitionData | None:
        """Returns an empty response, or None if there is something new. Raises `ApiError`."""
        replica = self._replica
        if not replica.leading or not replica.log_ready.is_set():
            return None

        requests.check_cluster(replica.cluster_id, request.cluster_id)
        key, partition = requests.fetched_partition(request)
        if partition.fetch_offset < replica.log.written_offset:
            return None

        decision = replica.decide(partial(_fetch_requested, key, partition))
        if decision.outcome is not FetchOutcome.READ or replica.raft.high_watermark > partition.high_watermark:
            return None
        return self._without_records(decision)

    async def _fetch(self, request: FetchRequest, deadline: float) -> FetchResponse:
        if self._replica.leading and len(self._replica.history.voters) == 1:
            await self._replica.until_stored()  # a single voter leads at once, and must not lead its epoch twice

        replica = await self._until_ready(request.cluster_id)
        key, partition = requests.fetched_partition(request)
        while True:
            decision = replica.decide(partial(_fetch_requested, key, partition))
            data = await self._partition_data(
                decision, partition.fetch_offset, min(request.max_bytes, _MAX_FETCH_BYTES)
            )
            is_read = decision.outcome is FetchOutcome.READ
            changed = not is_read or data.records or data.high_watermark > partition.high_watermark
            remaining = deadline - replica.clock.monotonic()
            if changed or remaining <= 0 or not await self._wait_for_change(remaining):
                break
        return self._response(data)

    def _response(self, data: PartitionData) -> FetchResponse:
        raft = self._replica.raft
        leader_address = self._my_address() if self._replica.leading else self._addresses.of(raft.leader_id)
        return requests.fetch_response(data, raft.leader_id, raft.epoch, leader_address)

    def _without_records(self, decision: FetchDecision) -> PartitionData:
        replica = self._replica
        data = PartitionData(partition_index=0, error_code=int(decision.error), records=b"")
        data.high_watermark = replica.raft.high_watermark if replica.leading else -1
        data.log_start_offset = replica.log.start_offset
        return data

    async def _partition_data(self, decision: FetchDecision, offset: int, max_bytes: int) -> PartitionData:
        replica = self._replica
        data = self._without_records(decision)
        match decision.outcome:
            case FetchOutcome.DIVERGED:
                data.diverging_epoch = EpochEndOffset(epoch=decision.diverging_epoch, end_offset=decision.diverging_end)
            case FetchOutcome.SNAPSHOT:
                newest = replica.log.latest_snapshot()
                if newest is None:
                    self._check_files()
                    data.error_code = int(ErrorCode.SNAPSHOT_NOT_FOUND)
                else:
                    data.snapshot_id = WireSnapshotId(end_offset=newest.end_offset, epoch=newest.epoch)
            case FetchOutcome.READ if offset < replica.log.written_offset:
                try:
                    data.records = b"".join(await replica.log.read(offset, max_bytes))
                except ApiError:
                    self._check_files()
                    raise
        return data

    async def _wait_for_change(self, seconds: float) -> bool:
        loop = asyncio.get_running_loop()
        changed: asyncio.Future[bool] = loop.create_future()
        wake = partial(_complete, changed, True)
        self._waiters[wake] = None
        timer = loop.call_later(
            seconds, _complete, changed, False
        )  # `asyncio.timeout` ends by an exception, which costs more

        try:
            return await changed
        finally:
            timer.cancel()
            self._waiters.pop(wake, None)

    async def fetch_snapshot(self, request: FetchSnapshotRequest) -> FetchSnapshotResponse:
        replica = await self._until_ready(request.cluster_id)
        if not request.topics or len(request.topics[0].partitions) != 1:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "Only the metadata log has snapshots.")

        partition = request.topics[0].partitions[0]
        snapshot = MetadataSnapshotId(partition.snapshot_id.end_offset, partition.snapshot_id.epoch)
        part = PartitionSnapshot(index=0, position=partition.position)
        part.snapshot_id = FetchSnapshotId(end_offset=snapshot.end_offset, epoch=snapshot.epoch)
        part.error_code = int(self._leader_epoch_error(partition.current_leader_epoch))

        if not part.error_code:
            try:
                data = await replica.log.snapshot_bytes(snapshot, verify=partition.position == 0)
            except OSError, UnreadableRecordError:
                self._check_files()
                part.error_code = int(ErrorCode.SNAPSHOT_NOT_FOUND)
            else:
                if not 0 <= partition.position < len(data):
                    part.error_code = int(ErrorCode.POSITION_OUT_OF_RANGE)
                part.size = len(data)
                size = max(min(request.max_bytes, _MAX_FETCH_BYTES), 1)
                part.unaligned_records = data[partition.position : partition.position + size]

        return FetchSnapshotResponse(topics=[TopicSnapshot(name=request.topics[0].name, partitions=[part])])

    def _leader_epoch_error(self, epoch: int) -> ErrorCode:
        raft = self._replica.raft
        if epoch < raft.epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if epoch > raft.epoch:
            return ErrorCode.UNKNOWN_LEADER_EPOCH
        return ErrorCode.NONE if self._replica.leading else ErrorCode.NOT_LEADER_OR_FOLLOWER


def _fetch_requested(key: ReplicaKey, partition: FetchPartition, raft: Raft, now: float) -> FetchDecision:
    return raft.fetch_requested(
        key, partition.current_leader_epoch, partition.fetch_offset, partition.last_fetched_epoch, now
    )


def _complete(future: asyncio.Future[bool], changed: bool) -> None:
    if not future.done():
        future.set_result(changed)


@dataclass(frozen=True, slots=True)
class ReplicaProgress:
    """The leader's view of one voter or observer."""

    node_id: int
    directory_id: UUID
    log_end_offset: int
    """The replica's log end offset, or -1 if it has not fetched from this leader."""
    last_fetch_ms: int
    last_caught_up_ms: int


@dataclass(frozen=True, slots=True)
class QuorumDescription:
    leader_id: int
    epoch: int
    high_watermark: int
    voters: tuple[ReplicaProgress, ...]
    observers: tuple[ReplicaProgress, ...]


def describe(raft: Raft, voters: Voters, end_offset: int, clock: Clock) -> QuorumDescription:
    """Describes the voters and observers for DescribeQuorum (KIP-595, KIP-836).

    Only the leader has the progress of other replicas. `end_offset` is that of this broker's log.
    """
    now = clock.monotonic()
    now_ms = clock.wall_ms()

    def state(key: ReplicaKey) -> ReplicaProgress:
        if key == raft.me:
            return ReplicaProgress(key.node_id, key.directory_id, end_offset, now_ms, now_ms)
        replica = raft.fetching.progress.get(key)
        if replica is None or replica.end_offset < 0:
            return ReplicaProgress(key.node_id, key.directory_id, -1, -1, -1)
        fetched, caught_up = (
            now_ms - int((now - moment) * 1000) if moment else -1
            for moment in (replica.last_fetch, replica.last_caught_up)
        )
        return ReplicaProgress(key.node_id, key.directory_id, replica.end_offset, fetched, caught_up)

    progress = raft.fetching.progress
    # A replica whose disk hangs fetches without its directory id. It is listed with what it has acknowledged.
    unsynced = {ReplicaKey(key.node_id, NO_ID) for key in progress if key.directory_id != NO_ID}
    observers = sorted(
        key
        for key in progress.keys() - voters.keys - unsynced
        if now - progress[key].last_fetch <= _OBSERVER_EXPIRY_SECONDS
    )

    return QuorumDescription(
        leader_id=raft.leader_id,
        epoch=raft.epoch,
        high_watermark=raft.high_watermark,
        voters=tuple(state(key) for key in sorted(voters.keys)),
        observers=tuple(state(key) for key in observers),
    )
