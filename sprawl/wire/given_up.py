"""Keeps nodes apart from their cluster after `sprawl recover-quorum` has given them up as lost.

Such a node has the cluster's id and secret, but a metadata log of another history. So no connection between the two
sides may pass the handshake. The refusal has an error code of its own, at which the lost node stops for good.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from typing import Final

from sprawl.security.peers import PeerIdentity, PeerRefused
from sprawl_protocol.errors import ErrorCode

GIVEN_UP: Final = ErrorCode.INVALID_REGISTRATION
"""The error code of SaslAuthenticate for a node that was given up."""


class PeerGivenUp(PeerRefused):
    def __init__(self, peer: PeerIdentity) -> None:
        super().__init__(
            f"{peer} with directory {peer.directory_id} was given up by `sprawl recover-quorum`: stop it, and let it "
            "join with an empty data directory"
        )


class GivenUpNodes:
    def __init__(self, directories: Callable[[], Container[str]], refused_by: Callable[[PeerIdentity], None]) -> None:
        """`directories` returns the ids that this node's metadata has given up. `refused_by` is called with a node
        whose metadata has given up this node."""
        self._directories = directories
        self.refused_by = refused_by
        self.known = asyncio.Event()
        """Set once this node has read its metadata, or knows that it has none. Incoming handshakes wait for that."""

    def check(self, peer: PeerIdentity) -> None:
        """Raises `PeerGivenUp`."""
        if peer.directory_id in self._directories():
            raise PeerGivenUp(peer)
