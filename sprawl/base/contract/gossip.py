"""The state of each node as gossip sees it."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall, NoQuery


class GossipFinding(Struct):
    time: Annotated[int, "When the first node noticed it, in milliseconds since 1970."]
    node: Annotated[int, "The node that the finding is about."]
    finding: Annotated[str, "`joined`, `suspected`, `cleared`, `died`, `left`, `changed` or `conflict`."]
    seen_by: Annotated[list[int], "The nodes that have noticed it, the first one first."]
    life: Annotated[str, "Tells the runs of the node apart, and its answers to suspicions."]


GOSSIP_FINDINGS: Final = NodeCall[NoQuery, list[GossipFinding]]("gossip-findings")
PEER_ADDRESSES: Final = NodeCall[dict[int, tuple[str, int]], None](
    "peer-addresses", seconds=2.0, lane="addresses", needs_metadata=False
)
"""Tells a node the addresses that the sender uses for all nodes, and its own."""
