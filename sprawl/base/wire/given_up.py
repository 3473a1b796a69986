"""Keeps nodes apart that have different histories since a run of `sprawl recover-quorum`.

Such nodes share the cluster's id and secret, but not their metadata log. So no connection between them may pass the
handshake. The server refuses a node that it has given up, with an error code of its own. Its last answer also tells its
history, which the client compares with its own. Versions up to 0.4.0 send none, and read none.
"""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

from sprawl.base.security.peers import PeerIdentity, PeerRefused
from sprawl_protocol.errors import ErrorCode

GIVEN_UP: Final = ErrorCode.INVALID_REGISTRATION
"""The error code of SaslAuthenticate for a node that was given up."""


class PeerGivenUp(PeerRefused):
    def __init__(self, peer: PeerIdentity) -> None:
        super().__init__(
            f"{peer} with directory {peer.directory_id} was given up by `sprawl recover-quorum`: stop it, and let it "
            "join with an empty data directory"
        )


class GivenUpNodes(Protocol):
    known: asyncio.Event
    """Set once this node has read its metadata, or knows that it has none. Incoming handshakes wait for that."""

    def history(self) -> bytes: ...

    def check_client(self, peer: PeerIdentity) -> None:
        """Raises `PeerGivenUp`."""

    def check_server(self, peer: PeerIdentity, history: bytes, *, gave_up_this_node: bool) -> None:
        """Raises `PeerRefused`, and may stop this node for good."""
