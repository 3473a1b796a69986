"""Decides whether a new broker bootstraps a cluster or joins one.

A broker without seeds bootstraps a cluster, and one with seeds joins the cluster of the first seed that has one. If no
seed has one, the broker with the lowest ID bootstraps it, once every broker of this initial group has agreed. Each
broker checks its own seeds, and agrees only to the one that it would have chosen itself, so two could bootstrap only if
a third agreed to both. Nobody bootstraps while a seed is unreachable, because that seed may belong to a cluster.

The brokers already share the cluster ID and secret, and use the quorum's own requests: a metadata fetch reveals whether
a cluster exists, and a pre-vote in epoch 0 asks for agreement.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Sequence
from typing import Final, TypeVar

from sprawl.base.config.listeners import address
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.voters import NOBODY, Address, ReplicaKey
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.decisions import AskForVote, VoteAnswer
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.identifiers import uuid_of
from sprawl_protocol.message import Response
from sprawl_protocol.messages import (
    BeginQuorumEpochRequest,
    BeginQuorumEpochResponse,
    EndQuorumEpochRequest,
    EndQuorumEpochResponse,
    FetchRequest,
    FetchResponse,
    FetchSnapshotRequest,
    FetchSnapshotResponse,
    PartitionData,
    VoteRequest,
    VoteResponse,
)

log = logging.getLogger("sprawl.quorum.bootstrap")

R = TypeVar("R", bound=Response)
_CHANNEL: Final = "formation"
_REQUEST_TIMEOUT: Final = 1.0
_PAUSE: Final = 0.1
_NO_EPOCH: Final = 0


class Bootstrap:
    """Responds to quorum requests before the quorum exists. It has no log and no epoch."""

    def __init__(self, me: PeerIdentity, seeds: Sequence[Address], peers: PeerConnections) -> None:
        self._me = me
        self._seeds = seeds
        self._peers = peers
        self._key = ReplicaKey(me.node_id, uuid_of(me.directory_id))
        self._choice: ReplicaKey | None = None
        """The node that should found the cluster, once all seeds have answered."""
        self._told: dict[Address, str] = {}

    async def founds(self) -> bool:
        """Waits until it is certain whether this broker bootstraps the cluster, and returns True if it does."""
        while True:
            met: dict[Address, PeerIdentity] = {}
            for seed in self._seeds:
                try:
                    identity = await self._peers.identity_at(seed.host, seed.port)
                    if await self._has_cluster(seed):
                        return False
                    met[seed] = identity
                except (ClientError, ApiError) as problem:
                    self._tell(seed, str(problem))
            if len(met) == len(self._seeds):
                self._choice = min([self._key, *(_key_of(each) for each in met.values())])
                if self._choice == self._key and await self._all_agree(met):
                    return True
            await sleep(_PAUSE)

    async def _has_cluster(self, seed: Address) -> bool:
        probe = requests.fetch_request(
            self._me.cluster_id,
            self._key,
            epoch=_NO_EPOCH,
            offset=0,
            last_epoch=-1,
            high_watermark=0,
            max_wait_ms=0,
            max_bytes=1,
        )
        answer = await self._peers.request_at(
            seed.host, seed.port, probe, expect=FetchResponse, timeout=_REQUEST_TIMEOUT, channel=_CHANNEL
        )
        return requests.fetched(answer).current_leader.leader_epoch > _NO_EPOCH

    async def _all_agree(self, met: dict[Address, PeerIdentity]) -> bool:
        for seed, identity in met.items():
            asked = AskForVote(_key_of(identity), _NO_EPOCH, 0, 0, pre_vote=True)
            request = requests.vote_request(self._me.cluster_id, self._key, asked)
            try:
                answer = requests.vote_answer(
                    await self._peers.request_at(
                        seed.host, seed.port, request, expect=VoteResponse, timeout=_REQUEST_TIMEOUT, channel=_CHANNEL
                    )
                )
            except ClientError as problem:
                self._tell(seed, str(problem))
                return False
            if answer is None or not answer.granted:
                return False
        return True

    def _tell(self, seed: Address, problem: str) -> None:
        if self._told.get(seed) != problem:
            self._told[seed] = problem
            log.warning("seed %s does not respond, retrying: %s", address(*seed), problem)

    # -- answers --------------------------------------------------------------------------------------------------

    async def vote(self, request: VoteRequest) -> VoteResponse:
        asked = requests.asked_for_vote(request)
        candidate = ReplicaKey(asked.replica_id, asked.replica_directory_id)
        granted = asked.pre_vote and asked.replica_epoch == _NO_EPOCH and candidate == self._choice != self._key
        return requests.vote_response(VoteAnswer(ErrorCode.NONE, granted, _NO_EPOCH, NOBODY))

    async def fetch(self, request: FetchRequest) -> FetchResponse:
        data = PartitionData(
            partition_index=0, error_code=int(ErrorCode.NOT_LEADER_OR_FOLLOWER), high_watermark=-1, records=b""
        )
        return requests.fetch_response(data, NOBODY, _NO_EPOCH, None)

    async def begin_epoch(self, request: BeginQuorumEpochRequest) -> BeginQuorumEpochResponse:
        raise _not_yet()

    async def end_epoch(self, request: EndQuorumEpochRequest) -> EndQuorumEpochResponse:
        raise _not_yet()

    async def fetch_snapshot(self, request: FetchSnapshotRequest) -> FetchSnapshotResponse:
        raise _not_yet()


def _key_of(identity: PeerIdentity) -> ReplicaKey:
    return ReplicaKey(identity.node_id, uuid_of(identity.directory_id))


def _not_yet() -> ApiError:
    return ApiError(ErrorCode.BROKER_NOT_AVAILABLE, "This broker has not joined a cluster yet.")
