"""Translates between the state machine and Kafka's messages (KIP-595, KIP-630, KIP-853, KIP-996).

Also checks that a message concerns the metadata partition of this cluster.
"""

from __future__ import annotations

from collections.abc import Sequence

from sprawl.cluster.metadata.image import METADATA_TOPIC, METADATA_TOPIC_ID
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId
from sprawl.cluster.metadata.voters import LISTENER, Address, ReplicaKey
from sprawl.cluster.raft.decisions import Announce, AskForVote, VoteDecision
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    BeginQuorumEpochRequest,
    BeginQuorumEpochRequestPartitionData,
    BeginQuorumEpochRequestTopicData,
    BeginQuorumEpochResponse,
    EndQuorumEpochRequest,
    EndQuorumEpochRequestPartitionData,
    EndQuorumEpochRequestTopicData,
    EndQuorumEpochResponse,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchSnapshotId,
    FetchSnapshotRequest,
    FetchSnapshotRequestPartitionSnapshot,
    FetchSnapshotRequestTopicSnapshot,
    FetchTopic,
    LeaderIdAndEpoch,
    Listener,
    NodeEndpoint,
    PartitionData,
    PartitionSnapshot,
    QuorumEpochPartition,
    QuorumEpochTopic,
    ReplicaInfo,
    ReplicaState,
    VoteRequest,
    VoteRequestPartitionData,
    VoteRequestTopicData,
    VoteResponse,
    VoteResponsePartitionData,
    VoteResponseTopicData,
)


def check_cluster(cluster_id: str, requested_id: str | None) -> None:
    if requested_id is not None and requested_id != cluster_id:
        message = f"This is cluster {cluster_id}, but the request is for cluster {requested_id}."
        raise ApiError(ErrorCode.INCONSISTENT_CLUSTER_ID, message)


# -- votes --------------------------------------------------------------------------------------------------------


def vote_request(cluster_id: str, me: ReplicaKey, vote: AskForVote) -> VoteRequest:
    data = VoteRequestPartitionData(
        partition_index=0,
        replica_epoch=vote.epoch,
        replica_id=me.node_id,
        replica_directory_id=me.directory_id,
        voter_directory_id=vote.voter.directory_id,
        last_offset_epoch=vote.last_epoch,
        last_offset=vote.end_offset,
        pre_vote=vote.pre_vote,
    )
    topic = VoteRequestTopicData(topic_name=METADATA_TOPIC, partitions=[data])
    return VoteRequest(cluster_id=cluster_id, voter_id=vote.voter.node_id, topics=[topic])


def vote_partition(request: VoteRequest) -> VoteRequestPartitionData:
    """Returns the request's entry for the metadata partition. Raises `ApiError`."""
    if [topic.topic_name for topic in request.topics] == [METADATA_TOPIC]:
        partitions = request.topics[0].partitions
        if [partition.partition_index for partition in partitions] == [0]:
            return partitions[0]
    raise _unknown_partition_error()


def vote_response(answer: VoteDecision) -> VoteResponse:
    data = VoteResponsePartitionData(
        partition_index=0,
        error_code=int(answer.error),
        leader_id=answer.leader_id,
        leader_epoch=answer.epoch,
        vote_granted=answer.granted,
    )
    return VoteResponse(topics=[VoteResponseTopicData(topic_name=METADATA_TOPIC, partitions=[data])])


def vote_decision(response: VoteResponse) -> VoteDecision | None:
    """Returns the vote, or None if the voter rejected the request."""
    if response.error_code or not response.topics or not response.topics[0].partitions:
        return None
    data = response.topics[0].partitions[0]
    return VoteDecision(ErrorCode(data.error_code), data.vote_granted, data.leader_epoch, data.leader_id)


# -- epochs -------------------------------------------------------------------------------------------------------


def begin_epoch_request(
    cluster_id: str, me: ReplicaKey, announcement: Announce, address: Address | None
) -> BeginQuorumEpochRequest:
    data = BeginQuorumEpochRequestPartitionData(
        partition_index=0,
        voter_directory_id=announcement.voter.directory_id,
        leader_id=me.node_id,
        leader_epoch=announcement.epoch,
    )
    return BeginQuorumEpochRequest(
        cluster_id=cluster_id,
        voter_id=announcement.voter.node_id,
        topics=[BeginQuorumEpochRequestTopicData(topic_name=METADATA_TOPIC, partitions=[data])],
        leader_endpoints=[] if address is None else [Listener(name=LISTENER, host=address.host, port=address.port)],
    )


def begin_epoch_partition(request: BeginQuorumEpochRequest) -> BeginQuorumEpochRequestPartitionData:
    """Returns the request's entry for the metadata partition. Raises `ApiError`."""
    if not request.topics or not request.topics[0].partitions:
        raise _unknown_partition_error()
    return request.topics[0].partitions[0]


def begin_epoch_response(error: ErrorCode, leader_id: int, epoch: int) -> BeginQuorumEpochResponse:
    data = QuorumEpochPartition(partition_index=0, error_code=int(error), leader_id=leader_id, leader_epoch=epoch)
    return BeginQuorumEpochResponse(topics=[QuorumEpochTopic(topic_name=METADATA_TOPIC, partitions=[data])])


def end_epoch_request(
    cluster_id: str, me: ReplicaKey, epoch: int, successors: Sequence[ReplicaKey]
) -> EndQuorumEpochRequest:
    data = EndQuorumEpochRequestPartitionData(
        partition_index=0,
        leader_id=me.node_id,
        leader_epoch=epoch,
        preferred_candidates=[
            ReplicaInfo(candidate_id=key.node_id, candidate_directory_id=key.directory_id) for key in successors
        ],
    )
    return EndQuorumEpochRequest(
        cluster_id=cluster_id,
        topics=[EndQuorumEpochRequestTopicData(topic_name=METADATA_TOPIC, partitions=[data])],
    )


def end_epoch_partition(request: EndQuorumEpochRequest) -> EndQuorumEpochRequestPartitionData:
    """Returns the request's entry for the metadata partition. Raises `ApiError`."""
    if not request.topics or not request.topics[0].partitions:
        raise _unknown_partition_error()
    return request.topics[0].partitions[0]


def end_epoch_response(error: ErrorCode, leader_id: int, epoch: int) -> EndQuorumEpochResponse:
    data = QuorumEpochPartition(partition_index=0, error_code=int(error), leader_id=leader_id, leader_epoch=epoch)
    return EndQuorumEpochResponse(topics=[QuorumEpochTopic(topic_name=METADATA_TOPIC, partitions=[data])])


# -- fetching -----------------------------------------------------------------------------------------------------


def fetch_request(
    cluster_id: str,
    me: ReplicaKey,
    *,
    epoch: int,
    offset: int,
    last_epoch: int,
    high_watermark: int,
    max_wait_ms: int,
    max_bytes: int,
) -> FetchRequest:
    partition = FetchPartition(
        partition=0,
        current_leader_epoch=epoch,
        fetch_offset=offset,
        last_fetched_epoch=last_epoch,
        partition_max_bytes=max_bytes,
        replica_directory_id=me.directory_id,
        high_watermark=high_watermark,
    )
    return FetchRequest(
        cluster_id=cluster_id,
        replica_state=ReplicaState(replica_id=me.node_id, replica_epoch=-1),
        max_wait_ms=max_wait_ms,
        min_bytes=1,
        max_bytes=max_bytes,
        topics=[FetchTopic(topic_id=METADATA_TOPIC_ID, partitions=[partition])],
    )


def is_metadata_fetch(request: FetchRequest) -> bool:
    return len(request.topics) == 1 and request.topics[0].topic_id == METADATA_TOPIC_ID


def fetched_partition(request: FetchRequest) -> tuple[ReplicaKey, FetchPartition]:
    """Returns the fetching replica, and the request's entry for the metadata partition. Raises `ApiError`."""
    partitions = request.topics[0].partitions
    if len(partitions) != 1 or partitions[0].partition != 0:
        raise _unknown_partition_error()
    return ReplicaKey(request.replica_state.replica_id, partitions[0].replica_directory_id), partitions[0]


def fetch_response(data: PartitionData, leader_id: int, epoch: int, address: Address | None) -> FetchResponse:
    data.current_leader = LeaderIdAndEpoch(leader_id=leader_id, leader_epoch=epoch)
    topic = FetchableTopicResponse(topic_id=METADATA_TOPIC_ID, partitions=[data])
    endpoints = [] if address is None else [NodeEndpoint(node_id=leader_id, host=address.host, port=address.port)]
    return FetchResponse(responses=[topic], node_endpoints=endpoints)


def fetch_response_partition(response: FetchResponse) -> PartitionData:
    """Decodes a fetch response. Raises `ApiError` if the whole request was rejected."""
    if response.error_code:
        raise ApiError(ErrorCode(response.error_code), "the fetch was rejected")
    if not response.responses or not response.responses[0].partitions:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "the Fetch response lacks the metadata partition")
    return response.responses[0].partitions[0]


def snapshot_request(
    cluster_id: str, me: ReplicaKey, epoch: int, snapshot: MetadataSnapshotId, position: int, max_bytes: int
) -> FetchSnapshotRequest:
    data = FetchSnapshotRequestPartitionSnapshot(
        partition=0,
        current_leader_epoch=epoch,
        snapshot_id=FetchSnapshotId(end_offset=snapshot.end_offset, epoch=snapshot.epoch),
        position=position,
        replica_directory_id=me.directory_id,
    )
    topic = FetchSnapshotRequestTopicSnapshot(name=METADATA_TOPIC, partitions=[data])
    return FetchSnapshotRequest(cluster_id=cluster_id, replica_id=me.node_id, max_bytes=max_bytes, topics=[topic])


def snapshot_part(partitions: Sequence[PartitionSnapshot]) -> PartitionSnapshot:
    """Returns the snapshot chunk in a FetchSnapshot response. Raises `ApiError`."""
    if not partitions:
        raise _unknown_partition_error()
    if partitions[0].error_code:
        raise ApiError(ErrorCode(partitions[0].error_code), "the snapshot was rejected")
    return partitions[0]


def _unknown_partition_error() -> ApiError:
    return ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Only partition 0 of {METADATA_TOPIC} exists.")
