"""Describes and changes the metadata quorum, for `sprawl-admin quorum`. Directory IDs have Kafka's format."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from sprawl.base.config.listeners import address, split_address
from sprawl.base.contract.brokers import QuorumMember, QuorumOverview
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import UNREACHABLE, ClusterRefusedError, must_succeed
from sprawl_protocol.identifiers import text_of, uuid_of
from sprawl_protocol.messages import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeQuorumRequest,
    DescribeQuorumRequestTopicData,
    DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData,
    Listener,
    Node,
    PartitionIndex,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
)

_TOPIC: Final = "__cluster_metadata"
_PEER_LISTENER: Final = "PEER"
_CONTROLLERS: Final = 2
"""DescribeCluster's number for the endpoints of controllers."""


def quorum_request() -> DescribeQuorumRequest:
    requested = DescribeQuorumRequestTopicData(topic_name=_TOPIC, partitions=[PartitionIndex(partition_index=0)])
    return DescribeQuorumRequest(topics=[requested])


async def quorum_state(cluster: ClusterQueries) -> tuple[DescribeQuorumResponsePartitionData, Sequence[Node]]:
    """Returns the state of the quorum, and its nodes."""
    answer = await cluster.ask(quorum_request(), DescribeQuorumResponse)
    must_succeed("quorum", answer)
    (state,) = answer.topics[0].partitions
    must_succeed("quorum", state)
    return state, answer.nodes


async def last_known_voters(cluster: ClusterQueries) -> list[int]:
    """Returns the voters from any broker, without needing a controller. Empty if the listener does not report them."""
    request = DescribeClusterRequest(endpoint_type=_CONTROLLERS, include_fenced_brokers=True)
    answer = await cluster.ask(request, DescribeClusterResponse)
    return sorted(broker.broker_id for broker in answer.brokers)


async def known_voters(cluster: ClusterQueries) -> list[int]:
    """Like `last_known_voters`, but also returns nothing if the broker is too old for the request."""
    try:
        return await last_known_voters(cluster)
    except ClusterRefusedError as problem:
        if problem.exit_code == UNREACHABLE:
            raise
        return []


def is_majority_offline(voters: Collection[int], offline: Collection[int]) -> bool:
    """Returns True if too few voters are left to elect a controller, and False if the voters are unknown.

    Metadata and DescribeCluster do not reveal this, because they report any live broker as a stand-in controller.
    """
    return 0 < len(voters) <= 2 * sum(voter in offline for voter in voters)


async def describe_quorum(cluster: ClusterQueries) -> QuorumOverview:
    state, nodes = await quorum_state(cluster)
    where = {node.node_id: _address_of(node) for node in nodes}
    end = max((voter.log_end_offset for voter in state.current_voters), default=0)
    members = [
        QuorumMember(
            node=replica.replica_id,
            directory=text_of(replica.replica_directory_id),
            role="leader" if replica.replica_id == state.leader_id else "voter" if votes else "observer",
            end=replica.log_end_offset,
            lag=end - replica.log_end_offset if replica.log_end_offset >= 0 else None,
            address=where.get(replica.replica_id),
        )
        for votes, replicas in ((True, state.current_voters), (False, state.observers))
        for replica in replicas
    ]
    return QuorumOverview(state.leader_id, state.leader_epoch, state.high_watermark, members)


async def add_voter(cluster: ClusterQueries, node: int) -> None:
    replica = await _replica(cluster, node)
    host, port = split_address(replica.address or "")
    request = AddRaftVoterRequest(
        cluster_id=None,
        timeout_ms=cluster.timeout_ms,
        voter_id=node,
        voter_directory_id=uuid_of(replica.directory),
        listeners=[Listener(name="PEER", host=host, port=port or 0)],
    )
    answer = await cluster.ask(request, AddRaftVoterResponse)
    must_succeed(f"broker {node}", answer)


async def remove_voter(cluster: ClusterQueries, node: int) -> None:
    replica = await _replica(cluster, node)
    request = RemoveRaftVoterRequest(cluster_id=None, voter_id=node, voter_directory_id=uuid_of(replica.directory))
    answer = await cluster.ask(request, RemoveRaftVoterResponse)
    must_succeed(f"broker {node}", answer)


async def _replica(cluster: ClusterQueries, node: int) -> QuorumMember:
    """Finds a node in the quorum, which knows its members by id and directory."""
    for replica in (await describe_quorum(cluster)).replicas:
        if replica.node == node:
            return replica
    raise ClusterRefusedError(f"broker {node} is not replicating the metadata log; check that it is running")


def _address_of(node: Node) -> str | None:
    """Returns the address for other nodes. On a Kafka cluster, returns the first address."""
    matching = [listener for listener in node.listeners if listener.name == _PEER_LISTENER] or node.listeners[:1]
    return address(matching[0].host, matching[0].port) if matching else None
