"""APIs that describe and change the cluster, its metadata quorum and its features.

Clients use DescribeCluster (60), DescribeQuorum (55), UpdateFeatures (57, KIP-584), UnregisterBroker (64), and
AddRaftVoter (80) and RemoveRaftVoter (81) from KIP-853. Reads are served from the image and the quorum, and the active
controller applies changes. Brokers also use the quorum's own requests, and UpdateRaftVoter (82).
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final
from uuid import UUID

from sprawl.base.security.access import CLUSTER, NO_OPERATIONS_ASKED, Authorizer, Operation, authorized_operations
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.api import Access, ApiHandlers, Callers, api
from sprawl.broker.handlers.metadata import controller_for_clients
from sprawl.broker.handlers.served_by import ActiveController
from sprawl.broker.routing.endpoints import AdvertisedAddress, Endpoints
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.metadata.features import FeatureChange
from sprawl.cluster.metadata.image import METADATA_TOPIC, MetadataImage
from sprawl.cluster.metadata.voters import LISTENER, Address, ReplicaKey
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.cluster.raft.serving import QuorumService, ReplicaProgress
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    BeginQuorumEpochRequest,
    BeginQuorumEpochResponse,
    CurrentLeader,
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData,
    DescribeQuorumResponseReplicaState,
    DescribeQuorumResponseTopicData,
    EndQuorumEpochRequest,
    EndQuorumEpochResponse,
    FeatureUpdateKey,
    FetchSnapshotRequest,
    FetchSnapshotResponse,
    Listener,
    Node,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
    UnregisterControllerRequest,
    UnregisterControllerResponse,
    UpdatableFeatureResult,
    UpdateFeaturesRequest,
    UpdateFeaturesResponse,
    UpdateRaftVoterRequest,
    UpdateRaftVoterResponse,
    VoteRequest,
    VoteResponse,
)
from sprawl_protocol.primitives import NO_ID

if TYPE_CHECKING:
    from sprawl.cluster.raft.bootstrap import Bootstrap

_BROKERS: Final = 1
_CONTROLLERS: Final = 2
_QUORUM_NODES_SINCE: Final = 2
_UPGRADE: Final = 1
_UNSAFE_DOWNGRADE: Final = 3
_ONE_RESULT_SINCE: Final = 2


class ClusterHandlers(ApiHandlers):
    def __init__(
        self,
        quorum: MetadataQuorum,
        controller: Controller,
        endpoints: Endpoints,
        authorizer: Authorizer,
        *,
        listens_as_controller: bool = False,
    ) -> None:
        """Creates the handlers.

        `listens_as_controller` is True if this broker has a listener for clients with `bootstrap.controllers`.
        """
        self._quorum = quorum
        self._controller = controller
        self._endpoints = endpoints
        self._authorizer = authorizer
        self._listens_as_controller = listens_as_controller

    # DescribeCluster

    @api(ApiKey.DESCRIBE_CLUSTER, access=Access.EVERYONE)
    def describe_cluster(self, context: RequestContext, request: DescribeClusterRequest) -> DescribeClusterResponse:
        """Lists every node as a broker or, for clients with `bootstrap.controllers`, as a controller.

        Controller endpoints use the node's controller listener, if it has one.
        """
        if request.endpoint_type not in (_BROKERS, _CONTROLLERS):
            return DescribeClusterResponse(
                error_code=ErrorCode.UNSUPPORTED_ENDPOINT_TYPE,
                error_message=f"Unknown endpoint type {request.endpoint_type}; use 1 or 2.",
            )
        if request.endpoint_type == _BROKERS and context.to_controller:
            return DescribeClusterResponse(
                error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE,
                error_message=f"Listener {context.listener} describes controllers only: connect to another one.",
            )
        if request.endpoint_type == _CONTROLLERS and self._listens_as_controller and not context.to_controller:
            return DescribeClusterResponse(
                error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE,
                error_message=f"Listener {context.listener} describes brokers only: connect to a controller listener.",
            )
        image = self._quorum.image
        response = DescribeClusterResponse(cluster_id=image.cluster_id, endpoint_type=request.endpoint_type)
        # Any node with a controller listener passes requests on to the controller.
        only_voters = request.endpoint_type == _CONTROLLERS and not context.to_controller
        reachable: dict[int, AdvertisedAddress] = {}
        only_broker = self._endpoints.only_broker(context) if request.endpoint_type == _BROKERS else None
        brokers = list(image.brokers.values())
        if only_broker is not None:
            brokers = [replace(image.brokers[only_broker], fenced=False, rack=None)]
        for broker in brokers:
            if only_voters and broker.id not in self._quorum.voters.ids:
                continue
            at = self._endpoints.of(broker, context)
            if at is None or (broker.fenced and not request.include_fenced_brokers):
                continue
            if not broker.fenced:
                reachable[broker.id] = at
            response.brokers.append(
                DescribeClusterBroker(
                    broker_id=broker.id, host=at.host, port=at.port, rack=broker.rack, is_fenced=broker.fenced
                )
            )
        response.controller_id = controller_for_clients(self._quorum, reachable)
        response.cluster_authorized_operations = NO_OPERATIONS_ASKED
        if request.include_cluster_authorized_operations:
            may_ask = self._authorizer.authorize(context, Operation.DESCRIBE, CLUSTER, quiet=True)
            response.cluster_authorized_operations = (
                authorized_operations(self._authorizer, context, CLUSTER) if may_ask else 0
            )
        return response

    # DescribeQuorum

    @api(ApiKey.DESCRIBE_QUORUM, served_by=ActiveController(), access=Operation.DESCRIBE)
    def describe_quorum(self, context: RequestContext, request: DescribeQuorumRequest) -> DescribeQuorumResponse:
        response = DescribeQuorumResponse(error_message=None)
        for topic in request.topics:
            answer = DescribeQuorumResponseTopicData(topic_name=topic.topic_name)
            response.topics.append(answer)
            answer.partitions = [
                self._quorum_partition(context, topic.topic_name, partition.partition_index)
                for partition in topic.partitions
            ]
        if context.api_version >= _QUORUM_NODES_SINCE:
            response.nodes = self._quorum_nodes(self._quorum.image)
        return response

    def _quorum_partition(self, context: RequestContext, topic: str, index: int) -> DescribeQuorumResponsePartitionData:
        if (topic, index) != (METADATA_TOPIC, 0):
            return DescribeQuorumResponsePartitionData(
                partition_index=index,
                error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                error_message=f"Only {METADATA_TOPIC}-0 has a quorum.",
            )
        known = self._quorum.describe()
        has_directories = context.api_version >= _QUORUM_NODES_SINCE

        def states(replicas: Iterable[ReplicaProgress]) -> list[DescribeQuorumResponseReplicaState]:
            return [
                DescribeQuorumResponseReplicaState(
                    replica_id=replica.node_id,
                    replica_directory_id=replica.directory_id if has_directories else NO_ID,
                    log_end_offset=replica.log_end_offset,
                    last_fetch_timestamp=replica.last_fetch_ms,
                    last_caught_up_timestamp=replica.last_caught_up_ms,
                )
                for replica in replicas
            ]

        return DescribeQuorumResponsePartitionData(
            partition_index=index,
            error_message=None,
            leader_id=known.leader_id,
            leader_epoch=known.epoch,
            high_watermark=known.high_watermark,
            current_voters=states(known.voters),
            observers=states(known.observers),
        )

    def _quorum_nodes(self, image: MetadataImage) -> list[Node]:
        """Returns the voters' registered addresses, or those in the voters record for a voter that is not a broker."""
        known = self._quorum.describe()
        nodes: list[Node] = []
        for replica in (*known.voters, *known.observers):
            broker, address = image.brokers.get(replica.node_id), self._quorum.voters.address_of(replica.node_id)
            if broker is not None:
                listeners = [
                    Listener(name=listener.name, host=listener.host, port=listener.port)
                    for listener in broker.listeners
                    if listener.port
                ]
            elif address is not None:
                listeners = [Listener(name=LISTENER, host=address.host, port=address.port)]
            else:
                continue
            nodes.append(Node(node_id=replica.node_id, listeners=listeners))
        return nodes

    # UpdateFeatures

    @api(ApiKey.UPDATE_FEATURES, served_by=ActiveController(), access=Operation.ALTER)
    async def update_features(self, context: RequestContext, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse:
        try:
            changes = [_change(context.api_version, update) for update in request.feature_updates]
            await self._controller.update_features(changes, validate_only=request.validate_only)
        except ApiError as refusal:
            return UpdateFeaturesResponse(error_code=int(refusal.code), error_message=refusal.message)
        if context.api_version >= _ONE_RESULT_SINCE:
            return UpdateFeaturesResponse(error_message=None)
        results = [
            UpdatableFeatureResult(feature=update.feature, error_message=None) for update in request.feature_updates
        ]
        return UpdateFeaturesResponse(error_message=None, results=results)

    # Members of the cluster and voters of its quorum

    @api(ApiKey.UNREGISTER_BROKER, served_by=ActiveController(), access=Operation.ALTER)
    async def unregister(self, context: RequestContext, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse:
        try:
            await self._controller.brokers.unregister(request.broker_id)
        except ApiError as refusal:
            return UnregisterBrokerResponse(error_code=refusal.code, error_message=refusal.message)
        return UnregisterBrokerResponse(error_message=None)

    @api(ApiKey.UNREGISTER_CONTROLLER, served_by=ActiveController(), access=Operation.ALTER)
    def unregister_controller(
        self, context: RequestContext, request: UnregisterControllerRequest
    ) -> UnregisterControllerResponse:
        """Controllers are registered only as voters, so RemoveRaftVoter leaves nothing to unregister."""
        if request.controller_id in self._quorum.voters.ids:
            message = f"Controller {request.controller_id} is a voter: remove it from the voters first."
            return UnregisterControllerResponse(error_code=ErrorCode.INVALID_REQUEST, error_message=message)
        if request.controller_id not in self._quorum.image.brokers:
            message = f"Controller {request.controller_id} is not registered."
            return UnregisterControllerResponse(
                error_code=ErrorCode.CONTROLLER_ID_NOT_REGISTERED, error_message=message
            )
        return UnregisterControllerResponse(error_message=None)

    @api(ApiKey.ADD_RAFT_VOTER, served_by=ActiveController(), access=Operation.ALTER)
    async def add_voter(self, context: RequestContext, request: AddRaftVoterRequest) -> AddRaftVoterResponse:
        try:
            self._check_cluster(request.cluster_id)
            address = _address_in(request.listeners)
            if address is None:
                raise ApiError(ErrorCode.INVALID_REQUEST, "A voter needs a listener that other brokers can reach.")
            await self._controller.voters.add(
                _key(request.voter_id, request.voter_directory_id),
                address,
                max(request.timeout_ms, 0) / 1000,
                wait=request.ack_when_committed,
            )
        except ApiError as refusal:
            return AddRaftVoterResponse(error_code=refusal.code, error_message=refusal.message)
        return AddRaftVoterResponse(error_message=None)

    @api(ApiKey.REMOVE_RAFT_VOTER, served_by=ActiveController(), access=Operation.ALTER)
    async def remove_voter(self, context: RequestContext, request: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse:
        try:
            self._check_cluster(request.cluster_id)
            await self._controller.voters.remove(_key(request.voter_id, request.voter_directory_id))
        except ApiError as refusal:
            return RemoveRaftVoterResponse(error_code=refusal.code, error_message=refusal.message)
        return RemoveRaftVoterResponse(error_message=None)

    @api(ApiKey.UPDATE_RAFT_VOTER, callers=Callers.NODES)
    async def update_voter(self, context: RequestContext, request: UpdateRaftVoterRequest) -> UpdateRaftVoterResponse:
        response = UpdateRaftVoterResponse()
        try:
            self._check_cluster(request.cluster_id)
            await self._controller.voters.update(
                _key(request.voter_id, request.voter_directory_id),
                request.current_leader_epoch,
                _address_in(request.listeners),
            )
        except ApiError as refusal:
            response.error_code = refusal.code
        leader = self._quorum.voters.address_of(self._quorum.leader_id)
        response.current_leader = CurrentLeader(leader_id=self._quorum.leader_id, leader_epoch=self._quorum.epoch)
        if leader is not None:
            response.current_leader.host, response.current_leader.port = leader.host, leader.port
        return response

    def _check_cluster(self, cluster_id: str | None) -> None:
        mine = self._quorum.image.cluster_id
        if cluster_id is not None and cluster_id != mine:
            raise ApiError(ErrorCode.INCONSISTENT_CLUSTER_ID, f"This is cluster {mine}, not {cluster_id}.")


def _change(version: int, update: FeatureUpdateKey) -> FeatureChange:
    """Converts one entry of an UpdateFeatures request. Raises `ApiError`."""
    if not _UPGRADE <= update.upgrade_type <= _UNSAFE_DOWNGRADE:
        raise ApiError(
            ErrorCode.INVALID_UPDATE_VERSION, f"{update.upgrade_type} is an invalid upgrade type: use 1 to 3"
        )
    downgrade = update.allow_downgrade if version == 0 else update.upgrade_type > _UPGRADE
    return FeatureChange(update.feature, update.max_version_level, downgrade)


def _address_in(listeners: Sequence[Listener]) -> Address | None:
    """Returns the address of the inter-broker listener, or otherwise of the first listener."""
    matching = [listener for listener in listeners if listener.name == LISTENER] or list(listeners[:1])
    return Address(matching[0].host, matching[0].port) if matching and matching[0].host and matching[0].port else None


def _key(voter_id: int, directory_id: UUID) -> ReplicaKey:
    if voter_id < 0 or directory_id == NO_ID:
        raise ApiError(ErrorCode.INVALID_REQUEST, "A voter requires a node ID and a directory ID.")
    return ReplicaKey(voter_id, directory_id)


class QuorumHandlers(ApiHandlers):
    """The metadata quorum's own requests (KIP-595, KIP-630).

    `QuorumService` handles them or, before the cluster exists, `Bootstrap`.
    """

    def __init__(self, service: QuorumService | Bootstrap) -> None:
        self._service = service

    @api(ApiKey.VOTE, callers=Callers.NODES)
    def vote(self, context: RequestContext, request: VoteRequest) -> Awaitable[VoteResponse]:
        return self._service.vote(request)

    @api(ApiKey.BEGIN_QUORUM_EPOCH, callers=Callers.NODES)
    def begin_epoch(
        self, context: RequestContext, request: BeginQuorumEpochRequest
    ) -> Awaitable[BeginQuorumEpochResponse]:
        return self._service.begin_epoch(request)

    @api(ApiKey.END_QUORUM_EPOCH, callers=Callers.NODES)
    def end_epoch(self, context: RequestContext, request: EndQuorumEpochRequest) -> Awaitable[EndQuorumEpochResponse]:
        return self._service.end_epoch(request)

    @api(ApiKey.FETCH_SNAPSHOT, callers=Callers.NODES)
    def fetch_snapshot(
        self, context: RequestContext, request: FetchSnapshotRequest
    ) -> Awaitable[FetchSnapshotResponse]:
        return self._service.fetch_snapshot(request)
