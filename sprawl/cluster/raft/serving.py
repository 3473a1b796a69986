"""Serves other replicas' requests: votes, the start and end of epochs, fetches and snapshots.

Only authenticated brokers may send them. A fetch without new records long-polls, up to its own limit. Voters also get
uncommitted records, while observers get only committed ones. `describe` reports the leader's view of the replicas.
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
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId
from sprawl.cluster.metadata.voters import NOBODY, Address, ReplicaKey, Voters
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.decisions import FetchAnswer, FetchVerdict, VoteAnswer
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
_MAX_WAIT: Final = 5.0
_OBSERVED: Final = 300.0
"""Seconds: an observer without a fetch for this time is left out."""


class QuorumService:
    def __init__(
        self, replica: QuorumReplica, addresses: AddressBook, my_address: Callable[[], Address | None]
    ) -> None:
        self._replica = replica
        self._addresses = addresses
        self._my_address = my_address
        self._waiting: dict[Callable[[], None], None] = {}
        """Callbacks of waiting fetches."""

    def news(self) -> None:
        """Wakes waiting fetches, because the log has grown, more is committed, or the leader has changed."""
        for wake in list(self._waiting):
            wake()

    async def vote(self, request: VoteRequest) -> VoteResponse:
        replica = await self._ready(request.cluster_id)
        asked = requests.asked_for_vote(request)
        if not self._meant(request.voter_id, asked.voter_directory_id):
            raft = replica.raft
            return requests.vote_response(VoteAnswer(ErrorCode.INVALID_VOTER_KEY, False, raft.epoch, raft.leader_id))
        candidate = ReplicaKey(asked.replica_id, asked.replica_directory_id)
        answer = replica.decide(
            lambda raft, now: raft.vote_requested(
                candidate,
                asked.replica_epoch,
                asked.last_offset_epoch,
                asked.last_offset,
                pre_vote=asked.pre_vote,
                now=now,
            )
        )
        if answer.granted and not asked.pre_vote:
            await replica.until_stored()
        return requests.vote_response(answer)

    def _meant(self, node_id: int, directory_id: UUID) -> bool:
        """Returns True if the request is for this voter, and not for its predecessor whose disk was lost.

        The predecessor may already have voted. Old request versions do not specify a directory.
        """
        me = self._replica.me
        return node_id in (NOBODY, me.node_id) and directory_id in (NO_ID, me.directory_id)

    async def begin_epoch(self, request: BeginQuorumEpochRequest) -> BeginQuorumEpochResponse:
        replica = await self._ready(request.cluster_id)
        begun = requests.begun_epoch(request)
        for endpoint in request.leader_endpoints[:1]:
            # The leader itself names this address. The image may have an older one until records arrive from there.
            self._addresses.met(begun.leader_id, Address(endpoint.host, endpoint.port))
        error = replica.decide(lambda raft, now: raft.epoch_begun(begun.leader_id, begun.leader_epoch, now))
        if error is ErrorCode.NONE and not self._meant(request.voter_id, begun.voter_directory_id):
            error = ErrorCode.INVALID_VOTER_KEY  # who leads is known now all the same, as with Kafka's voters
        return requests.begin_epoch_response(error, replica.raft.leader_id, replica.raft.epoch)

    async def end_epoch(self, request: EndQuorumEpochRequest) -> EndQuorumEpochResponse:
        replica = await self._ready(request.cluster_id)
        ended = requests.ended_epoch(request)
        successors = [
            ReplicaKey(candidate.candidate_id, candidate.candidate_directory_id)
            for candidate in ended.preferred_candidates
        ]
        error = replica.decide(lambda raft, now: raft.epoch_ended(ended.leader_id, ended.leader_epoch, successors, now))
        return requests.end_epoch_response(error, replica.raft.leader_id, replica.raft.epoch)

    async def _ready(self, cluster_id: str | None) -> QuorumReplica:
        requests.check_cluster(self._replica.cluster_id, cluster_id)
        if not self._replica.started:
            raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, "This broker is still starting.")
        await self._replica.mended.wait()
        return self._replica

    # -- fetching ---------------------------------------------------------------------------------------------------

    def fetch(self, request: FetchRequest) -> Awaitable[FetchResponse] | Later:
        """Serves a fetch, waiting for changes up to the request's limit. Raises `ApiError`."""
        seconds = min(max(request.max_wait_ms, 0) / 1000, _MAX_WAIT)
        fetch = partial(self._fetch, request, self._replica.clock.monotonic() + seconds)
        data = self._nothing_new(request) if seconds else None
        return fetch() if data is None else IdleFetch(self._waiting, seconds, partial(self._response, data), fetch)

    def _nothing_new(self, request: FetchRequest) -> PartitionData | None:
        """Returns an empty response, or None if there is something new. Raises `ApiError`."""
        replica = self._replica
        if not replica.leading or not replica.mended.is_set():
            return None
        requests.check_cluster(replica.cluster_id, request.cluster_id)
        key, wanted = requests.fetched_partition(request)
        if wanted.fetch_offset < replica.log.written_offset:
            return None
        verdict = replica.decide(partial(_fetch_requested, key, wanted))
        if verdict.verdict is not FetchVerdict.READ or replica.raft.high_watermark > wanted.high_watermark:
            return None
        return self._without_records(verdict)

    async def _fetch(self, request: FetchRequest, deadline: float) -> FetchResponse:
        if self._replica.leading and len(self._replica.history.voters) == 1:
            await self._replica.until_stored()  # a single voter leads at once, and must not lead its epoch twice
        replica = await self._ready(request.cluster_id)
        key, wanted = requests.fetched_partition(request)
        while True:
            verdict = replica.decide(partial(_fetch_requested, key, wanted))
            data = await self._answer(verdict, wanted.fetch_offset, min(request.max_bytes, _MAX_FETCH_BYTES))
            news = (
                verdict.verdict is not FetchVerdict.READ or data.records or data.high_watermark > wanted.high_watermark
            )
            left = deadline - replica.clock.monotonic()
            if news or left <= 0 or not await self._news_within(left):
                break
        return self._response(data)

    def _response(self, data: PartitionData) -> FetchResponse:
        raft = self._replica.raft
        leader_address = self._my_address() if self._replica.leading else self._addresses.of(raft.leader_id)
        return requests.fetch_response(data, raft.leader_id, raft.epoch, leader_address)

    def _without_records(self, verdict: FetchAnswer) -> PartitionData:
        replica = self._replica
        data = PartitionData(partition_index=0, error_code=int(verdict.error), records=b"")
        data.high_watermark = replica.raft.high_watermark if replica.leading else -1
        data.log_start_offset = replica.log.start_offset
        return data

    async def _answer(self, verdict: FetchAnswer, offset: int, max_bytes: int) -> PartitionData:
        replica, data = self._replica, self._without_records(verdict)
        match verdict.verdict:
            case FetchVerdict.DIVERGED:
                data.diverging_epoch = EpochEndOffset(epoch=verdict.diverging_epoch, end_offset=verdict.diverging_end)
            case FetchVerdict.SNAPSHOT:
                newest = replica.log.latest_snapshot()
                assert newest is not None, "a log that does not begin at 0 stands behind a snapshot"
                data.snapshot_id = WireSnapshotId(end_offset=newest.end_offset, epoch=newest.epoch)
            case FetchVerdict.READ if offset < replica.log.written_offset:
                data.records = b"".join(await replica.log.read(offset, max_bytes))
        return data

    async def _news_within(self, seconds: float) -> bool:
        loop = asyncio.get_running_loop()
        news: asyncio.Future[bool] = loop.create_future()
        wake = partial(_end, news, True)
        self._waiting[wake] = None
        timer = loop.call_later(seconds, _end, news, False)  # `asyncio.timeout` ends by an exception, which costs more
        try:
            return await news
        finally:
            timer.cancel()
            self._waiting.pop(wake, None)

    async def fetch_snapshot(self, request: FetchSnapshotRequest) -> FetchSnapshotResponse:
        replica = await self._ready(request.cluster_id)
        if not request.topics or len(request.topics[0].partitions) != 1:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "Only the metadata log has snapshots.")
        wanted = request.topics[0].partitions[0]
        snapshot = MetadataSnapshotId(wanted.snapshot_id.end_offset, wanted.snapshot_id.epoch)
        part = PartitionSnapshot(index=0, position=wanted.position)
        part.snapshot_id = FetchSnapshotId(end_offset=snapshot.end_offset, epoch=snapshot.epoch)
        part.error_code = int(self._refusal(wanted.current_leader_epoch))
        if not part.error_code:
            try:
                data = replica.log.snapshot_bytes(snapshot)
            except OSError:
                part.error_code = int(ErrorCode.SNAPSHOT_NOT_FOUND)
            else:
                if not 0 <= wanted.position < len(data):
                    part.error_code = int(ErrorCode.POSITION_OUT_OF_RANGE)
                part.size = len(data)
                size = max(min(request.max_bytes, _MAX_FETCH_BYTES), 1)
                part.unaligned_records = data[wanted.position : wanted.position + size]
        return FetchSnapshotResponse(topics=[TopicSnapshot(name=request.topics[0].name, partitions=[part])])

    def _refusal(self, epoch: int) -> ErrorCode:
        raft = self._replica.raft
        if epoch < raft.epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if epoch > raft.epoch:
            return ErrorCode.UNKNOWN_LEADER_EPOCH
        return ErrorCode.NONE if self._replica.leading else ErrorCode.NOT_LEADER_OR_FOLLOWER


def _fetch_requested(key: ReplicaKey, wanted: FetchPartition, raft: Raft, now: float) -> FetchAnswer:
    return raft.fetch_requested(key, wanted.current_leader_epoch, wanted.fetch_offset, wanted.last_fetched_epoch, now)


def _end(waiting: asyncio.Future[bool], news: bool) -> None:
    if not waiting.done():
        waiting.set_result(news)


@dataclass(frozen=True, slots=True)
class ReplicaProgress:
    """The leader's view of one voter or observer."""

    node_id: int
    directory_id: UUID
    log_end_offset: int
    """-1 if it has not fetched from this leader."""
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
    now, now_ms = clock.monotonic(), clock.wall_ms()

    def state(key: ReplicaKey) -> ReplicaProgress:
        if key == raft.me:
            return ReplicaProgress(key.node_id, key.directory_id, end_offset, now_ms, now_ms)
        known = raft.fetching.progress.get(key)
        if known is None or known.end_offset < 0:
            return ReplicaProgress(key.node_id, key.directory_id, -1, -1, -1)
        fetched, caught_up = (
            now_ms - int((now - each) * 1000) if each else -1 for each in (known.last_fetch, known.last_caught_up)
        )
        return ReplicaProgress(key.node_id, key.directory_id, known.end_offset, fetched, caught_up)

    progress = raft.fetching.progress
    # A replica whose disk hangs fetches without its directory id. It is listed with what it has acknowledged.
    unsynced = {ReplicaKey(key.node_id, NO_ID) for key in progress if key.directory_id != NO_ID}
    observers = sorted(
        key for key in progress.keys() - voters.keys - unsynced if now - progress[key].last_fetch <= _OBSERVED
    )
    return QuorumDescription(
        leader_id=raft.leader_id,
        epoch=raft.epoch,
        high_watermark=raft.high_watermark,
        voters=tuple(state(key) for key in sorted(voters.keys)),
        observers=tuple(state(key) for key in observers),
    )
