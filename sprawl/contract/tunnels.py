"""Names by which a tool and a node agree on a tunnel (`sprawl/any_node/tunnels.py`)."""

from typing import Final

TUNNEL_SOFTWARE: Final = "sprawl-tunnel"
"""The software name of the ApiVersions request that opens a tunnel."""
TUNNEL_FEATURE: Final = "sprawl.tunnel.through."
"""Begins a feature in the answer, which ends with the id of the connected node. Kafka and older nodes lack it."""
