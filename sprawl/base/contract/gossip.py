"""The peer-to-peer layer: the gossip state of each broker, and its share of partitions according to the DHT."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall, NoQuery


class GossipFinding(Struct):
    time: Annotated[int, "Time at which a broker first detected the membership event, in milliseconds since 1970."]
    node: Annotated[int, "The broker that the finding is about."]
    finding: Annotated[str, "`joined`, `suspected`, `cleared`, `died`, `left`, `changed` or `conflict`."]
    seen_by: Annotated[list[int], "The brokers that detected the membership event, in order of detection."]
    life: Annotated[str, "SWIM incarnation number, which changes when the broker restarts or refutes a suspicion."]


class PeerStatus(Struct):
    """A registered broker in the peer-to-peer layer."""

    id: Annotated[int, "Node ID."]
    host: Annotated[str, "The broker's `sprawl.host`."]
    rack: str | None
    voter: Annotated[bool, "True if the broker votes in the metadata quorum."]
    gossip: Annotated[
        dict[str, list[int]],
        "How the other brokers see this one: their IDs, grouped by `alive`, `suspect`, `dead` and `left`. Omits "
        "brokers that do not respond or have not discovered this broker.",
    ]
    weight: Annotated[float, "Current weight in the DHT, which is 0 for a drained broker."]
    leaders: Annotated[int, "Number of partitions that the broker leads."]
    replicas: Annotated[int, "Number of replicas that the broker stores."]
    dht_leaders: Annotated[float, "The broker's fair share of leaders, given weights, hosts and racks."]
    dht_replicas: Annotated[float, "The broker's fair share of replicas."]


class PartitionRanking(Struct):
    partition: int
    brokers: Annotated[
        list[int],
        "Up to 32 brokers in the DHT's order of preference. Placement skips brokers that already hold their fair "
        "share, or that share a host or rack with another replica.",
    ]


GOSSIP_STATES: Final = NodeCall[NoQuery, dict[int, str]]("gossip-states")
"""Returns the state of each member, by node id. Empty if the node does not gossip."""
GOSSIP_FINDINGS: Final = NodeCall[NoQuery, list[GossipFinding]]("gossip-findings")
PEER_ADDRESSES: Final = NodeCall[dict[int, tuple[str, int]], None](
    "peer-addresses", seconds=2.0, channel="addresses", needs_metadata=False
)
"""Tells a node the addresses that the sender uses for all nodes, and its own."""
