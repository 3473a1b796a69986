"""Opens a tunnel to a broker through the connected one. `broker/any_node/tunnels.py` has the server side."""

from __future__ import annotations

from typing import Final

from sprawl import __version__
from sprawl.base.config.listeners import address
from sprawl.base.wire.client import KafkaClient, NotConnectedError
from sprawl_protocol.messages import ApiVersionsRequest, ApiVersionsResponse

TUNNEL_SOFTWARE: Final = "sprawl-tunnel"
"""The software name of the ApiVersions request that opens a tunnel."""
TUNNEL_FEATURE: Final = "sprawl.tunnel.through."
"""Prefix of a feature name that ends with the connected broker's ID. Kafka does not send it."""
_NODE_ID_SINCE: Final = 5
"""The first ApiVersions version that can specify a target broker."""


async def open_tunnel(client: KafkaClient, broker: int = -1, cluster_id: str | None = None) -> int | None:
    """Tunnels a connection to a broker or, without one, only makes Metadata return the real brokers.

    Returns the connected broker's ID, or None if it does not support tunnels. Raises `ClientError`.
    """
    if client.version_for(ApiVersionsRequest) < _NODE_ID_SINCE:
        return None

    request = ApiVersionsRequest(
        client_software_name=TUNNEL_SOFTWARE, client_software_version=__version__, cluster_id=cluster_id, node_id=broker
    )
    answer = await client.request(request, expect=ApiVersionsResponse)
    if answer.error_code and broker >= 0:
        raise NotConnectedError(f"{address(*client.address)} cannot tunnel to the requested broker")

    for feature in answer.supported_features:
        if feature.name.startswith(TUNNEL_FEATURE):
            client.limit_versions({api.api_key: api.max_version for api in answer.api_keys})
            return int(feature.name.removeprefix(TUNNEL_FEATURE))
    return None
