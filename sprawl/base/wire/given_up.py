"""Separates brokers whose histories have diverged since `sprawl recover-quorum`.

Such brokers share the cluster ID and secret but not the metadata log, so no connection between them may pass the
handshake. The server rejects an excluded broker with a dedicated error code. Its final response also includes its
history, which the client compares with its own. Versions up to 0.4.0 neither send nor read a history.
"""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

from sprawl.base.security.peers import PeerIdentity, PeerRefused
from sprawl_protocol.errors import ErrorCode

GIVEN_UP: Final = ErrorCode.INVALID_REGISTRATION
"""The SaslAuthenticate error code for a broker that a quorum recovery has excluded."""


class PeerExcluded(PeerRefused):
    def __init__(self, peer: PeerIdentity) -> None:
        super().__init__(
            f"{peer} with directory {peer.directory_id} was removed by `sprawl recover-quorum`: stop it, and rejoin "
            "it with an empty data directory"
        )


class ExcludedNodes(Protocol):
    known: asyncio.Event
    """Set once this broker has loaded its metadata, or found none. Incoming handshakes wait for it."""

    def history(self) -> bytes: ...

    def check_client(self, peer: PeerIdentity) -> None:
        """Checks that a connecting broker has not been excluded. Raises `PeerExcluded`."""

    def check_server(self, peer: PeerIdentity, history: bytes, *, excludes_this_node: bool) -> None:
        """Compares a server's history with the local one.

        Raises `PeerRefused`, and may stop this broker permanently.
        """
