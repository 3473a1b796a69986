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
from typing import Final

from sprawl.base.config.listeners import address
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.voters import NOBODY, Address, ReplicaKey
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.decisions import AskForVote, VoteDecision
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.identifiers import uuid_of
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

log = logging.getLogger(__name__)

_CHANNEL: Final = "formation"
_REQUEST_TIMEOUT: Final = 1.0
_RETRY_SECONDS: Final = 0.1
_NO_EPOCH: Final = 0


class Bootstrap:
    """Responds to quorum requests before the quorum exists. It has no log and no epoch."""

    def __init__(self, me: PeerIdentity, seeds: Sequence[Address], peers: PeerConnections) -> None:
        self._me = me
        self._seeds = seeds
        self._peers = peers
        self._key = ReplicaKey(me.node_id, uuid_of(me.directory_id))
        self._preferred_founder: ReplicaKey | None = None
        """The broker that should bootstrap the cluster. It is set once all seeds have responded."""
        self._logged_errors: dict[Address, str] = {}

    async def should_bootstrap(self) -> bool:
        """Waits until it is certain whether this broker bootstraps the cluster, and returns True if it does."""
        while True:
            identities: dict[Address, PeerIdentity] = {}
            for seed in self._seeds:
                try:
                    identity = await self._peers.identity_at(seed.host, seed.port)
                    if await self._has_cluster(seed):
                        return False
                    identities[seed] = identity
                except (ClientError, ApiError) as error:
                    self._warn_once(seed, str(error))

            if len(identities) == len(self._seeds):
                self._preferred_founder = min([self._key, *(_key_of(peer) for peer in identities.values())])
                if self._preferred_founder == self._key and await self._all_agree(identities):
                    return True
            await sleep(_RETRY_SECONDS)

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

        response = await self._peers.request_at(
            seed.host, seed.port, probe, expect=FetchResponse, timeout=_REQUEST_TIMEOUT, channel=_CHANNEL
        )
        return requests.fetch_response_partition(response).current_leader.leader_epoch > _NO_EPOCH

    async def _all_agree(self, identities: dict[Address, PeerIdentity]) -> bool:
        for seed, identity in identities.items():
            vote = AskForVote(_key_of(identity), _NO_EPOCH, 0, 0, pre_vote=True)
            request = requests.vote_request(self._me.cluster_id, self._key, vote)
            try:
                response = await self._peers.request_at(
                    seed.host, seed.port, request, expect=VoteResponse, timeout=_REQUEST_TIMEOUT, channel=_CHANNEL
                )
                answer = requests.vote_decision(response)
            except ClientError as error:
                self._warn_once(seed, str(error))
                return False

            if answer is None or not answer.granted:
                return False
        return True

    def _warn_once(self, seed: Address, error: str) -> None:
        if self._logged_errors.get(seed) != error:
            self._logged_errors[seed] = error
            log.warning("seed %s does not respond, retrying: %s", address(*seed), error)

    # Request handlers

    async def vote(self, request: VoteRequest) -> VoteResponse:
        vote = requests.vote_partition(request)
        candidate = ReplicaKey(vote.replica_id, vote.replica_directory_id)
        granted = (
            vote.pre_vote and vote.replica_epoch == _NO_EPOCH and candidate == self._preferred_founder != self._key
        )
        return requests.vote_response(VoteDecision(ErrorCode.NONE, granted, _NO_EPOCH, NOBODY))

    async def fetch(self, request: FetchRequest) -> FetchResponse:
        data = PartitionData(
            partition_index=0, error_code=int(ErrorCode.NOT_LEADER_OR_FOLLOWER), high_watermark=-1, records=b""
        )
        return requests.fetch_response(data, NOBODY, _NO_EPOCH, None)

    async def begin_epoch(self, request: BeginQuorumEpochRequest) -> BeginQuorumEpochResponse:
        raise _not_joined_error()

    async def end_epoch(self, request: EndQuorumEpochRequest) -> EndQuorumEpochResponse:
        raise _not_joined_error()

    async def fetch_snapshot(self, request: FetchSnapshotRequest) -> FetchSnapshotResponse:
        raise _not_joined_error()


def _key_of(identity: PeerIdentity) -> ReplicaKey:
    return ReplicaKey(identity.node_id, uuid_of(identity.directory_id))


def _not_joined_error() -> ApiError:
    return ApiError(ErrorCode.BROKER_NOT_AVAILABLE, "This broker has not joined a cluster yet.")
